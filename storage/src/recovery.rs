//! Recovery at startup: rebuilds the index from tables and volumes, and truncates unacknowledged
//! writes.
//!
//! Afterwards, every block in the index is durable, and every acknowledged block that is not
//! damaged is in the index. Damaged records between good ones are counted and skipped, and never
//! served.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use node::files::{File, Open, read_all, replace, rewrite_and_sync};
use proto::ids::BlockId;

use crate::reader::{Shared, own_name};
use crate::removed::Removed;
use crate::space::VolumeUsage;
use crate::table::{decode_table, encode_table};
use crate::volume::{BlockLocation, Check, Entry, Extent, Record, RecordBody, scan};

/// The findings of recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// The number of volumes, excluding removed ones.
    pub volume_count: u64,
    /// The number of volumes that were scanned because they had no valid table.
    pub scanned_count: u64,
    /// The bytes of an unacknowledged write that were truncated after the last good record.
    pub cut_bytes: u64,
    /// The number of damaged places between good records.
    pub damaged_count: u64,
}

/// The volume that is being written.
pub(crate) struct Tail {
    pub(crate) volume: u32,
    pub(crate) file: Arc<dyn File>,
    /// The offset of the next record.
    pub(crate) end: u64,
    /// The offset up to which the file is allocated.
    pub(crate) prepared: u64,
    pub(crate) records: Vec<Record>,
    /// The number of the volume's records whose block has a file in the volume's folder.
    pub(crate) file_count: usize,
}

/// Writes the table of a sealed volume. If that fails, the next startup scans the volume.
pub(crate) fn write_table(shared: &Shared, volume: u32, volume_bytes: u64, records: &[Record]) {
    let table = encode_table(volume, volume_bytes, records);
    if let Err(error) = replace(&*shared.files, &shared.table_path(volume), &table) {
        tracing::warn!(%error, volume, "the table of a sealed volume cannot be written");
    }
}

/// Returns the volume numbers in order. Also removes leftover temporary files.
pub(crate) fn list_volumes(shared: &Shared) -> io::Result<Vec<u32>> {
    let mut volumes = Vec::new();
    for name in shared.files.list(&shared.folder)? {
        let Some(text) = name.to_str() else { continue };
        if let Some(number) = text.strip_suffix(".volume") {
            let number = u32::from_str_radix(number, 16);
            let number = number.map_err(|_| {
                let path = shared.folder.join(&name);
                io::Error::new(ErrorKind::InvalidData, format!("{}: no volume", path.display()))
            })?;
            volumes.push(number);
        } else if text.ends_with(".new") {
            shared.files.remove(&shared.folder.join(&name))?;
        }
    }
    volumes.sort_unstable();
    Ok(volumes)
}

/// The state of recovery while it goes through the volumes.
#[derive(Default)]
pub(crate) struct RecoveryState {
    pub(crate) space: VolumeUsage,
    pub(crate) recovery: Recovery,
    pub(crate) removed: Removed,
    /// The large blocks of scanned volumes. Their files are checked once all deletes are known.
    unproven: Vec<(BlockId, u32)>,
    /// The large blocks that the last volume deletes, with the folder in which each file may
    /// remain.
    deleted: Vec<(BlockId, u32)>,
}

impl RecoveryState {
    /// Starts recovery from the list of removed volumes.
    pub(crate) fn new(removed: Removed) -> RecoveryState {
        RecoveryState { removed, ..RecoveryState::default() }
    }

    /// Logs and counts gaps in `volumes`, which must be sorted.
    pub(crate) fn find_missing(&mut self, volumes: &[u32]) {
        let mut expected = 0;
        for &volume in volumes {
            if let Some(volume) = self.removed.first_missing(expected, volume) {
                self.recovery.damaged_count += 1;
                tracing::error!(volume, "a volume is missing");
                break;
            }
            expected = volume.saturating_add(1);
        }
        if self.removed.is_damaged() {
            self.recovery.damaged_count += 1;
            tracing::error!("the list of removed volumes is damaged; missing ones are not noticed");
        }
    }

    pub(crate) fn recover_sealed(&mut self, shared: &Shared, volume: u32) -> io::Result<()> {
        let file = shared.files.open(&shared.volume_path(volume), Open::Existing)?;
        let length = file.len()?;
        let table = read_all(&*shared.files, &shared.table_path(volume));
        if length == 0 {
            // A killed process may have left the length unsynced.
            file.sync_data()?;
            if table.is_ok() {
                // Compaction would have removed the table first.
                self.recovery.damaged_count += 1;
                tracing::error!(volume, "a sealed volume lost all that it had");
            }
            self.removed.mark(volume);
            return Ok(());
        }
        self.recovery.volume_count += 1;
        self.space.begin(volume);
        let table = table.ok().and_then(|table| decode_table(&table, volume, length));
        if let Some(table) = table {
            shared.apply(volume, &table.records, &mut self.space);
            self.space.seal(volume, length);
            return Ok(());
        }
        file.sync_data()?;
        self.recovery.scanned_count += 1;
        let found = scan(&*file, volume, Extent::Sealed, Check::Contents)?;
        if found.damaged > 0 {
            tracing::error!(volume, damaged = found.damaged, "a sealed volume is damaged");
        }
        self.recovery.damaged_count += found.damaged;
        self.note_own(volume, &found.good);
        shared.apply(volume, &found.good, &mut self.space);
        self.space.seal(volume, length);
        write_table(shared, volume, length, &found.good);
        Ok(())
    }

