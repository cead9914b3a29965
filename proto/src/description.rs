//! The job description: everything in a submission except the number of tasks.
//!
//! A description is encoded as one version byte followed by `postcard` bytes. It is sent inline up
//! to [`limits::DESCRIPTION_BYTES`] and stored as a file above that size. The defaults of a
//! submission are defined only here. A description from outside must be
//! [validated](JobDescription::validate) before it is used.

mod calls;
mod carried;
mod files;
mod labels;
mod noop;
mod options;
mod settings;
#[cfg(test)]
mod tests;
mod time_limit;
mod validation;
mod variables;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

pub use self::calls::{Calls, PYTHON, RESULT_OUTPUT};
pub use self::carried::{
    DEFAULT_UMASK, GENERATION_VARIABLE, OBSERVE_VARIABLE, PROGRAM_VARIABLE, SCRIPTS_VARIABLE,
    UMASK_VARIABLE,
};
pub use self::files::NamedFile;
pub use self::labels::Labels;
pub use self::noop::{Noop, NoopOutcome};
pub use self::options::{
    ALL_VISIBLE, After, CONDA_INPUT, CONDA_PREFIX, CONDA_STARTER, DEFAULT_GRACE, FOR_GET_VARIABLE,
    IMAGE_INPUT, IN_START_FOLDER, LAST_SAVE_TIME, LEFT_FOLDER, LOCAL_RUN_LABEL,
    MACHINE_CREDENTIALS_VARIABLE, MemorySize, NUMBERING_VARIABLE, Options, REAL_INPUTS_VARIABLE,
    ResultsInput, SLOT_VARIABLE, STDIN_INPUT, Settings, Start, THREADS_VARIABLE, TRANSFER_ENTRY,
    TRANSFER_TIMEOUT_VARIABLE, VARIABLES_FILE, WORKDIR_INPUT, left_name,
};
pub use self::settings::FullDescription;
pub use self::time_limit::{time_limit_of, with_time_limit};
pub use self::validation::{Invalid, is_resource_name};
pub use self::variables::{memory_variable, thread_variables};
use crate::ids::{FileId, JobId, TaskIndex};
use crate::limits;
use crate::time::Duration;

/// The first byte of an encoded description without [`Settings`].
pub const DESCRIPTION_VERSION: u8 = 5;

/// The first byte of an encoded description with [`Settings`]. The fields of version 5 follow, then
/// the settings.
pub const SETTINGS_VERSION: u8 = 6;

/// The longest path that Linux accepts.
pub const PATH_BYTES: usize = 4095;

/// Returns the placeholder for the path of an input.
#[must_use]
pub fn input_placeholder(name: &str) -> String {
    format!("{{input:{name}}}")
}

/// The default of `--retries`: a non-zero exit code is the task's final result.
pub const DEFAULT_RETRIES: u32 = 0;

/// The default of `--max-crashes`: how many times a worker may die while it runs a task.
pub const DEFAULT_MAX_CRASHES: u32 = 5;

/// The number of lost attempts after which a task fails. Shutdowns and lost connections are not the
/// task's fault, but the attempts must end at some point.
pub const MAX_LOST_ATTEMPTS: u32 = 100;

/// The default of `--cpus`, in thousandths of a CPU.
pub const DEFAULT_CPU_MILLI: u32 = 1000;

/// `--cpus all`: a task takes every CPU of its worker.
pub const ALL_CPUS: u32 = u32::MAX;

