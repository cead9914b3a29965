//! A member's folder on disk, and the execution of disk jobs.
//!
//! This module creates the folder, recovers it after a crash, and runs jobs in order on the calling
//! thread. Batches that are submitted together share one record and one sync. See `disk_thread` for
//! running jobs in the background.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use node::files::Files;
use proto::ids::LogIndex;
use raft::eraftpb::Entry;

use crate::identity;
use crate::log::{Log, LogError};
use crate::logic::identity::Identity;
use crate::logic::ids::{BatchId, LogTime, Term};
use crate::logic::job::{Batch, Done, HardState, Job, Recovered};
use crate::logic::state_machine::StateMachine;
use crate::logic::{Configuration, MemberInfo, SnapshotHead, image};
use crate::record::{self, Replay};
use crate::snapshot::{SnapshotId, Snapshots};

/// Batches are combined into one record up to this size. A larger batch gets its own record.
const RECORD_BYTES: usize = 16 << 20;

/// The index and term of the first snapshot, which holds the initial state of a cluster.
const FIRST: (u64, u64) = (1, 1);

/// An error in creating or opening a member's folder.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The folder was never initialized for a member.
    #[error(
        "{} is not a member's folder: bootstrap a new cluster in it, or join one", .0.display()
    )]
    NotInitialized(PathBuf),
    /// The folder already belongs to a member.
    #[error("{} is a member's folder already", .0.display())]
    AlreadyInitialized(PathBuf),
    /// The identity file is invalid.
    #[error("the identity file is damaged: {0}")]
    Identity(String),
    /// The log cannot be used.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The snapshots do not match the log.
    #[error("{}: {text}", path.display())]
    Snapshot {
        /// The snapshot or the folder of snapshots.
        path: PathBuf,
        /// A description of the problem.
        text: String,
    },
    /// An I/O operation failed.
    #[error("{operation} {}", folder.display())]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The member's folder.
        folder: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// The log part of the folder, which must be written in order.
pub(crate) struct LogDisk {
    pub(crate) log: Log,
    record: Vec<u8>,
}

/// The snapshot part of the folder, which may be written concurrently with the log.
#[derive(Clone)]
pub(crate) struct SnapshotDisk {
    snapshots: Snapshots,
}

/// A member's open folder. All methods block.
pub struct Disk {
    pub(crate) log: LogDisk,
    pub(crate) snapshots: SnapshotDisk,
}

fn log_folder(folder: &Path) -> PathBuf {
    folder.join("log")
}

fn snapshots_of(files: &Arc<dyn Files>, folder: &Path) -> Snapshots {
    Snapshots::new(files.clone(), folder.join("snapshots"))
}

impl Disk {
    /// Creates the folder of a new cluster's first and only voter, with the initial state `state`.
    ///
    /// This is the only way to create a cluster. Every other member uses [`Disk::join`].
    ///
    /// # Errors
    /// [`DiskError::AlreadyInitialized`] if the folder already belongs to a member, or an I/O
    /// error. A failed attempt can be repeated.
    pub fn bootstrap<S: StateMachine>(
        files: &Arc<dyn Files>,
        folder: &Path,
        identity: &Identity,
        address: &str,
        state: &S,
    ) -> Result<(), DiskError> {
        let start = (LogIndex(FIRST.0), LogTime::default());
        Disk::bootstrap_at(files, folder, identity, address, start, state)
    }

    /// Like [`Disk::bootstrap`], for a log that continues from an index and a log time.
    ///
    /// # Errors
    /// As [`Disk::bootstrap`].
    pub fn bootstrap_at<S: StateMachine>(
        files: &Arc<dyn Files>,
        folder: &Path,
        identity: &Identity,
        address: &str,
        (index, log_time): (LogIndex, LogTime),
        state: &S,
    ) -> Result<(), DiskError> {
        let info = MemberInfo { address: address.to_owned(), voter: true };
        let head = SnapshotHead {
            index,
            term: Term(FIRST.1),
            log_time,
            members: [(identity.member, info)].into(),
            configuration: Configuration {
                voters: vec![identity.member.0],
                ..Configuration::default()
            },
        };
        let content = image::encode(&head, &S::encode(&state.snapshot()));
        make(files, folder, identity, Some((SnapshotId::from(&head), content)))
    }

