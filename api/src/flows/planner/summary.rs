//! Says what the first round does with each step, and why.

use std::collections::BTreeMap;

use client::RunReason;
use serde::Serialize;

use super::Planner;
use super::earlier::{Decision, Reason, place_of};
use crate::flows::recipe::Fate;

/// The most rows that are named.
const EXAMPLES: usize = 3;

/// What a submission does with the tasks of one step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PlannedStep {
    /// The step's name.
    pub name: String,
    /// The tasks that it submits, or that wait for earlier ones.
    pub new: u64,
    /// Those of them that go on from a checkpoint.
    pub resumed: u64,
    /// Those that an earlier run has done.
    pub reused: u64,
    /// Those that an earlier run has begun, and that go on.
    pub continued: u64,
    /// True if earlier tasks have yet to give some of its rows. Those of each such task count as one.
    pub is_dynamic: bool,
    /// The first rows that run.
    pub examples: Vec<String>,
    /// Why tasks run, the most frequent reason first, such as `2 changed (/usr/bin/bwa)`.
    pub reasons: Vec<String>,
    /// True if they may be reused after all, because their inputs may come out equal, or because no worker has
    /// compared what they have read.
    pub is_uncertain: bool,
}

impl Planner {
    /// Call it before the round is taken.
    pub(in crate::flows) fn summary(&self) -> Vec<PlannedStep> {
        let running =
            (0..self.flow.steps.len()).filter(|position| self.flow.steps[*position].runs());
        running.map(|position| self.summary_of(position)).collect()
    }

    fn summary_of(&self, position: usize) -> PlannedStep {
        let step = &self.flow.steps[position];
        let mut planned = PlannedStep { name: step.spec.name.clone(), ..PlannedStep::default() };
        let mut reasons = BTreeMap::<RunReason, (u64, String)>::new();
        for (row, index) in self.progress[position].tasks.iter().enumerate() {
            let task = &self.tasks[*index];
            let (reason, example) = match (&task.pending, task.wait, &task.reason) {
                (Some((Decision::Run, _)), _, Some(reason)) | (_, Some(_), Some(reason)) => {
                    reason.clone()
                }
                (_, Some(wait), None) => self.expected_reason(position, row, wait.step),
                (Some((Decision::Keep(_), _)), ..) => {
                    planned.continued += 1;
                    continue;
                }
                (decision, ..) => {
                    planned.reused += u64::from(decision.is_some());
                    continue;
                }
            };
            planned.new += 1;
            planned.resumed +=
                u64::from(task.record.as_ref().is_some_and(|it| it.checkpoint.is_some()));
            planned.is_dynamic |= step.fates.contains_key(&row);
            reasons.entry(reason).or_insert((0, example)).0 += 1;
            if planned.examples.len() < EXAMPLES {
                planned
                    .examples
                    .extend(Some(self.flow.naming.title(step, row)).filter(|it| !it.is_empty()));
            }
        }
        let may_be_reused =
            |reason| [RunReason::NotCompared, RunReason::InputToCome].contains(reason);
        planned.is_uncertain = planned.new > 0 && reasons.keys().all(may_be_reused);
        let mut reasons = Vec::from_iter(reasons);
        reasons.sort_by_key(|(_, (count, _))| std::cmp::Reverse(*count));
        let words = |(reason, (count, example)): (RunReason, (u64, String))| {
            format!("{count} {}", reason.words(&example))
        };
        planned.reasons = reasons.into_iter().map(words).collect();
        planned
    }

    /// Says why a row that waits for a task of `source` runs, or may.
    fn expected_reason(&self, position: usize, row: usize, source: usize) -> Reason {
        let step = &self.flow.steps[position];
        let terms = &self.flow.terms[position];
        let to_come =
            |source: usize| (RunReason::InputToCome, self.flow.steps[source].spec.name.clone());
        let reason = match step.fates.get(&row) {
            Some(Fate::Waits(source)) if self.earlier.has_results_for(position) => to_come(*source),
            Some(_) => (RunReason::New, String::new()),
            None => {
                let place = place_of(&step.spec.name, &self.flow.naming.title(step, row));
                self.earlier.reason_at(place, position, terms).unwrap_or_else(|| to_come(source))
            }
        };
        self.fresh_because(position, row).unwrap_or(reason)
    }
}