/// The program, inputs, resources and policies of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobDescription {
    /// A name for display and for `job_query`. It need not be unique and may be empty.
    pub name: String,
    /// The way in which the tasks are executed.
    pub runtime: Runtime,
    /// The environment variables of the tasks, applied in this order. They override the worker's
    /// variables, and Remuda's own variables override them.
    pub environment: Vec<(String, String)>,
    /// The files and trees that the tasks see under `$REMUDA_INPUTS`.
    pub inputs: Vec<Input>,
    /// The addresses of registers that the tasks use. Tasks run on the machines of these registers
    /// if possible, but are free to use other registers.
    pub registers: Vec<u64>,
    /// Patterns of files in the scratch folder that count as outputs, in addition to the files in
    /// `$REMUDA_OUTPUTS`.
    pub outputs: Vec<String>,
    /// For `--each-line`: the value of `{line}` for each task.
    pub lines: Option<Lines>,
    /// For `--array`: the value of `{index}` for each task.
    pub array: Array,
    /// Thousandths of a CPU that a task takes, or [`ALL_CPUS`].
    pub cpu_milli: u32,
    /// Bytes of memory that a task may use; 0 for no limit.
    pub memory_bytes: u64,
    /// Named resources that a task takes, such as `gpu`.
    pub resources: BTreeMap<String, u64>,
    /// The longest time that an attempt may run.
    pub time_limit: Option<Duration>,
    /// How many times a failed task is retried.
    pub retries: u32,
    /// How many times a worker may die while it runs a task before the task fails.
    pub max_crashes: u32,
    /// The job stops dispatching when more than this number of tasks have failed.
    pub max_fails: Option<u64>,
    /// The priority. Jobs with a higher priority are dispatched first.
    pub priority: i32,
    /// True if no task is dispatched until the job is released.
    pub is_held: bool,
    /// True if the scratch folder is kept after a task ends.
    pub keep_scratch: bool,
    /// The number of replicas of the tasks' outputs; 0 for the cluster's default. See
    /// [`JobDescription::output_replicas`].
    pub replica_count: u8,
    /// The submitter, as claimed by the client. For display.
    pub owner: String,
    /// For `remuda retry`: the tasks of another job that this job retries.
    pub retry: Option<Retry>,
    /// True if each task may overwrite its inputs and add files to them. No other task sees these
    /// changes.
    pub writable_inputs: bool,
}

/// The tasks of another job that a job retries.
///
/// Task 0 of the new job is the first of these tasks, and so on. `{index}` and `{line}` keep the
/// values that they had in the original job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retry {
    /// The original job; nil if the tasks are selected numbers of an array that was never submitted
    /// as a job.
    pub job: JobId,
    /// The tasks of the original job, in ascending order and without overlap.
    pub tasks: Vec<Range<u64>>,
}

impl Retry {
    /// Returns the original task that `task` of the new job retries, or `None` if `task` is out of
    /// range.
    #[must_use]
    pub fn origin(&self, task: TaskIndex) -> Option<TaskIndex> {
        let mut left = task.0;
        for range in &self.tasks {
            let count = range.end.saturating_sub(range.start);
            if left < count {
                return Some(TaskIndex(range.start + left));
            }
            left -= count;
        }
        None
    }

    /// Returns the task of the new job that retries `origin`. This is the inverse of
    /// [`Retry::origin`].
    #[must_use]
    pub fn position(&self, origin: TaskIndex) -> Option<TaskIndex> {
        let at = self.tasks.iter().position(|range| range.contains(&origin.0))?;
        let before: u64 = self.tasks[..at].iter().map(|range| range.end - range.start).sum();
        Some(TaskIndex(before + origin.0 - self.tasks[at].start))
    }
}

impl Runtime {
    /// Returns a command's program and arguments. A program that the job carries has no name.
    #[must_use]
    pub fn words(&self) -> Vec<Vec<u8>> {
        let Runtime::Command { program, arguments } = self else { return Vec::new() };
        let name = if let Program::Path(path) = program { path.clone() } else { Vec::new() };
        [name].into_iter().chain(arguments.iter().cloned()).collect()
    }
}

/// The way in which a job's tasks are executed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Runtime {
    /// A program of any kind.
    Command {
        /// The program to execute.
        program: Program,
        /// Its arguments as raw bytes; `{index}` and `{line}` are replaced.
        arguments: Vec<Vec<u8>>,
    },
    /// Tasks that do nothing, for benchmarks.
    Noop(Noop),
    /// A job whose description is too long to be sent inline. The rest of the description is stored
    /// in a file.
    Stored {
        /// An encoded [`JobDescription`]. Its `runtime`, `environment`, `inputs`, `outputs` and
        /// `retry` replace those of the inline description. Its other fields are ignored.
        file: FileId,
        /// The length of the file in bytes, at most [`limits::DESCRIPTION_FILE_BYTES`].
        length: u64,
    },
    /// Merges segments of a job into one segment. Only the masters submit such a job.
    Merge {
        /// The job that owns the segments.
        job: JobId,
        /// The number of the merge, under which the masters list its segments.
        merge: u64,
    },
    /// Computes the live set: the blocks that are still in use. Only the masters submit such a job.
    LiveSet {
        /// The garbage collection round.
        round: u64,
    },
    /// Calls of a function. Needs data format 2.
    Calls(Calls),
}

