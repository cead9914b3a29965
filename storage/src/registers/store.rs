//! The register store: commits changes to the log in groups with one sync each, and rewrites the
//! log in small steps when most of it is obsolete.
//!
//! This code is synchronous. Both [`super::thread`] and the simulator call it.

use std::collections::BTreeMap;
use std::io;
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use node::files::{File, Files, Open, is_full, rewrite_and_sync};
use proto::ids::RingVersion;
use proto::limits;
use proto::register::{Part, Tag};

use super::log::{AppendError, Log, name_of, number_of, scan};
use super::marker::{MARKER, Position};
use super::record::{Batch, Entry, record_bytes};
use super::rewrite::Rewrite;
use crate::logic::register_changes::{Change, ChangeError, Job, JobDone, Recovered, Register};

/// The maximum bytes written per sync, which limits the torn tail that a crash can leave.
const GROUP_BYTES: usize = 8 << 20;

/// The subfolder of the data folder that holds the log.
const FOLDER: &str = "registers";

/// Stands in for a missing log. The next start removes it, and takes the real log if that is back.
const PLACEHOLDER: &str = "missing.new";

/// The limits on stored registers, and the settings for rewriting the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreLimits {
    /// The maximum number of registers.
    pub registers: usize,
    /// The maximum total size of their values.
    pub value_bytes: usize,
    /// The number of zero bytes preallocated after a small write.
    pub prepared_bytes: usize,
    /// The log is rewritten when it exceeds twice its live size plus this many bytes.
    pub slack_bytes: u64,
    /// The bytes that one rewrite step copies.
    pub step_bytes: usize,
}

impl Default for StoreLimits {
    fn default() -> StoreLimits {
        StoreLimits {
            registers: limits::REGISTERS_PER_NODE,
            value_bytes: limits::REGISTER_BYTES_PER_NODE,
            // As for volumes: a sync that need not allocate space is a third faster.
            prepared_bytes: 1 << 20,
            // Large enough that rewrites are too rare to notice (an estimate).
            slack_bytes: 4 << 20,
            // A step delays waiting writes by one sync of this many bytes.
            step_bytes: 256 << 10,
        }
    }
}

/// An error that makes the register store unusable.
#[derive(Debug, thiserror::Error)]
#[error("{operation} in {}", folder.display())]
pub struct StoreError {
    operation: &'static str,
    folder: PathBuf,
    source: io::Error,
}

/// The durable register store. Each data folder has exactly one.
pub struct Store {
    files: Arc<dyn Files>,
    folder: PathBuf,
    limits: StoreLimits,
    live: Live,
    log: Log,
    rewrite: Option<Rewrite>,
    /// The log length above which a failed rewrite is tried again.
    rewrite_above: u64,
    /// The error that prevents all further changes, if any.
    trouble: Option<ChangeError>,
    /// True while a removed or cut log is not written anew, so that no change would be durable.
    is_log_lost: bool,
    /// Open since the last call of [`Store::guard_log`].
    marker: Option<Box<dyn File>>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store")
            .field("folder", &self.folder)
            .field("log", &self.log.number)
            .field("end", &self.log.end)
            .field("trouble", &self.trouble)
            .finish_non_exhaustive()
    }
}

impl Store {
    /// Records that a data folder has had a log, so that [`Store::open`] notices its loss. The mark
    /// need not be durable, because each start sets it.
    pub(crate) fn expect_log(files: &dyn Files, data_folder: &Path) {
        // A node must also start on a full disk.
        if let Err(error) = files.open(&data_folder.join(MARKER), Open::Either) {
            tracing::info!(%error, "the log of registers cannot be marked as present");
        }
    }

