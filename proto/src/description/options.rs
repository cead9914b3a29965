//! The settings of a description as typed values. See `settings.rs` for their encoding.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::JobDescription;
use crate::ids::{FileId, JobId};
use crate::mirror::MirrorPlan;
use crate::secret::TASK_KEY;
use crate::time::Duration;

/// The default time between SIGTERM and SIGKILL, and the upper limit of that time when a worker
/// stops.
pub const DEFAULT_GRACE: Duration = Duration::from_secs(10);

/// The time that a stopping worker allows for the last save of a task with `--autosave` (estimated).
pub const LAST_SAVE_TIME: Duration = Duration::from_secs(120);

/// The name of the input that `--workdir` creates.
pub const WORKDIR_INPUT: &str = ".workdir";

/// The beginning of the label that binds the jobs of a local `remuda run` to its worker.
pub const LOCAL_RUN_LABEL: &str = "remuda.local/";

/// The variable with the patterns of the files that `--get` may ask for, one on each line. Like
/// [`UMASK_VARIABLE`](super::UMASK_VARIABLE) it is no setting, and does not count for reuse.
pub const FOR_GET_VARIABLE: &str = "_REMUDA_FOR_GET";

/// The pattern for the files that a job without `--output` keeps: all but the hidden entries at the top.
pub const ALL_VISIBLE: &str = "?*";

/// The folder of stored outputs with the files that a task has left in its working folder. They lie apart,
/// because they may be scratch files.
pub const LEFT_FOLDER: &[u8] = b".for-get";

/// Returns an output's path in [`LEFT_FOLDER`], which is empty for the folder itself.
#[must_use]
pub fn left_name(output: &[u8]) -> Option<&[u8]> {
    let rest = output.strip_prefix(LEFT_FOLDER)?;
    rest.strip_prefix(b"/").or(rest.is_empty().then_some(rest))
}

/// The name of the input that `--stdin` creates.
pub const STDIN_INPUT: &str = ".stdin";

/// The name of the input that `--image` creates.
pub const IMAGE_INPUT: &str = ".image";

/// The variables of an image or a conda environment, as `NAME=VALUE` with NUL between them.
pub const VARIABLES_FILE: &str = ".remuda-env";

/// The name of the input that `--conda` creates.
pub const CONDA_INPUT: &str = ".conda";

/// The path at which tasks see that input.
pub const CONDA_PREFIX: &str = "/remuda/env";

/// The script of a conda environment that activates it, and then runs its arguments.
pub const CONDA_STARTER: &str = ".remuda-exec";

/// The first argument that makes the worker's program run the task of a transfer.
pub const TRANSFER_ENTRY: &str = "--transfer";

/// The variable that gives such a task the worker's `machine_credentials`.
pub const MACHINE_CREDENTIALS_VARIABLE: &str = "_REMUDA_MACHINE_CREDENTIALS";

/// The variable that gives such a task the worker's `transfer_timeout_s`.
pub const TRANSFER_TIMEOUT_VARIABLE: &str = "_REMUDA_TRANSFER_TIMEOUT";

/// A program path with this prefix is relative to the folder in which the task starts.
pub const IN_START_FOLDER: &[u8] = b"/proc/self/cwd/";

/// The variable that keeps `--reuse` from results before release 0.6.0, for jobs whose inputs were links there.
pub const REAL_INPUTS_VARIABLE: &str = "_REMUDA_REAL_INPUTS";

/// The variable with which a job asks for numbers in further variables: words such as `NAME=1`, for the
/// task's index plus 1. Its tasks also get [`SLOT_VARIABLE`].
pub const NUMBERING_VARIABLE: &str = "_REMUDA_NUMBERING";

/// GNU parallel's variable for the number of a task's slot, from 1.
pub const SLOT_VARIABLE: &str = "PARALLEL_JOBSLOT";

/// The variable that tells numerical libraries how many threads to start.
pub const THREADS_VARIABLE: &str = "OMP_NUM_THREADS";

/// What a setting can change.
#[derive(PartialEq, Eq)]
enum Affects {
    /// What a done task has read or kept. A job with another value takes no earlier results.
    Results,
    /// Only where, when and how often tasks run.
    Execution,
}

