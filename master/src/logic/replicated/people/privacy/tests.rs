//! Tests who reads the jobs and names of the replicated state.

use proto::FORMAT;
use proto::description::{Input, InputSource, JobDescription, Retry};
use proto::ids::{FileId, NodeId};
use proto::messages::access::{AccessEntry, AccessInvite, AccessJoin, AccessQuery, AccessRevoke};
use proto::name::Pointer;
use proto::record::{Record, encode};
use proto::status::KeyRole;

use super::*;
use crate::logic::replicated::applying::commands::{ClientChange, Command};
use crate::logic::replicated::people::access::{LocalKeys, POOLS};
use crate::logic::replicated::test_cluster::{TestCluster, job_record};

const ADMIN: PublicKey = PublicKey([1; 32]);
const ANNA: PublicKey = PublicKey([2; 32]);
const BOB: PublicKey = PublicKey([3; 32]);

const JOB: JobId = JobId(5);
const NAME: &[u8] = b"records";

/// Returns a closed cluster in which Anna has a job and a name.
fn closed(format: u32) -> TestCluster {
    let mut driven = TestCluster::default();
    let keys = LocalKeys { admin: ADMIN, admin_name: "ada".into(), invitations: Vec::new() };
    driven.cluster.access = Access::founded_locally((PublicKey([9; 32]), NodeId(1)), &keys);
    driven.apply(&Command::Upgrade { format });
    for (key, name) in [(ANNA, "anna"), (BOB, "bob")] {
        let invitation = PublicKey(key.0.map(|byte| !byte));
        let invite = AccessInvite {
            public_key: invitation.0,
            role: KeyRole::Person.to_wire(),
            use_count: 1,
            lifetime_us: 1_000_000,
            ..AccessInvite::default()
        };
        driven.change(ClientChange::Message { record: encode(&invite, &[name.as_bytes()]) });
        let record = encode(&AccessJoin { public_key: key.0, ..AccessJoin::default() }, &[b""]);
        assert_eq!(code(&driven.change_with(invitation, ClientChange::Message { record })), None);
    }
    assert_eq!(submit(&mut driven, ANNA, JOB, |_| {}), None);
    assert_eq!(set_name(&mut driven, ANNA, Some(1)), None);
    driven
}

fn code(output: &Output) -> Option<ErrorCode> {
    if let Output::Refused { code, .. } = output { Some(*code) } else { None }
}

fn submit(
    driven: &mut TestCluster,
    key: PublicKey,
    job: JobId,
    change: impl FnOnce(&mut JobDescription),
) -> Option<ErrorCode> {
    let record = job_record(job, 1, change);
    code(&driven.change_with(key, ClientChange::Submit { job, record, stored_round: 0 }))
}

fn write(
    driven: &mut TestCluster,
    by: PublicKey,
    key: &[u8],
    value: Option<Vec<u8>>,
) -> Option<ErrorCode> {
    let writes = vec![Write { key: key.to_vec(), value }];
    code(&driven.change_with(
        by,
        ClientChange::Transaction { compares: Vec::new(), writes, stored_round: 0 },
    ))
}

fn set_name(driven: &mut TestCluster, by: PublicKey, file: Option<u128>) -> Option<ErrorCode> {
    let pointer = file.map(|file| Pointer { is_tree: false, file: FileId(file), length: 1 });
    write(driven, by, &[name::PREFIX, NAME].concat(), pointer.map(|it| it.encode()))
}

fn share(driven: &mut TestCluster, by: PublicKey) -> Option<ErrorCode> {
    write(driven, by, &name::shared_key(NAME), Some(Vec::new()))
}

/// Returns whether a key reads the job, and the name.
fn reads(driven: &TestCluster, key: PublicKey) -> (bool, bool) {
    let reader = driven.cluster.asker(Some(key)).unwrap().reader;
    (driven.cluster.may_read_job(reader, JOB), driven.cluster.may_read_name(reader, NAME))
}

