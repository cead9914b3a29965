//! Remembers which items of a command in a folder are done, for `--resume`.
//!
//! Each run appends to a file of its own, which holds digests and the UUIDs of jobs. A run without
//! `--resume` makes its items undone. If it has not come to the end of its items, that holds for all.

mod history;
pub(crate) mod neighbours;
pub(crate) mod writers;

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use node::clock::time_of_day;
use proto::digest::Digest;
use proto::ids::JobId;
use proto::status::BlockKind;
use proto::time::{Duration, Instant};
use terminal::failure::{Context, Failure};

pub(crate) use self::history::History;
use crate::resume::held::{Copies, HeldStreams};

const JOURNALS: &str = "journals";
const MARK_EXTENSION: &str = "writer";
const ITEMS_EXTENSION: &str = "items";
pub(crate) const VERSIONS_EXTENSION: &str = "versions";
const CLAIMS_LOCK: &str = "claims.lock";

const RECORD_BYTES: usize = 17;

const KEPT: Duration = Duration::from_secs(30 * 24 * 3_600);
const CLEANING_INTERVAL: Duration = Duration::from_secs(24 * 3_600);

/// Linux writes files to their disk within 35 s. So after a power loss, a task has its files if two
/// ticks have followed it.
const TICK_INTERVAL: Duration = Duration::from_secs(40);

/// The digest of an item. It is short, because `--resume` holds millions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Key([u8; 12]);

/// Stands for a task whose changes have come home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Mark(pub(crate) u128);

impl Mark {
    pub(crate) fn of(job: JobId, task: u64) -> Mark {
        Mark(job.0 ^ u128::from(task))
    }
}

/// A record is one of these letters, and 16 bytes.
mod kind {
    /// The first record, with the machine's boot.
    pub(super) const FRESH: u8 = b'F';
    pub(super) const RESUMED: u8 = b'R';
    /// The job of the following tasks.
    pub(super) const JOB: u8 = b'J';
    /// The first key of a task, and a further one.
    pub(super) const TASK: u8 = b'T';
    pub(super) const MORE: u8 = b'M';
    pub(super) const DONE: u8 = b'D';
    /// A task that is done but not printed. The number of its [`super::Copies`] follows the key.
    pub(super) const COPIED: u8 = b'P';
    /// The same on a cluster: its job, and then its key and its number there.
    pub(super) const HOLDING_JOB: u8 = b'O';
    pub(super) const HELD: u8 = b'H';
    /// A further key of the next task that is copied or held.
    pub(super) const ALONG: u8 = b'L';
    /// A job from which nothing is left to fetch.
    pub(super) const CLOSED: u8 = b'C';
    /// An open job of an ended run that this one takes over.
    pub(super) const ADOPTED: u8 = b'U';
    /// One of those that it cannot use, so that its items run again.
    pub(super) const GIVEN_UP: u8 = b'G';
    /// A job that has ended, but has results that only a later run may bring here.
    pub(super) const SET_ASIDE: u8 = b'S';
    /// The key of a held task that this run is going to print.
    pub(super) const TO_PRINT: u8 = b'W';
    /// The tasks use their numbers, which their keys then hold. The record has the slots by which `-X` groups them.
    pub(super) const NUMBERED: u8 = b'N';
    /// A [`super::Mark`].
    pub(super) const WRITTEN: u8 = b'B';
    pub(super) const ALL_SUBMITTED: u8 = b'A';
    pub(super) const TICK: u8 = b'K';
    pub(super) const END: u8 = b'E';
}

/// The folder with the journals of one command.
#[derive(Clone)]
pub(crate) struct Journals(PathBuf);

/// The journal of this run. Its lock shows that the run is alive.
pub(crate) struct Journal {
    path: PathBuf,
    file: BufWriter<File>,
    copy_count: u32,
    tick_due: Instant,
}

impl Key {
    const BITS: u32 = 96;

    pub(crate) fn of<'a>(texts: impl Iterator<Item = &'a [u8]>) -> Key {
        Key::from_number(
            Digest::of(BlockKind::Content, &Vec::from_iter(texts).join(&0)).file_id().0,
        )
    }

    /// Returns the key of the same items at one place of their list. That takes its last four bytes.
    pub(crate) fn at(self, place: u64) -> Key {
        Key::from_number(u128::from(self.number() as u64) | u128::from(place as u32) << u64::BITS)
    }

    fn place(self) -> u32 {
        (self.number() >> u64::BITS) as u32
    }

    fn from_number(number: u128) -> Key {
        Key(std::array::from_fn(|position| number.to_le_bytes()[position]))
    }

    fn with(self, number: u32) -> u128 {
        self.number() | u128::from(number) << Key::BITS
    }

    fn number(self) -> u128 {
        self.0.iter().rev().fold(0, |number, byte| number << 8 | u128::from(*byte))
    }
}