    /// Opens and recovers the `registers` subfolder of an existing data folder.
    ///
    /// Afterwards, every acknowledged change is present, and every present change is durable. If
    /// synced records are damaged, or the log is missing, [`Recovered::is_damaged`] is set and the
    /// store refuses all changes.
    ///
    /// # Errors
    /// Fails if the folder cannot be read or written.
    pub fn open(
        files: Arc<dyn Files>,
        data_folder: &Path,
        limits: StoreLimits,
    ) -> Result<(Store, Recovered), StoreError> {
        let folder = data_folder.join(FOLDER);
        let failed = |operation| {
            let folder = folder.clone();
            move |source| StoreError { operation, folder, source }
        };
        files.create_dir_all(&folder).map_err(failed("make the folder of registers"))?;
        files.sync_dir(data_folder).map_err(failed("sync the data folder"))?;
        let numbers = list(&*files, &folder).map_err(failed("list the logs of registers"))?;
        let number = numbers.last().copied().unwrap_or(0);
        let entries = files.list(data_folder).map_err(failed("list the data folder"))?;
        let is_marked = entries.contains(&PathBuf::from(MARKER));
        let is_missing = numbers.is_empty() && is_marked;
        let marker = is_marked.then(|| files.open(&data_folder.join(MARKER), Open::Either));
        let synced = marker.and_then(|marker| Position::read(&*marker.ok()?)).unwrap_or_default();
        let name = if is_missing { PathBuf::from(PLACEHOLDER) } else { name_of(number) };
        let file = files.open(&folder.join(name), Open::Either);
        let file = file.map_err(failed("open the log of registers"))?;
        let mut live = Live::default();
        let scanned = scan(&*file, number, &mut |entry| live.read(&entry));
        let found = scanned.map_err(failed("read the log of registers"))?;
        let is_damaged =
            found.is_damaged || is_missing || Position { log: number, offset: found.end } < synced;
        let mut recovered = Recovered { is_damaged, ..Recovered::default() };
        let mut trouble = None;
        if is_damaged {
            tracing::error!(offset = found.end, "{}", ChangeError::Damaged);
            trouble = Some(ChangeError::Damaged);
        } else {
            // A killed process may have left records written but unsynced.
            let cut = file.set_len(found.end);
            let cut = cut.and_then(|()| rewrite_and_sync(&*file, found.last_write..found.end));
            cut.map_err(failed("cut the log of registers"))?;
            for older in numbers.iter().filter(|&&older| older != number) {
                let removed = files.remove(&folder.join(name_of(*older)));
                removed.map_err(failed("remove an older log of registers"))?;
            }
            files.sync_dir(&folder).map_err(failed("sync the folder of registers"))?;
            recovered.registers = live.registers.values().cloned().collect();
            recovered.seals = live.seals.iter().map(|(&part, &version)| (part, version)).collect();
            recovered.cut_bytes = found.cut_bytes;
        }
        let log = Log::new(number, file, found.end);
        let rewrite_above = 0;
        let store = Store {
            files,
            folder,
            limits,
            live,
            log,
            rewrite: None,
            rewrite_above,
            trouble,
            is_log_lost: false,
            marker: None,
        };
        Ok((store, recovered))
    }

    /// Makes changes durable and returns their results. Up to 8 MiB of changes share one sync.
    pub fn store(&mut self, jobs: Vec<Job>) -> Vec<JobDone> {
        let mut done = Vec::with_capacity(jobs.len());
        let mut rest = jobs.into_iter().peekable();
        while rest.peek().is_some() {
            self.store_group(&mut rest, &mut done);
        }
        done
    }

    fn store_group(
        &mut self,
        rest: &mut Peekable<std::vec::IntoIter<Job>>,
        done: &mut Vec<JobDone>,
    ) {
        let mut batch = self.log.batch();
        let mut group = Vec::new();
        let mut added = Added::default();
        while let Some(job) = rest.next_if(|_| batch.bytes.len() < GROUP_BYTES) {
            match self.admit(&job.change, &mut added) {
                Ok(()) => {
                    self.live.write(&job.change, &mut batch);
                    group.push(job);
                }
                Err(error) => done.push(JobDone { ticket: job.ticket, result: Err(error) }),
            }
        }
        let result = if batch.bytes.is_empty() { Ok(()) } else { self.append(&batch) };
        if result.is_ok() {
            self.mirror(&group);
            group.iter().for_each(|job| self.live.apply(&job.change));
        }
        done.extend(group.iter().map(|job| JobDone { ticket: job.ticket, result }));
    }

    /// Checks a change against the limits. Growth is measured against the state before the group,
    /// which can only overestimate it. Overwriting a register with a value of the same length is
    /// always allowed.
    fn admit(&self, change: &Change, added: &mut Added) -> Result<(), ChangeError> {
        if let Some(trouble) = self.trouble {
            return Err(trouble);
        }
        if self.is_log_lost {
            return Err(ChangeError::Failed);
        }
        let Change::Keep(registers) = change else { return Ok(()) };
        let mut sum = *added;
        for register in registers.iter().filter(|register| self.live.wants(register)) {
            let there = self.live.registers.get(&register.address);
            sum.registers += usize::from(there.is_none());
            let before = there.map_or(0, |there| there.value.len());
            sum.bytes += register.value.len().saturating_sub(before);
        }
        let registers = self.live.registers.len() + sum.registers;
        let bytes = self.live.value_bytes + sum.bytes;
        if sum != *added && (registers > self.limits.registers || bytes > self.limits.value_bytes) {
            return Err(ChangeError::Full);
        }
        *added = sum;
        Ok(())
    }

