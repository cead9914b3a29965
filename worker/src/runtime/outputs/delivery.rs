//! Brings the large outputs of one attempt to storage, and waits if that is away or full.
//!
//! A try stores all files, and sends only the blocks that storage lacks. See `logic/patience.rs` for
//! what follows a failed try.
//!
//! The *stamp* of a block is the round of garbage collection in which it was last stored. A block that no
//! job refers to is safe for some rounds after that; then its stamp has *lapsed*.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use client::logic::files::FilePlan;
use client::logic::transfer::{PutReport, TransferError};
use client::{Client, ClientError, PendingResult};
use node::descriptors::path_of;
use node::unpark::thread_waker;
use proto::segment::{Output, OutputContent, TREE_OUTPUT};
use proto::status::OutputKind;
use proto::time::{Duration, Instant};

use super::listing::shown;
use super::output_file::{Copies, OutputFile};
use super::room_claim::Claim;
use super::storage_view::StorageView;
use crate::inputs::is_outage;
use crate::logic::AttemptId;
use crate::logic::patience::{Obstacle, Patience, Wait};
use crate::runtime::cancel::Cancel;

/// The maximum number of concurrent uploads for one task. Each holds a file descriptor.
const CONCURRENT_UPLOADS: usize = 64;

/// Up to this size, outputs are sent without a check of the free space. Their remains would fill no disk.
const UNCHECKED_BYTES: u64 = 8 << 20;

/// The interval at which a try after a failure looks whether storage is back.
const RECOVERY_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// After this time an upload from a user's folder looks whether storage is away. Its try would fail only
/// after half a minute.
const COPY_CHECK_DELAY: Duration = Duration::from_secs(1);

/// The reason why an output was not collected.
#[derive(Debug)]
pub(crate) enum OutputError {
    /// The task is at fault. Carries a message for the user.
    Task(String),
    /// The machine failed. Another attempt may succeed.
    Machine(String),
    /// Storage may take the same outputs later.
    Storage(Obstacle, String),
    Cancelled,
}

impl OutputError {
    pub(crate) fn into_reason(self) -> Option<String> {
        match self {
            OutputError::Task(why) | OutputError::Machine(why) | OutputError::Storage(_, why) => {
                Some(why)
            }
            OutputError::Cancelled => None,
        }
    }

    fn no_room(bytes: u64) -> OutputError {
        let size = node::display::format_bytes(bytes);
        let why = format!(
            "the disks of the storage nodes are full: they have no room for {size}; \
             `remuda ring sweep` deletes garbage, and with the setting keep_repeated_files at 0 \
             also the files of repeated attempts"
        );
        OutputError::Storage(Obstacle::Full, why)
    }

    fn unreadable(what: &str) -> OutputError {
        OutputError::Storage(
            Obstacle::Unreadable,
            format!("cannot read {what}: input/output error"),
        )
    }

    pub(crate) fn of_client(name: &[u8], error: &ClientError) -> OutputError {
        let text = format!("cannot store {}: {error}", shown(name));
        match error {
            ClientError::TooLong(_) | ClientError::Tree(_) => OutputError::Task(text),
            ClientError::Transfer(TransferError::DiskFull { .. }) => {
                OutputError::Storage(Obstacle::Full, text)
            }
            ClientError::File { source, .. } if may_be_of_mount(source) => {
                OutputError::unreadable(&shown(name))
            }
            _ if is_outage(error) => OutputError::Storage(Obstacle::Away, text),
            _ => OutputError::Machine(text),
        }
    }
}

impl From<io::Error> for OutputError {
    fn from(error: io::Error) -> OutputError {
        match error.kind() {
            io::ErrorKind::Interrupted => OutputError::Cancelled,
            // A task that runs as the worker's user can lock the worker out of its folder.
            io::ErrorKind::PermissionDenied => {
                OutputError::Task(format!("cannot read the task's folder: {error}"))
            }
            _ if may_be_of_mount(&error) => OutputError::unreadable("an output"),
            _ => OutputError::Machine(error.to_string()),
        }
    }
}

/// An output may be a file of an input, which the mount cannot read while storage is away.
fn may_be_of_mount(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EIO)
}

