//! Finds out whether a running task has written to a full disk.
//!
//! A program may ignore such an error, and no later attempt must build on its files. A write sets a
//! file's time of change also if it fails, so a task that has slept meanwhile is not suspected.

use std::path::PathBuf;

use node::clock::time_of_day;
use proto::time::Duration;

use super::folder::TaskFolder;
use super::stamp::FILE_CLOCK_TICK;
use crate::disk_space::{self, Usage};
use crate::logic::verdict::Disk;

#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    /// The time of day of the last look that found room.
    had_room_at: Duration,
    /// While the disk is full, the bytes that the task had at first.
    bytes_when_full: Option<u64>,
    pub(super) was_full: bool,
    /// The disk as the writes of a task with checkpoints have met it.
    written_to: Disk,
    /// True if the attempt must end, so that the next one goes on from the last checkpoint.
    pub(super) must_restart: bool,
}

impl DiskWatch {
    pub(super) fn look(&mut self, folder: &TaskFolder) {
        let now = time_of_day();
        if disk_space::is_full(folder.path()) {
            self.was_full = true;
            if folder.has_checkpoints {
                self.bytes_when_full.get_or_insert_with(|| usage_of(folder).bytes);
            }
            return;
        }
        if let Some(bytes_when_full) = self.bytes_when_full.take() {
            let usage = usage_of(folder);
            if usage.is_partial || usage.last_change + FILE_CLOCK_TICK >= self.had_room_at {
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
    pub(super) fn allows_save(&mut self, folder: &TaskFolder) -> bool {
        self.look(folder);
        self.must_restart = self.written_to == Disk::FilledByOthers;
        self.has_whole_files()
    }

    pub(super) fn has_whole_files(&self) -> bool {
        self.bytes_when_full.is_none() && self.written_to == Disk::HadRoom
    }
}

/// Leaves out the streams, whose write errors the worker sees itself.
fn usage_of(folder: &TaskFolder) -> Usage {
    let written = [folder.scratch(), folder.work(), folder.temporary().to_owned()];
    Usage::of(written.iter().map(PathBuf::as_path))
}