/// Where a program comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Program {
    /// A program on the worker: an absolute path, or a name to look up.
    Path(Vec<u8>),
    /// A file in storage. The worker fetches all of it before starting it.
    File(FileId),
    /// The `program` bytes of the submission: a script with a shebang line, or an executable.
    Inline,
}

/// A file or tree that tasks see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Input {
    /// The path under `$REMUDA_INPUTS`: names separated by `/`, none of them `.` or `..`.
    pub name: String,
    /// The file or tree that appears at this path.
    pub source: InputSource,
    /// If each task sees a different entry of a tree, the path of that entry, in which `{index}`
    /// and `{line}` are replaced. Empty if all tasks see the whole source.
    pub entry: String,
}

impl Input {
    /// Creates an input that is the same for all tasks.
    #[must_use]
    pub fn whole(name: impl Into<String>, source: InputSource) -> Input {
        Input { name: name.into(), source, entry: String::new() }
    }
}

/// The content of an input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InputSource {
    File {
        file: FileId,
        /// The length of the file in bytes.
        length: u64,
        /// True if tasks see the file as executable.
        is_executable: bool,
    },
    /// A folder.
    Tree {
        tree: FileId,
        /// The length of the tree file in bytes.
        length: u64,
    },
    /// A name in the masters' keyspace. The masters resolve it when they apply the submission, so a
    /// worker never sees this variant.
    Name(String),
}

/// The lines of `--each-line`, stored in a file from which each task reads its own line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lines {
    /// The file that contains the lines.
    pub text: FileId,
    /// The length of `text` in bytes.
    pub text_length: u64,
    /// A file of little-endian `u64` values: the offset of each line in `text`, then the end
    /// offset. The line feed is not part of a line.
    pub offsets: FileId,
}

/// The task numbers of an option such as `--array 0-999:2`: they start at `first` and grow by
/// `step`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Array {
    /// The number of task 0.
    pub first: u64,
    /// The difference between the numbers of consecutive tasks.
    pub step: u64,
}

impl Array {
    /// Returns the value of `{index}` for a task, saturating at `u64::MAX`.
    #[must_use]
    pub fn number(&self, task: TaskIndex) -> u64 {
        self.first.saturating_add(self.step.saturating_mul(task.0))
    }
}

impl Default for Array {
    fn default() -> Array {
        Array { first: 0, step: 1 }
    }
}

/// An error in encoding or decoding a description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotADescription {
    /// The encoding exceeds the size limit for an inline or a stored description.
    TooLarge {
        /// The length of the encoding in bytes.
        length: usize,
    },
    /// The encoding has an unknown version.
    Version {
        /// The first byte.
        version: u8,
    },
    /// The encoding is truncated, has trailing bytes or contains an invalid value.
    Damaged,
}

impl fmt::Display for NotADescription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotADescription::TooLarge { length } => {
                write!(f, "a job description of {length} bytes is above the limit")
            }
            NotADescription::Version { version } => write!(
                f,
                "a job description of version {version}, this program knows \
                 {DESCRIPTION_VERSION} and {SETTINGS_VERSION}"
            ),
            NotADescription::Damaged => f.write_str("the job description cannot be read"),
        }
    }
}

impl std::error::Error for NotADescription {}

/// The request for CPUs that marks a question. Stored jobs have it so.
const QUESTION_CPU_MILLI: u32 = 1;

impl JobDescription {
    /// Makes a transfer a question: a short task that runs without a slot.
    pub fn mark_as_question(&mut self) {
        self.cpu_milli = QUESTION_CPU_MILLI;
    }

    #[must_use]
    pub fn is_question(&self, options: &Options) -> bool {
        options.is_transfer && self.cpu_milli == QUESTION_CPU_MILLI
    }

