//! Passes the large streams of a local run to that run as files, which it deletes when it has printed them.
//!
//! The private storage frees nothing before the run ends, and a run may print more than its disk holds.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use client::private_folder;
use node::clock::Clock;
use parking_lot::Mutex;
use proto::limits::PACKED_OUTPUT_BYTES;
use proto::segment::Output;
use proto::status::OutputKind;
use proto::time::{Duration, Instant};

use super::cancel::Cancel;
use crate::disk_space;
use crate::logic::AttemptId;
use crate::running::Running;

/// So many bytes of large streams are stored, so that `remuda logs` shows those of an everyday run.
const STORED_BYTES: u64 = 32 << 20;

/// So many bytes may wait for a slow reader before no further task starts.
const WAITING_BYTES: u64 = 32 << 20;

/// The run prints the files about in their order, so only this many are looked at.
const FIRST_FILES: usize = 64;

/// Within this time the run hears of a task's end, and begins to print.
const NEWS_TIME: Duration = Duration::from_secs(1);

const CHECK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(super) struct PassedStreams(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    stored_bytes: u64,
    /// The files that the run may not have printed yet.
    waiting: VecDeque<Passed>,
    waiting_bytes: u64,
}

#[derive(Debug)]
struct Passed {
    path: PathBuf,
    length: u64,
    /// Set when a slot first sees that it waits.
    seen_at: Option<Instant>,
}

impl PassedStreams {
    /// Moves a stream's file, and returns what stands for it. Returns `None` if it is to be stored.
    pub(super) fn pass(
        &self,
        stream: &Path,
        kind: OutputKind,
        attempt: AttemptId,
    ) -> Option<Output> {
        let length = stream.symlink_metadata().ok().filter(|found| found.is_file())?.len();
        if length <= PACKED_OUTPUT_BYTES as u64 {
            return None;
        }
        let mut state = self.0.lock();
        if state.stored_bytes + length <= STORED_BYTES {
            state.stored_bytes += length;
            return None;
        }
        // A later attempt replaces the file of an earlier one, which nobody prints.
        let name = format!("{}-{}.{}", attempt.job, attempt.task, stream.file_name()?.display());
        let folder = private_folder::of_streams();
        let path = folder.join(&name);
        fs::create_dir_all(&folder).and_then(|()| fs::rename(stream, &path)).ok()?;
        state.waiting.push_back(Passed { path, length, seen_at: None });
        state.waiting_bytes += length;
        Some(private_folder::stream_in_place_of(&name, kind))
    }

    /// Waits while the run's reader is behind, or while the room that is left is for the running tasks.
    pub(super) fn await_turn(&self, clock: Clock, running: &Running, cancel: &Cancel) {
        while !cancel.is_cancelled() && self.0.lock().holds_back(clock.now(), running) {
            cancel.wait(clock, clock.now() + CHECK_INTERVAL);
        }
    }
}

impl State {
    fn holds_back(&mut self, now: Instant, running: &Running) -> bool {
        for position in (0..self.waiting.len().min(FIRST_FILES)).rev() {
            if !self.waiting[position].path.exists() {
                self.waiting_bytes -= self.waiting.remove(position).map_or(0, |it| it.length);
            }
        }
        let Some(oldest) = self.waiting.front_mut() else { return false };
        let is_news = now < *oldest.seen_at.get_or_insert(now) + NEWS_TIME;
        let lacks_room = || {
            let free_bytes = disk_space::free_bytes(&private_folder::of_streams());
            free_bytes.is_some_and(|free_bytes| free_bytes < 2 * self.waiting_bytes)
        };
        // With `-k`, a run that prints nothing waits for some task, which may be this very one.
        self.waiting_bytes > WAITING_BYTES
            && (is_news || is_run_printing() || lacks_room() && !running.list().is_empty())
    }
}

fn is_run_printing() -> bool {
    let lock = private_folder::printing_lock(std::os::unix::process::parent_id());
    File::open(lock).is_ok_and(|file| file.try_lock_shared().is_err())
}
