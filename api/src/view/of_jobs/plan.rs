//! The job that a command would submit, as `remuda submit --dry-run` prints it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;

use crate::options::Settings;
use crate::view::numbers::seconds;
use crate::view::words::ProgramOrigin;

/// The job that a command would submit.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Plan {
    /// The job's name; empty if it has none.
    pub name: String,
    /// The number of tasks.
    pub tasks: u64,
    /// The number of the first task, unless tasks come from lines.
    pub first_index: Option<u64>,
    /// The difference between consecutive numbers, unless tasks come from lines.
    pub step: Option<u64>,
    /// The program, unless the tasks do nothing.
    pub program: Option<String>,
    /// The source of the program: the workers (including the folder in which tasks start), this
    /// machine, or a script.
    pub program_from: Option<ProgramOrigin>,
    /// The program's arguments.
    pub arguments: Vec<String>,
    /// The inputs under `$REMUDA_INPUTS`.
    pub inputs: Vec<PlannedInput>,
    /// The addresses of the registers near which tasks would run.
    pub registers: Vec<u64>,
    /// The patterns of further outputs.
    pub outputs: Vec<String>,
    /// The variables and their values.
    pub environment: BTreeMap<String, String>,
    /// The CPUs per task; 0 for all CPUs of a worker.
    pub cpus: f64,
    /// The named resources and their amounts.
    pub resources: BTreeMap<String, u64>,
    /// The memory limit, if there is one.
    pub memory_bytes: Option<u64>,
    /// The time limit of an attempt, if there is one.
    #[serde(rename = "time_limit_seconds", serialize_with = "seconds")]
    #[schemars(with = "Option<f64>")]
    pub time_limit: Option<Duration>,
    /// The number of further attempts of a failed task.
    pub retries: u32,
    /// The limit on the worker deaths during one task.
    pub max_crashes: u32,
    /// The limit on failed tasks, if there is one.
    pub max_fails: Option<u64>,
    /// Jobs with a higher priority are dispatched first.
    pub priority: i32,
    /// True if the job would wait until it is released.
    pub held: bool,
    /// True if the working folders are kept.
    pub keep_scratch: bool,
    /// True if the patterns of outputs match only what a task has made or changed.
    pub only_changed: bool,
    /// True if each task may overwrite its inputs.
    pub writable_inputs: bool,
    /// The chosen numbers of `--array`, unless they are a plain range.
    pub numbers: Option<String>,
    /// The columns of `--table` that the job uses.
    pub columns: Option<Vec<String>>,
    /// The folder of `--workdir`.
    pub workdir: Option<String>,
    /// The folder of `--in-place`.
    pub in_place: Option<String>,
    /// The source of `--stdin`.
    pub stdin: Option<String>,
    /// The jobs that must be done first.
    pub after: Vec<String>,
    /// The jobs that must have ended first.
    pub after_any: Vec<String>,
    /// The jobs of `after` for which each task waits only for its own.
    pub after_each: Vec<String>,
    /// The limits of `--at-most` by name; the job's own limit has an empty name.
    pub at_most: BTreeMap<String, u64>,
    /// The time between SIGTERM and SIGKILL.
    #[serde(rename = "grace_seconds", serialize_with = "seconds")]
    #[schemars(with = "f64")]
    pub grace: Duration,
    /// The time that a worker must have left.
    #[serde(rename = "time_request_seconds", serialize_with = "seconds")]
    #[schemars(with = "Option<f64>")]
    pub time_request: Option<Duration>,
    /// The factor of `--duplicate-after`, or 0.
    pub duplicate_after: u32,
    /// The names of the secrets that tasks get.
    pub secrets: Vec<String>,
    /// True if tasks get a key of the owner.
    pub access: bool,
    /// The container image.
    pub image: Option<String>,
    /// The conda environment.
    pub conda: Option<String>,
    /// The plain options that differ from their defaults.
    pub options: Settings,
    /// The most files to upload. Data that the cluster already has is not sent again.
    pub upload_files: u64,
    /// The total size of these files.
    pub upload_bytes: u64,
    /// The size of a program or script that would be uploaded.
    #[serde(skip)]
    pub program_bytes: Option<u64>,
    /// The file of the lines, if it is uploaded as it is.
    #[serde(skip)]
    pub lines_file: Option<PathBuf>,
    /// The commands of the first tasks, if they have placeholders.
    #[serde(skip)]
    pub first_commands: Vec<String>,
    /// With reuse: the tasks that would run, by the codes of their reasons. Null if that cannot be told.
    pub tasks_to_run: Option<BTreeMap<String, u64>>,
    /// Warnings for people about likely mistakes, and about the entries of uploaded folders.
    pub notes: Vec<String>,
    /// The code of each note.
    pub note_codes: Vec<&'static str>,
}

/// An input of a planned job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct PlannedInput {
    /// Its path under `$REMUDA_INPUTS`.
    pub name: String,
    /// Its local path or its address.
    pub source: String,
    /// The number of files, unless the input is already in the cluster.
    pub files: Option<u64>,
    /// The total size of these files.
    pub bytes: Option<u64>,
}
