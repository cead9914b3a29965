//! Counts how the tasks of a run have ended, and says at the end what has gone wrong.

use std::collections::BTreeSet;

use client::Code;
use terminal::failure::Failure;
use terminal::output;

use crate::flags::Halt;

/// The most cases of one kind that are named.
const NAMED: usize = 10;

#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) task_count: u64,
    pub(crate) done_count: u64,
    pub(crate) cancelled_count: u64,
    pub(crate) failures: Cases,
    /// The tasks whose changes stay in the cluster, and whether one of them could succeed after the others.
    pub(crate) unwritten: Cases,
    pub(crate) has_conflicts: bool,
    /// The files and folders that lack the owner or group which a task has given them.
    pub(crate) without_owner: Cases,
    /// The items whose lost attempts may have left traces here.
    pub(crate) restarted: Cases,
}

#[derive(Default)]
pub(crate) struct Hints {
    /// It mends a refusal.
    pub(crate) remedy: Option<String>,
    /// It may explain the failure of a task.
    pub(crate) guess: Option<String>,
}

#[derive(Default)]
pub(crate) struct Cases {
    pub(crate) count: u64,
    first: Vec<String>,
}

impl Cases {
    pub(crate) fn add(&mut self, text: String) {
        self.count += 1;
        self.first.extend((self.first.len() < NAMED).then_some(text));
    }

    /// Returns the different cases among the first ones.
    fn names(&self) -> Option<String> {
        let different = BTreeSet::from_iter(self.first.iter().map(String::as_str));
        let rest = if different.len() == NAMED { ", …" } else { "" };
        (self.count > 0).then(|| Vec::from_iter(different).join(", ") + rest)
    }

    fn under(&self, heading: &str) -> Option<String> {
        let part = if self.count > NAMED as u64 {
            format!("; the first {NAMED} of {}", self.count)
        } else {
            String::new()
        };
        let separator = if self.count == 1 { " " } else { "\n  " };
        (self.count > 0)
            .then(|| format!("{heading}{part}:{separator}{}", self.first.join(separator)))
    }
}

impl Tally {
    /// Counts a task that fails without being submitted.
    pub(crate) fn add_refused(&mut self, label: &str, why: &str) {
        self.task_count += 1;
        self.failures.add(format!("{label}: {why}"));
    }

    pub(crate) fn has_reached(&self, halt: Halt) -> bool {
        u64::from(halt.counts_failures) * self.failures.count
            + u64::from(halt.counts_successes) * self.done_count
            >= halt.task_count
    }

    /// Prints the notes, and returns the failures.
    pub(crate) fn conclude(&self, halt: Option<Halt>, hints: Hints) -> Vec<Failure> {
        output::notes(
            Code::Overlap,
            self.restarted.names().map(|names| {
                format!(
                    "the tasks for {names} started again after an outage, so what they print or \
                     append may be here twice"
                )
            }),
        );
        output::notes(
            Code::ChangedOwners,
            self.without_owner.names().map(|names| {
                format!("tasks gave {names} another owner or group, which does not come back")
            }),
        );
        let unwritten = self.unwritten.under("tasks whose changes are not written here");
        let unwritten = unwritten.map(|text| {
            let first = hints.remedy.as_deref().unwrap_or("--resume tries to write them again");
            let in_turn = if self.has_conflicts {
                "; `--resume -j1` runs those tasks again, one after another"
            } else {
                ""
            };
            Failure::failed(text).hint(format!(
                "{first}{in_turn}; `remuda get ADDRESS PATH` fetches a task's version"
            ))
        });
        let cancelled = (self.cancelled_count > 0)
            .then(|| format!("{} tasks were cancelled; --resume runs them", self.cancelled_count));
        let halt = halt.filter(|halt| self.has_reached(*halt));
        let heading = match halt {
            Some(_) => {
                format!("halted after {} failed and {} done", self.failures.count, self.done_count)
            }
            None => format!("{} of {} tasks failed", self.failures.count, self.task_count),
        };
        // A search for a success expects failures.
        let failed = if halt.is_none_or(|halt| halt.counts_failures) {
            self.failures.under(&heading)
        } else {
            None
        };
        let hint = hints.remedy.or(hints.guess);
        let failed = failed.map(|text| hint.into_iter().fold(Failure::failed(text), Failure::hint));
        [unwritten, cancelled.map(Failure::failed), failed].into_iter().flatten().collect()
    }
}