/// Declares the settings. A number is never reused, and its type never changes.
macro_rules! options {
    ($($(#[doc = $doc:literal])+ $number:literal $name:ident: $kind:ty => $affects:ident,)+) => {
        /// Everything that a job can ask for in addition to the fields of its description. A field
        /// with its default value takes no bytes.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Options {
            $($(#[doc = $doc])+ pub $name: $kind,)+
        }

        impl Options {
            /// Returns the settings that reuse compares. The others get their defaults.
            #[must_use]
            pub fn affecting_results(self) -> Options {
                let mut counted = Options::default();
                $(if Affects::$affects == Affects::Results {
                    counted.$name = self.$name;
                })+
                counted
            }
        }

        /// The setting numbers that this version supports.
        pub(super) const KNOWN: &[u16] = &[$($number),+];

        impl From<&Options> for Settings {
            fn from(options: &Options) -> Settings {
                let mut settings = Settings::default();
                $(if options.$name != <$kind>::default() {
                    let bytes = postcard::to_stdvec(&options.$name);
                    settings.set($number, bytes.expect("settings have an encoding"));
                })+
                settings
            }
        }

        impl Settings {
            /// Decodes the known settings. Returns `None` if one of them is damaged.
            #[must_use]
            pub fn options(&self) -> Option<Options> {
                let mut options = Options::default();
                $(if let Some(bytes) = self.get($number) {
                    options.$name = postcard::from_bytes(bytes).ok()?;
                })+
                Some(options)
            }
        }
    };
}

options! {
    /// For `--table`: the position and name of each column that the job uses. NUL bytes separate
    /// the fields of a line.
    1 columns: Option<Vec<(u32, String)>> => Results,
    /// The folder in which tasks start.
    2 start: Start => Results,
    /// True if [`STDIN_INPUT`] is the standard input of tasks.
    3 has_stdin: bool => Results,
    /// The time between SIGTERM and SIGKILL.
    4 grace: Option<Duration> => Execution,
    /// Environment variables whose values are not UTF-8.
    5 byte_variables: Vec<(String, Vec<u8>)> => Results,
    /// Limits on running tasks. A named limit is shared by all jobs that use the name; a limit with
    /// an empty name applies to this job only.
    6 at_most: Vec<(String, u64)> => Execution,
    /// The jobs that this one waits for.
    7 after: Vec<After> => Results,
    /// Inputs that other jobs wrote.
    8 results: Vec<ResultsInput> => Results,
    /// For a retry of a retry: the job that it was made from.
    9 made_from: Option<JobId> => Execution,
    /// The time that a worker must have left to start a task. If unset, the time limit is used.
    10 time_request: Option<Duration> => Execution,
    /// Set in the masters' job that computes the live set, so that it runs only on a worker that
    /// follows [`TREE_OUTPUT`](crate::segment::TREE_OUTPUT).
    11 follows_output_trees: bool => Execution,
    /// The system user of the job's owner. Only the masters of a closed cluster set it.
    12 system_user: String => Execution,
    /// A task that has run this many times as long as the job's median gets a second attempt; 0 for
    /// never.
    13 duplicate_after: u32 => Execution,
    /// The owner's secrets that tasks get as variables.
    14 secrets: BTreeSet<String> => Results,
    /// True if tasks get a key that acts as the owner.
    15 has_access: bool => Results,
    /// True if tasks have [`IMAGE_INPUT`] as their root folder.
    16 has_image: bool => Results,
    /// True if tasks have [`CONDA_INPUT`] as their conda environment.
    17 has_conda: bool => Results,
    /// True if tasks run the worker's own program, to move data. Their outputs are one tree.
    18 is_transfer: bool => Results,
    /// True if the patterns of outputs have placeholders. Releases before 0.4.0 took them as text.
    19 fills_outputs: bool => Results,
    /// True if the patterns of outputs match only files that the task has made or changed.
    20 keeps_only_changed: bool => Results,
    /// The jobs of `after` for which each task waits only for the task with its own number.
    21 after_each: Vec<JobId> => Results,
    /// The inputs that the rows name. Each is a tree with a folder for each `{index}`, whose only entry
    /// is the task's input. A task with an empty folder lacks that input.
    22 row_inputs: BTreeSet<String> => Results,
    /// True if `{input:NAME}` in an argument is the path of that input.
    23 fills_inputs: bool => Results,
    /// True in jobs of formats 4 and 5 whose command has `$REMUDA_PARTS`. It has no effect.
    24 reads_parts: bool => Results,
    /// The memory of a task that has exceeded `memory_bytes`, or 0 if it fails then.
    25 second_memory_bytes: u64 => Execution,
    /// The least time between two checkpoints of a task, if tasks may save any.
    26 checkpoint: Option<Duration> => Execution,
    /// The last retry with `--fresh`, or with other Python code. Tasks take no checkpoint from before it.
    27 fresh_from: Option<JobId> => Execution,
    /// In the jobs of `remuda run` of format 5: the folder inside [`WORKDIR_INPUT`] in which tasks started. Workers
    /// refuse such jobs.
    28 sent_folder: Option<Vec<u8>> => Results,
    /// For a flow's step of format 5: the file of its plan. Workers refuse such jobs.
    29 step_plan_of_format_5: Option<FileId> => Results,
    /// The owner's jobs with temporary outputs. All their readers are submitted, so each is forgotten once it and
    /// they have succeeded.
    30 releases: Vec<JobId> => Execution,
    /// The most calls that one slot runs together, or 0. Each still has its own outcome.
    31 batch_size: u32 => Execution,
    /// The wait before a task's first retry. It doubles with each further one.
    32 retry_delay: Option<Duration> => Execution,
    /// True if the worker saves checkpoints without being asked, and keeps the paths of tasks the same.
    33 autosaves: bool => Execution,
    /// True if running tasks make room for those of a higher priority.
    34 is_preemptible: bool => Execution,
    /// For a retry that keeps checkpoints in spite of a repair: their version.
    35 checkpoint_version: Option<FileId> => Results,
    /// True if values are quoted for their place in the command, and placeholders may take parts of them. A job
    /// lacks it if format 5 gives the same arguments, so that it runs during an upgrade and finds earlier results.
    36 quotes_values: bool => Results,
    /// Set if tasks see the files of the machine on which `remuda run` serves them.
    37 mirror: Option<Box<MirrorPlan>> => Results,
    /// The entries that [`WORKDIR_INPUT`] lacks, each followed by some that it holds. Those of folders end in a slash.
    /// A task that uses one fails, so no result depends on them.
    38 left_out: Vec<Vec<u8>> => Execution,
    /// For a step of a flow: the file of its [`StepPlan`](crate::flow::StepPlan).
    39 step_plan: Option<FileId> => Results,
    /// For an open job: the number of tasks with which it begins. That of its submission is only a bound. A retry
    /// is never open.
    40 first_task_count: Option<u64> => Execution,
    /// For the planner of a flow: the open jobs to which it appends tasks. They close when it ends.
    41 planned_jobs: Vec<JobId> => Execution,
    /// The jobs whose results its tasks may read, and for which it does not wait.
    42 read_jobs: Vec<JobId> => Execution,
}

/// Returns the data format that introduced a setting.
fn format_of(number: u16) -> u32 {
    match number {
        ..=12 => 2,
        13..=18 => 3,
        19..=27 => 4,
        28..=35 => 5,
        _ => 6,
    }
}

impl Options {
    /// Returns true if the input with this name is the image or the conda environment.
    #[must_use]
    pub fn is_software(&self, input: &str) -> bool {
        self.has_image && input == IMAGE_INPUT || self.has_conda && input == CONDA_INPUT
    }

    /// Returns the paths and patterns of a job in which workers replace placeholders.
    pub fn path_templates<'a>(&'a self, job: &'a JobDescription) -> impl Iterator<Item = &'a str> {
        // The `{index}` by which a task finds the file of its row is not the user's.
        let inputs = job.inputs.iter().filter(|input| !self.row_inputs.contains(&input.name));
        let of_results = self.results.iter().map(|input| &input.path);
        inputs.map(|input| &input.entry).chain(of_results).chain(&job.outputs).map(String::as_str)
    }

    /// Returns the size of memory that an attempt has.
    #[must_use]
    pub fn size_of(&self, attempt: u64) -> MemorySize {
        if self.second_memory_bytes == 0 { MemorySize::First } else { MemorySize::of(attempt) }
    }

    /// Returns the memory limit of an attempt, or 0 if it has none. `first` is the job's `memory_bytes`.
    #[must_use]
    pub fn memory_bytes(&self, first: u64, attempt: u64) -> u64 {
        match self.size_of(attempt) {
            MemorySize::First => first,
            MemorySize::Second => self.second_memory_bytes,
        }
    }

    /// Returns true if an attempt that exceeds its memory is followed by a larger one.
    #[must_use]
    pub fn may_grow(&self, attempt: u64) -> bool {
        self.second_memory_bytes > 0 && self.size_of(attempt) == MemorySize::First
    }

    /// Returns how long before its worker's planned stop a task gets SIGTERM. The stop itself leaves it
    /// [`DEFAULT_GRACE`].
    #[must_use]
    pub fn warning_time(&self) -> Duration {
        let grace = self.checkpoint.and(self.grace).unwrap_or_default();
        Duration(grace.0.saturating_sub(DEFAULT_GRACE.0))
    }

    /// Returns true if a running task may be stopped and queued again.
    #[must_use]
    pub fn may_requeue(&self) -> bool {
        self.checkpoint.is_some() || self.is_preemptible || self.is_planner()
    }

    /// Returns true if the job is a step of a flow.
    #[must_use]
    pub fn is_step(&self) -> bool {
        self.step_plan.or(self.step_plan_of_format_5).is_some()
    }

    /// Returns true if the job's task plans a flow. That takes no slot.
    #[must_use]
    pub fn is_planner(&self) -> bool {
        !self.planned_jobs.is_empty()
    }

    /// Returns the time that a worker must have left to start a task, or 0.
    #[must_use]
    pub fn needed_time(&self, time_limit: Option<Duration>) -> Duration {
        let default = time_limit.into_iter().chain(self.checkpoint.map(|it| it.times(2))).min();
        let request = self.time_request.or(default).unwrap_or_default();
        Duration(request.0.saturating_add(self.warning_time().0))
    }

    /// Returns the jobs that the job waits for or reads.
    pub fn needed_jobs(&self) -> impl Iterator<Item = JobId> {
        let awaited = self.after.iter().map(|it| it.job);
        awaited.chain(self.results.iter().map(|it| it.job)).chain(self.read_jobs.iter().copied())
    }

    /// Returns true if a job with these patterns of `--output` keeps all that its tasks leave. Beside secrets,
    /// scratch files may hold those.
    #[must_use]
    pub fn keeps_all_files(&self, outputs: &[String]) -> bool {
        outputs.is_empty() && self.secret_names().next().is_none()
    }

    /// Returns the names of all secrets that the tasks get.
    pub fn secret_names(&self) -> impl Iterator<Item = &str> {
        self.secrets.iter().map(String::as_str).chain(self.has_access.then_some(TASK_KEY))
    }
}

/// One of the two sizes of `--mem`.
///
/// In a job that has both, the lowest bit of an attempt's number says which. Every list of attempts thus
/// has their sizes: dispatches, heartbeats, outcomes and accounting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemorySize {
    #[default]
    First = 0,
    Second = 1,
}

impl MemorySize {
    /// Returns the size of an attempt of a job that has both.
    #[must_use]
    pub fn of(attempt: u64) -> MemorySize {
        if attempt & 1 == 0 { MemorySize::First } else { MemorySize::Second }
    }

    /// Returns the low half of the number of such an attempt, from its balancer's sequence number.
    #[must_use]
    pub fn mark(self, sequence: u64) -> u64 {
        sequence.min(u64::from(u32::MAX >> 1)) << 1 | self as u64
    }
}

/// The folder in which a task starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    /// An empty folder.
    #[default]
    Scratch,
    /// A copy of [`WORKDIR_INPUT`].
    Workdir,
    /// This absolute path of the worker.
    InPlace(Vec<u8>),
}

/// A job that another job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct After {
    /// The job.
    pub job: JobId,
    /// True if the job may end in any state. Otherwise every task must succeed, in the job or in
    /// its retries.
    pub is_any_end: bool,
}

