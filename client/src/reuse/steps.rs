//! Decides which tasks of a flow take earlier results. It is pure.
//!
//! A task's *key* is a hash of all that reaches it. Its *token* stands for the one execution that gives its
//! result, and is a part of its readers' keys. So no decision needs an output, which may have been dropped.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use proto::flow::TaskAddress;

use super::fingerprint::{Fingerprint, fingerprint_of};

/// What has become of a task of an earlier run.
#[doc(hidden)]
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
    Gone {
        was_temporary: bool,
    },
    Unusable,
}

#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepDecision {
    Run,
    Reuse(TaskAddress),
    /// It goes on in the job of an earlier run.
    Keep(TaskAddress),
    /// Its outputs are gone, and no reader needs them so far.
    Omit,
}

#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct StepTask {
    pub key: Fingerprint,
    pub token: Fingerprint,
    pub decision: StepDecision,
}

#[derive(Clone, Debug)]
struct EarlierTask {
    token: Fingerprint,
    state: EarlierState,
}

/// The tasks of a flow's earlier runs, as one new run sees them.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct EarlierTasks {
    by_key: BTreeMap<Fingerprint, EarlierTask>,
    /// How many tasks of the new run have had each content.
    counts: BTreeMap<Fingerprint, u64>,
    /// The keys whose results have turned out to be lost.
    lost: BTreeSet<Fingerprint>,
    /// It makes the tokens of the new run differ from all others.
    random: u128,
}

#[doc(hidden)]
impl EarlierTasks {
    #[must_use]
    pub fn new(random: u128, lost: BTreeSet<Fingerprint>) -> EarlierTasks {
        EarlierTasks { random, lost, ..EarlierTasks::default() }
    }

    /// Takes the newest run first. That one counts, so that results from before a fresh run do not come back.
    pub fn add(&mut self, key: Fingerprint, token: Fingerprint, state: EarlierState) {
        match self.by_key.entry(key) {
            Entry::Vacant(entry) => _ = entry.insert(EarlierTask { token, state }),
            Entry::Occupied(mut entry) => {
                let newer = entry.get_mut();
                // A client may have died before it had copied this very result.
                let lacks_copy =
                    newer.token == token && matches!(newer.state, EarlierState::Gone { .. });
                if lacks_copy && matches!(state, EarlierState::Done(_)) {
                    newer.state = state;
                }
            }
        }
    }

    /// Says that dropped outputs are needed. They may come out otherwise, so all their readers run again too.
    pub fn require(&mut self, keys: BTreeSet<Fingerprint>) {
        self.lost.extend(keys);
    }

    /// Decides on the next task. `content` is all that reaches it.
    pub fn decide(
        &mut self,
        content: &[&[u8]],
        own_limits: Fingerprint,
        is_fresh: bool,
    ) -> StepTask {
        let content = fingerprint_of(content);
        let count = self.counts.entry(content).or_default();
        // Equal rows are replicates, and each needs a result of its own.
        let key = content.wrapping_add((*count).into());
        *count += 1;
        let new = StepTask { key, token: key ^ self.random, decision: StepDecision::Run };
        let Some(earlier) =
            self.by_key.remove(&key).filter(|_| !is_fresh && !self.lost.contains(&key))
        else {
            return new;
        };
        let decision = match earlier.state {
            EarlierState::Done(address) => StepDecision::Reuse(address),
            // With the old limits, it may be waiting for a worker that will never come.
            EarlierState::Unfinished { address, limits, is_running }
                if is_running || limits == own_limits =>
            {
                StepDecision::Keep(address)
            }
            EarlierState::Gone { was_temporary: true } => StepDecision::Omit,
            _ => return new,
        };
        StepTask { key, token: earlier.token, decision }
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
        let key = EarlierTasks::default().decide(&[], 0, false).key;
        for (newest, token, wanted) in [
            (Gone { was_temporary: false }, 1, Reuse(address)),
            (Gone { was_temporary: false }, 2, Run),
            (Gone { was_temporary: true }, 2, Omit),
            (Unusable, 2, Run),
            (Unfinished { address, limits: 0, is_running: false }, 2, Keep(address)),
            (Unfinished { address, limits: 9, is_running: true }, 2, Keep(address)),
            (Unfinished { address, limits: 9, is_running: false }, 2, Run),
        ] {
            let mut earlier = EarlierTasks::default();
            earlier.add(key, token, newest);
            earlier.add(key, 1, Done(address));
            let task = earlier.decide(&[], 0, false);
            assert_eq!((task.decision, task.token == token), (wanted, wanted != Run), "{newest:?}");
            assert_eq!(earlier.decide(&[], 0, false).decision, Run, "a replicate");
        }
    }
}