impl Journals {
    /// Machines that share a home folder may have other files at one path, so each has its own journals. But
    /// if a run on another machine has met this very folder, its link leads to them.
    pub(crate) fn of(folder: &Path, command: &[Vec<u8>]) -> Journals {
        let path = folder_of_all().join(name_of(&node::machine::host_name(), folder, command));
        let linked = link_of(folder, command).and_then(|link| link.read_link().ok());
        let linked = linked.as_deref().and_then(Path::file_name);
        Journals(linked.map_or(path, |name| folder_of_all().join(name)))
    }

    /// Lets the runs of other machines in this folder find these journals.
    pub(crate) fn share(&self, folder: &Path, command: &[Vec<u8>]) {
        if let Some((link, name)) = link_of(folder, command).zip(self.0.file_name()) {
            // It is there already after the first run.
            _ = fs::create_dir_all(folder_of_links())
                .and_then(|()| symlink(Path::new("..").join(JOURNALS).join(name), link));
        }
    }

    pub(crate) fn begin(&self, is_resumed: bool) -> Result<Journal, Failure> {
        let path = self.0.join(format!("{:020}-{}", time_of_day().0, std::process::id()));
        let create = || -> io::Result<File> {
            self.remove_old();
            DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            let file = File::create_new(&path)?;
            file.lock().map(|()| file)
        };
        let file = create().context(|| format!("write to {}", self.0.display()));
        let file = file.map_err(|failure| {
            failure.hint(format!("{} chooses another folder", client::private_folder::VARIABLE))
        })?;
        let mut journal =
            Journal { path, file: BufWriter::new(file), copy_count: 0, tick_due: Instant(0) };
        journal
            .add(if is_resumed { kind::RESUMED } else { kind::FRESH }, node::machine::id("").0)?;
        journal.flush()?;
        Ok(journal)
    }

    pub(crate) fn read(&self) -> Result<History, Failure> {
        let mut history = History::default();
        for path in self.paths() {
            history.add(&path).context(|| format!("read {}", path.display()))?;
        }
        Ok(history)
    }

    /// Returns the values that [`Journal::add_items`] has got.
    pub(crate) fn items(&self) -> Vec<Vec<u8>> {
        let lists = self.paths().flat_map(|path| fs::read(path.with_extension(ITEMS_EXTENSION)));
        lists
            .flat_map(|list| Vec::from_iter(list.split(|byte| *byte == 0).map(<[u8]>::to_vec)))
            .collect()
    }

    /// Returns the journal of the run that has submitted an open job, and the later ones.
    pub(crate) fn since_job(&self, history: &History, job: JobId) -> impl Iterator<Item = PathBuf> {
        let first = history.unclosed_jobs.get(&job).cloned();
        self.paths().filter(move |path| first.as_ref().is_some_and(|first| path >= first))
    }

    /// Returns the journals, the oldest first.
    fn paths(&self) -> impl Iterator<Item = PathBuf> {
        entries_of(&self.0).into_iter().filter(|path| is_journal(path))
    }

    /// Removes the copies of streams whose items a fresh run has made undone.
    pub(crate) fn remove_needless_copies(&self) -> Result<(), Failure> {
        let mut paths = entries_of(&self.0);
        // The record of a living run's copy may be yet to come.
        paths.retain(|path| is_copy(path) && !is_alive(&Copies::journal_of(path)));
        if !paths.is_empty() {
            let history = self.read()?;
            let copies = history.held_streams().filter_map(HeldStreams::copies);
            let needed = BTreeSet::from_iter(copies.flat_map(Copies::paths));
            paths.iter().filter(|it| !needed.contains(*it)).for_each(|it| _ = fs::remove_file(it));
        }
        Ok(())
    }