    fn append(&mut self, batch: &Batch) -> Result<(), ChangeError> {
        match self.log.append(&batch.bytes, self.limits.prepared_bytes) {
            Ok(()) => {
                // The change is durable without it, and `guard_log` reports a marker that cannot be written.
                _ = self.mark_synced();
                Ok(())
            }
            Err(AppendError::Write(error)) if is_full(&error) => {
                tracing::warn!(%error, "the disk is full");
                Err(ChangeError::DiskFull)
            }
            Err(AppendError::Write(error)) => {
                tracing::error!(%error, "a change of registers cannot be written");
                Err(ChangeError::Failed)
            }
            Err(AppendError::Sync(error)) => Err(self.fail(&error)),
        }
    }

    fn fail(&mut self, error: &io::Error) -> ChangeError {
        tracing::error!(%error, "a sync failed; no register is stored until the next start");
        self.trouble = Some(ChangeError::Failed);
        ChangeError::Failed
    }

    /// Copies durable changes into the new log, if a rewrite is in progress.
    fn mirror(&mut self, group: &[Job]) {
        let Some(rewrite) = &mut self.rewrite else { return };
        let mut batch = rewrite.batch();
        group.iter().for_each(|job| self.live.write(&job.change, &mut batch));
        if let Err(error) = rewrite.write(&batch) {
            self.give_up(&error);
        }
    }

    fn give_up(&mut self, error: &io::Error) {
        tracing::warn!(%error, "the log of registers cannot be rewritten; it grows until it can");
        if let Some(rewrite) = self.rewrite.take() {
            rewrite.abandon(&*self.files);
        }
        self.rewrite_above = self.log.end + self.limits.slack_bytes;
    }

    /// Guards the log against tools that clean up logs: writes it anew from memory if it was removed
    /// or cut, and marks how far it is synced.
    pub(super) fn guard_log(&mut self) -> io::Result<()> {
        if self.trouble.is_some() {
            return Ok(());
        }
        let is_listed = self
            .files
            .list(&self.folder)
            .is_ok_and(|names| names.contains(&name_of(self.log.number)));
        self.is_log_lost = !is_listed || self.log.is_cut()?;
        if self.is_log_lost {
            tracing::warn!(
                "another program has removed or cut the log of registers: it is written anew"
            );
            if let Some(rewrite) = self.rewrite.take() {
                rewrite.abandon(&*self.files);
            }
            self.files.create_dir_all(&self.folder)?;
            self.files.sync_dir(&self.folder.with_file_name(""))?;
            self.rewrite = Some(Rewrite::begin(&*self.files, &self.folder, self.log.number + 1)?);
            while self.tidy() {}
        }
        let marker = self.files.open(&self.folder.with_file_name(MARKER), Open::Either)?;
        if Position::read(&*marker).is_none() {
            // The file may be new.
            self.files.sync_dir(&self.folder.with_file_name(""))?;
        }
        self.marker = Some(marker);
        self.mark_synced()
    }

    fn mark_synced(&self) -> io::Result<()> {
        let synced = Position { log: self.log.number, offset: self.log.end };
        self.marker.as_deref().map_or(Ok(()), |marker| synced.write(marker))
    }

    /// Does one step of rewriting the log, if that is due: copies and syncs
    /// [`StoreLimits::step_bytes`]. Returns true if there is more to do.
    pub fn tidy(&mut self) -> bool {
        if self.trouble.is_some() {
            return false;
        }
        if self.rewrite.is_none() && !self.begin_rewrite() {
            return false;
        }
        let is_complete = match self.copy_step() {
            Ok(is_complete) => is_complete,
            Err(error) => {
                self.give_up(&error);
                return false;
            }
        };
        if is_complete {
            self.finish_rewrite();
        }
        !is_complete
    }

    fn begin_rewrite(&mut self) -> bool {
        let most = (2 * self.live.log_bytes + self.limits.slack_bytes).max(self.rewrite_above);
        if self.log.end <= most {
            return false;
        }
        let Some(number) = self.log.number.checked_add(1) else {
            return false;
        };
        match Rewrite::begin(&*self.files, &self.folder, number) {
            Ok(rewrite) => self.rewrite = Some(rewrite),
            Err(error) => self.give_up(&error),
        }
        self.rewrite.is_some()
    }

    /// Copies the next registers. Returns true if all have been copied.
    fn copy_step(&mut self) -> io::Result<bool> {
        let Some(rewrite) = &mut self.rewrite else { return Ok(false) };
        let mut batch = rewrite.batch();
        if rewrite.cursor == 0 {
            for (&part, &version) in &self.live.seals {
                batch.push(&Entry::Seal { part, version });
            }
        }
        let mut next = None;
        for (&address, register) in self.live.registers.range(rewrite.cursor..) {
            if batch.bytes.len() >= self.limits.step_bytes {
                next = Some(address);
                break;
            }
            batch.push(&keep(register));
        }
        rewrite.write(&batch)?;
        rewrite.sync()?;
        if let Some(next) = next {
            rewrite.cursor = next;
        }
        Ok(next.is_none())
    }

