//! Decides which tasks of a flow take the results of its earlier runs.
//!
//! A task's *key* is a hash of its step's terms, its values and the contents of its inputs. The client has compared
//! what else each earlier task has read, so a planner needs only the verdicts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::RunReason;
use client::planning::Made;
use client::reads::Judgement;
use proto::digest::Digest;
use proto::flow::{self, Outcome, TaskAddress};
use proto::ids::FileId;
use proto::segment::Output;
use proto::status::BlockKind;
use serde::{Deserialize, Serialize};

/// The bits of a key that number the equal tasks. They are replicates, and each needs a result of its own.
const REPLICATE_BITS: u128 = u32::MAX as u128;

/// Why a task runs, with the example for that.
pub(in crate::flows) type Reason = (RunReason, String);

/// What the tasks of a step share.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::flows) struct StepTerms {
    pub(in crate::flows) is_temporary: bool,
    pub(in crate::flows) skip_codes: Vec<i32>,
    /// A hash of the step's part of their keys: command, variables, software and patterns.
    pub(in crate::flows) step_key: u128,
    /// A hash of the project's files that they get. It is in no key, because a done task counts only those that it has used.
    pub(in crate::flows) included: u128,
    /// A hash of what decides how a waiting task will run.
    pub(in crate::flows) limits: u128,
    /// True if the user says that no change of the step, or of what it reads besides its inputs, changes a result.
    pub(in crate::flows) accepts: bool,
}

/// What has become of a task of an earlier run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::flows) enum EarlierState {
    Done(TaskAddress),
    /// It was done, and its temporary outputs are gone.
    Dropped,
    Unfinished {
        address: TaskAddress,
        limits: u128,
        is_running: bool,
    },
    /// Its job was forgotten or never submitted, or this run ends it.
    Stopped,
    Failed,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::flows) struct EarlierTask {
    pub(in crate::flows) token: u128,
    /// A task of format 5 has none.
    pub(in crate::flows) row_key: Option<u128>,
    pub(in crate::flows) state: EarlierState,
    pub(in crate::flows) title: String,
    /// The name of its step, with the terms that it had.
    pub(in crate::flows) step: Arc<(String, StepTerms)>,
    pub(in crate::flows) made: Option<Arc<Made>>,
    pub(in crate::flows) lacks_digests: bool,
    pub(in crate::flows) checkpoint: Option<FileId>,
    /// One for each step of the new run that may take its result.
    pub(in crate::flows) verdicts: Vec<Verdict>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::flows) struct Verdict {
    pub(in crate::flows) step: usize,
    pub(in crate::flows) judgement: Judgement,
    /// A path outside its inputs that it has read, and another task has written. That may happen again in this run,
    /// after the comparison.
    pub(in crate::flows) shared_path: Option<String>,
}

/// A task of the new run.
#[derive(Debug, Default)]
pub(super) struct NewTask {
    pub(super) step: usize,
    pub(super) key: u128,
    pub(super) row_key: u128,
    /// See [`place_of`].
    pub(super) place: u128,
    /// True if this run executes a task on which it builds.
    pub(super) follows_execution: bool,
    pub(super) has_inputs_of_format_5: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Run,
    Reuse {
        from: TaskAddress,
        renewed_trace: Option<Vec<Output>>,
    },
    /// It goes on in the job of an earlier run.
    Keep(TaskAddress),
    /// Its outputs are gone, and no reader needs them so far.
    Omit,
}

#[derive(Debug)]
pub(super) struct Decided {
    pub(super) decision: Decision,
    pub(super) reason: Option<Reason>,
    /// The tree from which it goes on, because an equal task has not come to its end.
    pub(super) checkpoint: Option<FileId>,
    /// These are those of the earlier task that it takes.
    pub(super) token: Option<u128>,
    pub(super) made: Option<Arc<Made>>,
    pub(super) lacks_digests: bool,
    pub(super) is_of_format_5: bool,
}

/// The tasks of a flow's earlier runs, as one new run sees them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::flows) struct EarlierTasks {
    pub(in crate::flows) by_key: BTreeMap<u128, Box<EarlierTask>>,
    /// The key of the newest task at each place, unless an older one has the newest result.
    by_place: BTreeMap<u128, u128>,
    /// The keys of the replicates with each title, by a hash of that and of their first key.
    by_title: BTreeMap<u128, Vec<u128>>,
    /// The parts of the traces that a temporary step may take.
    pub(in crate::flows) traces: BTreeMap<FileId, Vec<u8>>,
    /// The steps that may take any result.
    pub(in crate::flows) takers: BTreeSet<usize>,
    /// The keys whose results have turned out to be lost.
    pub(in crate::flows) lost: BTreeSet<u128>,
    /// The keys that tasks of the new run have got, and the next one to try for each first key.
    #[serde(skip)]
    taken: BTreeSet<u128>,
    #[serde(skip)]
    next_keys: BTreeMap<u128, u128>,
}