#[derive(Debug)]
struct PlannedFile {
    place: OutputFile,
    plan: FilePlan,
    /// Of many files, only those that are being sent are open.
    open: Option<File>,
}

#[derive(Debug)]
struct Upload {
    /// The position of its file.
    at: usize,
    begun: PendingResult<PutReport>,
}

/// Outputs that are durable. Garbage collection spares them while this value lives.
#[derive(Debug)]
pub(crate) struct Delivered {
    client: Client,
    stamp: u64,
    /// The outputs that the attempt's ending does not have yet.
    pub(crate) outputs: Vec<Output>,
}

impl Delivered {
    pub(crate) fn with(mut self, outputs: Vec<Output>) -> Delivered {
        self.outputs.extend(outputs);
        self.outputs.sort_by(|a, b| a.name.cmp(&b.name));
        self
    }

    /// Returns the lowest stamp of the files; `u64::MAX` if there are none.
    pub(crate) fn stamp(&self) -> u64 {
        self.client.renewed(self.stamp)
    }
}

#[derive(Debug)]
pub(crate) struct Delivery {
    storage: Arc<StorageView>,
    pub(crate) attempt: AttemptId,
    replica_count: u8,
    /// Protects the blocks that are stored so far.
    pub(crate) client: Client,
    files: Vec<PlannedFile>,
    pub(crate) bytes: u64,
    /// The outputs to store as a tree, after the files.
    pub(crate) tree: Option<Vec<Output>>,
    /// The number of files that this try has begun.
    begun_count: usize,
    uploads: VecDeque<Upload>,
    stamp: u64,
    /// The first failure of this try.
    failure: Option<OutputError>,
    /// The turn of this try, if room is scarce.
    claim: Option<Claim>,
    pub(crate) copies: Copies,
    /// False if full storage ends the delivery.
    pub(crate) waits_for_room: bool,
    has_waited: bool,
    /// While a wait is reported, the time to look whether it is over.
    recovery_check_at: Option<Instant>,
}

impl Delivery {
    pub(crate) fn new(
        storage: Arc<StorageView>,
        attempt: AttemptId,
        replica_count: u8,
    ) -> Delivery {
        Delivery {
            client: storage.client.with_replicas(replica_count).protecting(),
            storage,
            attempt,
            replica_count,
            files: Vec::new(),
            bytes: 0,
            tree: None,
            begun_count: 0,
            uploads: VecDeque::new(),
            stamp: u64::MAX,
            failure: None,
            claim: None,
            copies: Copies::default(),
            waits_for_room: true,
            has_waited: false,
            recovery_check_at: None,
        }
    }

    /// Returns an empty delivery for the same attempt.
    pub(crate) fn another(&self) -> Delivery {
        Delivery::new(self.storage.clone(), self.attempt, self.replica_count)
    }

    pub(crate) fn file_count(&self) -> usize {
        self.files.len()
    }

    /// Adds a file, and begins its upload unless storage may lack the room.
    pub(crate) fn add(
        &mut self,
        place: OutputFile,
        plan: FilePlan,
        open: File,
        cancel: &Cancel,
    ) -> Result<(), OutputError> {
        self.bytes += plan.length;
        // A wait for earlier uploads would let others change the next files before they are read.
        let may_wait = !place.is_shared || self.uploads.len() < CONCURRENT_UPLOADS;
        let may_begin = may_wait && self.has_begun_all() && self.has_ample_room();
        self.files.push(PlannedFile { place, plan, open: may_begin.then_some(open) });
        if may_begin { self.begin_next(cancel) } else { Ok(()) }
    }

    /// Returns true if the delivery can go on after the task's folder is cleared.
    pub(crate) fn is_detachable(&self) -> bool {
        let is_held = |file: &PlannedFile| file.place.is_private && file.open.is_some();
        self.has_begun_all()
            && self.tree.is_none()
            && (1..=CONCURRENT_UPLOADS).contains(&self.files.len())
            && self.files.iter().all(is_held)
    }

