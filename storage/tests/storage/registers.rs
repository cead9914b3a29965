//! Tests the register log against a model of acknowledged changes, on a mock disk that loses
//! writes, fills up and corrupts data.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fake_disk::{FakeDisk, Syncs};
use fastrand::Rng;
use node::files::Files;
use proto::ids::RingVersion;
use proto::register::{Part, Tag};
use storage::logic::Ticket;
use storage::logic::register_changes::{Change, ChangeError, Job, JobDone, Recovered, Register};
use storage::registers::store::{Store, StoreLimits};
use storage::registers::thread::RegisterThread;

const LIMITS: StoreLimits = StoreLimits {
    registers: 40,
    value_bytes: 40 * 300,
    prepared_bytes: 500,
    slack_bytes: 1500,
    step_bytes: 400,
};

fn new_files() -> FakeDisk {
    let files = FakeDisk::default();
    files.create_dir_all(Path::new("/data")).unwrap();
    files.sync_dir(Path::new("/")).unwrap();
    files
}

fn open(files: &FakeDisk) -> (Store, Recovered) {
    Store::open(Arc::new(files.clone()), Path::new("/data"), LIMITS).unwrap()
}

fn tag(sequence: u64) -> Tag {
    Tag { sequence, writer: 7, operation: sequence }
}

/// Returns a register whose value depends only on its address and tag, so that a wrong value is
/// detectable.
fn register(address: u64, tag: Tag) -> Register {
    let mut rng = Rng::with_seed(address ^ tag.sequence.rotate_left(32));
    let mut value = vec![0; rng.usize(0..300)];
    rng.fill(&mut value);
    Register { address, tag, value: Arc::from(value) }
}

fn keep(address: u64, sequence: u64) -> Change {
    Change::Keep(vec![register(address, tag(sequence))])
}

/// Stores changes and returns the results in the same order.
fn store(store: &mut Store, changes: &[Change]) -> Vec<Result<(), ChangeError>> {
    let job =
        |(at, change): (usize, &Change)| Job { ticket: Ticket(at as u64), change: change.clone() };
    let mut done = store.store(changes.iter().enumerate().map(job).collect());
    done.sort_by_key(|done| done.ticket);
    let tickets: Vec<u64> = done.iter().map(|done| done.ticket.0).collect();
    assert_eq!(tickets, (0..changes.len() as u64).collect::<Vec<_>>());
    done.into_iter().map(|done| done.result).collect()
}

fn log_path(files: &FakeDisk) -> PathBuf {
    let is_log = |name: &PathBuf| name.extension().is_some_and(|extension| extension == "log");
    files.paths().into_iter().rfind(is_log).unwrap()
}

/// The possible states of each register and shard. A certain state is a set of one.
#[derive(Debug, Default)]
struct Model {
    registers: BTreeMap<u64, BTreeSet<Option<Tag>>>,
    seals: BTreeMap<Part, BTreeSet<RingVersion>>,
}

impl Model {
    fn change(&mut self, change: &Change, is_sure: bool) {
        let mut register = |address: u64, after: &dyn Fn(Option<Tag>) -> Option<Tag>| {
            let states = self.registers.entry(address).or_insert_with(|| BTreeSet::from([None]));
            let new: BTreeSet<_> = states.iter().map(|&state| after(state)).collect();
            if is_sure {
                states.clear();
            }
            states.extend(new);
        };
        let seal = match change {
            Change::Keep(registers) => {
                for kept in registers {
                    register(kept.address, &|state| state.max(Some(kept.tag)));
                }
                return;
            }
            Change::Seal { part, version } => (*part, *version),
            Change::Forget { part, version, addresses } => {
                addresses.iter().for_each(|&address| register(address, &|_| None));
                (*part, *version)
            }
        };
        let none = RingVersion(0);
        let states = self.seals.entry(seal.0).or_insert_with(|| BTreeSet::from([none]));
        let new: BTreeSet<_> = states.iter().map(|&state| state.max(seal.1)).collect();
        if is_sure {
            states.clear();
        }
        states.extend(new);
    }

