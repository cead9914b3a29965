//! Decides which tasks of a flow take earlier results. It is pure.
//!
//! A task's *key* is a hash of all that reaches it. Its *token* stands for the one execution that gives its
//! result, and is a part of its readers' keys. So no decision needs an output, which may have been dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::flow::TaskAddress;
use proto::ids::FileId;
use proto::segment::Output;

use super::fingerprint::{Fingerprint, fingerprint_of};
use crate::notes::RunReason;
use crate::reads::Judgement;

/// The bits of a key that number the equal tasks. They are replicates, and each needs a result of its own.
const REPLICATE_BITS: Fingerprint = u32::MAX as Fingerprint;

/// What has become of a task of an earlier run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlierState {
    Done(TaskAddress),
    /// `limits` stands for its resources.
    Unfinished {
        address: TaskAddress,
        limits: Fingerprint,
        is_running: bool,
    },
    /// Its job was dropped, or never submitted.
    Gone,
    Unusable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepDecision {
    Run,
    Reuse(TaskAddress),
    /// It goes on in the job of an earlier run.
    Keep(TaskAddress),
    /// Its outputs are gone, and no reader needs them so far.
    Omit,
}

#[derive(Clone, Debug)]
pub struct StepTask {
    pub key: Fingerprint,
    pub token: Fingerprint,
    /// See [`NewTask::row_key`].
    pub row_key: Fingerprint,
    pub decision: StepDecision,
    /// The tree from which it goes on, because an equal task has not come to its end.
    pub checkpoint: Option<FileId>,
    /// Why it runs, with the example for that.
    pub reason: Option<(RunReason, Arc<str>)>,
    /// The outputs that take the place of the trace of an accepted result.
    pub renewed_trace: Option<Vec<Output>>,
}

/// What the tasks of a step share.
#[derive(Clone, Debug, Default)]
pub struct StepTerms {
    pub is_temporary: bool,
    pub skip_codes: Vec<i32>,
    /// A hash of the step's part of their keys: command, variables, software and patterns.
    pub step_key: Fingerprint,
    /// A hash of the project's files that they get. It is in no key, because a done task counts only those that it has used.
    pub included: Fingerprint,
    /// True if the user says that no change of these two changes a result.
    pub accepts: bool,
}

#[derive(Clone, Debug)]
pub struct EarlierTask {
    pub token: Fingerprint,
    /// A task of format 5 has none.
    pub row_key: Option<Fingerprint>,
    pub state: EarlierState,
    pub title: Box<str>,
    pub terms: Arc<StepTerms>,
    /// False if it is known to have ended without a skip.
    pub may_skip: bool,
    pub checkpoint: Option<Box<FileId>>,
}

/// A task of the new run.
#[derive(Debug, Default)]
pub struct NewTask {
    first_key: Fingerprint,
    /// A hash of the row's part of its key: values and inputs.
    row_key: Fingerprint,
    title: String,
    /// See [`place_of_task`].
    pub place: Fingerprint,
    /// Why it takes no result, if the user says so.
    pub fresh_because: Option<Arc<str>>,
    /// The step of a task that it reads, and that runs.
    pub running_source: Option<Arc<str>>,
}

impl NewTask {
    /// The two parts are all that reaches it. The title of its row only tells replicates apart.
    #[must_use]
    pub fn new(step_part: &[u8], row_part: &[u8], title: String) -> NewTask {
        let first_key = fingerprint_of(&[step_part, row_part]) & !REPLICATE_BITS;
        NewTask { first_key, row_key: fingerprint_of(&[row_part]), title, ..NewTask::default() }
    }
}

/// Returns what a task has in common with the one of its row in another run, whatever has changed. `piece` counts
/// the tasks with its title before it.
#[must_use]
pub fn place_of_task(step: &str, title: &str, piece: usize) -> Fingerprint {
    fingerprint_of(&[step.as_bytes(), title.as_bytes(), &piece.to_le_bytes()])
}