    /// Creates the folder of a member that will join a cluster. The member starts without state,
    /// does not vote, and waits to be added as a learner.
    ///
    /// # Errors
    /// As [`Disk::bootstrap`].
    pub fn join(
        files: &Arc<dyn Files>,
        folder: &Path,
        identity: &Identity,
    ) -> Result<(), DiskError> {
        make(files, folder, identity, None)
    }

    /// Opens a member's folder and recovers its state.
    ///
    /// # Errors
    /// [`DiskError::NotInitialized`] if the folder does not belong to a member. If durable data is
    /// missing or damaged, an error that names the file and position. Otherwise an I/O error.
    pub fn open(files: &Arc<dyn Files>, folder: &Path) -> Result<(Disk, Recovered), DiskError> {
        let io = |operation| {
            move |source| DiskError::Io { operation, folder: folder.to_owned(), source }
        };
        let path = folder.join(identity::FILE);
        let identity = match node::files::read_all(files.as_ref(), &path) {
            Ok(bytes) => Identity::decode(&bytes, &path).map_err(DiskError::Identity)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(DiskError::NotInitialized(folder.to_owned()));
            }
            Err(error) => return Err(io("read the identity of")(error)),
        };
        let mut replay = Replay::default();
        let log = Log::open(files.clone(), &log_folder(folder), identity.shape, &mut |record| {
            replay.add(record).map(LogIndex)
        })?;
        let mut log = LogDisk { log, record: Vec::new() };
        let snapshots = snapshots_of(files, folder);
        files.sync_dir(folder).map_err(io("sync"))?;
        snapshots.settle().map_err(io("sync the snapshots of"))?;
        let mut damaged = Vec::new();
        let mut snapshot = None;
        for id in snapshots.list().map_err(io("list the snapshots of"))? {
            let content = snapshots.read(id).map_err(io("read a snapshot of"))?;
            match image::decode(&content) {
                Ok((head, state)) if SnapshotId::from(&head) == id => {
                    snapshot = Some((head, content, state));
                    break;
                }
                Ok(_) | Err(_) => damaged.push(snapshots.path(id)),
            }
        }
        let base = snapshot.as_ref().map_or((0, 0), |(head, ..)| (head.index.0, head.term.0));
        let joined = reconcile_log(base, replay).map_err(|text| DiskError::Snapshot {
            path: damaged.first().cloned().unwrap_or_else(|| folder.join("snapshots")),
            text,
        })?;
        if joined.needs_reset {
            let id = BatchId(0);
            let reset = Some(base);
            let batch = Batch { id, reset, hard: joined.hard, entries: Vec::new() };
            log.persist(&[batch]).1?;
        }
        let hard = joined.hard;
        let entries = joined.entries;
        let recovered = Recovered { identity, hard, snapshot, entries, damaged };
        Ok((Disk { log, snapshots: SnapshotDisk { snapshots } }, recovered))
    }

    /// Runs jobs in order and returns their results. Adjacent batches share a sync.
    ///
    /// Execution stops at the first [`Done::Failed`]. A full disk counts as a failure here, because
    /// this method cannot wait for space.
    ///
    /// # Panics
    /// If it is called after [`Done::Failed`].
    pub fn perform<S: StateMachine>(&mut self, jobs: Vec<Job<S::Snapshot>>) -> Vec<Done> {
        let mut done = Vec::new();
        let mut batches = Vec::new();
        for job in jobs {
            match job {
                Job::Persist(batch) => {
                    batches.push(batch);
                    continue;
                }
                other => {
                    if !self.log.perform_at_once(&mut batches, &mut done) {
                        return done;
                    }
                    match other {
                        Job::Compact { through } => {
                            if !self.log.compact(through, &mut done) {
                                return done;
                            }
                        }
                        other => done.extend(self.snapshots.perform::<S>(other)),
                    }
                }
            }
        }
        self.log.perform_at_once(&mut batches, &mut done);
        done
    }
}