    fn check(&mut self, found: &Recovered) {
        assert!(!found.is_damaged);
        let there: BTreeMap<u64, &Register> =
            found.registers.iter().map(|register| (register.address, register)).collect();
        for (&address, states) in &mut self.registers {
            let found = there.get(&address);
            let state = found.map(|found| found.tag);
            assert!(states.contains(&state), "{address} is {state:?}, not one of {states:?}");
            *states = BTreeSet::from([state]);
            if let Some(found) = found {
                assert_eq!(found.value, register(address, found.tag).value);
            }
        }
        let seals: BTreeMap<_, _> = found.seals.iter().copied().collect();
        for (part, states) in &mut self.seals {
            let state = seals.get(part).copied().unwrap_or_default();
            assert!(states.contains(&state), "{part:?} is {state:?}, not one of {states:?}");
            *states = BTreeSet::from([state]);
        }
    }
}

fn some_changes(rng: &mut Rng, clock: &mut u64) -> Vec<Change> {
    let mut addresses: Vec<u64> = (0..30).collect();
    rng.shuffle(&mut addresses);
    let mut addresses = addresses.into_iter();
    let mut take = |count: usize| addresses.by_ref().take(count).collect::<Vec<u64>>();
    let count = rng.usize(1..5);
    let change = |_| {
        *clock += 1;
        let (part, version) = (Part(rng.u32(0..4)), RingVersion(rng.u64(1..9)));
        match rng.u8(0..8) {
            0 => Change::Seal { part, version },
            1 => Change::Forget { part, version, addresses: take(2) },
            _ => {
                let sequence = if rng.u8(0..4) == 0 { rng.u64(1..=*clock) } else { *clock };
                let kept = take(rng.usize(1..4)).into_iter();
                Change::Keep(kept.map(|address| register(address, tag(sequence))).collect())
            }
        }
    };
    (0..count).map(change).collect()
}

#[test]
fn acknowledged_changes_survive_a_crash_at_any_operation() {
    let (mut torn, mut lost, mut rewritten) = (0, 0, BTreeSet::new());
    for seed in 0..150 {
        let mut rng = Rng::with_seed(seed);
        let files = new_files();
        let mut model = Model::default();
        let (mut disk, _) = open(&files);
        let mut clock = 0;
        for _ in 0..60 {
            let is_killed = rng.u8(0..4) == 0;
            if is_killed {
                files.fail_after(rng.u64(0..8));
            }
            let changes = some_changes(&mut rng, &mut clock);
            let results = store(&mut disk, &changes);
            for (change, result) in changes.iter().zip(&results) {
                model.change(change, result.is_ok());
                assert!(is_killed || result.is_ok());
            }
            for _ in 0..rng.usize(0..4) {
                disk.tidy();
            }
            rewritten.insert(log_path(&files));
            if is_killed || rng.u8(0..8) == 0 {
                files.stop_failing();
                drop(disk);
                if rng.bool() {
                    let losses = files.lose_power_out_of_order(&mut rng);
                    torn += losses.torn;
                    lost += losses.writes;
                }
                let opened = open(&files);
                model.check(&opened.1);
                disk = opened.0;
            }
        }
    }
    assert!(torn > 20 && lost > 100, "{torn} torn and {lost} lost writes");
    assert!(rewritten.len() > 3, "the log was rewritten in the same histories: {rewritten:?}");
}

#[test]
fn a_crash_during_a_rewrite_leaves_a_complete_log() {
    let prepare = || {
        let files = new_files();
        let (mut disk, _) = open(&files);
        let mut model = Model::default();
        for sequence in 1..60 {
            let change = keep(sequence % 12, sequence);
            assert_eq!(store(&mut disk, std::slice::from_ref(&change)), [Ok(())]);
            model.change(&change, true);
        }
        let seal = Change::Seal { part: Part(3), version: RingVersion(5) };
        assert_eq!(store(&mut disk, std::slice::from_ref(&seal)), [Ok(())]);
        model.change(&seal, true);
        (files, disk, model)
    };
    let mut points = 0;
    for operations in 0.. {
        let (files, mut disk, mut model) = prepare();
        let old = log_path(&files);
        files.fail_after(operations);
        while disk.tidy() {
            // Meanwhile, change one register that is already copied and one that is not.
            for address in [0, 11] {
                let change = keep(address, 100 + operations);
                let result = store(&mut disk, std::slice::from_ref(&change));
                model.change(&change, result == [Ok(())]);
            }
        }
        let is_through = files.list(Path::new("/data")).is_ok();
        files.stop_failing();
        drop(disk);
        files.lose_power_out_of_order(&mut Rng::with_seed(operations));
        model.check(&open(&files).1);
        points = operations;
        if is_through {
            assert_ne!(log_path(&files), old, "the last attempt got through");
            break;
        }
    }
    assert!(points > 20, "only {points} points");
}

