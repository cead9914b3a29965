//! Tests of how a worker explains the state of its tasks.

use node::logic::explanations::TaskReason;
use proto::status::Reason;

use super::*;

/// Returns the reason, first task, task count and number of each explanation, for one task or the
/// whole job.
fn why(
    fixture: &Fixture,
    task: Option<u64>,
    first: Option<RunningStage>,
) -> Vec<(Reason, u64, u64, u64)> {
    let stage = |_: JobId, task: TaskIndex| if task.0 == 0 { first } else { None };
    let reasons = fixture.worker.explain_tasks(JOB, task.map(TaskIndex), &stage);
    assert!(reasons.iter().all(|it| it.subject == NodeId(0xa)), "it speaks of itself: {reasons:?}");
    let shown = |it: TaskReason| (it.reason, it.first_task, it.task_count, it.number);
    reasons.into_iter().map(shown).collect()
}

#[test]
fn running_queued_and_finished_tasks_are_explained() {
    let mut fixture = Fixture::registered();
    assert_eq!(why(&fixture, None, None), []);
    fixture.hear(PRIMARY, &dispatch(0..10).record());
    assert_eq!(fixture.started(), [(0, 0..1), (1, 1..2)]);
    let attempt = dispatch(0..1).attempt;
    let waits = (Reason::AtWorker, 2, 8, 0);
    assert_eq!(why(&fixture, None, None), [waits, (Reason::Running, 0, 2, attempt)]);
    assert_eq!(why(&fixture, Some(7), None), [(Reason::AtWorker, 7, 1, 5)]);
    assert_eq!(why(&fixture, Some(99), None), []);
    for (stage, reason) in [
        (RunningStage::Inputs, Reason::Inputs),
        (RunningStage::Executed, Reason::Running),
        (RunningStage::Outputs, Reason::Reporting),
    ] {
        assert_eq!(why(&fixture, Some(0), Some(stage)), [(reason, 0, 1, attempt)]);
    }
    fixture.end(0, 1, TaskState::Done);
    assert_eq!(why(&fixture, Some(0), None), [(Reason::Reporting, 0, 1, attempt)]);
}

#[test]
fn a_full_worker_explains_that_it_accepts_no_tasks() {
    let mut fixture = Fixture::registered();
    fixture.fill_results();
    assert_eq!(why(&fixture, None, None), [(Reason::WorkersFull, 0, 0, 1)]);
}