    fn note_own(&mut self, volume: u32, records: &[Record]) {
        let own = records.iter().filter(|record| is_own(&record.what));
        self.unproven.extend(own.map(|record| (record.block, volume)));
    }

    pub(crate) fn recover_tail(&mut self, shared: &Shared, volume: u32) -> io::Result<Tail> {
        let file = shared.files.open(&shared.volume_path(volume), Open::Either)?;
        shared.files.sync_dir(&shared.folder)?;
        self.recovery.volume_count += 1;
        self.recovery.scanned_count += 1;
        let found = scan(&*file, volume, Extent::Tail, Check::Contents)?;
        if found.end < file.len()? {
            self.recovery.cut_bytes = written_bytes(&*file, found.end)?;
            file.set_len(found.end)?;
        }
        // A killed process may have left records written but unsynced.
        rewrite_and_sync(&*file, found.last_write..found.end)?;
        if found.damaged > 0 {
            tracing::error!(volume, damaged = found.damaged, "the last volume is damaged");
        }
        self.recovery.damaged_count += found.damaged;
        self.note_own(volume, &found.good);
        self.space.begin(volume);
        let mut index = shared.index.write();
        for record in &found.good {
            if let RecordBody::Delete { about } = record.what
                && let Some(Entry { volume, place: BlockLocation::OwnFile { folder }, .. }) =
                    index.get(record.block)
                && volume == about
            {
                self.deleted.push((record.block, folder));
            }
            index.apply(volume, record, &mut self.space);
        }
        drop(index);
        let is_here = |record: &&Record| match record.what {
            RecordBody::Block(entry) => entry.place == BlockLocation::OwnFile { folder: volume },
            RecordBody::Touch { .. } | RecordBody::Delete { .. } => false,
        };
        Ok(Tail {
            volume,
            file: Arc::from(file),
            end: found.end,
            prepared: found.end,
            file_count: found.good.iter().filter(is_here).count(),
            records: found.good,
        })
    }

    /// Checks the files of large blocks and removes orphaned ones. Call this after all volumes are
    /// recovered.
    pub(crate) fn check_own_files(&mut self, shared: &Shared, tail: u32) -> io::Result<()> {
        for (block, volume) in std::mem::take(&mut self.unproven) {
            let Some(entry) = shared.get(block).filter(|entry| entry.volume == volume) else {
                continue;
            };
            if let BlockLocation::OwnFile { folder } = entry.place
                && !shared.has_own_file(block, folder, &entry)
            {
                tracing::error!(%block, volume, "the file of a block is missing or too short");
                self.recovery.damaged_count += 1;
                let mut index = shared.index.write();
                index.forget(block, &entry);
            }
        }
        // A crash may have come between a delete record and the removal of the file.
        for (block, folder) in std::mem::take(&mut self.deleted) {
            if !has_file_in(shared, block, folder) {
                remove_if_there(shared, &shared.own_path(folder, block))?;
            }
        }
        remove_unrecorded(shared, tail)
    }
}

fn is_own(what: &RecordBody) -> bool {
    matches!(what, RecordBody::Block(Entry { place: BlockLocation::OwnFile { .. }, .. }))
}

fn has_file_in(shared: &Shared, block: BlockId, folder: u32) -> bool {
    shared.get(block).is_some_and(|entry| entry.place == BlockLocation::OwnFile { folder })
}

fn remove_if_there(shared: &Shared, path: &Path) -> io::Result<()> {
    match shared.files.remove(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes the files in a volume's folder that no record refers to, such as writes that a power
/// failure interrupted. Used for the last volume and for removed ones.
pub(crate) fn remove_unrecorded(shared: &Shared, volume: u32) -> io::Result<()> {
    let folder = shared.own_files(volume);
    let names: BTreeSet<PathBuf> = match shared.files.list(&folder) {
        Ok(names) => names.into_iter().collect(),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    for name in names {
        let text = name.to_str().unwrap_or_default();
        let block = u128::from_str_radix(text, 16).ok().map(BlockId);
        let is_recorded = block.is_some_and(|block| {
            name == Path::new(&own_name(block)) && has_file_in(shared, block, volume)
        });
        if !is_recorded {
            shared.files.remove(&folder.join(name))?;
        }
    }
    Ok(())
}

/// Returns the number of bytes from `from` to the last nonzero byte, which excludes preallocated
/// space.
fn written_bytes(file: &dyn File, from: u64) -> io::Result<u64> {
    let mut window = vec![0; 1 << 20];
    let mut at = from;
    let mut end = from;
    loop {
        let read = file.read_at(&mut window, at)?;
        if let Some(last) = window[..read].iter().rposition(|&byte| byte != 0) {
            end = at + last as u64 + 1;
        }
        at += read as u64;
        if read < window.len() {
            return Ok(end - from);
        }
    }
}