impl From<&SnapshotHead> for SnapshotId {
    fn from(head: &SnapshotHead) -> SnapshotId {
        SnapshotId { index: head.index, term: head.term }
    }
}

/// Creates a member's folder. The identity file is written last, so that only a complete folder has
/// one.
fn make(
    files: &Arc<dyn Files>,
    folder: &Path,
    identity: &Identity,
    first: Option<(SnapshotId, Vec<u8>)>,
) -> Result<(), DiskError> {
    let io =
        |operation| move |source| DiskError::Io { operation, folder: folder.to_owned(), source };
    files.create_dir_all(folder).map_err(io("create"))?;
    if files.list(folder).map_err(io("list"))?.iter().any(|name| name.as_os_str() == identity::FILE)
    {
        return Err(DiskError::AlreadyInitialized(folder.to_owned()));
    }
    Log::create(files.as_ref(), &log_folder(folder), identity.shape)?;
    let snapshots = snapshots_of(files, folder);
    snapshots.create().map_err(io("make the snapshots of"))?;
    if let Some((id, content)) = first {
        snapshots.write(id, &content).map_err(io("write the first snapshot of"))?;
    }
    files.sync_dir(folder).map_err(io("sync"))?;
    let path = folder.join(identity::FILE);
    node::files::replace(files.as_ref(), &path, &identity.encode())
        .map_err(io("write the identity of"))?;
    if let Some(above) = folder.parent().filter(|above| !above.as_os_str().is_empty()) {
        files.sync_dir(above).map_err(io("sync the folder above"))?;
    }
    Ok(())
}

/// The recovered log, reconciled with the snapshot.
struct ReconciledLog {
    hard: HardState,
    entries: Vec<Entry>,
    /// True if the log on disk has obsolete entries and must be reset so that they never reappear.
    needs_reset: bool,
}

/// Reconciles the log with the snapshot, which is given as (index, term).
///
/// The snapshot may be newer than the log if the member crashed after it stored a received snapshot
/// but before it reset the log. A snapshot holds only committed entries, so it wins over
/// conflicting ones.
fn reconcile_log(snapshot: (u64, u64), replay: Replay) -> Result<ReconciledLog, String> {
    let (index, term) = snapshot;
    let Replay { mut hard, base, mut entries } = replay;
    if base.0 > index {
        return Err(format!(
            "the log begins after a snapshot at {}, but the newest good snapshot is at {index}",
            base.0
        ));
    }
    let mut needs_reset = false;
    if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
        if first.index > index + 1 {
            return Err(format!(
                "the log begins at {}, but the newest good snapshot ends at {index}",
                first.index
            ));
        }
        let at = (index + 1 - first.index) as usize;
        let fits = last.index >= index && (at == 0 || entries[at - 1].term == term);
        needs_reset = !fits;
        entries.drain(..if fits { at } else { entries.len() });
    }
    let last = entries.last().map_or(snapshot, |last| (last.index, last.term));
    if last.1 > hard.term {
        // This happens only if the snapshot came from a newer leader. A member that knows a term
        // only from a snapshot has not voted in it.
        hard = HardState { term: last.1, vote: 0, ..hard };
    }
    hard.commit = hard.commit.max(index);
    if hard.commit > last.0 {
        let known = hard.commit;
        return Err(format!(
            "entries up to {known} were committed, but the log ends at {}",
            last.0
        ));
    }
    Ok(ReconciledLog { hard, entries, needs_reset })
}