    fn finish_rewrite(&mut self) {
        let Some(rewrite) = self.rewrite.take() else { return };
        match rewrite.finish(&*self.files, &self.folder) {
            Ok(log) => {
                let old = std::mem::replace(&mut self.log, log);
                tracing::info!(
                    from = old.end,
                    to = self.log.end,
                    "the log of registers is rewritten"
                );
                self.rewrite_above = 0;
                self.is_log_lost = false;
                let removed = self.files.remove(&self.folder.join(name_of(old.number)));
                if let Err(error) = removed.and_then(|()| self.files.sync_dir(&self.folder)) {
                    // The next startup removes it.
                    tracing::warn!(%error, "the old log of registers cannot be removed");
                }
            }
            // It is unknown which of the two logs would survive a crash.
            Err(error) => {
                self.fail(&error);
            }
        }
    }
}

/// Returns the log numbers in order. Also removes the leftovers of an interrupted rewrite.
fn list(files: &dyn Files, folder: &Path) -> io::Result<Vec<u32>> {
    let mut numbers = Vec::new();
    for name in files.list(folder)? {
        if let Some(number) = number_of(&name) {
            numbers.push(number);
        } else if name.extension().is_some_and(|extension| extension == "new") {
            files.remove(&folder.join(&name))?;
        }
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// The registers and bytes that a group of changes adds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Added {
    registers: usize,
    bytes: usize,
}

/// The current state of the log, without obsolete records.
#[derive(Debug, Default)]
struct Live {
    registers: BTreeMap<u64, Register>,
    seals: BTreeMap<Part, RingVersion>,
    value_bytes: usize,
    /// The size of a log that holds only this state.
    log_bytes: u64,
}

fn keep(register: &Register) -> Entry<'_> {
    Entry::Keep { address: register.address, tag: register.tag, value: &register.value }
}

impl Live {
    fn is_new(&self, address: u64, tag: Tag) -> bool {
        self.registers.get(&address).is_none_or(|there| there.tag < tag)
    }

    fn wants(&self, register: &Register) -> bool {
        self.is_new(register.address, register.tag)
    }

    /// Adds the records for a change to `batch`, skipping those that would change nothing.
    fn write(&self, change: &Change, batch: &mut Batch) {
        match change {
            Change::Keep(registers) => {
                let wanted = registers.iter().filter(|register| self.wants(register));
                wanted.for_each(|register| batch.push(&keep(register)));
            }
            Change::Seal { part, version } => self.write_seal(*part, *version, batch),
            Change::Forget { part, version, addresses } => {
                // The seal comes first: a torn write must not delete registers from a shard that is
                // still served.
                self.write_seal(*part, *version, batch);
                for &address in addresses.iter().filter(|it| self.registers.contains_key(it)) {
                    batch.push(&Entry::Forget { address });
                }
            }
        }
    }

    fn write_seal(&self, part: Part, version: RingVersion, batch: &mut Batch) {
        if self.seals.get(&part).is_none_or(|&sealed| sealed < version) {
            batch.push(&Entry::Seal { part, version });
        }
    }

    fn apply(&mut self, change: &Change) {
        match change {
            Change::Keep(registers) => {
                registers.iter().for_each(|register| self.keep(register.clone()));
            }
            Change::Seal { part, version } => self.seal(*part, *version),
            Change::Forget { part, version, addresses } => {
                self.seal(*part, *version);
                addresses.iter().for_each(|&address| self.forget(address));
            }
        }
    }

    fn read(&mut self, entry: &Entry<'_>) {
        match *entry {
            Entry::Keep { address, tag, value } => {
                if self.is_new(address, tag) {
                    self.keep(Register { address, tag, value: Arc::from(value) });
                }
            }
            Entry::Seal { part, version } => self.seal(part, version),
            Entry::Forget { address } => self.forget(address),
        }
    }

    fn keep(&mut self, register: Register) {
        if !self.wants(&register) {
            return;
        }
        self.forget(register.address);
        self.value_bytes += register.value.len();
        self.log_bytes += record_bytes(register.value.len());
        self.registers.insert(register.address, register);
    }

    fn seal(&mut self, part: Part, version: RingVersion) {
        let sealed = self.seals.entry(part).or_insert_with(|| {
            self.log_bytes += record_bytes(0);
            version
        });
        *sealed = version.max(*sealed);
    }

    fn forget(&mut self, address: u64) {
        if let Some(old) = self.registers.remove(&address) {
            self.value_bytes -= old.value.len();
            self.log_bytes -= record_bytes(old.value.len());
        }
    }
}