    /// Removes the old journals of all commands, once a day.
    fn remove_old(&self) {
        let is_older = |path: &Path, age: Duration| {
            let modified = path.metadata().and_then(|found| found.modified()).unwrap_or(UNIX_EPOCH);
            modified + age.to_std() < UNIX_EPOCH + time_of_day().to_std()
        };
        let mark = self.0.with_file_name("cleaned");
        if is_older(&mark, CLEANING_INTERVAL) && File::create(mark).is_ok() {
            for folder in entries_of(&self.0.with_file_name("")) {
                // Without a later journal, an earlier one could count again.
                let removed = entries_of(&folder)
                    .into_iter()
                    .take_while(|path| is_older(path, KEPT) && fs::remove_file(path).is_ok());
                if removed.count() > 0 {
                    _ = fs::remove_dir(folder);
                }
            }
            for link in entries_of(&folder_of_links()).into_iter().filter(|path| !path.exists()) {
                _ = fs::remove_file(link);
            }
        }
    }
}

impl Journal {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Records items outside the project. A run that takes these jobs over must open them before it reads its own.
    pub(crate) fn add_items(&self, values: &[Vec<u8>]) -> Result<(), Failure> {
        if values.is_empty() {
            return Ok(());
        }
        let list = File::options()
            .append(true)
            .create(true)
            .open(self.path.with_extension(ITEMS_EXTENSION));
        list.and_then(|mut list| list.write_all(&[&values.join(&0)[..], &[0]].concat()))
            .context(writing)
    }

    pub(crate) fn add_mark(&mut self, mark: Mark) -> Result<(), Failure> {
        self.add(kind::WRITTEN, mark.0)?;
        self.flush()
    }

    /// Records a job before it is submitted.
    pub(crate) fn add_job<'a>(
        &mut self,
        job: JobId,
        tasks: impl Iterator<Item = &'a [Key]>,
    ) -> Result<(), Failure> {
        self.add(kind::JOB, job.0)?;
        for (position, key) in tasks.flat_map(|keys| keys.iter().enumerate()) {
            self.add(if position == 0 { kind::TASK } else { kind::MORE }, key.number())?;
        }
        self.flush()
    }

    pub(crate) fn add_to_print<'a>(
        &mut self,
        mut keys: impl Iterator<Item = &'a Key>,
    ) -> Result<(), Failure> {
        keys.try_for_each(|key| self.add(kind::TO_PRINT, key.number()))?;
        self.flush()
    }

    pub(crate) fn add_done(&mut self, keys: &[Key]) -> Result<(), Failure> {
        keys.iter().try_for_each(|key| self.add(kind::DONE, key.number()))
    }

    /// Returns an unused place for the streams of a task.
    pub(crate) fn next_copies(&mut self) -> (u32, Copies) {
        self.copy_count += 1;
        (self.copy_count, Copies::at(&self.path, self.copy_count))
    }

    /// Records that a task is done once the copies with this number are printed.
    pub(crate) fn add_copied(&mut self, keys: &[Key], number: u32) -> Result<(), Failure> {
        self.add_unprinted(kind::COPIED, keys, number)
    }

    /// Records that a task is done once its streams in the cluster are printed.
    pub(crate) fn add_held(&mut self, keys: &[Key], job: JobId, task: u32) -> Result<(), Failure> {
        self.add(kind::HOLDING_JOB, job.0)?;
        self.add_unprinted(kind::HELD, keys, task)
    }

    /// The first key comes last, so that a torn journal has no part of a task.
    fn add_unprinted(&mut self, kind: u8, keys: &[Key], number: u32) -> Result<(), Failure> {
        let Some((first, others)) = keys.split_first() else { return Ok(()) };
        others.iter().try_for_each(|key| self.add(kind::ALONG, key.number()))?;
        self.add(kind, first.with(number))
    }

    pub(crate) fn add_printed(
        &mut self,
        keys: &[Key],
        held: Option<&HeldStreams>,
    ) -> Result<(), Failure> {
        self.add_done(keys)?;
        // The next printing may wait for its reader until this process is killed.
        self.flush()?;
        held.and_then(HeldStreams::copies).into_iter().for_each(Copies::remove);
        Ok(())
    }

    pub(crate) fn close_job(&mut self, job: JobId) -> Result<(), Failure> {
        self.add(kind::CLOSED, job.0)
    }

    pub(crate) fn adopt_job(&mut self, job: JobId) -> Result<(), Failure> {
        self.add(kind::ADOPTED, job.0)?;
        self.flush()
    }

    pub(crate) fn give_up_job(&mut self, job: JobId) -> Result<(), Failure> {
        self.add(kind::GIVEN_UP, job.0)?;
        self.flush()
    }

    pub(crate) fn set_job_aside(&mut self, job: JobId) -> Result<(), Failure> {
        self.add(kind::SET_ASIDE, job.0)
    }

    pub(crate) fn mark_as_numbered(&mut self, slot_count: usize) -> Result<(), Failure> {
        self.add(kind::NUMBERED, slot_count as u128)?;
        self.flush()
    }

    pub(crate) fn end_items(&mut self) -> Result<(), Failure> {
        self.add(kind::ALL_SUBMITTED, 0)?;
        self.flush()
    }

    pub(crate) fn end(mut self) -> Result<(), Failure> {
        self.add(kind::END, 0)?;
        self.flush()
    }

    /// Writes the new records, with a tick if one is due.
    pub(crate) fn tick(&mut self, now: Instant) -> Result<(), Failure> {
        if self.tick_due < now {
            self.tick_due = now + TICK_INTERVAL;
            self.add(kind::TICK, 0)?;
        }
        self.flush()
    }

    fn flush(&mut self) -> Result<(), Failure> {
        self.file.flush().context(writing)
    }

    fn add(&mut self, kind: u8, number: u128) -> Result<(), Failure> {
        self.file.write_all(&[&[kind][..], &number.to_le_bytes()].concat()).context(writing)
    }
}