#[test]
fn the_log_stays_within_a_multiple_of_its_live_size() {
    let files = new_files();
    let (mut disk, _) = open(&files);
    let mut longest = 0;
    for sequence in 1..2000 {
        assert_eq!(store(&mut disk, &[keep(sequence % 5, sequence)]), [Ok(())]);
        disk.tidy();
        longest = longest.max(files.length(&log_path(&files)));
    }
    assert!(longest < 10_000, "{longest}");
    let found = open(&files).1.registers;
    assert_eq!(found, (0..5).map(|it| register(it, tag(1995 + it))).collect::<Vec<_>>());
    assert_eq!(files.paths().iter().filter(|name| name.starts_with("/data/registers/")).count(), 1);
}

#[test]
fn changes_share_a_sync_and_redundant_ones_need_none() {
    let files = new_files();
    let (mut disk, _) = open(&files);
    let before = files.syncs();
    let changes: Vec<Change> = (0..20).map(|address| keep(address, 9)).collect();
    assert!(store(&mut disk, &changes).iter().all(Result::is_ok));
    assert_eq!(files.syncs(), before + 1);
    assert_eq!(store(&mut disk, &[keep(3, 9), keep(4, 8)]), [Ok(()), Ok(())]);
    assert_eq!(files.syncs(), before + 1);
}

#[test]
fn after_a_failed_sync_nothing_is_stored_until_the_next_start() {
    let files = new_files();
    let (mut disk, _) = open(&files);
    assert_eq!(store(&mut disk, &[keep(1, 1)]), [Ok(())]);
    files.set_syncs(Syncs::Fail);
    assert_eq!(store(&mut disk, &[keep(1, 2)]), [Err(ChangeError::Failed)]);
    files.set_syncs(Syncs::Work);
    assert_eq!(store(&mut disk, &[keep(1, 3)]), [Err(ChangeError::Failed)]);
    let (mut disk, _) = open(&files);
    assert_eq!(store(&mut disk, &[keep(1, 4)]), [Ok(())]);
}

#[test]
fn a_full_disk_refuses_changes_and_keeps_existing_registers() {
    let files = new_files();
    let (mut disk, _) = open(&files);
    assert_eq!(store(&mut disk, &[keep(1, 1)]), [Ok(())]);
    files.set_quota(Some(700));
    let results: Vec<_> = (2..40).map(|it| store(&mut disk, &[keep(it, 1)])[0]).collect();
    let stored = 1 + results.iter().filter(|result| result.is_ok()).count();
    assert_eq!(results.last(), Some(&Err(ChangeError::DiskFull)));
    files.set_quota(None);
    assert_eq!(store(&mut disk, &[keep(1, 2)]), [Ok(())]);
    drop(disk);
    let found = open(&files).1;
    assert_eq!(found.registers.len(), stored);
    assert_eq!(found.registers[0], register(1, tag(2)));
}

#[test]
fn changes_over_the_limits_are_refused_until_registers_are_deleted() {
    let files = new_files();
    let (mut disk, _) = open(&files);
    let small = |address, length: usize, sequence| {
        let value = Arc::from(vec![1; length]);
        Change::Keep(vec![Register { address, tag: tag(sequence), value }])
    };
    let changes: Vec<Change> = (0..41).map(|address| small(address, 1, 1)).collect();
    let results = store(&mut disk, &changes);
    assert!(results[..40].iter().all(Result::is_ok));
    assert_eq!(results[40], Err(ChangeError::Full));
    assert_eq!(store(&mut disk, &[small(5, 2, 2)]), [Ok(())], "what is there may be written");
    assert_eq!(store(&mut disk, &[small(5, LIMITS.value_bytes, 3)]), [Err(ChangeError::Full)]);
    let rest = LIMITS.value_bytes - 39;
    assert_eq!(store(&mut disk, &[small(5, rest, 4)]), [Ok(())]);
    assert_eq!(store(&mut disk, &[small(5, rest, 5)]), [Ok(())], "nothing is added");
    assert_eq!(store(&mut disk, &[small(6, 2, 2)]), [Err(ChangeError::Full)]);
    let forget =
        Change::Forget { part: Part(0), version: RingVersion(1), addresses: vec![0, 1, 99] };
    assert_eq!(store(&mut disk, &[forget]), [Ok(())]);
    assert_eq!(store(&mut disk, &[small(40, 1, 1)]), [Ok(())]);
    let found = open(&files).1;
    assert_eq!(found.registers.len(), 39);
    assert_eq!(found.seals, [(Part(0), RingVersion(1))]);
}

