//! Tests that a summary ends after a bounded number of steps, and can be continued.

use std::sync::Arc;

use proto::ids::JobId;
use proto::record::Records;
use proto::status::{Cause, TaskState};
use proto::wire::items_of;

use super::*;
use crate::logic::replicated::test_cluster::{TestCluster, reported};
use crate::logic::replicated::work::jobs::Failure;

const JOB: JobId = JobId(1);

#[test]
fn a_search_continues_behind_the_jobs_that_it_has_tested() {
    let mut driven = TestCluster::with_worker();
    driven.submit(JOB, 1, 0);
    driven.submit(JobId(2), 1, 0);
    driven.complete(vec![reported(JobId(2), 0..1, 1, TaskState::Done)], Vec::new());
    let mut cluster = driven.cluster;
    for number in 100..100 + ANSWER_STEPS as u64 {
        cluster.jobs.insert(JobId(number.into()), cluster.jobs[&JobId(2)].clone());
        cluster.jobs_by_index.insert(LogIndex(number), JobId(number.into()));
    }
    let around = QueryContext {
        asker: crate::logic::replicated::people::privacy::Asker::ANYBODY,
        running: &|_| 0,
        running_large: &|_| 0,
        is_led: &|_| true,
        copies: &Default::default(),
        log_time_us: 0,
        leader: None,
        storage: None,
    };
    let page = |states: &[JobState], before_index| {
        let states = states.iter().map(|it| 1 << it.to_wire()).sum();
        let query = encode(
            &JobSearch { states, before_index, limit: 3, ..JobSearch::default() },
            &[b"", b""],
        );
        let reply = search(&Record::first(&query).unwrap(), &cluster, &around).unwrap();
        let (found, [statuses]) = Record::first(&reply).unwrap().open::<JobsFound, 1>().unwrap();
        (Records::of(statuses).count(), found.next)
    };
    let rare = [JobState::Queued, JobState::Failed];
    assert_eq!([page(&rare, 0), page(&rare, 100)], [(0, 100), (1, 0)]);
    assert_eq!(page(&[JobState::Queued], 0), (1, 0), "the unfinished jobs have their own list");
    assert_eq!([page(&[JobState::Done], 104), page(&[JobState::Done], 101)], [(3, 101), (2, 0)]);
}

#[test]
fn many_kinds_of_failure_shorten_a_map_and_share_the_samples() {
    let mut driven = TestCluster::with_worker();
    driven.submit(JOB, 1 << 32, 0);
    let job = Arc::make_mut(driven.cluster.jobs.get_mut(&JOB).unwrap());
    for exit_code in 1..=99 {
        let first = exit_code as u64 * 10_000;
        let failure = Failure { exit_code, cause: Cause::None };
        job.failed
            .entry(failure)
            .or_default()
            .insert(first..first + if exit_code == 7 { 9_020 } else { 1 });
    }
    let job_uuid = JOB.to_wire();
    let query = TaskMapQuery {
        job_uuid,
        cell_tasks: u64::MAX,
        cell_count: 1_000,
        ..TaskMapQuery::default()
    };
    let reply = task_map(&query, &driven.cluster).unwrap();
    let (_, [cells]) = Record::first(&reply).unwrap().open::<TaskMap, 1>().unwrap();
    let failed: Vec<u64> =
        items_of::<MapCell>(cells).unwrap().iter().map(|it| it.failed_count).collect();
    assert_eq!((failed.len(), failed[0], failed[1]), (ANSWER_STEPS / 100, 9_118, 0));

    let query = FailureQuery { job_uuid, sample_count: 1_000, ..FailureQuery::default() };
    let reply = failures(&query, &driven.cluster).unwrap();
    let (_, [groups, samples]) = Record::first(&reply).unwrap().open::<FailureList, 2>().unwrap();
    let largest = items_of::<FailureCount>(groups).unwrap()[0];
    assert_eq!((largest.exit_code, largest.task_count, largest.sample_count), (7, 9_020, 902));
    let samples = items_of::<FailedTask>(samples).unwrap().iter().map(|it| it.task_index);
    assert!(samples.take(903).eq((70_000..79_020).step_by(10).chain([10_000])));
}