#[test]
fn a_job_and_a_name_are_private_unless_all_members_read_all() {
    for (format, setting, bob_reads) in [
        (FORMAT, None, false),
        (FORMAT, Some("0"), false),
        (FORMAT, Some("1"), true),
        (5, None, true),
    ] {
        let mut driven = closed(format);
        assert_eq!(write(&mut driven, ADMIN, MEMBERS_READ_ALL_KEY, setting.map(Vec::from)), None);
        let found = [ADMIN, ANNA, BOB].map(|key| reads(&driven, key));
        assert_eq!(
            found,
            [(true, true), (true, true), (bob_reads, bob_reads)],
            "{format} {setting:?}"
        );
        // Clients tell their users what the masters say.
        let query = AccessQuery { public_key: BOB.0, ..AccessQuery::default() };
        let [entry] = &driven.cluster.access_entries(&query, 0)[..] else { panic!("one key") };
        let entry = Record::first(entry).unwrap().read::<AccessEntry>().unwrap();
        assert_eq!((entry.public_key, entry.is_private == 1), (BOB.0, !bob_reads));
    }
    let refusal = write(&mut closed(FORMAT), BOB, MEMBERS_READ_ALL_KEY, Some(b"1".to_vec()));
    assert_eq!(refusal, Some(ErrorCode::NotAllowed));
}

#[test]
fn a_name_is_shared_by_its_owner_until_it_is_removed() {
    let mut driven = closed(FORMAT);
    assert_eq!(share(&mut driven, BOB), Some(ErrorCode::NotAllowed));
    assert_eq!(share(&mut driven, ANNA), None);
    assert_eq!(set_name(&mut driven, ANNA, Some(2)), None);
    assert_eq!(reads(&driven, BOB), (false, true));
    assert_eq!(set_name(&mut driven, ANNA, None), None);
    // Nobody can leave a mark for a name that somebody else will take.
    assert_eq!(share(&mut driven, BOB), None);
    assert_eq!(set_name(&mut driven, ANNA, Some(3)), None);
    assert_eq!(reads(&driven, BOB), (false, false));
}

#[test]
fn a_mark_from_before_the_upgrade_shares_nothing() {
    let mut driven = closed(5);
    assert_eq!(share(&mut driven, BOB), None);
    driven.apply(&Command::Upgrade { format: FORMAT });
    assert_eq!([ANNA, BOB].map(|key| reads(&driven, key)), [(true, true), (false, false)]);
}

#[test]
fn a_submission_takes_nothing_that_its_sender_may_not_read() {
    let as_input = |it: &mut JobDescription| {
        let source = InputSource::Name("records".into());
        it.inputs.push(Input::whole("a", source));
    };
    let as_retry = |it: &mut JobDescription| {
        it.retry = Some(Retry { job: JOB, tasks: std::iter::once(0..1).collect() });
    };
    let [as_input, as_retry]: [fn(&mut JobDescription); 2] = [as_input, as_retry];
    let cases = [
        (BOB, as_input, Err(ErrorCode::Private)),
        (ANNA, as_input, Ok("anna")),
        (ADMIN, as_input, Ok("ada")),
        (BOB, as_retry, Err(ErrorCode::Private)),
        (ANNA, as_retry, Ok("anna")),
        (ADMIN, as_retry, Ok("anna")),
    ];
    for (key, change, wanted) in cases {
        let mut driven = closed(FORMAT);
        let refusal = submit(&mut driven, key, JobId(6), change);
        let found = refusal.map_or_else(|| Ok(&*driven.cluster.jobs[&JobId(6)].owner), Err);
        assert_eq!(found, wanted, "{key:?}");
    }
}

#[test]
fn an_equal_submission_of_another_person_is_no_repetition() {
    let mut driven = closed(FORMAT);
    let found = [ANNA, BOB, ADMIN].map(|key| submit(&mut driven, key, JOB, |_| {}));
    assert_eq!(found, [None, Some(ErrorCode::JobDiffers), Some(ErrorCode::JobDiffers)]);
}

#[test]
fn the_pools_with_which_a_cluster_is_founded_are_no_reason_to_keep_people_apart() {
    let mut access = Access::default();
    access.add_person("admin", ADMIN, true);
    access.add_person(POOLS, BOB, false);
    assert_eq!(Cluster::founded_with(access.clone()).privacy(), Privacy::AmongAdmins);
    access.add_person("anna", ANNA, false);
    assert_eq!(Cluster::founded_with(access).privacy(), Privacy::AmongMembers);
}

#[test]
fn people_are_kept_apart_until_the_last_job_of_a_revoked_member_has_ended() {
    let mut driven = closed(FORMAT);
    for name in ["anna", "bob"] {
        let record = encode(&AccessRevoke::default(), &[name.as_bytes()]);
        assert_eq!(code(&driven.change_with(ADMIN, ClientChange::Message { record })), None);
    }
    assert_eq!(driven.cluster.access.privacy, Privacy::AmongMembers);
    assert_eq!(code(&driven.change_with(ADMIN, ClientChange::Cancel { job: JOB })), None);
    assert_eq!(driven.cluster.access.privacy, Privacy::AmongAdmins);
}
