//! The errors of checking a job before its upload, and the sources that they name.

use std::fs::{File, Metadata};
use std::path::{Path, PathBuf};

use proto::description::Invalid;
use proto::limits;

/// The source of the lines.
#[derive(Clone, Debug)]
pub enum LinesFrom {
    /// A local file.
    Local(PathBuf),
    /// Bytes in memory.
    Memory(Vec<u8>),
}

/// The reason why a draft is invalid.
#[derive(Debug, thiserror::Error)]
pub enum DraftError {
    /// A local file or folder is missing or unreadable.
    #[error("the {what} {} cannot be read", path.display())]
    Unreadable {
        /// Its role in the job.
        what: &'static str,
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A local path has the wrong file type.
    #[error("the {what} {} is {found}", path.display())]
    OtherKind {
        /// Its role in the job.
        what: &'static str,
        path: PathBuf,
        /// Its actual type, with the article.
        found: &'static str,
    },
    /// An input has `{line}` in its path, but the tasks have no lines.
    #[error("the input {name:?} is another one for each {{line}}, and the tasks have no lines")]
    NoLineForInput {
        /// The input.
        name: String,
    },
    /// The program lacks execute permission.
    #[error("the program {} is not executable", .0.display())]
    NotExecutable(PathBuf),
    /// The program is neither an executable nor a script with `#!`.
    #[error("the program {} is neither an executable nor begins with #!", .0.display())]
    NotAProgram(PathBuf),
    /// The script does not name an interpreter.
    #[error("the script does not begin with #! and an interpreter")]
    NoInterpreter,
    /// The list has no lines.
    #[error("the file of lines is empty: there would be no task")]
    NoLines,
    /// The list has too many lines.
    #[error("the file of lines has more than {LINES_MAX} lines")]
    TooManyLines,
    /// The list cannot be read.
    #[error("the lines cannot be read")]
    ReadLines(#[source] std::io::Error),
    /// The number of tasks is out of range.
    #[error("a job has 1 to {} tasks, not {count}", limits::TASKS_PER_JOB)]
    TaskCount {
        /// The number.
        count: u64,
    },
    /// Settings that no master would accept.
    #[error(transparent)]
    Invalid(#[from] Invalid),
}

/// Opens a regular file, following links.
pub(super) fn open_file(what: &'static str, path: &Path) -> Result<(File, Metadata), DraftError> {
    let unreadable = |source| DraftError::Unreadable { what, path: path.to_owned(), source };
    // Check the type first, because opening a pipe would block until it has a writer.
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() {
        let found = if metadata.is_dir() { "a folder" } else { "not an ordinary file" };
        return Err(DraftError::OtherKind { what, path: path.to_owned(), found });
    }
    let file = File::open(path).map_err(unreadable)?;
    Ok((file, metadata))
}

/// The maximum number of lines per job. Their offsets stay in memory until they are stored, and
/// take 1 GiB at this limit.
pub(super) const LINES_MAX: u64 = 1 << 27;
