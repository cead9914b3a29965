//! The state of a warm Python interpreter. See `interpreter.rs` for its operations.

use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;

use mount::{FailedReads, TaskReads};
use proto::ids::{JobId, TaskIndex};
use proto::name::Pointer;
use proto::time::Instant;

use super::environment::Environment;
use crate::cgroup::Cgroup;
use crate::inputs::{LineReader, Prepared};
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::process::software::Software;
use crate::spawn::Running;

/// A stored file or tree that the interpreter may read.
#[derive(Debug)]
pub(super) struct ProvidedFile {
    pub(super) pointer: Pointer,
    pub(super) path: PathBuf,
    pub(super) prepared: Prepared,
    /// The second call of the batch that has asked for it. Later ones use it without asking.
    pub(super) shared_since: Option<TaskIndex>,
    /// The mount's count of failed reads at the time the file was provided.
    pub(super) failed_before: FailedReads,
}

impl ProvidedFile {
    pub(super) fn new(pointer: Pointer, path: PathBuf, prepared: Prepared) -> ProvidedFile {
        let failed_before = prepared.failed_reads();
        ProvidedFile { pointer, path, prepared, shared_since: None, failed_before }
    }
}

/// The job that an interpreter has loaded.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) job: JobId,
    pub(super) items: Option<Arc<LineReader>>,
    /// The files that the job's function refers to.
    pub(super) files: Vec<ProvidedFile>,
}

/// The folder of an interpreter, removed on drop.
#[derive(Debug)]
pub(super) struct Folder(pub(super) Option<TaskFolder>);

impl Drop for Folder {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.0.take().map(TaskFolder::remove) {
            tracing::warn!(%error, "cannot remove the folder of an interpreter");
        }
    }
}

/// An interpreter. Dropping it kills the process and its descendants, then drops the other fields.
#[derive(Debug)]
pub(super) struct Interpreter {
    pub(super) reads: TaskReads,
    pub(super) running: Running,
    pub(super) cgroup: Option<Cgroup>,
    pub(super) folder: Folder,
    pub(super) socket: UnixStream,
    pub(super) incoming: Vec<u8>,
    /// The number of bytes of `incoming` that were handled.
    pub(super) handled: usize,
    pub(super) outgoing: Vec<u8>,
    /// False once the agent's end of the socket is closed.
    pub(super) is_open: bool,
    /// True once a call has ended in it.
    pub(super) is_used: bool,
    pub(super) process: Option<node::process::ProcessHandle>,
    pub(super) exit_code: Option<i32>,
    /// Set if it has ended, or not begun, because it cannot run under an observer.
    pub(super) obstacle: Option<String>,
    pub(super) sample_due: Instant,
    /// The memory of all its processes at the last sample, and the cost of measuring it.
    pub(super) sampled_bytes: u64,
    pub(super) owed_us: i64,
    /// True if some of its standard output could not be written.
    pub(super) has_lost_stdout: bool,
    pub(super) code: Vec<ProvidedFile>,
    pub(super) software: Option<Software>,
    pub(super) environment: Environment,
    pub(super) loaded: Option<Loaded>,
    /// The files that the calls of the current batch requested.
    pub(super) files: Vec<ProvidedFile>,
}
