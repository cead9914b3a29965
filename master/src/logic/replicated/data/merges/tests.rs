//! Tests when merges start, which results take effect, and how merges handle lost workers and
//! forgotten jobs.

use proto::ids::{FileId, Incarnation, LogIndex, NodeId};
use proto::record::Records;
use proto::status::{Cause, ErrorCode, JobState, Role, TaskState};
use proto::time::{Duration, Instant};

use super::*;
use crate::logic::memory::backpressure::MergeBackpressure;
use crate::logic::replicated::applying::commands::{
    ClientChange, Command, JobChange, ReportedRange, ReportedSegment, Write,
};
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::{Cluster, FeedEntry};
use crate::logic::replicated::machines::registration::Registration;
use crate::logic::replicated::test_cluster::{TestCluster, WORKER, reported};

const JOB: JobId = JobId(1);

const GROUP: u64 = 1;

/// The number of tasks per job.
const TASKS: u64 = 10_000;

impl TestCluster {
    /// Creates a cluster that merges at four segments, with one worker and a large job.
    fn with_job() -> TestCluster {
        let mut driven = TestCluster::with_worker();
        driven.set(MERGE_AT_KEY, "4");
        driven.submit(JOB, TASKS, 0);
        driven
    }

    fn set(&mut self, key: &[u8], value: &str) {
        let writes = vec![Write { key: key.to_vec(), value: Some(value.into()) }];
        self.change(ClientChange::Transaction { compares: Vec::new(), writes, stored_round: 0 });
    }

    /// Reports the `number`th ten tasks of a job as done, with their output in a new segment.
    fn segment(&mut self, job: JobId, number: u64) {
        let segment = FileId(u128::from(number) + 1);
        let tasks = number * 10..number * 10 + 10;
        self.complete(
            vec![ReportedRange { segment, ..reported(job, tasks, 1, TaskState::Done) }],
            vec![],
        );
    }

    fn merge(&mut self, job: JobId, merge: u64, file: u128, segment_count: u64) -> Output {
        self.merge_as((WORKER, Incarnation(1)), job, merge, file, segment_count)
    }

    /// Reports the result of a merge on behalf of the given node.
    fn merge_as(
        &mut self,
        (worker, incarnation): (NodeId, Incarnation),
        job: JobId,
        merge: u64,
        file: u128,
        segment_count: u64,
    ) -> Output {
        let file = FileId(file);
        self.change(ClientChange::Merge {
            job,
            merge,
            file,
            segment_count,
            worker,
            incarnation,
            stored_round: 0,
        })
    }

    /// Returns the granted internal jobs, as `(internal job, merged job, merge number)`.
    fn tasks(&self) -> Vec<(JobId, JobId, u64)> {
        let feed = self.cluster.complete_feed(GROUP, (JobId(0), 0), 100).0;
        let reported = feed.iter().filter_map(|entry| match entry {
            FeedEntry::Grant { job, task_count: 1, .. } => Some(*job),
            _ => None,
        });
        let reported = reported.filter_map(|task| {
            let record = Records::of(&self.cluster.jobs[&task].record).next()?.ok()?;
            let (_, [_, _, description]) = record.open::<JobSubmit, 3>().ok()?;
            match JobDescription::decode(description).ok()?.runtime {
                Runtime::Merge { job, merge } => Some((task, job, merge)),
                _ => None,
            }
        });
        reported.collect()
    }

    fn numbers(&self, job: JobId) -> Vec<u64> {
        self.cluster.jobs[&job].segments.iter().map(|segment| segment.number).collect()
    }
}

fn is_listed(output: &Output) -> bool {
    match output {
        Output::Merged { is_listed, .. } => *is_listed,
        other => panic!("a merge is answered by what became of it, not {other:?}"),
    }
}

#[test]
fn only_a_registered_worker_can_complete_a_merge() {
    let mut driven = TestCluster::with_job();
    let balancer = NodeId(11);
    driven.apply(&Command::Register(Registration::bare(balancer, Role::Balancer)));
    for number in 0..4 {
        driven.segment(JOB, number);
    }
    let [(_, _, merge)] = driven.tasks()[..] else { panic!("one merge has begun") };
    let before = driven.numbers(JOB);
    let strangers = [(NodeId(0), 0), (NodeId(9), 1), (balancer, 1), (WORKER, 0), (WORKER, 2)];
    for (node, incarnation) in strangers {
        for (file, segment_count) in [(99, 4), (0, 0)] {
            let who = (node, Incarnation(incarnation));
            let refused = driven.merge_as(who, JOB, merge, file, segment_count);
            let code = ErrorCode::NotAllowed;
            assert!(matches!(refused, Output::Refused { code: it, .. } if it == code), "{who:?}");
        }
    }
    assert_eq!(driven.numbers(JOB), before);
    assert!(driven.cluster.merges.get(JOB, merge).is_some_and(|it| it.task.is_some()));
    assert!(is_listed(&driven.merge(JOB, merge, 99, 4)));
    assert_ne!(driven.numbers(JOB), before);
}