pub(in crate::flows) fn hash_of(value: &impl Serialize) -> u128 {
    Digest::of(BlockKind::Content, &flow::encode(value)).file_id().0
}

/// Returns what a task has in common with the one of its row in another run, whatever has changed.
pub(in crate::flows) fn place_of(step: &str, title: &str) -> u128 {
    hash_of(&(step, title))
}

fn again(words: &str) -> Reason {
    (RunReason::OtherVersion, words.to_owned())
}

impl Decided {
    pub(super) fn run(reason: Reason) -> Decided {
        Decided {
            decision: Decision::Run,
            reason: Some(reason),
            checkpoint: None,
            token: None,
            made: None,
            lacks_digests: false,
            is_of_format_5: false,
        }
    }
}

impl EarlierTasks {
    /// Returns false if [`EarlierTasks::add`] would ignore such a task.
    pub(in crate::flows) fn wants(&self, key: u128, token: u128) -> bool {
        // A client may have died before it had copied this very result.
        self.by_key.get(&key).is_none_or(|newer| {
            newer.token == token
                && matches!(newer.state, EarlierState::Dropped | EarlierState::Stopped)
        })
    }

    /// Takes the newest run first. That one counts, so that results from before a fresh run do not come back.
    pub(in crate::flows) fn add(&mut self, key: u128, task: EarlierTask) {
        if !self.by_key.contains_key(&key) {
            self.by_title
                .entry(hash_of(&(key & !REPLICATE_BITS, &task.title)))
                .or_default()
                .push(key);
            self.by_key.insert(key, task.into());
        } else if matches!(task.state, EarlierState::Done(_)) && self.wants(key, task.token) {
            self.by_key.insert(key, task.into());
        }
    }

    /// Says where a task stood in its run, after [`EarlierTasks::add`]. It too takes the newest run first.
    pub(in crate::flows) fn add_place(&mut self, place: u128, key: u128) {
        let has_failed =
            |key| self.by_key.get(key).is_none_or(|task| task.state == EarlierState::Failed);
        if self.by_place.get(&place).is_none_or(|newer| has_failed(newer) && !has_failed(&key)) {
            self.by_place.insert(place, key);
        }
    }

    /// Says that the tasks which the first round has not kept are cancelled.
    pub(super) fn stop_unfinished(&mut self) {
        for task in self.by_key.values_mut() {
            if matches!(task.state, EarlierState::Unfinished { .. }) {
                task.state = EarlierState::Stopped;
            }
        }
    }

    /// Forgets the tasks that a row has got, and those that are of no use to some steps.
    pub(in crate::flows) fn keep_only_for(&mut self, steps: &BTreeSet<usize>) {
        let is_of_use =
            |task: &EarlierTask| task.verdicts.iter().any(|it| steps.contains(&it.step));
        self.by_key.retain(|key, task| {
            task.checkpoint.is_some() || is_of_use(task) && !self.taken.contains(key)
        });
        self.by_place.retain(|_, key| self.by_key.contains_key(key));
        self.by_title.retain(|_, keys| keys.iter().any(|key| self.by_key.contains_key(key)));
    }

    pub(in crate::flows) fn is_taken(&self, key: u128) -> bool {
        self.taken.contains(&key)
    }

    pub(super) fn mark_taken(&mut self, key: u128) {
        self.taken.insert(key);
    }

    pub(super) fn has_results_for(&self, step: usize) -> bool {
        self.takers.contains(&step)
    }

    /// Numbers the replicates. One whose row was there before keeps its number, and so its result.
    pub(super) fn take_key(
        &mut self,
        hash: u128,
        title: &str,
        has_row: &dyn Fn(&str) -> bool,
    ) -> u128 {
        let first = hash & !REPLICATE_BITS;
        let own = self.by_title.get(&hash_of(&(first, title))).into_iter().flatten();
        if let Some(key) = own.copied().find(|key| self.taken.insert(*key)) {
            return key;
        }
        let next = self.next_keys.entry(first).or_insert(first);
        loop {
            let key = std::mem::replace(next, *next + 1);
            if !self.by_key.get(&key).is_some_and(|old| has_row(&old.title))
                && self.taken.insert(key)
            {
                return key;
            }
        }
    }

