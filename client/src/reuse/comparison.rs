//! Decides for each task of a new job if it takes an old result. It is pure, and serves commands and calls.
//!
//! The caller goes through the earlier jobs, the newest first. For each, it gets the pairs of tasks with equal
//! rows, and brings the facts that narrow them down. So it fetches no fact that no task needs.

use node::logic::range_set::RangeSet;
use node::logic::ranges::push;
use proto::messages::part::ReusedRange;

use super::fingerprint::Fingerprint;
use super::plan::{Decision, TaskPlan};
use crate::logic::whole::WholeJob;
use crate::notes::RunReason;
use crate::reads::Judgement;

/// The fingerprint of each task's row or call, with the task, in the order of the fingerprints.
pub(super) struct Rows(Vec<(Fingerprint, u32)>);

/// A task of the new job, and the one of an old job that has its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pair {
    pub(super) new: u32,
    pub(super) old: u32,
}

/// How the tasks of an old job have ended.
#[derive(Default)]
pub(super) struct Outcomes {
    pub(super) done: RangeSet,
    pub(super) failed: RangeSet,
}

/// What the two tasks of a pair read of one input, as far as that is known.
#[derive(Clone, Copy)]
pub(super) struct Reads {
    pub(super) new: Option<Fingerprint>,
    pub(super) old: Option<Fingerprint>,
}

impl Rows {
    /// Takes the fingerprints in the order of the tasks.
    pub(super) fn of(fingerprints: impl Iterator<Item = Fingerprint>) -> Rows {
        let mut rows = Vec::from_iter(fingerprints.zip(0..));
        rows.sort_unstable();
        Rows(rows)
    }

    /// Pairs equal rows. The second of several gets only the second, so that replicates stay distinct.
    pub(super) fn pair_with(&self, old: &Rows) -> Vec<Pair> {
        let mut old_rows = old.0.iter().peekable();
        let mut pairs = Vec::new();
        for &(wanted, new) in &self.0 {
            while old_rows.next_if(|(row, _)| *row < wanted).is_some() {}
            if let Some(&(_, old)) = old_rows.next_if(|(row, _)| *row == wanted) {
                pairs.push(Pair { new, old });
            }
        }
        pairs.sort_unstable();
        pairs
    }
}

pub(super) struct Comparison {
    rows: Rows,
    plan: TaskPlan,
    reused_count: usize,
}

impl Comparison {
    pub(super) fn new(rows: Rows) -> Comparison {
        let decisions = vec![Decision::Run(RunReason::New); rows.0.len()];
        Comparison { rows, plan: TaskPlan { decisions, ..TaskPlan::default() }, reused_count: 0 }
    }

    pub(super) fn has_all_results(&self) -> bool {
        self.reused_count == self.plan.decisions.len()
    }

    /// Pairs the tasks that have no result yet with those of an old job.
    pub(super) fn open_pairs(&self, old: &Rows) -> Vec<Pair> {
        let mut pairs = self.rows.pair_with(old);
        pairs.retain(|pair| matches!(self.plan.decisions[pair.new as usize], Decision::Run(_)));
        pairs
    }

    /// Keeps the pairs whose old task is done.
    pub(super) fn keep_done(&mut self, pairs: &mut Vec<Pair>, outcomes: &Outcomes) {
        for pair in pairs.extract_if(.., |pair| !outcomes.done.contains(pair.old.into())) {
            let has_failed = outcomes.failed.contains(pair.old.into());
            self.refuse(
                &[pair],
                if has_failed { RunReason::Failed } else { RunReason::Unfinished },
                "",
            );
        }
    }

    /// Returns true if both tasks certainly read the same. Otherwise `input` becomes the reason's example.
    pub(super) fn reads_same(&mut self, pair: Pair, reads: Reads, input: &str) -> bool {
        let reason = match reads {
            Reads { new: None, .. } => RunReason::InputToCome,
            Reads { old: None, .. } => RunReason::InputUnknown,
            Reads { new, old } if new != old => RunReason::Changed,
            Reads { .. } => return true,
        };
        self.refuse(&[pair], reason, input);
        false
    }

