//! Tests which events the commands cause, and their bounds.

use consensus::StateMachine;
use proto::ids::{JobId, LogIndex, NodeId};
use proto::status::{Cause, EventKind, TaskState};

use crate::logic::replicated::applying::commands::{ClientChange, Command, JobChange};
use crate::logic::replicated::applying::history::{Event, KEPT_EVENTS};
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::test_cluster::{TestCluster, reported};

const DAY_US: u64 = 86_400_000_000;

fn clock(driven: &mut TestCluster, day: u64, term: u64) {
    driven.apply(&Command::Clock { unix_us: day * DAY_US, leader: NodeId(1), term });
}

fn kinds(cluster: &Cluster) -> Vec<&'static str> {
    let mut all: Vec<_> = cluster.history.lists().into_iter().flatten().collect();
    all.sort_by_key(|it| it.0);
    all.iter().map(|it| it.1.kind.name()).collect()
}

#[test]
fn a_log_without_a_clock_has_no_history() {
    let mut driven = TestCluster::with_worker();
    driven.submit(JobId(1), 1, 0);
    driven.change(ClientChange::Cancel { job: JobId(1) });
    assert_eq!(
        (&driven.cluster.history, driven.cluster.just_ended.len()),
        (&Default::default(), 0)
    );
}

#[test]
fn only_a_change_with_an_effect_is_an_event() {
    let (mut driven, job) = (TestCluster::with_worker(), JobId(1));
    clock(&mut driven, 1, 1);
    for change in [
        JobChange::Release,
        JobChange::Hold,
        JobChange::Hold,
        JobChange::Forget,
        JobChange::Release,
    ] {
        driven.submit(job, 5, 0);
        driven.change(ClientChange::Change { job, change });
    }
    for _ in 0..2 {
        driven.complete(
            vec![
                reported(job, 0..2, 1, TaskState::Done),
                reported(job, 2..3, 1, TaskState::Failed),
            ],
            Vec::new(),
        );
        driven.change(ClientChange::Cancel { job });
    }
    assert_eq!(
        kinds(&driven.cluster),
        ["takeover", "job_submitted", "job_held", "job_released", "job_cancelled", "job_ended"]
    );
    let totals = &driven.cluster.history.totals;
    assert_eq!(
        (totals.done_tasks, totals.failed_tasks[&Cause::None], totals.cancelled_tasks),
        (2, 1, 2)
    );
    assert_eq!(
        Cluster::restore(&Cluster::encode(&driven.cluster)).unwrap().history,
        driven.cluster.history
    );
}

#[test]
fn time_without_a_leader_counts_and_an_old_leader_sets_no_clock() {
    let mut driven = TestCluster::with_worker();
    clock(&mut driven, 1, 1);
    let before = driven.log_time_us;
    clock(&mut driven, 3, 2);
    clock(&mut driven, 1, 1);
    assert_eq!(driven.cluster.history.elapsed_us(before, driven.log_time_us) / DAY_US, 2);
    driven.cluster.revive(LogIndex(9), driven.log_time_us, (60, 5 * DAY_US), None);
    let (id, restored) = driven.cluster.history.lists()[1].get_max().unwrap();
    assert!(
        restored.kind == EventKind::Restored && restored.unix_us == 5 * DAY_US && *id > 1_000_000
    );
}

#[test]
fn routine_events_leave_a_gap_and_never_push_out_the_audit_trail() {
    let mut driven = TestCluster::with_worker();
    clock(&mut driven, 1, 1);
    let history = &mut driven.cluster.history;
    history.add(Event::new(EventKind::NameSet, "ä".repeat(999), ""), 0);
    (0..KEPT_EVENTS + 5).for_each(|_| history.add(Event::new(EventKind::JobEnded, "", ""), 0));
    let [routine, audit] = history.lists();
    assert_eq!((routine.len(), audit[&2].name.len()), (KEPT_EVENTS, 254));
    assert!(routine.keys().copied().eq(8..=history.last_id));
    assert_eq!([routine[&8].kind, routine[&9].kind], [EventKind::Gap, EventKind::JobEnded]);
}