#[test]
fn enough_segments_of_one_level_are_merged_into_one_of_the_next() {
    let mut driven = TestCluster::with_job();
    for number in 0..3 {
        driven.segment(JOB, number);
    }
    assert!(driven.tasks().is_empty());
    driven.segment(JOB, 3);
    let [(task, of, merge)] = driven.tasks()[..] else { panic!("one merge has begun") };
    assert_eq!((of, driven.cluster.jobs[&task].priority), (JOB, i32::MAX));
    // Segments that arrive during the merge stay listed.
    driven.segment(JOB, 4);
    assert!(is_listed(&driven.merge(JOB, merge, 1_000, 4)));
    assert_eq!(driven.numbers(JOB), [5, 6]);
    let merged = driven.cluster.jobs[&JOB].segments.behind(5, 0).next().unwrap().clone();
    assert_eq!((merged.file, merged.level), (FileId(1_000), 1));
    assert!(merged.tasks.into_iter().flatten().eq(0..40));
    driven.complete(vec![reported(task, 0..1, 1, TaskState::Done)], vec![]);
    assert!(driven.tasks().is_empty() && !driven.cluster.jobs.contains_key(&task));

    // Four segments of level 1 become one of level 2. Level 0 is counted separately.
    for number in 5..17 {
        driven.segment(JOB, number);
        if let Some(&(task, _, merge)) = driven.tasks().last() {
            assert!(is_listed(&driven.merge(JOB, merge, 1_000 + u128::from(number), 4)));
            driven.complete(vec![reported(task, 0..1, 1, TaskState::Done)], vec![]);
        }
    }
    let left: Vec<_> =
        driven.cluster.jobs[&JOB].segments.iter().map(|it| (it.level, it.tasks.clone())).collect();
    let [(0, first), (2, merged)] = &left[..] else { panic!("{left:?}") };
    assert!(first.iter().cloned().flatten().eq(160..170));
    assert!(merged.iter().cloned().flatten().eq(0..160));
    assert_eq!(driven.cluster.merges.listed(), 2);
}

#[test]
fn late_accounting_segments_are_merged_too() {
    let mut driven = TestCluster::with_job();
    for number in 0..4u64 {
        let tasks = number * 10..number * 10 + 10;
        driven.complete(vec![reported(JOB, tasks.clone(), 1, TaskState::Done)], vec![]);
        let file = FileId(u128::from(number) + 1);
        let ranges = vec![(JOB, tasks.start..tasks.start + 4), (JOB, tasks.start + 4..tasks.end)];
        driven.complete(vec![], vec![ReportedSegment { file, ranges, stored_round: 0 }]);
    }
    assert_eq!(driven.tasks().len(), 1);
}

#[test]
fn only_the_first_result_of_a_merge_takes_effect() {
    let mut driven = TestCluster::with_job();
    (0..4).for_each(|number| driven.segment(JOB, number));
    let merge = driven.tasks()[0].2;
    assert!(is_listed(&driven.merge(JOB, merge, 1_000, 4)));
    let before = driven.numbers(JOB);
    // Send the same result again, then results that are too late.
    assert!(is_listed(&driven.merge(JOB, merge, 1_000, 4)));
    assert!(!is_listed(&driven.merge(JOB, merge, 1_001, 4)));
    assert!(!is_listed(&driven.merge(JOB, merge + 1, 1_002, 4)));
    assert_eq!(driven.numbers(JOB), before);
}

#[test]
fn a_merge_replaces_only_its_own_segments() {
    let mut driven = TestCluster::with_job();
    (0..4).for_each(|number| driven.segment(JOB, number));
    let merge = driven.tasks()[0].2;
    for count in [0, 5] {
        let output = driven.merge(JOB, merge, 1_000, count);
        assert!(matches!(output, Output::Refused { code: ErrorCode::Invalid, .. }), "{output:?}");
    }
    let output = driven.merge(JobId(55), merge, 1_000, 4);
    assert!(matches!(output, Output::Refused { code: ErrorCode::NotFound, .. }), "{output:?}");
    assert_eq!(driven.numbers(JOB), [1, 2, 3, 4]);
    // The segment that did not fit is released, and the merged segment counts as full.
    assert!(is_listed(&driven.merge(JOB, merge, 1_000, 3)));
    let left: Vec<_> =
        driven.cluster.jobs[&JOB].segments.iter().map(|it| (it.number, it.level)).collect();
    assert_eq!(left, [(4, 0), (5, FULL)]);
}