    /// Records why tasks run, unless a newer job has told that. An older job may still have their results.
    pub(super) fn refuse(&mut self, pairs: &[Pair], reason: RunReason, example: &str) {
        for pair in pairs {
            let decision = &mut self.plan.decisions[pair.new as usize];
            if *decision == Decision::Run(RunReason::New) {
                *decision = Decision::Run(reason);
                self.plan.examples.entry(reason).or_insert_with(|| example.to_owned());
            }
        }
    }

    /// Returns true if the new task of a pair may have the old one's result, for all that this has read.
    pub(super) fn follow(&mut self, pair: Pair, judgement: Judgement) -> bool {
        match judgement {
            Judgement::Keep => {}
            Judgement::KeepWith(trace) => _ = self.plan.renewed_traces.insert(pair.new, trace),
            Judgement::Run(reason, example) => {
                self.refuse(&[pair], reason, &example);
                return false;
            }
        }
        true
    }

    /// Gives tasks the results of the old job at place `source`.
    pub(super) fn take(&mut self, pairs: &[Pair], source: u16) {
        for pair in pairs {
            self.plan.decisions[pair.new as usize] = Decision::Reused { source, task: pair.old };
        }
        self.reused_count += pairs.len();
    }

    pub(super) fn finish(self, sources: Vec<WholeJob>) -> TaskPlan {
        let mut plan = TaskPlan { sources, ..self.plan };
        let mut ranges = Vec::new();
        plan.reused().map(u64::from).for_each(|task| push(&mut ranges, task..task + 1));
        // This leaves room, because the borders of segments and the notices split some ranges later.
        plan.keep_longest(&mut ranges, Clone::clone, ReusedRange::PER_JOB * 7 / 8);
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a row. In an old job, a capital has failed.
    fn decide(new: &str, old_jobs: &[&str]) -> String {
        let rows = |text: &str| Rows::of(text.to_lowercase().bytes().map(Fingerprint::from));
        let mut comparison = Comparison::new(rows(new));
        for (source, old) in (0..).zip(old_jobs) {
            let mut outcomes = Outcomes::default();
            for (task, letter) in (0..).zip(old.chars()) {
                let ended =
                    if letter.is_uppercase() { &mut outcomes.failed } else { &mut outcomes.done };
                ended.insert(task..task + 1);
            }
            let mut pairs = comparison.open_pairs(&rows(old));
            comparison.keep_done(&mut pairs, &outcomes);
            comparison.take(&pairs, source);
        }
        let words =
            comparison.finish(Vec::new()).decisions.into_iter().map(|decision| match decision {
                Decision::Reused { source, task } => format!("{source}/{task}"),
                Decision::Run(reason) => reason.name().to_owned(),
            });
        Vec::from_iter(words).join(" ")
    }

    #[test]
    fn a_task_takes_the_newest_done_result_of_its_row() {
        assert_eq!(decide("abc", &["ba"]), "0/1 0/0 new");
        assert_eq!(decide("abc", &["aBC", "ab"]), "0/0 1/1 failed");
    }

    #[test]
    fn replicates_never_share_a_result() {
        assert_eq!(decide("aaa", &["a", "a"]), "0/0 new new");
        assert_eq!(decide("aaa", &["a", "baa"]), "0/0 1/2 new");
    }

    #[test]
    fn an_unknown_input_is_not_an_equal_one() {
        for (new, old, reason) in [
            (Some(1), Some(1), RunReason::New),
            (Some(1), Some(2), RunReason::Changed),
            (Some(1), None, RunReason::InputUnknown),
            (None, None, RunReason::InputToCome),
        ] {
            let mut comparison = Comparison::new(Rows::of(0..1));
            let is_same =
                comparison.reads_same(Pair { new: 0, old: 0 }, Reads { new, old }, "reads");
            assert_eq!(is_same, reason == RunReason::New);
            assert_eq!(comparison.finish(Vec::new()).decisions, [Decision::Run(reason)]);
        }
    }
}
