//! Tests when garbage collection rounds start, who may deliver a live set, and which stamps are
//! accepted.

use proto::ids::Incarnation;
use proto::name;
use proto::name::Pointer;
use proto::status::{ErrorCode, JobState, TaskState};

use super::*;
use crate::logic::replicated::applying::commands::{
    ClientChange, Command, JobChange, ReportedRange, RingChange, Write,
};
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::test_cluster::{TestCluster, WORKER, reported};

const JOB: JobId = JobId(1);

const PAGE: FileId = FileId(70);

impl TestCluster {
    fn name(&mut self, name: &str, file: u128, stored_round: u64) -> Output {
        let pointer = Pointer { is_tree: false, file: FileId(file), length: 4 };
        let key = name::key(name).unwrap();
        let writes = vec![Write { key, value: Some(pointer.encode()) }];
        self.change(ClientChange::Transaction { compares: Vec::new(), writes, stored_round })
    }

    fn done(&mut self, job: JobId, task: u64, segment: FileId, stored_round: u64) -> Output {
        let range = reported(job, task..task + 1, 1, TaskState::Done);
        self.complete(vec![ReportedRange { segment, stored_round, ..range }], Vec::new())
    }

    fn begin(&mut self, round: u64) -> JobId {
        self.apply(&Command::Collection { round });
        assert_eq!(self.cluster.collections.round(), round);
        self.cluster.collections.task.expect("somebody is to mark")
    }

    fn live_set(&mut self, round: u64) -> Output {
        let (worker, incarnation) = (WORKER, Incarnation(1));
        self.change(ClientChange::LiveSet { round, pages: vec![PAGE], worker, incarnation })
    }

    /// Runs a complete round.
    fn collect_garbage(&mut self, round: u64) {
        let task = self.begin(round);
        assert!(matches!(self.live_set(round), Output::LiveSetPublished { .. }));
        self.done(task, 0, FileId(0), 0);
        assert_eq!(
            (self.cluster.collections.live_set(), self.cluster.collections.task),
            (&[PAGE][..], None)
        );
    }
}

#[test]
fn rounds_run_after_a_release_until_the_garbage_is_deleted() {
    let mut driven = TestCluster::with_worker();
    let next = |driven: &TestCluster| driven.cluster.collections.next(60 * SECOND_US).unwrap();
    assert_eq!(next(&driven), (2, IDLE_PERIOD_US), "nothing is known to be garbage");
    driven.name("data", 5, 0);
    assert_eq!(next(&driven).1, IDLE_PERIOD_US, "a new name lets go of nothing");
    driven.name("data", 6, 0);
    assert_eq!(next(&driven), (2, 60 * SECOND_US));
    for round in 2..=4 {
        driven.collect_garbage(round);
    }
    assert!(next(&driven).1 > IDLE_PERIOD_US, "file 5 is deleted by now");
    driven.submit(JOB, 2, 0);
    driven.done(JOB, 0, FileId(0), 0);
    driven.done(JOB, 1, FileId(0), 0);
    assert!(next(&driven).1 > IDLE_PERIOD_US);
    driven.change(ClientChange::Change { job: JOB, change: JobChange::Forget });
    assert!(next(&driven).1 < 61 * SECOND_US);
}

#[test]
fn requested_rounds_start_without_delay() {
    let mut driven = TestCluster::with_worker();
    let ask = ClientChange::Ring { change: RingChange::Collection, is_forced: false };
    driven.change(ask);
    assert_eq!(driven.cluster.collections.target(), 4);
    for round in 2..=4 {
        assert_eq!(driven.cluster.collections.next(60 * SECOND_US), Some((round, 0)));
        driven.collect_garbage(round);
    }
    assert!(driven.cluster.collections.next(60 * SECOND_US).unwrap().1 > 0);
}

#[test]
fn a_failed_live_set_job_is_retried_under_a_new_uuid() {
    let mut driven = TestCluster::with_worker();
    let task = driven.begin(2);
    assert_eq!(driven.cluster.collections.next(0), None, "somebody marks");
    assert!(matches!(driven.change(ClientChange::Cancel { job: task }), Output::Refused { .. }));
    driven.done(task, 0, FileId(0), 0);
    let (round, due_us) = driven.cluster.collections.next(0).unwrap();
    assert_eq!((round, due_us), (2, driven.log_time_us + FIRST_BACKOFF_US));
    let second = driven.begin(2);
    assert_ne!(task, second);
    driven.apply(&Command::Collection { round: 2 });
    assert_eq!(driven.cluster.collections.task, Some(second), "proposed twice, it is begun once");
    driven.live_set(2);
    driven.done(second, 0, FileId(0), 0);
    assert_eq!(driven.cluster.collections.live_set(), [PAGE]);
    driven.begin(3);
    assert!(
        matches!(driven.live_set(2), Output::LiveSetPublished { .. }),
        "late, and without effect"
    );
    assert!(driven.cluster.collections.live_set().is_empty());
}

#[test]
fn only_a_registered_worker_can_deliver_a_live_set() {
    let mut driven = TestCluster::with_worker();
    driven.begin(2);
    let (worker, incarnation) = (WORKER, Incarnation(2));
    let live_set = ClientChange::LiveSet { round: 2, pages: vec![PAGE], worker, incarnation };
    let refused = driven.change(live_set);
    assert!(matches!(refused, Output::Refused { code: ErrorCode::NotAllowed, .. }), "{refused:?}");
}

/// A file stamped two rounds ago may be deleted before the entry that refers to it is applied.
#[test]
fn files_with_an_expired_stamp_are_refused() {
    let mut driven = TestCluster::with_worker();
    let is_lapsed = |output: &Output| matches!(output, Output::Refused { code, .. } if *code == ErrorCode::Lapsed);
    driven.submit(JOB, 2, 1);
    driven.collect_garbage(2);
    assert!(matches!(driven.submit(JobId(2), 2, 1), Output::Accepted { .. }), "one round is fine");
    driven.collect_garbage(3);
    assert!(is_lapsed(&driven.submit(JobId(3), 2, 1)));
    assert!(matches!(driven.submit(JobId(3), 2, 2), Output::Accepted { .. }));
    assert!(matches!(driven.submit(JOB, 2, 1), Output::Accepted { .. }), "it was accepted before");
    assert!(is_lapsed(&driven.name("data", 5, 1)));
    assert!(matches!(driven.name("data", 5, 3), Output::Transaction { is_applied: true, .. }));

    // Another attempt must rewrite outputs that may have been deleted.
    let Output::Ranges { again, .. } = driven.done(JOB, 0, FileId(8), 1) else { panic!("a reply") };
    assert_eq!(again.len(), 1);
    let Output::Ranges { again, .. } = driven.done(JOB, 1, FileId(9), 2) else { panic!("a reply") };
    assert!(again.is_empty());
    let job = &driven.cluster.jobs[&JOB];
    assert_eq!((job.done.len(), job.lost_attempts, job.state), (1, 1, JobState::Running));
    assert_eq!(job.segments.iter().map(|it| it.file).collect::<Vec<_>>(), [FileId(9)]);
}