/// Returns the jobs that the runs of this user still need: those with unfetched results, and all of a
/// living run, whose later jobs share their uploads.
pub fn jobs_in_use() -> Result<BTreeSet<JobId>, Failure> {
    let mut jobs = BTreeSet::new();
    for folder in entries_of(&folder_of_all()) {
        let history = Journals(folder).read()?;
        jobs.extend(history.holding_jobs());
        jobs.extend(history.open_jobs.into_keys().chain(history.jobs_of_living));
    }
    Ok(jobs)
}

pub(crate) fn has_mark(journal: &Path, mark: Mark) -> bool {
    records(journal).is_ok_and(|mut all| all.any(|record| record == (kind::WRITTEN, mark.0)))
}

fn name_of(place: &str, folder: &Path, command: &[Vec<u8>]) -> String {
    let place = [place.as_bytes(), folder.as_os_str().as_encoded_bytes()];
    format!("{:024x}", Key::of(place.into_iter().chain(command.iter().map(Vec::as_slice))).number())
}

/// All machines see the same inode and time of birth of a shared folder, but not the same device.
fn link_of(folder: &Path, command: &[Vec<u8>]) -> Option<PathBuf> {
    let found = folder.metadata().ok()?;
    let birth = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let identity = format!("inode {} of {}", found.ino(), birth.unwrap_or_default().as_nanos());
    Some(folder_of_links().join(name_of(&identity, folder, command)))
}

fn folder_of_links() -> PathBuf {
    client::private_folder::of_runs().join("shared-folders")
}

fn folder_of_all() -> PathBuf {
    client::private_folder::of_runs().join(JOURNALS)
}

fn is_alive(journal: &Path) -> bool {
    File::open(journal).is_ok_and(|file| file.try_lock_shared().is_err())
}

fn is_journal(path: &Path) -> bool {
    path.extension().is_none()
}

fn is_copy(path: &Path) -> bool {
    !is_journal(path)
        && !is_mark(path)
        && !path.ends_with(CLAIMS_LOCK)
        && path.extension().is_none_or(|it| it != ITEMS_EXTENSION && it != VERSIONS_EXTENSION)
}

/// Returns true for the mark of a writer.
fn is_mark(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == MARK_EXTENSION)
}

fn writing() -> String {
    "write the journal for --resume".to_owned()
}

fn entries_of(folder: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::from_iter(
        fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()),
    );
    paths.sort();
    paths
}

fn records(path: &Path) -> io::Result<impl Iterator<Item = (u8, u128)>> {
    records_from(path, 0)
}

/// Reads the records from a position up to a torn end.
fn records_from(
    path: &Path,
    position: usize,
) -> io::Result<impl Iterator<Item = (u8, u128)> + use<>> {
    let mut file = BufReader::new(File::open(path)?);
    file.seek(SeekFrom::Start((position * RECORD_BYTES) as u64))?;
    Ok(std::iter::from_fn(move || {
        let mut record = [0; RECORD_BYTES];
        file.read_exact(&mut record).ok()?;
        let [kind, number @ ..] = record;
        Some((kind, u128::from_le_bytes(number)))
    }))
}