    pub(super) fn decide(&self, task: &NewTask, terms: &StepTerms) -> Decided {
        if self.lost.contains(&task.key) {
            return Decided::run((RunReason::Lost, String::new()));
        }
        let has_same_row = |old: &EarlierTask| {
            old.row_key.map_or(task.has_inputs_of_format_5, |row_key| row_key == task.row_key)
        };
        let accepted = self.namesake(task.place).filter(|old| terms.accepts && has_same_row(old));
        let mut reason = None;
        let mut checkpoint = None;
        for old in self.by_key.get(&task.key).map(|old| &**old).into_iter().chain(accepted) {
            if terms.accepts || old.step.1.included == terms.included {
                checkpoint = checkpoint.or(old.checkpoint);
            }
            match old.decide(task, terms) {
                Ok(decision) => return Decided { checkpoint, ..old.taken_by(task, decision) },
                Err(why) => _ = reason.get_or_insert(why),
            }
        }
        let changed = || (RunReason::Changed, "its inputs or values".to_owned());
        let reason = reason.or_else(|| self.reason_at(task.place, task.step, terms));
        Decided { checkpoint, ..Decided::run(reason.unwrap_or_else(changed)) }
    }

    fn namesake(&self, place: u128) -> Option<&EarlierTask> {
        self.by_key.get(self.by_place.get(&place)?).map(|old| &**old)
    }

    /// Says why the row at a place runs even with the inputs that it had before.
    pub(super) fn reason_at(&self, place: u128, step: usize, terms: &StepTerms) -> Option<Reason> {
        let Some(old) = self.namesake(place) else { return Some((RunReason::New, String::new())) };
        if terms.accepts || old.step.1.step_key == terms.step_key {
            old.decide(&NewTask { step, ..NewTask::default() }, terms).err()
        } else if old.row_key.is_none() {
            Some((RunReason::Unobserved, String::new()))
        } else {
            Some(again("the step has changed"))
        }
    }
}

impl EarlierTask {
    fn decide(&self, task: &NewTask, terms: &StepTerms) -> Result<Decision, Reason> {
        let (_, old_terms) = &*self.step;
        let may_skip =
            self.made.as_ref().is_none_or(|made| made.result.report.outcome != Outcome::Ran);
        let has_skip_codes =
            old_terms.skip_codes.iter().all(|code| terms.skip_codes.contains(code));
        let unfinished = (RunReason::Unfinished, String::new());
        let from = match self.state {
            EarlierState::Failed => return Err((RunReason::Failed, String::new())),
            EarlierState::Stopped => return Err(unfinished),
            _ if may_skip && !has_skip_codes => return Err(again("skip-on has changed")),
            EarlierState::Unfinished { address, limits, is_running } => {
                // Nobody knows yet which of the included files it uses.
                let has_same_files = old_terms.included == terms.included || terms.accepts;
                // The masters would drop its job.
                let stays = terms.is_temporary || !old_terms.is_temporary;
                // With the old limits, it may be waiting for a worker that will never come.
                let gets_on = is_running || limits == terms.limits;
                return if has_same_files && stays && gets_on {
                    Ok(Decision::Keep(address))
                } else {
                    Err(unfinished)
                };
            }
            EarlierState::Dropped if !terms.is_temporary => {
                return Err(again("its outputs were dropped"));
            }
            EarlierState::Dropped => None,
            EarlierState::Done(address) => Some(address),
        };
        let verdict = self.verdicts.iter().find(|verdict| verdict.step == task.step);
        let Verdict { judgement, shared_path, .. } =
            verdict.ok_or_else(|| again("the step has changed"))?;
        let renewed_trace = match (judgement, shared_path) {
            (Judgement::Run(reason, example), _) => return Err((*reason, example.clone())),
            (_, Some(path)) if task.follows_execution => {
                return Err((RunReason::Changed, path.clone()));
            }
            (Judgement::KeepWith(trace), _) => Some(trace.clone()),
            (Judgement::Keep, _) => None,
        };
        Ok(from.map_or(Decision::Omit, |from| Decision::Reuse { from, renewed_trace }))
    }

    fn taken_by(&self, task: &NewTask, decision: Decision) -> Decided {
        let mut made = self.made.clone();
        let verdict = self.verdicts.iter().find(|verdict| verdict.step == task.step);
        if let (Some(made), Some(Judgement::KeepWith(trace))) =
            (&mut made, verdict.map(|it| &it.judgement))
        {
            Arc::make_mut(made).trace =
                trace.iter().filter_map(|part| client::content_id(part).ok()).collect();
        }
        Decided {
            decision,
            reason: None,
            checkpoint: None,
            token: Some(self.token),
            made,
            lacks_digests: self.lacks_digests,
            is_of_format_5: self.row_key.is_none(),
        }
    }
}