#[test]
fn a_failed_merge_backs_off_and_is_retried() {
    let mut driven = TestCluster::with_job();
    (0..4).for_each(|number| driven.segment(JOB, number));
    let (first, _, merge) = driven.tasks()[0];
    driven.complete(vec![reported(first, 0..1, 1, TaskState::Failed)], vec![]);
    assert!(driven.tasks().is_empty());
    driven.segment(JOB, 4);
    assert!(driven.tasks().is_empty(), "it rests");
    driven.log_time_us += FIRST_BACKOFF_US;
    driven.segment(JOB, 5);
    let [(second, _, again)] = driven.tasks()[..] else { panic!("it is tried again") };
    assert!(second != first && again == merge);
    // A worker that was disconnected delivers its result during the second backoff.
    driven.complete(vec![reported(second, 0..1, 1, TaskState::Failed)], vec![]);
    assert!(is_listed(&driven.merge(JOB, merge, 1_000, 4)));
    driven.log_time_us += MAX_BACKOFF_US;
    driven.segment(JOB, 6);
    assert!(driven.tasks().is_empty());
    assert_eq!(driven.numbers(JOB), [5, 6, 7, 8]);
}

#[test]
fn a_merge_whose_worker_is_lost_is_dispatched_again() {
    let mut driven = TestCluster::with_job();
    (0..4).for_each(|number| driven.segment(JOB, number));
    let (task, ..) = driven.tasks()[0];
    let lost = ReportedRange { cause: Cause::CutOff, ..reported(task, 0..1, 1, TaskState::Lost) };
    let Output::Ranges { again, .. } = driven.apply(&Command::RangesLost { ranges: vec![lost] })
    else {
        panic!("runs are answered by runs");
    };
    assert_eq!(again.len(), 1);
    assert_eq!(driven.tasks().len(), 1);
}

#[test]
fn a_merge_continues_after_its_job_ends_until_the_job_is_forgotten() {
    let mut driven = TestCluster::with_job();
    (0..4).for_each(|number| driven.segment(JOB, number));
    let (task, _, merge) = driven.tasks()[0];
    driven.change(ClientChange::Cancel { job: JOB });
    assert_eq!(driven.cluster.jobs[&JOB].state, JobState::Cancelled);
    assert_eq!(driven.tasks().len(), 1);
    driven.change(ClientChange::Change { job: JOB, change: JobChange::Forget });
    assert!(driven.tasks().is_empty() && driven.cluster.jobs.is_empty());
    assert_eq!(driven.cluster.merges, SegmentMerges { last_number: 1, ..SegmentMerges::default() });
    let output = driven.merge(JOB, merge, 1_000, 4);
    assert!(matches!(output, Output::Refused { .. }), "{output:?}");
    // The feed informs the balancer that the internal job ended.
    let feed = driven.cluster.feed(GROUP, LogIndex(1));
    assert!(feed.iter().any(|it| matches!(it, FeedEntry::Ended { job, .. } if *job == task)));
}

#[test]
fn users_cannot_see_or_change_internal_jobs() {
    let mut driven = TestCluster::with_job();
    (0..4).for_each(|number| driven.segment(JOB, number));
    let (task, ..) = driven.tasks()[0];
    assert!(driven.cluster.jobs_by_index.values().eq([&JOB]));
    for change in [
        ClientChange::Cancel { job: task },
        ClientChange::Change { job: task, change: JobChange::Hold },
        ClientChange::Change { job: task, change: JobChange::Forget },
    ] {
        let output = driven.change(change);
        assert!(matches!(output, Output::Refused { code: ErrorCode::NotFound, .. }), "{output:?}");
    }
    assert_eq!(driven.tasks().len(), 1);
}

#[test]
fn a_long_segment_list_triggers_early_merges_and_backpressure() {
    let mut driven = TestCluster::with_job();
    driven.set(MERGE_AT_KEY, "1024");
    driven.set(LISTED_KEY, "60");
    driven.submit(JobId(2), TASKS, 0);
    // Below half the limit, no merge starts early.
    (0..29).for_each(|number| driven.segment(JOB, number));
    assert!(driven.tasks().is_empty());
    // At half the limit, the job with the most segments is merged.
    driven.segment(JobId(2), 0);
    let [(task, of, merge)] = driven.tasks()[..] else { panic!("one merge has begun") };
    assert_eq!(of, JOB);
    for number in 1..31 {
        assert!(driven.cluster.has_space_for_segments(), "{number}");
        driven.segment(JobId(2), number);
    }
    assert_eq!(driven.cluster.merges.listed(), 60);
    assert!(!driven.cluster.has_space_for_segments());
    assert!(is_listed(&driven.merge(JOB, merge, 1_000, 29)));
    assert!(driven.cluster.has_space_for_segments());
    driven.complete(vec![reported(task, 0..1, 1, TaskState::Done)], vec![]);

    // Workers do not wait if no merge is running.
    driven.set(LISTED_KEY, "2");
    for (task, ..) in driven.tasks() {
        driven.complete(vec![reported(task, 0..1, 1, TaskState::Failed)], vec![]);
    }
    assert!(driven.tasks().is_empty() && driven.cluster.has_space_for_segments());
}

