//! Tests of a full disk: some requests are refused, others continue, and no data is lost.

use std::sync::{Arc, mpsc};

use fake_disk::FakeDisk;
use node::files::Files;
use proto::ids::LogIndex;
use proto::time::Duration;
use raft::eraftpb::Entry;

use super::cluster::{Cluster, Outcome, folder, id, identity};
use super::ledger::Ledger;
use crate::disk::Disk;
use crate::disk_thread::DiskThread;
use crate::logic::ids::{BatchId, MemberId, Term};
use crate::logic::job::{Batch, Done, HardState, Job, LogSpace};
use crate::logic::{Config, Event, Failure, MemberChange, Role};
use crate::snapshot::{SnapshotId, Snapshots};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// Returns a batch with one entry of `length` bytes.
fn batch(number: u64, length: usize) -> Batch {
    let index = number + 1;
    let entry = Entry { index, term: 1, data: vec![7; length].into(), ..Entry::default() };
    let hard = HardState { term: 1, vote: 1, commit: index - 1 };
    Batch { id: BatchId(number), reset: None, hard, entries: vec![entry] }
}

fn no_space(cluster: &mut Cluster, member: MemberId, space: LogSpace) {
    cluster.give(member, Event::Disk(Done::DiskSpace { space, text: "no room".to_owned() }));
}

#[test]
fn a_batch_waits_for_disk_space_and_then_becomes_durable() {
    let memory = FakeDisk::default();
    let files: Arc<dyn Files> = Arc::new(memory.clone());
    Disk::bootstrap(&files, folder(), &identity(id(1)), "address", &Ledger::default()).unwrap();
    memory.leave_free(Some(MIB as u64));
    let (disk, _) = Disk::open(&files, folder()).unwrap();
    let (tell, reported) = mpsc::channel();
    let thread = DiskThread::start::<Ledger>(disk, move |done| tell.send(done).unwrap()).unwrap();
    thread.give(Job::Persist(batch(1, 9 * KIB)));
    assert_eq!(reported.recv().unwrap(), Done::Persisted { batch: BatchId(1) });
    assert!(matches!(reported.recv().unwrap(), Done::DiskSpace { space: LogSpace::Short, .. }));
    thread.give(Job::Persist(batch(2, KIB)));
    assert_eq!(reported.recv().unwrap(), Done::Persisted { batch: BatchId(2) }, "the reserve");
    thread.give(Job::Persist(batch(3, 9 * KIB)));
    assert!(matches!(reported.recv().unwrap(), Done::DiskSpace { space: LogSpace::Gone, .. }));
    assert!(memory.paths().iter().all(|path| !path.ends_with("new-log")), "nothing is half made");
    memory.leave_free(None);
    assert_eq!(reported.recv().unwrap(), Done::Persisted { batch: BatchId(3) });
    assert!(matches!(reported.recv().unwrap(), Done::DiskSpace { space: LogSpace::Enough, .. }));
    drop(thread);
    memory.crash();
    let (_, recovered) = Disk::open(&files, folder()).unwrap();
    assert_eq!(recovered.entries.len(), 3);
}

#[test]
fn a_snapshot_uses_the_reserve_on_a_full_disk() {
    let memory = FakeDisk::default();
    let files: Arc<dyn Files> = Arc::new(memory.clone());
    Disk::bootstrap(&files, folder(), &identity(id(1)), "address", &Ledger::default()).unwrap();
    let snapshots = Snapshots::new(files, folder().join("snapshots"));
    let snapshot = |index| SnapshotId { index: LogIndex(index), term: Term(1) };
    snapshots.write(snapshot(1), &vec![1; 3 * MIB]).unwrap();
    memory.leave_free(Some(MIB as u64));
    snapshots.write(snapshot(2), &vec![2; 3 * MIB]).unwrap();
    memory.crash();
    assert_eq!(snapshots.read(snapshot(2)).unwrap(), vec![2; 3 * MIB]);
    // The reserve is used up, and only a later successful snapshot restores it.
    memory.leave_free(Some(MIB as u64));
    assert!(snapshots.write(snapshot(3), &vec![3; 3 * MIB]).is_err());
    assert_eq!(snapshots.list().unwrap(), [snapshot(2), snapshot(1)]);
    memory.leave_free(None);
    snapshots.write(snapshot(4), &vec![4; 3 * MIB]).unwrap();
    memory.leave_free(Some(MIB as u64));
    snapshots.write(snapshot(5), &vec![5; 3 * MIB]).unwrap();
}

