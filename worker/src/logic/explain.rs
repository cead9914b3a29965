//! Explains the state of tasks on this worker: running, queued, or not yet acknowledged by the
//! masters.
//!
//! Only the slots know the stage of a running task, so the caller supplies it.

use node::logic::explanations::TaskReason;
use node::logic::ranges::range_of;
use proto::access::OwnerId;
use proto::ids::{JobId, TaskIndex};
use proto::status::{Reason, TaskState};

use super::results::AttemptId;
use super::storing::SegmentKind;
use super::worker::{FULL_DISK, Worker};

/// The stage of a task that occupies a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunningStage {
    /// The task's inputs are being fetched.
    Inputs,
    /// The task is executing.
    Executed,
    /// The task is executing, while reads of inputs on this worker wait for storage.
    Stalled,
    /// The task has ended, and its outputs are being stored.
    Outputs,
}

impl Worker {
    /// Explains the state of one task, or of all held tasks of the job, grouped by reason. `stage`
    /// returns the stage of a running task, if known.
    #[must_use]
    pub fn explain_tasks(
        &self,
        job: JobId,
        task: Option<TaskIndex>,
        stage: &dyn Fn(JobId, TaskIndex) -> Option<RunningStage>,
    ) -> Vec<TaskReason> {
        let mut reasons: Vec<TaskReason> = Vec::new();
        let mut add = |reason: Reason, tasks: std::ops::Range<u64>, number: u64, text: String| {
            let asked = task.map_or(tasks.clone(), |task| {
                tasks.start.max(task.0)..tasks.end.min(task.0.saturating_add(1))
            });
            if asked.start >= asked.end {
                return;
            }
            let count = asked.end - asked.start;
            match reasons.iter_mut().find(|why| why.reason == reason) {
                Some(known) => {
                    known.task_count += count;
                    known.first_task = known.first_task.min(asked.start);
                }
                None => reasons.push(TaskReason {
                    number,
                    text,
                    ..TaskReason::new(reason, asked.start, count)
                }),
            }
        };
        // The inventory lists waiting tasks in start order, then running tasks, then finished ones.
        let mut before = 0u64;
        for range in self.held().inventory() {
            let tasks = range_of(&range);
            let count = tasks.end - tasks.start;
            let attempt = range.attempt;
            let is_it = JobId::from(range.job_uuid) == job;
            let state = TaskState::from_wire(range.state);
            match state {
                Some(TaskState::Queued) => {
                    let position = task.map_or(0, |task| task.0.saturating_sub(tasks.start));
                    if is_it {
                        let number = before.saturating_add(position.min(count));
                        add(Reason::AtWorker, tasks, number, self.explain());
                    }
                    before = before.saturating_add(count);
                }
                Some(TaskState::Running) if is_it => {
                    // A slot runs one task at a time. The rest of its piece is queued.
                    let current = tasks.start..tasks.start.saturating_add(1);
                    let rest = current.end..tasks.end;
                    let id = AttemptId { job, task: TaskIndex(current.start), attempt };
                    let is_waiting = self.waits.contains_key(&id);
                    match if is_waiting { Some(RunningStage::Outputs) } else { stage(job, id.task) }
                    {
                        Some(RunningStage::Inputs) => {
                            add(Reason::Inputs, current, attempt, String::new());
                        }
                        Some(RunningStage::Outputs) => {
                            let text = "its outputs are being stored".to_owned();
                            add(Reason::Reporting, current, attempt, text);
                        }
                        Some(RunningStage::Stalled) => {
                            let text = "reads of inputs wait there for storage".to_owned();
                            add(Reason::Running, current, attempt, text);
                        }
                        Some(RunningStage::Executed) | None => {
                            add(Reason::Running, current, attempt, String::new());
                        }
                    }
                    let position = task.map_or(1, |task| task.0.saturating_sub(tasks.start));
                    add(Reason::AtWorker, rest, position, "a slot has it next".to_owned());
                }
                Some(TaskState::Done) if is_it => {
                    add(Reason::Reporting, tasks, attempt, self.explain_results());
                }
                _ => {}
            }
        }
        for (id, wait) in self.waits.iter().filter(|(id, _)| id.job == job) {
            add(Reason::Storage, id.task.0..id.task.0 + 1, id.attempt, wait.reason.clone());
        }
        for outcome in self.packing.unstored().filter(|outcome| outcome.job == job) {
            let own_kind = SegmentKind::Outputs(outcome.lane());
            if let Some(why) = self.storing.trouble_of(|kind| kind == own_kind) {
                add(Reason::Storage, outcome.tasks.clone(), outcome.attempt, why.to_owned());
            }
        }
        let is_stopping = self.stop_at.is_some();
        if self.is_refusing() && !is_stopping {
            let (first, count) = task.map_or((0, 0), |task| (task.0, 1));
            let text =
                if self.is_short_of_space { FULL_DISK.to_owned() } else { self.explain_results() };
            reasons.push(TaskReason {
                number: 1,
                text,
                ..TaskReason::new(Reason::WorkersFull, first, count)
            });
        }
        for why in &mut reasons {
            why.subject = self.setting.node;
        }
        reasons
    }

    /// Returns the owner of a job with a task that waits, runs or stores its outputs here.
    #[must_use]
    pub fn owner_of(&self, job: JobId) -> Option<OwnerId> {
        let started = self.held.slots().map(|(_, started)| &started.spec);
        let specs = started.chain(self.held.waiting().map(|range| &range.spec));
        let ended = self.packing.outcomes().map(|outcome| (outcome.job, outcome.owner));
        let mut all = specs.map(|spec| (spec.job, spec.owner)).chain(ended);
        all.find(|(other, _)| *other == job).map(|(_, owner)| owner)
    }

    /// Returns the reason why results are not delivered yet.
    fn explain_results(&self) -> String {
        if let Some(trouble) = self.storing.trouble() {
            return format!("outputs of tasks cannot be stored: {trouble}");
        }
        match (self.masters.is_connected(), &self.last_refusal) {
            (true, _) if self.awaited_uploads().next().is_some() => {
                "its outputs are being stored".to_owned()
            }
            (true, _) => format!("{} bytes of results are on their way", self.result_bytes()),
            (false, Some(refusal)) => format!("no master takes results: {refusal}"),
            (false, None) => "no master can be reached".to_owned(),
        }
    }
}