/// The tasks of a flow's earlier runs, as one new run sees them.
#[derive(Debug, Default)]
pub struct EarlierTasks {
    by_key: BTreeMap<Fingerprint, Box<EarlierTask>>,
    /// The key of the newest task at each place, unless an older one has the newest result.
    by_place: BTreeMap<Fingerprint, Fingerprint>,
    /// The keys that tasks of the new run have got.
    taken: BTreeSet<Fingerprint>,
    /// The keys whose results have turned out to be lost.
    lost: BTreeSet<Fingerprint>,
    /// Those whose dropped outputs are needed.
    needed: BTreeSet<Fingerprint>,
    /// It makes the tokens of the new run differ from all others.
    random: u128,
}

impl EarlierTasks {
    #[must_use]
    pub fn new(random: u128, lost: BTreeSet<Fingerprint>) -> EarlierTasks {
        EarlierTasks { random, lost, ..EarlierTasks::default() }
    }

    /// Returns false if [`EarlierTasks::add`] would ignore such a task.
    #[must_use]
    pub fn wants(&self, key: Fingerprint, token: Fingerprint) -> bool {
        // A client may have died before it had copied this very result.
        self.by_key
            .get(&key)
            .is_none_or(|newer| newer.token == token && newer.state == EarlierState::Gone)
    }

    /// Takes the newest run first. That one counts, so that results from before a fresh run do not come back.
    pub fn add(&mut self, key: Fingerprint, task: EarlierTask) {
        let is_done = matches!(task.state, EarlierState::Done(_));
        if !self.by_key.contains_key(&key) || is_done && self.wants(key, task.token) {
            self.by_key.insert(key, task.into());
        }
    }

    /// Says where a task stood in its run, after [`EarlierTasks::add`]. It too takes the newest run first.
    pub fn add_place(&mut self, place: Fingerprint, key: Fingerprint) {
        let has_failed =
            |key| self.by_key.get(key).is_none_or(|task| task.state == EarlierState::Unusable);
        if self.by_place.get(&place).is_none_or(|newer| has_failed(newer) && !has_failed(&key)) {
            self.by_place.insert(place, key);
        }
    }

    /// Says that dropped outputs are needed, and begins the decisions again. The outputs may come out
    /// otherwise, so all their readers run again too.
    pub fn require(&mut self, keys: BTreeSet<Fingerprint>) {
        self.needed.extend(keys);
        self.taken.clear();
    }

    /// Decides on the tasks of the next step.
    pub fn decide(
        &mut self,
        tasks: &[NewTask],
        terms: &StepTerms,
        limits: Fingerprint,
    ) -> Vec<StepTask> {
        let keys = self.take_keys(tasks);
        tasks.iter().zip(keys).map(|(task, key)| self.decide_on(task, key, terms, limits)).collect()
    }