    /// Advances the first try of a detachable delivery. It gives `None` if that has failed.
    pub(crate) fn poll(&mut self, waker: &Waker) -> Poll<Option<Delivered>> {
        ready!(self.poll_uploads(0, waker));
        Poll::Ready(
            (self.failure.is_none() && !self.client.has_lapsed(self.stamp))
                .then(|| self.delivered(Vec::new())),
        )
    }

    /// Tries until all is durable, or until waiting cannot help.
    pub(crate) fn finish(mut self, cancel: &Cancel) -> Result<Delivered, OutputError> {
        let mut patience = Patience::default();
        loop {
            match self.finish_try(cancel) {
                Err(error) => self.wait_after(error, &mut patience, cancel)?,
                delivered => return delivered,
            }
        }
    }

    /// Waits before another try. Fails if waiting cannot help.
    pub(crate) fn wait_after(
        &mut self,
        error: OutputError,
        patience: &mut Patience,
        cancel: &Cancel,
    ) -> Result<(), OutputError> {
        let OutputError::Storage(mut obstacle, why) = error else { return Err(error) };
        self.claim = None;
        let is_for_room = obstacle == Obstacle::Full;
        if is_for_room && !self.waits_for_room {
            return Err(OutputError::Storage(obstacle, why));
        } else if is_for_room {
            // Half-stored outputs must not take the room that others could finish in.
            self.protect_anew();
        } else if self.storage.is_cut_off() {
            obstacle = Obstacle::CutOff;
        } else if obstacle == Obstacle::Unreadable && !self.storage.is_back() {
            obstacle = Obstacle::Away;
        }
        let Some(pause) = patience.after(obstacle) else {
            return Err(OutputError::Machine(why));
        };
        self.copy_shared_files(cancel);
        self.storage.waits().insert(self.attempt, Wait { is_for_room, reason: why });
        self.has_waited = true;
        cancel.wait(self.storage.clock, self.storage.clock.now() + pause);
        if cancel.is_cancelled() {
            return Err(OutputError::Cancelled);
        }
        self.recovery_check_at = Some(self.storage.clock.now() + RECOVERY_CHECK_INTERVAL);
        self.begun_count = 0;
        self.stamp = u64::MAX;
        self.uploads.clear();
        self.copies.close_originals();
        self.failure = None;
        Ok(())
    }

    fn has_files_to_copy(&self) -> bool {
        self.files.iter().any(|file| self.copies.would_take(&file.place))
    }

    fn copy_shared_files(&mut self, cancel: &Cancel) {
        let files = self.files.iter_mut().map(|file| (&mut file.place, &mut file.open));
        self.copies.replace(files, cancel);
    }

    /// Forgets the files, so that they can be added again.
    pub(crate) fn clear(&mut self) {
        self.files.clear();
        self.bytes = 0;
    }

    /// Stores what this try has not begun yet, and waits for all.
    pub(crate) fn finish_try(&mut self, cancel: &Cancel) -> Result<Delivered, OutputError> {
        if !self.has_begun_all() && self.failure.is_none() && !self.has_ample_room() {
            self.await_uploads(0, cancel)?;
            let blocks = self.files.iter().flat_map(|file| &file.plan.blocks);
            self.claim = self
                .storage
                .claim_room(blocks, self.replica_count, cancel)
                .map_err(OutputError::no_room)?;
        }
        while self.failure.is_none() && self.begun_count < self.files.len() {
            self.begin_next(cancel)?;
        }
        self.await_uploads(0, cancel)?;
        match self.failure.take() {
            // An original may have changed, and the next try reads its copy.
            Some(OutputError::Machine(why)) if self.copies.has_originals() => {
                return Err(OutputError::Storage(Obstacle::Away, why));
            }
            Some(failure) => return Err(failure),
            None => {}
        }
        let tree = self
            .store_tree()
            .map_err(|error| OutputError::of_client(b"the folder of outputs", &error))?;
        if self.client.has_lapsed(self.stamp) {
            self.protect_anew();
            let why =
                "garbage collection has passed the upload while this worker was away".to_owned();
            return Err(OutputError::Storage(Obstacle::Away, why));
        }
        Ok(self.delivered(Vec::from_iter(tree)))
    }