    /// Returns true if only the worker of one `remuda run` can execute the job.
    #[must_use]
    pub fn is_of_local_run(&self) -> bool {
        self.resources.keys().any(|name| name.starts_with(LOCAL_RUN_LABEL))
    }

    /// Creates a description with the defaults of a submission.
    #[must_use]
    pub fn new(runtime: Runtime) -> JobDescription {
        JobDescription {
            name: String::new(),
            runtime,
            environment: Vec::new(),
            inputs: Vec::new(),
            registers: Vec::new(),
            outputs: Vec::new(),
            lines: None,
            array: Array::default(),
            cpu_milli: DEFAULT_CPU_MILLI,
            memory_bytes: 0,
            resources: BTreeMap::new(),
            time_limit: None,
            retries: DEFAULT_RETRIES,
            max_crashes: DEFAULT_MAX_CRASHES,
            max_fails: None,
            priority: 0,
            is_held: false,
            keep_scratch: false,
            replica_count: 0,
            owner: String::new(),
            retry: None,
            writable_inputs: false,
        }
    }

    /// Returns the number of replicas that workers request for outputs and accounting; 0 for the
    /// cluster's default.
    ///
    /// A job that asks for one replica gets the default, because its outputs exist nowhere else and
    /// share their segments with other jobs.
    #[must_use]
    pub fn output_replicas(&self) -> u8 {
        if self.replica_count > 1 { self.replica_count.min(limits::REPLICAS as u8) } else { 0 }
    }

    /// Completes this description with the fields of its stored part. See [`Runtime::Stored`].
    #[must_use]
    pub fn with_stored(self, stored: JobDescription) -> JobDescription {
        JobDescription {
            runtime: stored.runtime,
            environment: stored.environment,
            inputs: stored.inputs,
            outputs: stored.outputs,
            retry: stored.retry,
            ..self
        }
    }

    /// Encodes the description. An encoding of up to [`limits::DESCRIPTION_BYTES`] is sent inline;
    /// a longer one must be stored as a file.
    ///
    /// # Errors
    /// [`NotADescription::TooLarge`] above [`limits::DESCRIPTION_FILE_BYTES`].
    pub fn encode(&self) -> Result<Vec<u8>, NotADescription> {
        encode(DESCRIPTION_VERSION, self)
    }

    /// Decodes a description that was sent inline.
    ///
    /// Empty input, as in a request in the given form, yields the defaults with the submission's
    /// inline program. [`Settings`] are dropped, so a node that accepts or runs the job must decode
    /// a [`FullDescription`] instead.
    pub fn decode(bytes: &[u8]) -> Result<JobDescription, NotADescription> {
        FullDescription::decode(bytes).map(|full| full.description)
    }

    /// Decodes a description that was stored as a file, without validating it.
    pub fn decode_file(bytes: &[u8]) -> Result<JobDescription, NotADescription> {
        FullDescription::decode_file(bytes).map(|full| full.description)
    }
}

fn encode(version: u8, content: &impl Serialize) -> Result<Vec<u8>, NotADescription> {
    let bytes =
        postcard::to_extend(content, vec![version]).map_err(|_| NotADescription::Damaged)?;
    let length = bytes.len();
    if length > limits::DESCRIPTION_FILE_BYTES {
        return Err(NotADescription::TooLarge { length });
    }
    Ok(bytes)
}

fn decode(bytes: &[u8], limit: usize) -> Result<FullDescription, NotADescription> {
    let length = bytes.len();
    if length > limit {
        return Err(NotADescription::TooLarge { length });
    }
    let Some((version, rest)) = bytes.split_first() else {
        let runtime = Runtime::Command { program: Program::Inline, arguments: Vec::new() };
        return Ok(JobDescription::new(runtime).into());
    };
    if ![DESCRIPTION_VERSION, SETTINGS_VERSION].contains(version) {
        return Err(NotADescription::Version { version: *version });
    }
    let (description, tail) =
        postcard::take_from_bytes(rest).map_err(|_| NotADescription::Damaged)?;
    let settings = match *version {
        SETTINGS_VERSION => Settings::decode(tail),
        _ => tail.is_empty().then(Settings::default),
    };
    Ok(FullDescription { description, settings: settings.ok_or(NotADescription::Damaged)? })
}