/// Creates a cluster that is at its segment limit and has a running merge.
fn full() -> (TestCluster, JobId, u64) {
    let mut driven = TestCluster::with_job();
    driven.set(LISTED_KEY, "4");
    (0..4).for_each(|number| driven.segment(JOB, number));
    let (task, _, merge) = driven.tasks()[0];
    assert!(!driven.cluster.has_space_for_segments());
    (driven, task, merge)
}

#[test]
fn a_failed_merge_ends_backpressure_before_its_task_has_an_outcome() {
    let (mut driven, task, merge) = full();
    assert!(!is_listed(&driven.merge(JOB, merge, 0, 0)));
    assert!(driven.cluster.has_space_for_segments());
    assert_eq!(driven.numbers(JOB), [1, 2, 3, 4]);
    let rests = driven.cluster.merges.get(JOB, merge).unwrap().clone();
    assert_eq!((rests.failures, rests.task), (1, None));
    // Neither a repeated failure report nor the task's outcome extends the backoff.
    assert!(!is_listed(&driven.merge(JOB, merge, 0, 0)));
    driven.complete(vec![reported(task, 0..1, 1, TaskState::Failed)], vec![]);
    assert_eq!(driven.cluster.merges.get(JOB, merge), Some(&rests));
    assert!(driven.tasks().is_empty() && !driven.cluster.jobs.contains_key(&task));

    driven.log_time_us += FIRST_BACKOFF_US;
    driven.segment(JOB, 4);
    let (second, _, again) = driven.tasks()[0];
    assert!(second != task && again == merge);
    assert!(is_listed(&driven.merge(JOB, merge, 1_000, 4)));
}

#[test]
fn a_late_outcome_of_a_merge_task_does_not_end_its_retry() {
    let (mut driven, task, merge) = full();
    driven.merge(JOB, merge, 0, 0);
    driven.log_time_us += FIRST_BACKOFF_US;
    driven.segment(JOB, 4);
    let tasks = driven.tasks();
    let second = tasks.iter().map(|it| it.0).find(|it| *it != task).expect("it is tried again");
    driven.complete(vec![reported(task, 0..1, 1, TaskState::Failed)], vec![]);
    let left = driven.cluster.merges.get(JOB, merge).unwrap();
    assert_eq!((left.failures, left.task), (1, Some(second)));
    driven.complete(vec![reported(second, 0..1, 1, TaskState::Failed)], vec![]);
    let left = driven.cluster.merges.get(JOB, merge).unwrap();
    assert_eq!((left.failures, left.task), (2, None));
}

#[test]
fn waiting_for_a_running_merge_is_bounded() {
    let (mut driven, _, merge) = full();
    let mut backpressure = MergeBackpressure::default();
    let at = |seconds| Instant(0) + Duration::from_secs(seconds);
    assert!(backpressure.must_wait(at(100), &driven.cluster));
    assert!(backpressure.must_wait(at(129), &driven.cluster));
    assert!(!backpressure.must_wait(at(130), &driven.cluster), "it was long enough");
    driven.segment(JOB, 4);
    assert!(!backpressure.must_wait(at(131), &driven.cluster), "it goes on");
    (5..8).for_each(|number| driven.segment(JOB, number));
    // One of two merges succeeds, which restarts the full waiting time.
    assert!(!backpressure.must_wait(at(140), &driven.cluster));
    assert!(is_listed(&driven.merge(JOB, merge, 1_000, 4)));
    assert!(backpressure.must_wait(at(141), &driven.cluster));
    assert!(backpressure.must_wait(at(170), &driven.cluster));
    assert!(!backpressure.must_wait(at(171), &driven.cluster));
    // The timer also restarts if there was room in between.
    driven.set(LISTED_KEY, "100");
    assert!(!backpressure.must_wait(at(172), &driven.cluster));
    driven.set(LISTED_KEY, "4");
    assert!(backpressure.must_wait(at(173), &driven.cluster));
}

#[test]
fn masters_with_the_same_log_have_the_same_merges() {
    let (mut one, mut other) = (TestCluster::with_job(), TestCluster::with_job());
    for driven in [&mut one, &mut other] {
        (0..9).for_each(|number| driven.segment(JOB, number));
        driven.merge(JOB, 1, 1_000, 4);
    }
    assert_eq!(one.tasks(), other.tasks());
    assert_eq!(one.cluster, other.cluster);
    let bytes = <Cluster as consensus::StateMachine>::encode(&one.cluster);
    assert_eq!(<Cluster as consensus::StateMachine>::restore(&bytes).unwrap(), one.cluster);
}
