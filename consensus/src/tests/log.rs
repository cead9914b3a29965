//! Tests of the log under crashes and damage.

use std::path::Path;
use std::sync::Arc;

use fake_disk::{FakeDisk, Syncs};
use proptest::prelude::*;
use proto::ids::LogIndex;

use crate::log::{Log, LogError};
use crate::logic::identity::LogParams;

const SHAPE: LogParams = LogParams { seed: 77, file_bytes: 512 };

fn folder() -> &'static Path {
    Path::new("/log")
}

fn open(files: &FakeDisk) -> Result<(Log, Vec<Vec<u8>>), LogError> {
    let mut records = Vec::new();
    let log = Log::open(Arc::new(files.clone()), folder(), SHAPE, &mut |record| {
        records.push(record.to_vec());
        Ok(LogIndex(records.len() as u64))
    })?;
    Ok((log, records))
}

fn created() -> FakeDisk {
    let files = FakeDisk::default();
    Log::create(&files, folder(), SHAPE).unwrap();
    // A member syncs the folder above when it creates its disk.
    node::files::Files::sync_dir(&files, Path::new("/")).unwrap();
    files
}

fn record(number: usize) -> Vec<u8> {
    vec![number as u8 + 1; 10 + number * 37 % 150]
}

/// Returns a disk whose log has `count` records, and those records.
fn filled(count: usize) -> (FakeDisk, Vec<Vec<u8>>) {
    let files = created();
    let (mut log, _) = open(&files).unwrap();
    let records: Vec<Vec<u8>> = (0..count).map(record).collect();
    for (number, record) in records.iter().enumerate() {
        log.append(record, LogIndex(number as u64 + 1)).unwrap();
    }
    (files, records)
}

#[test]
fn an_appended_record_survives_a_crash_and_costs_one_sync() {
    let files = created();
    let (mut log, _) = open(&files).unwrap();
    let before = files.file_syncs();
    log.append(b"one", LogIndex(1)).unwrap();
    log.append(b"two", LogIndex(2)).unwrap();
    assert_eq!(files.file_syncs(), before + 2);
    files.crash();
    assert_eq!(open(&files).unwrap().1, vec![b"one".to_vec(), b"two".to_vec()]);
}

#[test]
fn a_log_spans_many_files_and_restarts() {
    let (files, mut records) = filled(20);
    for number in 20..60 {
        files.crash();
        let (mut log, found) = open(&files).unwrap();
        assert_eq!(found, records);
        if log.wants_preparing() {
            log.prepare().unwrap();
            assert!(!log.wants_preparing());
        }
        log.append(&record(number), LogIndex(number as u64)).unwrap();
        records.push(record(number));
    }
    assert!(open(&files).unwrap().0.file_count() > 5);
}

/// A killed process leaves an unsynced record, which the next start reads from the page cache.
/// Later records build on it, and then the power fails. The simulator found this case.
#[test]
fn records_read_at_startup_are_durable() {
    for count in 1..12 {
        let (files, mut records) = filled(count);
        let (mut log, _) = open(&files).unwrap();
        log.prepare().unwrap();
        files.set_syncs(Syncs::Fail);
        log.append(&record(count), LogIndex(1)).unwrap_err();
        files.stop_failing();
        records.push(record(count));
        let (mut log, found) = open(&files).unwrap();
        assert_eq!(found, records);
        // This record is large enough to go into the next file.
        log.append(&[9; 450], LogIndex(2)).unwrap();
        records.push(vec![9; 450]);
        files.crash();
        assert_eq!(open(&files).unwrap().1, records);
    }
}

#[test]
fn compaction_reuses_files_and_old_records_never_reappear() {
    let files = created();
    let (mut log, _) = open(&files).unwrap();
    for number in 0..200 {
        log.append(&record(number), LogIndex(number as u64 + 1)).unwrap();
        log.compact(LogIndex(number as u64)).unwrap();
        assert!(files.paths().len() <= 5, "{:?}", files.paths());
        files.crash();
        let (reopened, found) = open(&files).unwrap();
        log = reopened;
        let last = found.len();
        assert!(last >= 1);
        assert_eq!(found, (number + 1 - last..=number).map(record).collect::<Vec<_>>());
        // `open` numbers the records from 1, so reopen the log with the true indices.
        log = replaced(&files, log, number);
    }
}

/// Reopens the log with the true indices of its records.
fn replaced(files: &FakeDisk, log: Log, last: usize) -> Log {
    drop(log);
    let count = open(files).unwrap().1.len();
    let mut next = last + 1 - count;
    Log::open(Arc::new(files.clone()), folder(), SHAPE, &mut |_| {
        next += 1;
        Ok(LogIndex(next as u64))
    })
    .unwrap()
}

#[test]
fn a_record_larger_than_a_file_extends_its_file() {
    let files = created();
    let (mut log, _) = open(&files).unwrap();
    let large = vec![7; 5_000];
    log.append(b"small", LogIndex(1)).unwrap();
    log.append(&large, LogIndex(2)).unwrap();
    log.append(b"after", LogIndex(3)).unwrap();
    log.compact(LogIndex(2)).unwrap();
    assert_eq!(open(&files).unwrap().1, vec![b"after".to_vec()]);
    assert!(log.file_count() == 1);
}