    fn decide_on(
        &self,
        task: &NewTask,
        key: Fingerprint,
        terms: &StepTerms,
        limits: Fingerprint,
    ) -> StepTask {
        let mut decided = StepTask {
            key,
            token: key ^ self.random,
            row_key: task.row_key,
            decision: StepDecision::Run,
            checkpoint: None,
            reason: None,
            renewed_trace: None,
        };
        let again = |words: &str| Some((RunReason::OtherVersion, words.into()));
        if let Some(words) = &task.fresh_because {
            return StepTask { reason: again(words), ..decided };
        } else if self.lost.contains(&key) {
            return StepTask { reason: Some((RunReason::Lost, "".into())), ..decided };
        } else if self.needed.contains(&key) {
            return StepTask { reason: again("a reader needs its dropped outputs"), ..decided };
        }
        let equal = self.by_key.get(&key);
        let namesake = self.by_place.get(&task.place).and_then(|key| self.by_key.get(key));
        let has_same_row = |old: &EarlierTask| {
            old.row_key.map_or(task.running_source.is_none(), |it| it == task.row_key)
        };
        let accepted = namesake.filter(|old| terms.accepts && has_same_row(old));
        for earlier in equal.into_iter().chain(accepted) {
            if terms.accepts || earlier.terms.included == terms.included {
                decided.checkpoint = decided.checkpoint.or(earlier.checkpoint.as_deref().copied());
            }
            let decision = earlier.decide(terms, limits);
            if decision != StepDecision::Run {
                return StepTask { decision, token: earlier.token, ..decided };
            }
        }
        decided.reason = match (equal, namesake, &task.running_source) {
            (Some(equal), ..) => match equal.state {
                EarlierState::Unusable => Some((RunReason::Failed, "".into())),
                EarlierState::Done(_) => again("skip-on has changed"),
                _ => Some((RunReason::Unfinished, "".into())),
            },
            (None, None, _) => Some((RunReason::New, "".into())),
            (None, Some(old), None) if old.row_key.is_none() => {
                Some((RunReason::Unobserved, "".into()))
            }
            (None, Some(old), _)
                if old.row_key.is_some() && old.terms.step_key != terms.step_key =>
            {
                again("the step has changed")
            }
            (None, Some(_), Some(source)) => Some((RunReason::InputToCome, source.clone())),
            (None, Some(_), None) => Some((RunReason::Changed, "its inputs or values".into())),
        };
        decided
    }

    /// Lets a task that would take an earlier result follow the comparison of what that has read.
    pub fn follow(&self, task: &mut StepTask, judgement: Judgement) {
        match judgement {
            Judgement::Keep => {}
            Judgement::KeepWith(trace) => task.renewed_trace = Some(trace),
            Judgement::Run(reason, example) => {
                task.decision = StepDecision::Run;
                task.token = task.key ^ self.random;
                task.reason = Some((reason, example.into()));
            }
        }
    }

    /// Numbers the replicates. One whose row was there before keeps its number, and so its result.
    fn take_keys(&mut self, tasks: &[NewTask]) -> Vec<Fingerprint> {
        let mut keys = vec![0; tasks.len()];
        let mut rows = Vec::from_iter(0..tasks.len());
        rows.sort_by_key(|row| tasks[*row].first_key);
        for equal in rows.chunk_by(|one, other| tasks[*one].first_key == tasks[*other].first_key) {
            let first = tasks[equal[0]].first_key;
            let mut by_title = BTreeMap::new();
            for (key, earlier) in self.by_key.range(first..=first | REPLICATE_BITS) {
                if !self.taken.contains(key) {
                    by_title.entry(&*earlier.title).or_insert(*key);
                }
            }
            let known =
                Vec::from_iter(equal.iter().map(|row| by_title.remove(&*tasks[*row].title)));
            self.taken.extend(known.iter().flatten());
            let mut free = (first..).filter(|key| self.taken.insert(*key));
            for (row, known) in equal.iter().zip(known) {
                keys[*row] = known.or_else(|| free.next()).expect("the numbers have no end");
            }
        }
        keys
    }
}

