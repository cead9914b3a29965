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

use crate::disk_space;
use crate::logic::AttemptId;
use crate::running::Running;
use crate::runtime::cancel::Cancel;

/// So many bytes of large streams are stored, so that `remuda logs` shows those of a running run.
const STORED_BYTES: u64 = 32 << 20;

/// So many bytes may wait for a slow reader before no further task starts.
const WAITING_BYTES: u64 = 32 << 20;

/// The run prints the files about in their order, so only this many are looked at.
const FIRST_FILES: usize = 64;

/// Within this time the run hears of a task's end, and begins to print.
const NEWS_TIME: Duration = Duration::from_secs(1);

const CHECK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct PassedStreams {
    run_name: String,
    folder: PathBuf,
    /// The file that the run locks while it prints.
    printing_lock: PathBuf,
    state: Mutex<State>,
}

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
    pub(crate) fn of_run(name: &str) -> PassedStreams {
        PassedStreams {
            run_name: name.to_owned(),
            folder: private_folder::of_streams(name),
            printing_lock: private_folder::printing_lock(name),
            state: Mutex::default(),
        }
    }

    /// Moves a stream's file, and returns what stands for it. Returns `None` if it is to be stored.
    pub(crate) fn pass(
        &self,
        stream: &Path,
        kind: OutputKind,
        attempt: AttemptId,
    ) -> Option<Output> {
        let name = format!("{}-{}.{}", attempt.job, attempt.task, stream.file_name()?.display());
        let path = self.folder.join(&name);
        let mut state = self.state.lock();
        // Nobody prints the stream of an earlier attempt.
        if let Some(position) =
            state.waiting.iter().position(|passed| passed.path.as_os_str() == path.as_os_str())
        {
            _ = fs::remove_file(&path);
            state.forget(position);
        }
        let length = stream.symlink_metadata().ok().filter(|found| found.is_file())?.len();
        if length <= PACKED_OUTPUT_BYTES as u64 {
            return None;
        }
        if state.stored_bytes + length <= STORED_BYTES {
            state.stored_bytes += length;
            return None;
        }
        fs::create_dir_all(&self.folder).and_then(|()| fs::rename(stream, &path)).ok()?;
        state.waiting.push_back(Passed { path, length, seen_at: None });
        state.waiting_bytes += length;
        Some(private_folder::stream_in_place_of(&self.run_name, &name, kind))
    }

    /// Waits while the run's reader is behind, or while the room that is left is for the running tasks.
    pub(crate) fn await_turn(&self, clock: Clock, running: &Running, cancel: &Cancel) {
        while !cancel.is_cancelled() && self.holds_back(clock.now(), running) {
            cancel.wait(clock, clock.now() + CHECK_INTERVAL);
        }
    }

    fn holds_back(&self, now: Instant, running: &Running) -> bool {
        let mut state = self.state.lock();
        state.forget_printed();
        let Some(oldest) = state.waiting.front_mut() else { return false };
        let is_news = now < *oldest.seen_at.get_or_insert(now) + NEWS_TIME;
        let lacks_room = || {
            let free_bytes = disk_space::free_bytes(&self.folder);
            free_bytes.is_some_and(|free_bytes| free_bytes < 2 * state.waiting_bytes)
        };
        // With `-k`, a run that prints nothing waits for some task, which may be this very one.
        state.waiting_bytes > WAITING_BYTES
            && (is_news || self.is_run_printing() || lacks_room() && !running.list().is_empty())
    }

    fn is_run_printing(&self) -> bool {
        File::open(&self.printing_lock).is_ok_and(|file| file.try_lock_shared().is_err())
    }
}

impl State {
    fn forget_printed(&mut self) {
        for position in (0..self.waiting.len().min(FIRST_FILES)).rev() {
            if !self.waiting[position].path.exists() {
                self.forget(position);
            }
        }
    }

    fn forget(&mut self, position: usize) {
        self.waiting_bytes -= self.waiting.remove(position).map_or(0, |passed| passed.length);
    }
}