#[test]
fn compaction_keeps_the_last_record_if_the_next_does_not_fit_on_disk() {
    let files = created();
    let (mut log, _) = open(&files).unwrap();
    log.append(b"a vote", LogIndex(0)).unwrap();
    log.prepare().unwrap();
    files.leave_free(Some(0));
    let large = vec![7; 5_000];
    let refused = log.append(&large, LogIndex(1));
    assert!(matches!(refused, Err(LogError::NoSpace { .. })), "{refused:?}");
    log.compact(LogIndex(9)).unwrap();
    files.crash();
    let (mut log, found) = open(&files).unwrap();
    assert_eq!(found, vec![b"a vote".to_vec()]);
    files.leave_free(None);
    log.append(&large, LogIndex(1)).unwrap();
    log.compact(LogIndex(1)).unwrap();
    files.crash();
    assert!(open(&files).unwrap().1 == [large], "what came after it takes its place");
}

#[test]
fn the_error_for_a_missing_file_names_it() {
    let (files, _) = filled(20);
    let paths = files.paths();
    node::files::Files::remove(&files, &paths[1]).unwrap();
    let error = open(&files).err().unwrap();
    assert!(matches!(error, LogError::Damaged { path, .. } if path == paths[1]));
}

#[test]
fn a_log_is_not_used_after_a_failed_sync() {
    let (files, _) = filled(3);
    let (mut log, _) = open(&files).unwrap();
    files.set_syncs(Syncs::Fail);
    assert!(log.append(b"lost", LogIndex(9)).is_err());
    let again = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        log.append(b"lost", LogIndex(9)).is_ok()
    }));
    assert!(again.is_err());
}

proptest! {
    /// After one flipped bit anywhere, the log has all records, or all but the last (which looks
    /// torn), or refuses to open.
    #[test]
    fn a_flipped_bit_never_silently_loses_an_earlier_record(
        count in 1_usize..25, at in any::<prop::sample::Index>(), bit in 0_u8..8,
    ) {
        let (files, records) = filled(count);
        let paths = files.paths();
        let total = paths.len() * 512;
        let at = at.index(total);
        files.change(&paths[at / 512], |content| content[at % 512] ^= 1 << bit);
        match open(&files) {
            Ok((_, found)) => {
                prop_assert!(found == records || found == records[..count - 1]);
            }
            Err(LogError::Damaged { path, .. }) => prop_assert!(paths.contains(&path)),
            Err(other) => prop_assert!(false, "{other}"),
        }
    }

    /// A file that is truncated anywhere is refused, and the error names it.
    #[test]
    fn a_truncated_file_is_refused(count in 1_usize..25, at in any::<prop::sample::Index>()) {
        let (files, _) = filled(count);
        let paths = files.paths();
        let at = at.index(paths.len() * 512);
        let path = &paths[at / 512];
        files.change(path, |content| content.truncate(at % 512));
        let error = open(&files).err().expect("a cut file is damage");
        let is_named = matches!(error, LogError::Damaged { path: named, .. } if named == *path);
        prop_assert!(is_named);
    }

    /// The last record is torn at any byte and followed by garbage. Recovery drops it and keeps all
    /// other records, and the log stays usable.
    #[test]
    fn a_torn_last_record_is_dropped(
        count in 1_usize..25, kept in any::<prop::sample::Index>(), noise in any::<u8>(),
    ) {
        let (files, mut records) = filled(count - 1);
        let before = files.copy();
        let (mut log, _) = open(&files).unwrap();
        log.append(&record(count), LogIndex(count as u64)).unwrap();
        // The last append wrote exactly the bytes in which the two disks differ.
        let last = files.paths().pop().unwrap();
        if before.paths().contains(&last) {
            let old = node::files::read_all(&before, &last).unwrap();
            files.change(&last, |content| {
                let changed: Vec<usize> =
                    (0..old.len()).filter(|&at| old[at] != content[at]).collect();
                let kept = kept.index(changed.len());
                for &at in &changed[kept..] {
                    content[at] = if at % 3 == 0 { noise } else { old[at] };
                }
                // The noise may happen to equal the written bytes, which would leave the record
                // intact.
                content[changed[kept]] = !content[changed[kept]] & 1 | old[changed[kept]] & 0xfe;
            });
        }
        let (mut log, found) = open(&files).unwrap();
        if found != records {
            records.push(record(count));
        }
        prop_assert_eq!(&found, &records);
        log.append(b"next", LogIndex(99)).unwrap();
        records.push(b"next".to_vec());
        prop_assert_eq!(open(&files).unwrap().1, records);
    }
}

#[test]
fn a_record_whose_sync_failed_is_durable_after_the_log_is_reopened() {
    let (files, _) = filled(2);
    let (mut log, _) = open(&files).unwrap();
    files.set_syncs(Syncs::Fail);
    log.append(b"in memory only", LogIndex(3)).unwrap_err();
    files.stop_failing();
    let (_, read) = open(&files).unwrap();
    assert_eq!(read.len(), 3);
    files.crash();
    assert_eq!(open(&files).unwrap().1, read);
}

/// Returns a log whose first file holds one oversized record.
fn with_a_long_record() -> (FakeDisk, Log) {
    let files = created();
    let (mut log, _) = open(&files).unwrap();
    log.append(&[7; 2_000], LogIndex(1)).unwrap();
    log.append(b"next", LogIndex(2)).unwrap();
    (files, log)
}

#[test]
fn a_crash_while_a_long_file_is_truncated_for_reuse_loses_nothing() {
    let (files, mut log) = with_a_long_record();
    files.set_syncs(Syncs::Fail);
    log.compact(LogIndex(1)).unwrap_err();
    files.stop_failing();
    assert_eq!(open(&files).unwrap().1.last().unwrap(), b"next");
}

#[test]
fn a_file_that_version_0_1_0_truncated_but_did_not_rename_is_accepted() {
    let (files, _) = with_a_long_record();
    files.change(&files.paths()[0], |bytes| bytes.truncate(SHAPE.file_bytes as usize));
    assert_eq!(open(&files).unwrap().1, [b"next"]);
}
