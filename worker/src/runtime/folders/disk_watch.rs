//! Finds out whether a running task has written to a full disk.
//!
//! A program may ignore such an error, and no later attempt must build on its files. A write sets a
//! file's time of change also if it fails, so a task that has slept meanwhile is not suspected.

use std::fs;
use std::path::PathBuf;

use node::clock::time_of_day;
use proto::time::Duration;

use super::folder::{SCRATCH, TaskFolder, WORK};
use crate::disk_space::{self, Usage};
use crate::logic::verdict::Disk;
use crate::runtime::outputs::stamp::FILE_CLOCK_TICK;

#[derive(Debug, Default)]
pub(crate) struct DiskWatch {
    /// The time of day of the last look that found room.
    had_room_at: Duration,
    /// While the disk is full, the bytes that the task had at first.
    bytes_when_full: Option<u64>,
    pub(crate) was_full: bool,
    /// The disk as the writes of the task have met it.
    written_to: Disk,
    /// True if a write of its standard error has failed.
    has_failed_write: bool,
    /// True if the attempt must end, so that the next one goes on from the last checkpoint.
    pub(crate) must_restart: bool,
}

impl DiskWatch {
    pub(crate) fn look(&mut self, folder: &TaskFolder) {
        let now = time_of_day();
        if disk_space::is_full(folder.path()) {
            self.was_full = true;
            self.bytes_when_full.get_or_insert_with(|| usage_of(folder).bytes);
            return;
        }
        if let Some(bytes_when_full) = self.bytes_when_full.take() {
            let usage = usage_of(folder);
            if self.shows_write(&usage) {
                // Whoever has made the room had taken it.
                let freed_bytes = bytes_when_full.saturating_sub(usage.bytes);
                let is_own = freed_bytes >= disk_space::free_bytes(folder.path()).unwrap_or(0) / 2;
                self.written_to = if is_own { Disk::FilledByTask } else { Disk::FilledByOthers };
            }
        }
        self.had_room_at = now;
    }

    /// Decides on a checkpoint. A task that has filled the disk itself does not restart, because it
    /// would do that again.
    pub(crate) fn allows_save(&mut self, folder: &TaskFolder) -> bool {
        self.look(folder);
        self.must_restart = self.written_to == Disk::FilledByOthers;
        self.has_whole_files()
    }

    pub(crate) fn note_failed_write(&mut self) {
        self.was_full = true;
        self.has_failed_write = true;
    }

    /// Returns true if a write of the task may have failed, up to the last look.
    pub(crate) fn has_met_full_disk(&self, folder: &TaskFolder) -> bool {
        self.has_failed_write
            || self.written_to != Disk::HadRoom
            || self.bytes_when_full.is_some() && self.shows_write(&usage_of(folder))
    }

    /// Returns true if the task has written since the disk last had room.
    fn shows_write(&self, usage: &Usage) -> bool {
        usage.is_partial || usage.last_change + FILE_CLOCK_TICK >= self.had_room_at
    }

    pub(crate) fn has_whole_files(&self) -> bool {
        self.bytes_when_full.is_none() && self.written_to == Disk::HadRoom
    }
}

/// Leaves out the streams, whose write errors the worker sees itself.
fn usage_of(folder: &TaskFolder) -> Usage {
    let entries = fs::read_dir(folder.path()).into_iter().flatten().flatten();
    let written = entries.filter(|entry| [SCRATCH, WORK].iter().any(|it| entry.file_name() == *it));
    let written = Vec::from_iter(written.map(|entry| entry.path()));
    Usage::of(written.iter().map(PathBuf::as_path).chain([folder.temporary()]))
}
