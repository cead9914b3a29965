//! Tests that every request in the message catalogue is handled, and the checks common to all
//! requests.

use proto::catalogue::MESSAGES;
use proto::messages::job::{JobNews, JobWatch, ListEnd, WatchedJob};
use proto::messages::part::JobLabel;
use proto::messages::sweep::SweepMark;

use super::*;

fn started() -> (tempfile::TempDir, TestMaster) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    TestMaster::bootstrap(folder.path());
    let driven = TestMaster::start(folder.path(), 1);
    (folder, driven)
}

fn refusal(driven: &mut TestMaster) -> Option<ErrorCode> {
    driven.heard(CLIENT, |_, error: ErrorReply| ErrorCode::from_wire(error.code))
}

fn watch(jobs: std::ops::Range<u128>) -> Vec<u8> {
    let job = |job| WatchedJob { job_uuid: JobId(job).to_wire(), ..WatchedJob::default() };
    encode(&JobWatch::default(), &[bytes_of(&jobs.map(job).collect::<Vec<_>>())])
}

#[test]
fn every_request_of_the_catalogue_has_a_handler() {
    let (_folder, mut driven) = started();
    for layout in MESSAGES {
        let Some((_, reply)) = layout.answer else { continue };
        let mut zeros = vec![0; layout.length];
        zeros[0] = layout.message_type;
        zeros[17..25].copy_from_slice(&(layout.length as u64).to_le_bytes());
        driven.say(CLIENT, zeros);
        driven.run(|driven| !driven.sent.is_empty());
        let (_, first) = std::mem::take(&mut driven.sent).remove(0);
        let text = String::from_utf8_lossy(&first);
        assert!([reply, ListEnd::TYPE, ErrorReply::TYPE].contains(&first[0]), "{}", layout.name);
        assert!(!text.contains("unknown to") && !text.contains("not take"), "{text}");
    }
}

#[test]
fn a_live_set_is_refused_unless_its_task_is_running() {
    let (_folder, mut driven) = started();
    driven.register([WORKER]);
    let worker_uuid = who(WORKER).0.to_wire();
    let live_set =
        SweepMark { sweep_round: 1, worker_uuid, worker_incarnation: 1, ..SweepMark::default() };
    driven.say(CLIENT, encode(&live_set, &[bytes_of(&[WireUuid::new(5)])]));
    assert_eq!(refusal(&mut driven), Some(ErrorCode::NotAllowed));
}

#[test]
fn a_query_above_its_limits_is_refused_and_not_kept() {
    let (_folder, mut driven) = started();
    let query = JobQuery { seen_index: u64::MAX, ..JobQuery::default() };
    driven.say(CLIENT, encode(&query, &[&[b'x'; 100_000]]));
    assert_eq!(refusal(&mut driven), Some(ErrorCode::TooLarge));
    driven.say(CLIENT, watch(1..258));
    assert_eq!(refusal(&mut driven), Some(ErrorCode::Invalid));
}

#[test]
fn a_client_is_answered_busy_beyond_twice_its_window() {
    let (_folder, mut driven) = started();
    let most = 2 * u128::from(proto::limits::CLIENT_WINDOW);
    driven.is_disk_slow = true;
    (1..=most).for_each(|job| driven.say(CLIENT, submission(JobId(job), 1)));
    assert!(driven.sent.is_empty(), "{:?}", driven.names());
    driven.say(CLIENT, submission(JobId(most + 1), 1));
    assert_eq!(refusal(&mut driven), Some(ErrorCode::Busy));
    driven.is_disk_slow = false;
    driven.run(|driven| driven.sent.len() as u128 == most);
    driven.say(CLIENT, submission(JobId(most + 1), 1));
    assert_eq!(driven.names(), vec!["job_accepted"; most as usize + 1]);
}

#[test]
fn a_watch_is_answered_when_a_job_ends_or_it_times_out() {
    let (_folder, mut driven) = started();
    (1..4).for_each(|job| driven.say(CLIENT, submission(JobId(job), 5)));
    driven.sent.clear();
    let asked = driven.now;
    driven.say(CLIENT, watch(1..4));
    driven.run(|driven| !driven.sent.is_empty());
    assert!(driven.now >= asked + JobWatch::LONGEST_WAIT);
    assert_eq!(driven.heard(CLIENT, |_, end: ListEnd| end.count), 0);

    driven.say(CLIENT, watch(1..4));
    let job_uuid = JobId(2).to_wire();
    driven.say(CLIENT, encode(&JobCancel { job_uuid, ..JobCancel::default() }, &[]));
    let news = driven.heard(CLIENT, |_, news: JobNews| (news.job_uuid, news.kept_for_us));
    assert_eq!(news, (job_uuid, master::logic::replicated::work::retention::RETENTION_US));
    assert_eq!(driven.heard(CLIENT, |_, end: ListEnd| end.count), 1);
}

#[test]
fn a_change_waits_until_the_master_has_replayed_the_upgrade() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    TestMaster::bootstrap(folder.path());
    let mut driven = TestMaster::begin(folder.path(), 1);
    driven.say(CLIENT, encode(&JobLabel::default(), &[b""]));
    assert_eq!(driven.heard(CLIENT, |_, it: ErrorReply| it.code), ErrorCode::Busy.to_wire());
}
