//! Decides which tasks of a flow take earlier results. It is pure.
//!
//! A task's *key* is a hash of all that reaches it. Its *token* stands for the one execution that gives its
//! result, and is a part of its readers' keys. So no decision needs an output, which may have been dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::flow::TaskAddress;
use proto::ids::FileId;

use super::fingerprint::{Fingerprint, fingerprint_of};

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

#[derive(Clone, Copy, Debug)]
pub struct StepTask {
    pub key: Fingerprint,
    pub token: Fingerprint,
    pub decision: StepDecision,
    /// The tree from which it goes on, because an equal task has not come to its end.
    pub checkpoint: Option<FileId>,
}

/// The settings of a step that change no output, and so are in no key.
#[derive(Clone, Debug, Default)]
pub struct StepTerms {
    pub is_temporary: bool,
    pub skip_codes: Vec<i32>,
}

#[derive(Clone, Debug)]
pub struct EarlierTask {
    pub token: Fingerprint,
    pub state: EarlierState,
    pub title: Box<str>,
    pub terms: Arc<StepTerms>,
    /// False if it is known to have ended without a skip.
    pub may_skip: bool,
    pub checkpoint: Option<Box<FileId>>,
}

/// A task of the new run.
#[derive(Debug)]
pub struct NewTask {
    first_key: Fingerprint,
    title: String,
    is_fresh: bool,
}

impl NewTask {
    /// `content` is all that reaches it. The title of its row only tells replicates apart.
    #[must_use]
    pub fn new(content: &[&[u8]], title: String, is_fresh: bool) -> NewTask {
        NewTask { first_key: fingerprint_of(content) & !REPLICATE_BITS, title, is_fresh }
    }
}

/// The tasks of a flow's earlier runs, as one new run sees them.
#[derive(Debug, Default)]
pub struct EarlierTasks {
    by_key: BTreeMap<Fingerprint, Box<EarlierTask>>,
    /// The keys that tasks of the new run have got.
    taken: BTreeSet<Fingerprint>,
    /// The keys whose results have turned out to be lost.
    lost: BTreeSet<Fingerprint>,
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

    /// Says that dropped outputs are needed, and begins the decisions again. The outputs may come out
    /// otherwise, so all their readers run again too.
    pub fn require(&mut self, keys: BTreeSet<Fingerprint>) {
        self.lost.extend(keys);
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
        let decide = |(task, key): (&NewTask, Fingerprint)| {
            let earlier = if !task.is_fresh && !self.lost.contains(&key) {
                self.by_key.get(&key)
            } else {
                None
            };
            let decision =
                earlier.map_or(StepDecision::Run, |earlier| earlier.decide(terms, limits));
            let token = match earlier {
                Some(earlier) if decision != StepDecision::Run => earlier.token,
                _ => key ^ self.random,
            };
            let checkpoint = earlier.and_then(|earlier| earlier.checkpoint.as_deref().copied());
            StepTask { key, token, decision, checkpoint }
        };
        tasks.iter().zip(keys).map(decide).collect()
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
        let tasks = ["new", "old"].map(|title| NewTask::new(&[], title.into(), false));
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
                let terms = StepTerms { is_temporary, skip_codes: Vec::new() }.into();
                let task = EarlierTask {
                    token,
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
}