/// The outputs of another job as an input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultsInput {
    /// The path under `$REMUDA_INPUTS`.
    pub name: String,
    /// The job.
    pub job: JobId,
    /// `TASK[/PATH]`, in which `{task}` and the other placeholders are replaced; empty for all
    /// tasks.
    pub path: String,
}

impl ResultsInput {
    /// Returns true if each task reads another part of the results.
    #[must_use]
    pub fn is_per_task(&self) -> bool {
        self.path.contains('{')
    }
}

/// Encoded settings, sorted by number and without duplicates, so that equal jobs have equal bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings(Vec<(u16, Vec<u8>)>);

impl Settings {
    /// Returns true if there are no settings. The description is then encoded as version 5.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the data format that introduced the newest of these settings, or 0 without any.
    #[must_use]
    pub fn format(&self) -> u32 {
        self.0.last().map_or(0, |(number, _)| format_of(*number))
    }

    /// Returns the settings that came with a data format, or later.
    #[must_use]
    pub fn since_format(mut self, format: u32) -> Settings {
        self.0.retain(|(number, _)| format_of(*number) >= format);
        self
    }

    /// Returns the encoded value of a setting.
    #[must_use]
    pub fn get(&self, number: u16) -> Option<&[u8]> {
        self.0.iter().find(|(it, _)| *it == number).map(|(_, bytes)| bytes.as_slice())
    }

    /// Adds a setting, or replaces it.
    pub fn set(&mut self, number: u16, bytes: Vec<u8>) {
        match self.0.binary_search_by_key(&number, |(it, _)| *it) {
            Ok(at) => self.0[at].1 = bytes,
            Err(at) => self.0.insert(at, (number, bytes)),
        }
    }

    pub(super) fn first(&self) -> Option<u16> {
        self.0.first().map(|(number, _)| *number)
    }

    /// Returns the first setting number that this version does not support.
    pub(super) fn unknown(&self) -> Option<u16> {
        self.0.iter().map(|(number, _)| *number).find(|number| !KNOWN.contains(number))
    }

    /// Decodes a complete tail, which must contain at least one setting.
    pub(super) fn decode(tail: &[u8]) -> Option<Settings> {
        let (settings, rest): (Settings, _) = postcard::take_from_bytes(tail).ok()?;
        let is_ordered = settings.0.is_sorted_by(|a, b| a.0 < b.0);
        (rest.is_empty() && is_ordered && !settings.is_empty()).then_some(settings)
    }
}