/// The result of writing batches to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WriteResult {
    Well,
    /// Some batches must wait for disk space. Holds the error text.
    NoSpace(String),
    Badly,
}

impl LogDisk {
    /// Writes batches in as few records as possible, with one sync per record. Returns the number
    /// of durable batches, even after an error.
    pub(crate) fn persist(&mut self, batches: &[Batch]) -> (usize, Result<(), LogError>) {
        let mut highest = 0;
        let mut durable = 0;
        self.record.clear();
        for (at, batch) in batches.iter().enumerate() {
            highest = record::encode(batch, &mut self.record).max(highest);
            let next = batches.get(at + 1).map(Batch::size);
            if next.is_none_or(|next| self.record.len() + next > RECORD_BYTES) {
                if let Err(error) = self.log.append(&self.record, LogIndex(highest)) {
                    return (durable, Err(error));
                }
                durable = at + 1;
                self.record.clear();
                self.record.shrink_to(RECORD_BYTES);
                highest = 0;
            }
        }
        (durable, Ok(()))
    }

    /// Writes batches, and moves the durable ones from `batches` to `done`.
    pub(crate) fn perform(
        &mut self,
        batches: &mut Vec<Batch>,
        done: &mut Vec<Done>,
    ) -> WriteResult {
        let (durable, result) = self.persist(batches);
        done.extend(batches.drain(..durable).map(|batch| Done::Persisted { batch: batch.id }));
        match result {
            Ok(()) => WriteResult::Well,
            Err(error @ LogError::NoSpace { .. }) => WriteResult::NoSpace(explain(&error)),
            Err(error) => {
                done.push(Done::Failed { error: explain(&error) });
                WriteResult::Badly
            }
        }
    }

    /// Like `perform`, but treats a full disk as a failure. Returns true on success.
    fn perform_at_once(&mut self, batches: &mut Vec<Batch>, done: &mut Vec<Done>) -> bool {
        let went = self.perform(batches, done);
        if let WriteResult::NoSpace(error) = &went {
            done.push(Done::Failed { error: error.clone() });
        }
        went == WriteResult::Well
    }

    /// Discards log files with no entry after `through`. Returns true on success.
    pub(crate) fn compact(&mut self, through: LogIndex, done: &mut Vec<Done>) -> bool {
        let result = self.log.compact(through);
        if let Err(error) = &result {
            done.push(Done::Failed { error: explain(error) });
        }
        result.is_ok()
    }
}

/// Formats an error and its causes on one line.
pub(crate) fn explain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

impl SnapshotDisk {
    /// Runs a snapshot job.
    ///
    /// # Panics
    /// If `job` is a log job.
    pub(crate) fn perform<S: StateMachine>(&self, job: Job<S::Snapshot>) -> Option<Done> {
        match job {
            Job::WriteSnapshot { head, state } => {
                let content = image::encode(&head, &S::encode(&state));
                let index = head.index;
                let length = content.len() as u64;
                Some(self.write(&head, &content, Done::SnapshotWritten { index, length }))
            }
            Job::StoreSnapshot { index, term, content } => {
                let id = SnapshotId { index, term };
                Some(self.write(id, &content, Done::SnapshotStored { index }))
            }
            Job::ReadSnapshot { transfer, index, term, offset, length } => {
                let id = SnapshotId { index, term };
                let bytes = self.snapshots.read_piece(id, offset, length).ok();
                Some(Done::SnapshotRead { transfer, offset, bytes })
            }
            Job::Persist(_) | Job::Compact { .. } => panic!("a job of the log's"),
        }
    }

    fn write(&self, id: impl Into<SnapshotId>, content: &[u8], done: Done) -> Done {
        let id = id.into();
        match self.snapshots.write(id, content) {
            Ok(()) => done,
            Err(error) => Done::SnapshotFailed {
                index: id.index,
                error: format!("write a snapshot: {error}"),
            },
        }
    }
}