#[test]
fn a_leader_without_space_transfers_leadership_and_work_continues() {
    let mut cluster = Cluster::of_three();
    cluster.commit(id(1), b"one");
    no_space(&mut cluster, id(1), LogSpace::Short);
    cluster.run_until("another leads", |cluster| {
        cluster.leader().is_some_and(|leader| leader != id(1))
    });
    cluster.run(Duration::from_secs(1));
    cluster.commit(id(1), b"two");
    no_space(&mut cluster, id(2), LogSpace::Short);
    cluster.run_until("the one with room leads", |cluster| cluster.leader() == Some(id(3)));
    cluster.run(Duration::from_secs(1));
    cluster.commit(id(2), b"three");
    cluster.run(Duration::from_secs(20));
    assert_eq!(cluster.leader(), Some(id(3)), "nobody without room takes it away");
    cluster.agree();
}

#[test]
fn a_leader_waiting_for_space_offers_leadership_to_all_in_turn() {
    let mut cluster = Cluster::of_three();
    no_space(&mut cluster, id(3), LogSpace::Short);
    cluster.nodes.get_mut(&id(1)).unwrap().disk_stands = true;
    cluster.ask(id(1), b"one");
    // Wait long enough for the leader to consider its disk stalled.
    cluster.run(Duration::from_secs(3));
    no_space(&mut cluster, id(1), LogSpace::Gone);
    cluster.run_until("the one with room leads", |cluster| cluster.leader() == Some(id(2)));
}

#[test]
fn leadership_reaches_the_only_member_with_disk_space() {
    let mut cluster = Cluster::of_three();
    cluster.join(id(4));
    let promote = MemberChange::Promote { voters: vec![id(4)], removed: vec![] };
    assert!(matches!(cluster.change_until_taken(id(1), &promote), Outcome::Changed(_)));
    cluster.agree();
    // Among equal candidates, the one with the highest id gets the first offer.
    for member in [3, 4, 1] {
        no_space(&mut cluster, id(member), LogSpace::Short);
    }
    cluster.run_until("the one with room leads", |cluster| cluster.leader() == Some(id(2)));
}

#[test]
fn a_follower_that_waits_long_for_space_keeps_answering_heartbeats() {
    let config = Config { tick: Duration::from_millis(5), ..Config::default() };
    let mut cluster = Cluster::three_with(config);
    cluster.nodes.get_mut(&id(2)).unwrap().disk_stands = true;
    cluster.commit(id(1), b"it waits for room");
    cluster.run(Duration::from_millis(20));
    no_space(&mut cluster, id(2), LogSpace::Gone);
    cluster.run(Duration::from_secs(30));
    assert_eq!(cluster.leader(), Some(id(1)));
    let term = cluster.member(id(1)).term();
    cluster.cut.insert(id(3));
    cluster.run(Duration::from_secs(1));
    let leader = cluster.member(id(1));
    let still = (leader.role(), leader.term());
    assert_eq!(still, (Role::Leader, term), "a majority answers");
}

#[test]
fn if_all_disks_are_full_only_commands_that_free_space_are_accepted() {
    let mut cluster = Cluster::of_three();
    for member in 1..=3 {
        no_space(&mut cluster, id(member), LogSpace::Short);
    }
    cluster.run(Duration::from_secs(20));
    let mut taken = 0;
    for _ in 0..20 {
        assert!(matches!(
            cluster.invoke(id(1), b"more"),
            Outcome::Failed(Failure::NoSpace | Failure::Busy | Failure::NoLeader)
        ));
        taken += usize::from(matches!(cluster.invoke(id(1), b"make room"), Outcome::Completed(..)));
        cluster.run(Duration::from_millis(700));
    }
    assert!(taken >= 15, "{taken} of 20 were taken");
    for member in 1..=3 {
        no_space(&mut cluster, id(member), LogSpace::Enough);
    }
    cluster.run(Duration::from_secs(2));
    cluster.commit(id(1), b"more");
    cluster.agree();
}

#[test]
fn a_follower_without_space_buffers_no_entries_and_catches_up_later() {
    let mut cluster = Cluster::of_three();
    no_space(&mut cluster, id(2), LogSpace::Gone);
    let before = cluster.member(id(2)).last_index();
    for number in 0..50 {
        cluster.commit(id(1), &[number]);
    }
    assert_eq!(cluster.member(id(2)).last_index(), before);
    assert_eq!(cluster.member(id(2)).role(), Role::Follower);
    no_space(&mut cluster, id(2), LogSpace::Enough);
    cluster.agree();
    assert!(cluster.member(id(2)).last_index() > before);
}
