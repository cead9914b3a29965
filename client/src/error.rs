//! The error type of the client.

use std::path::{Path, PathBuf};

use node::network::NetworkError;
use proto::description::NotADescription;
use proto::ids::{FileId, JobId, TaskIndex};
use proto::manifest::ManifestError;
use proto::name::NameError;
use proto::segment::SegmentError;
use proto::status::{ErrorCode, TaskState};
use proto::tree::TreeError;

use crate::connection::completion::Closed;
use crate::logic::jobs::NotSendable;
use crate::logic::registers::RegisterError;
use crate::logic::session::CallFailure;
use crate::logic::transfer::TransferError;

/// The reason why a client operation failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// None of the nodes that were asked directly has answered.
    #[error("no node answers: {why}")]
    NoNodeAnswers { why: String },
    /// The process cannot open a socket.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// The operating system cannot provide random numbers or a thread.
    #[error("cannot start the client")]
    Start(#[source] std::io::Error),
    /// The masters refused the request or were unreachable.
    #[error(transparent)]
    Call(#[from] CallFailure),
    /// The request is invalid, so no master would accept it.
    #[error(transparent)]
    NotSendable(#[from] NotSendable),
    /// Storing or fetching failed.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// An operation on a register failed.
    #[error(transparent)]
    Register(#[from] RegisterError),
    /// A local file cannot be read or written.
    #[error("{operation} {}", path.display())]
    File {
        /// The operation that failed.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file exceeds the maximum file size of a cluster.
    #[error(transparent)]
    TooLong(#[from] ManifestError),
    /// The file is too large to be read into memory.
    #[error(
        "the file has {length} bytes, more than the {limit} allowed for reading \
                it into memory"
    )]
    TooLarge {
        /// The number of requested bytes.
        length: u64,
        limit: u64,
    },
    /// An operation on many local files failed for one of them.
    #[error("{}", path.display())]
    At {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        source: Box<ClientError>,
    },
    /// A local file has a type that a tree cannot hold.
    #[error("{} is {what}; only files, folders and symbolic links can be stored", path.display())]
    NotStorable {
        /// The path of the file.
        path: PathBuf,
        /// The type of the file, with its article.
        what: &'static str,
    },
    /// A folder cannot be stored as a tree, or a file is not a valid tree.
    #[error(transparent)]
    Tree(#[from] TreeError),
    /// The file that should contain task outputs is not a segment.
    #[error(transparent)]
    Segment(#[from] SegmentError),
    /// The file that should contain a job description is not a valid description.
    #[error("cannot read the job description {file}")]
    Description {
        file: FileId,
        /// The cause.
        source: NotADescription,
    },
    /// The tasks to retry form too many separate ranges.
    #[error(
        "the tasks to retry are too scattered: {ranges} separate ranges do not fit \
                into one job"
    )]
    TooScattered {
        /// The number of ranges, or the number counted before giving up.
        ranges: usize,
    },
    /// The job does not have this task.
    #[error("job {job} has no task {task}")]
    NoTask { job: JobId, task: TaskIndex },
    /// The length of a file differs from the length in its tree entry.
    #[error(
        "the file has at least {found} bytes, but its folder listing says \
                {wanted}"
    )]
    OtherLength {
        /// The length in the tree entry.
        wanted: u64,
        /// The number of bytes fetched.
        found: u64,
    },
    /// A path inside a tree contains `.` or `..`.
    #[error("the path {path:?} has a part . or ..")]
    Path {
        /// The path, made printable.
        path: String,
    },
    /// A path does not exist in a tree.
    #[error("{path:?} does not exist in the stored folder")]
    NoEntry {
        /// The path, made printable.
        path: String,
    },
    /// The task does not have an outcome yet.
    #[error("task {task} {}; its outputs are available when it has finished", standing(*state))]
    NotEnded { task: u64, state: TaskState },
    /// The task did not write this output.
    #[error("task {task} has no output {path:?}")]
    NoOutput {
        task: u64,
        /// The path, made printable.
        path: String,
    },
    /// Two outputs of one task have conflicting paths.
    #[error(
        "the output {name:?} exists twice, or lies inside an output that is not a \
                folder"
    )]
    OutputNames {
        /// The path, made printable.
        name: String,
    },
    /// A path inside a tree ends at a symbolic link.
    #[error("it is a link to {target:?}: links in a tree are not followed")]
    IsLink {
        /// The target of the link, made printable.
        target: String,
    },
    /// A name is invalid or points to an unknown kind of target.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The name does not exist.
    #[error("the name {name:?} does not exist")]
    NoName { name: String },
    /// Another client set the name while this client was removing it.
    #[error("the name {name:?} was changed by another client in the meantime")]
    NameChanged { name: String },
    /// The client was stopped.
    #[error(transparent)]
    Stopped(#[from] Closed),
    /// The reply of the masters does not match the request. Decoding already checks this, so it is
    /// a bug in this library.
    #[error(
        "the masters sent an unexpected reply; this is a bug in the client \
                library"
    )]
    OtherAnswer,
}

/// The masters call a task queued until it has an outcome, also while it runs or its outputs wait.
fn standing(state: TaskState) -> String {
    if state == TaskState::Queued { "has no outcome yet".to_owned() } else { format!("is {state}") }
}

impl ClientError {
    /// Returns the block that no storage node has, if that is the error.
    pub fn missing_block(&self) -> Option<proto::ids::BlockId> {
        match self {
            ClientError::Transfer(TransferError::NotFound { block }) => Some(*block),
            _ => None,
        }
    }

    /// Returns true if the masters refused to refer to stored data because some of it may have been
    /// deleted meanwhile. The caller should store it again.
    #[must_use]
    pub fn is_lapsed(&self) -> bool {
        self.code() == Some(ErrorCode::Lapsed)
    }

    /// Returns true if the masters do not list the job of the request.
    #[must_use]
    pub fn is_of_missing_job(&self) -> bool {
        matches!(self.code(), Some(ErrorCode::NotFound | ErrorCode::Forgotten))
    }

    /// Returns true if a job or a block no longer exists, as opposed to being out of reach.
    #[must_use]
    pub fn is_of_gone_data(&self) -> bool {
        self.is_of_missing_job() || self.missing_block().is_some()
    }

    /// Returns the error code of the masters if they refused a request.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        let ClientError::Call(CallFailure::Refused { code, .. }) = self else { return None };
        Some(*code)
    }

    /// Creates the refusal of a job that is another person's.
    #[must_use]
    pub fn private(job: JobId) -> ClientError {
        let text = format!("job {job} is private to its owner");
        CallFailure::Refused { code: ErrorCode::Private, text }.into()
    }

    /// Returns true if the job or the name is another person's.
    #[must_use]
    pub fn is_private(&self) -> bool {
        self.code() == Some(ErrorCode::Private)
    }

    /// Creates the error for a failed operation on a local file.
    pub(crate) fn file(operation: &'static str, path: &Path, source: std::io::Error) -> Self {
        ClientError::File { operation, path: path.to_owned(), source }
    }

    /// Adds the path of the affected file, unless the error already has a path.
    pub(crate) fn at(self, path: &Path) -> Self {
        match self {
            ClientError::File { .. } | ClientError::At { .. } => self,
            other => ClientError::At { path: path.to_owned(), source: Box::new(other) },
        }
    }
}