impl EarlierTask {
    fn decide(&self, terms: &StepTerms, new_limits: Fingerprint) -> StepDecision {
        if self.may_skip
            && !self.terms.skip_codes.iter().all(|code| terms.skip_codes.contains(code))
        {
            return StepDecision::Run;
        }
        match self.state {
            EarlierState::Done(address) => StepDecision::Reuse(address),
            // Nobody knows yet which files it uses.
            EarlierState::Unfinished { .. }
                if self.terms.included != terms.included && !terms.accepts =>
            {
                StepDecision::Run
            }
            // The masters would drop its job.
            EarlierState::Unfinished { .. } if self.terms.is_temporary && !terms.is_temporary => {
                StepDecision::Run
            }
            // With the old limits, it may be waiting for a worker that will never come.
            EarlierState::Unfinished { address, limits, is_running }
                if is_running || limits == new_limits =>
            {
                StepDecision::Keep(address)
            }
            EarlierState::Gone if self.terms.is_temporary => StepDecision::Omit,
            _ => StepDecision::Run,
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::ids::JobId;

    use super::*;

    #[test]
    fn the_newest_run_decides_unless_it_has_only_failed_to_copy() {
        use EarlierState::{Done, Gone, Unfinished, Unusable};
        use StepDecision::{Keep, Omit, Reuse, Run};
        let address = TaskAddress { job: JobId(1), task: 0 };
        let tasks = ["new", "old"].map(|title| NewTask::new(&[], &[], title.into()));
        for (newest, is_temporary, token, wanted) in [
            (Gone, false, 1, Reuse(address)),
            (Gone, false, 2, Run),
            (Gone, true, 2, Omit),
            (Unusable, false, 2, Run),
            (Unfinished { address, limits: 0, is_running: false }, false, 2, Keep(address)),
            (Unfinished { address, limits: 9, is_running: true }, false, 2, Keep(address)),
            (Unfinished { address, limits: 9, is_running: false }, false, 2, Run),
            (Unfinished { address, limits: 0, is_running: true }, true, 2, Run),
        ] {
            let mut earlier = EarlierTasks::default();
            for (token, state) in [(token, newest), (1, Done(address))] {
                let terms = StepTerms { is_temporary, ..StepTerms::default() }.into();
                let task = EarlierTask {
                    token,
                    row_key: None,
                    state,
                    title: "old".into(),
                    terms,
                    may_skip: false,
                    checkpoint: None,
                };
                earlier.add(tasks[0].first_key, task);
            }
            let decided = earlier.decide(&tasks, &StepTerms::default(), 0);
            assert_eq!(decided[0].decision, Run, "a replicate");
            assert_eq!(decided[1].decision, wanted, "{newest:?}");
            assert_eq!(decided[1].token == token, wanted != Run, "{newest:?}");
        }
    }

    #[test]
    fn an_edited_step_runs_with_its_reason_unless_the_edit_is_accepted_and_the_row_is_equal() {
        let address = TaskAddress { job: JobId(1), task: 0 };
        let old = NewTask::new(b"old", b"row", String::new());
        for (step, row, is_of_format_5, source, accepts, wanted) in [
            ("new", "row", false, None, false, Some(RunReason::OtherVersion)),
            ("new", "row", false, None, true, None),
            ("new", "other", false, None, true, Some(RunReason::OtherVersion)),
            ("old", "other", false, None, true, Some(RunReason::Changed)),
            ("old", "other", false, Some("before"), false, Some(RunReason::InputToCome)),
            ("new", "other", true, None, false, Some(RunReason::Unobserved)),
            ("new", "other", true, None, true, None),
            ("new", "other", true, Some("before"), true, Some(RunReason::InputToCome)),
        ] {
            let terms = |step: &str| StepTerms {
                step_key: fingerprint_of(&[step.as_bytes()]),
                accepts,
                ..StepTerms::default()
            };
            let mut earlier = EarlierTasks::default();
            let task = EarlierTask {
                token: 1,
                row_key: (!is_of_format_5).then_some(old.row_key),
                state: EarlierState::Done(address),
                title: "".into(),
                terms: terms("old").into(),
                may_skip: false,
                checkpoint: None,
            };
            earlier.add(old.first_key, task);
            earlier.add_place(0, old.first_key);
            let mut new = NewTask::new(step.as_bytes(), row.as_bytes(), String::new());
            new.running_source = source.map(Into::into);
            let decided = earlier.decide(&[new], &terms(step), 0).remove(0);
            assert_eq!(decided.reason.map(|(reason, _)| reason), wanted, "{step} {row} {accepts}");
            assert_eq!(decided.decision == StepDecision::Reuse(address), wanted.is_none());
        }
    }
}
