//! Tests which finished jobs the masters keep, and the encoding of format 2.

use std::ops::Range;

use consensus::StateMachine;
use proto::ids::{LogIndex, NodeId, RequestId};
use proto::messages::job::JobsRead;
use proto::record::encode;
use proto::status::ErrorCode;

use super::*;
use crate::logic::replicated::applying::commands::{ClientChange, Command, JobChange, RequestKey};
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::{Cluster, FORMAT};
use crate::logic::replicated::test_cluster::job_record;

const QUOTA: u128 = FINISHED_JOBS as u128;

/// Applies a change from a new client, one microsecond after the previous entry.
fn change(cluster: &mut Cluster, change: ClientChange) -> Output {
    let index = cluster.applied.next();
    let requester =
        RequestKey { client: NodeId(index.0.into()), request: RequestId(1), session_index: index };
    cluster.apply(index, index.0, Command::Client(requester, change))
}

fn submit(cluster: &mut Cluster, job: JobId, owner: &str, name: &str) -> Output {
    let record = job_record(job, 1, |it| (it.owner, it.name) = (owner.into(), name.into()));
    change(cluster, ClientChange::Submit { job, record, stored_round: 0 })
}

fn finish(cluster: &mut Cluster, jobs: Range<u128>, owner: &str, name: &str) {
    for job in jobs.map(JobId) {
        submit(cluster, job, owner, name);
        change(cluster, ClientChange::Cancel { job });
    }
}

/// Expires jobs as a leader would at this time, and returns the forgotten jobs.
fn expire(cluster: &mut Cluster, log_time_us: u64) -> Vec<u128> {
    let mut gone = Vec::new();
    while cluster.expiry_due_us().is_some_and(|due_us| due_us <= log_time_us) {
        let jobs = cluster.due_jobs(log_time_us);
        gone.extend(jobs.iter().map(|job| job.0));
        cluster.apply(cluster.applied.next(), log_time_us, Command::Expire { jobs });
    }
    cluster.check_invariants();
    gone
}

fn read(first: u128, last: u128) -> ClientChange {
    let (first_uuid, last_uuid) = (JobId(first).to_wire(), JobId(last).to_wire());
    let read = JobsRead { first_uuid, last_uuid, ..JobsRead::default() };
    ClientChange::Message { record: encode(&read, &[b"anna"]) }
}

#[test]
fn many_small_jobs_evict_only_their_owners_oldest_unnamed_jobs() {
    let mut cluster = Cluster::founded();
    finish(&mut cluster, 1..2, "ben", "");
    finish(&mut cluster, 2..3, "anna", "thesis");
    finish(&mut cluster, 10..13 + QUOTA, "anna", "");
    assert!(Cluster::restore(&Cluster::encode(&cluster)).unwrap().expiry == cluster.expiry);
    assert_eq!(expire(&mut cluster, YOUNGEST_US), []);
    assert_eq!(expire(&mut cluster, RETENTION_US), [10, 11, 12]);
    assert_eq!(expire(&mut cluster, 100 * RETENTION_US).len(), FINISHED_JOBS + 1);
    assert!(cluster.jobs.keys().eq([&JobId(2)]));
}

#[test]
fn named_jobs_have_their_own_quota_and_forgetting_one_makes_room() {
    let mut cluster = Cluster::founded();
    finish(&mut cluster, 1..3 + QUOTA, "anna", "step");
    let due = |cluster: &Cluster, id| cluster.expiry.due_us_of(JobId(id));
    assert_eq!((due(&cluster, 2), due(&cluster, 3)), (Some(4 + YOUNGEST_US), None));
    change(&mut cluster, ClientChange::Change { job: JobId(500), change: JobChange::Forget });
    assert_eq!(expire(&mut cluster, 100 * RETENTION_US), [1]);
}

#[test]
fn read_jobs_are_remembered_as_ranges_and_never_run_again() {
    let mut cluster = Cluster::founded();
    finish(&mut cluster, 1..31, "anna", "");
    finish(&mut cluster, 31..32, "anna", "named");
    finish(&mut cluster, 32..33, "ben", "");
    submit(&mut cluster, JobId(33), "anna", "");
    for (first, last, ranges) in [(1, 10, 1), (21, 40, 2), (5, 25, 1)] {
        assert_eq!(change(&mut cluster, read(first, last)), Output::done(cluster.applied));
        assert_eq!(cluster.remembered_count(), ranges);
    }
    assert!(cluster.jobs.keys().map(|job| job.0).eq(31..34));
    let mut cluster = Cluster::restore(&Cluster::encode(&cluster)).unwrap();
    let again = submit(&mut cluster, JobId(17), "anna", "");
    assert!(matches!(again, Output::Refused { code: ErrorCode::Forgotten, .. }), "{again:?}");
    assert!(matches!(submit(&mut cluster, JobId(34), "anna", ""), Output::Accepted { .. }));
    for wrong in [read(9, 8), read(0, 1_000), read(0, u128::MAX)] {
        assert!(matches!(change(&mut cluster, wrong), Output::Refused { .. }));
    }
    expire(&mut cluster, 2 * RETENTION_US);
    assert!(!cluster.is_forgotten(JobId(17)));
}

#[test]
fn format_2_encoding_is_stable_and_a_later_format_is_refused() {
    assert_eq!(Command::Upgrade { format: 2 }.encode(), [1, 16, 2]);
    assert_eq!(Command::Expire { jobs: vec![JobId(7)] }.encode(), [1, 17, 1, 7]);
    let requester =
        RequestKey { client: NodeId(3), request: RequestId(4), session_index: LogIndex(5) };
    let message = Command::Client(requester, ClientChange::Message { record: vec![9] });
    assert_eq!(message.encode(), [1, 0, 3, 4, 5, 8, 1, 9]);

    let tail = |cluster: &Cluster| {
        Cluster::encode(cluster).split_off(postcard::to_stdvec(cluster).unwrap().len())
    };
    let mut cluster = Cluster::default();
    finish(&mut cluster, 7..9, "anna", "");
    assert!(tail(&cluster).is_empty(), "a master of version 0.1.0 has the same digest");
    cluster.format = 2;
    change(&mut cluster, read(7, 8));
    assert_eq!(tail(&cluster), [2, 1, 7, 8, 5, 1, 5, 7]);
    cluster.format = FORMAT + 1;
    assert!(Cluster::restore(&Cluster::encode(&cluster)).is_err());
}