#[test]
fn damage_before_later_writes_makes_the_store_refuse_all_changes() {
    let files = new_files();
    let (mut disk, _) = open(&files);
    for address in 0..5 {
        assert_eq!(store(&mut disk, &[keep(address, 1)]), [Ok(())]);
    }
    drop(disk);
    files.flip_bit(&log_path(&files), 33, 3);
    let (mut disk, found) = open(&files);
    assert!(found.is_damaged && found.registers.is_empty());
    assert_eq!(store(&mut disk, &[keep(9, 1)]), [Err(ChangeError::Damaged)]);
    assert!(!disk.tidy());
    drop(disk);
    assert!(open(&files).1.is_damaged, "the next start finds it again");
}

#[test]
fn damage_in_the_last_write_is_found_after_a_stop() {
    let files = new_files();
    let (mut disk, _) = open(&files);
    store(&mut disk, &[keep(0, 1), keep(1, 1)]);
    drop(RegisterThread::start(disk, || {}).unwrap());
    assert_eq!(open(&files).1.registers.len(), 2);
    let second_record = 80 + register(0, tag(1)).value.len().next_multiple_of(8);
    files.flip_bit(&log_path(&files), (second_record + 33) as _, 3);
    assert!(open(&files).1.is_damaged);
    files.flip_bit(Path::new("/data/has-registers"), 5, 3);
    assert_eq!(open(&files).1.registers.len(), 1, "a torn marker proves nothing");
}

#[test]
fn damage_in_the_last_write_is_found_after_a_power_loss() {
    for seed in 0..20 {
        let files = new_files();
        let (wake, woken) = std::sync::mpsc::channel();
        let wake = move || wake.send(()).unwrap_or_default();
        let thread = RegisterThread::start(open(&files).0, wake).unwrap();
        thread.change(Job { ticket: Ticket(0), change: keep(0, 1) });
        woken.recv_timeout(std::time::Duration::from_secs(60)).unwrap();
        // The thread has had no chance to stop.
        files.lose_power_out_of_order(&mut Rng::with_seed(seed));
        files.flip_bit(&log_path(&files), 33, 3);
        assert!(open(&files).1.is_damaged, "seed {seed}");
    }
}

#[test]
fn the_thread_reports_every_change_and_drains_its_queue_on_drop() {
    let files = new_files();
    let (wake, woken) = std::sync::mpsc::channel();
    let wake = move || wake.send(()).unwrap_or_default();
    let thread = RegisterThread::start(open(&files).0, wake).unwrap();
    for address in 0..20 {
        thread.change(Job { ticket: Ticket(address), change: keep(address, 1) });
    }
    let mut done: Vec<JobDone> = Vec::new();
    while done.len() < 20 {
        let timeout = std::time::Duration::from_secs(20);
        woken.recv_timeout(timeout).expect("the thread wakes the loop");
        done.extend(std::iter::from_fn(|| thread.take()));
    }
    assert!(done.iter().all(|done| done.result.is_ok()));
    thread.change(Job { ticket: Ticket(20), change: keep(20, 1) });
    drop(thread);
    assert_eq!(open(&files).1.registers.len(), 21);
}

#[test]
fn a_value_whose_sync_failed_is_durable_once_recovery_finds_it() {
    let files = new_files();
    let (mut disk, _) = open(&files);
    assert_eq!(store(&mut disk, &[keep(1, 1)]), [Ok(())]);
    files.set_syncs(Syncs::Fail);
    assert_eq!(store(&mut disk, &[keep(2, 1)]), [Err(ChangeError::Failed)]);
    files.set_syncs(Syncs::Work);
    assert_eq!(open(&files).1.registers.len(), 2);
    files.lose_power_out_of_order(&mut Rng::with_seed(1));
    assert_eq!(open(&files).1.registers.len(), 2);
}

#[test]
fn writes_resume_after_a_sync_that_found_the_disk_full() {
    let files = new_files();
    let (mut disk, _) = open(&files);
    files.set_syncs(Syncs::FindNoSpace);
    assert_eq!(store(&mut disk, &[keep(1, 1)]), [Err(ChangeError::DiskFull)]);
    files.set_syncs(Syncs::Work);
    assert_eq!(store(&mut disk, &[keep(2, 1)]), [Ok(())]);
    files.lose_power_out_of_order(&mut Rng::with_seed(1));
    assert_eq!(open(&files).1.registers, [register(2, tag(1))]);
}