    /// Leaves the blocks that are stored so far to garbage collection.
    fn protect_anew(&mut self) {
        self.client = self.storage.client.with_replicas(self.replica_count).protecting();
    }

    fn store_tree(&mut self) -> Result<Option<Output>, ClientError> {
        let Some(outputs) = &self.tree else { return Ok(None) };
        self.stamp = self.stamp.min(self.client.sweep_round()?);
        let tree = self.client.put_outputs(outputs)?;
        let content = OutputContent::File { file: tree.file, length: tree.length };
        Ok(Some(Output {
            kind: OutputKind::Folder,
            name: TREE_OUTPUT.to_vec(),
            mode: 0o755,
            is_cut: false,
            content,
        }))
    }

    fn delivered(&self, outputs: Vec<Output>) -> Delivered {
        Delivered { client: self.client.protecting(), stamp: self.stamp, outputs }
    }

    fn has_begun_all(&self) -> bool {
        self.failure.is_none() && self.begun_count == self.files.len()
    }

    fn has_ample_room(&self) -> bool {
        let is_small = self.bytes <= UNCHECKED_BYTES && !self.has_waited;
        is_small || self.storage.has_ample_room(self.bytes, self.replica_count)
    }

    fn begin_next(&mut self, cancel: &Cancel) -> Result<(), OutputError> {
        self.await_uploads(CONCURRENT_UPLOADS - 1, cancel)?;
        let file = &mut self.files[self.begun_count];
        // If the path leads to another file by now, storage refuses its bytes.
        let open = file.open.take().map_or_else(|| file.place.open(), Ok)?;
        let begun = self.client.begin_put_planned(file.plan.clone(), &path_of(&open));
        file.open = Some(open);
        self.uploads.push_back(Upload { at: self.begun_count, begun });
        self.begun_count += 1;
        Ok(())
    }

    /// Waits until at most `left` uploads are under way.
    fn await_uploads(&mut self, left: usize, cancel: &Cancel) -> Result<(), OutputError> {
        // Both the client and a cancellation wake a parked thread.
        let waker = thread_waker();
        let mut copy_check_at = self.storage.clock.now() + COPY_CHECK_DELAY;
        while self.poll_uploads(left, &waker).is_pending() {
            if cancel.is_cancelled() {
                return Err(OutputError::Cancelled);
            }
            std::thread::park_timeout(COPY_CHECK_DELAY.to_std());
            if self.has_files_to_copy() && copy_check_at <= self.storage.clock.now() {
                if !self.storage.is_back() {
                    self.copy_shared_files(cancel);
                }
                copy_check_at = self.storage.clock.now() + RECOVERY_CHECK_INTERVAL;
            }
            self.end_wait_if_back();
            if let Some(claim) = &mut self.claim {
                claim.renew_if_due(self.storage.clock.now());
            }
        }
        Ok(())
    }

    /// Takes back the report of a wait while a further try is sending, which may take hours.
    fn end_wait_if_back(&mut self) {
        let now = self.storage.clock.now();
        if self.recovery_check_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        if self.storage.is_back() {
            self.storage.waits().remove(&self.attempt);
        } else {
            self.recovery_check_at = Some(now + RECOVERY_CHECK_INTERVAL);
        }
    }

    fn poll_uploads(&mut self, left: usize, waker: &Waker) -> Poll<()> {
        while self.uploads.len() > left
            && let Some(Upload { at, begun }) = self.uploads.front_mut()
        {
            let stored = ready!(Pin::new(begun).poll(&mut Context::from_waker(waker)));
            match stored.map_err(ClientError::Stopped).flatten() {
                Ok(report) => self.stamp = self.stamp.min(report.stamp),
                Err(error) => {
                    self.failure
                        .get_or_insert(OutputError::of_client(&self.files[*at].place.name, &error));
                }
            }
            if self.files.len() > CONCURRENT_UPLOADS {
                self.files[*at].open = None;
            }
            self.uploads.pop_front();
        }
        Poll::Ready(())
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if self.has_waited {
            self.storage.waits().remove(&self.attempt);
        }
    }
}
