//! The flags of `remuda submit`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser};
use proto::ids::JobId;
use proto::limits::{REPLICAS, TASKS_PER_JOB};
use proto::time::Duration;
use terminal::flags::OutputArgs;
use terminal::quantity::{self, number};

const TASKS: &str = "Tasks";
const FILES: &str = "Program and files";
const ORDER: &str = "Order and failures";
const GENERAL: &str = "Options";

const EXAMPLES: &str = "\
Examples:
  remuda submit --array 1-100 --wait -- ./simulate.sh {index}
  remuda submit --name align --table samples.csv --workdir . --output '{sample}.bam' -- ./align.sh {sample}
  remuda submit --input parts=job:align --wait -- sh -c 'cd \"$REMUDA_INPUTS\"/parts; xargs -I% cat %/stdout <\"$REMUDA_PARTS\"/parts'
  remuda logs align; remuda get job:align results

Each task starts in an empty folder on a worker, with an empty standard input. It sees no file of this \
machine unless you use --workdir, --input or --in-place. Remuda keeps its output, the files that it writes \
to $REMUDA_OUTPUTS, and those that match --output.

A program such as ./x or dir/x is uploaded. An absolute path or a bare name must exist on the workers. A \
script may set flags in lines such as `#REMUDA --cpus 4` before its first command; the command line wins.

In arguments, --output and the path of an input, {index} is the task's number (0 without --array), {line} its \
line, and {COLUMN} its field of the table. Inside shell or Python code, use $REMUDA_INDEX and $REMUDA_LINE.";

/// `remuda submit`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Submit {
    /// A name for the job; a named job is kept until you forget it
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Wait for the job to finish, as `remuda wait` does
    #[arg(long)]
    pub(crate) wait: bool,
    /// Check everything and print the job; store and submit nothing
    #[arg(long, conflicts_with = "wait")]
    pub(crate) dry_run: bool,
    /// Submit nothing if an equal job is done, runs or waits; print that job's UUID
    #[arg(long, conflicts_with = "job")]
    pub(crate) reuse: bool,
    /// Submit the jobs of a TOML file (- for standard input): each [[job]] has these flags as keys,
    /// and `command`
    #[arg(long, value_name = "FILE", value_parser = local_path(), conflicts_with_all = ["script", "command", "name", "job", "noop"])]
    pub(crate) file: Option<PathBuf>,
    /// The job's UUID; submitting the same job under it again is harmless [default: a new one]
    #[arg(long, value_name = "UUID")]
    pub(crate) job: Option<JobId>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,

    /// Task numbers: 0-99, 0-99:10 or 1,3,7; a final %4 is --at-most 4. With a list or table, only
    /// these lines, from 0 [default: one task]
    #[arg(long, value_name = "NUMBERS", allow_hyphen_values = true, help_heading = TASKS)]
    pub(crate) array: Option<String>,
    /// One task for each line of this file (- for standard input); `find -print0` works too
    #[arg(long, value_name = "FILE", value_parser = local_path(), help_heading = TASKS)]
    pub(crate) each_line: Option<PathBuf>,
    /// One task for each row of this CSV or TSV file (- for standard input); its header names the
    /// columns
    #[arg(long, value_name = "FILE", conflicts_with = "each_line", value_parser = local_path(), help_heading = TASKS)]
    pub(crate) table: Option<PathBuf>,
    /// Set a variable for tasks; without =VALUE, to its value here [repeatable]
    #[arg(long = "env", value_name = "NAME[=VALUE]", help_heading = TASKS)]
    pub(crate) environment: Vec<OsString>,
    /// Give tasks this secret as a variable; see `remuda secret` [repeatable]
    #[arg(long = "secret", value_name = "NAME", help_heading = TASKS)]
    pub(crate) secrets: Vec<String>,
    /// Let tasks use a closed cluster in your name, for example to submit jobs
    #[arg(long, help_heading = TASKS)]
    pub(crate) access: bool,
    /// Run tasks in a container image: docker://NAME, an archive, a .sif, a folder or name:NAME
    #[arg(long, help_heading = TASKS)]
    pub(crate) image: Option<PathBuf>,
    /// Run tasks in a conda environment: its file, or name:NAME
    #[arg(long, value_name = "FILE", value_parser = local_path(), help_heading = TASKS)]
    pub(crate) conda: Option<PathBuf>,

    /// Start each task in its own copy of this folder; the command is what you would type there
    #[arg(long, value_name = "DIR", value_parser = local_path(), help_heading = FILES)]
    pub(crate) workdir: Option<PathBuf>,
    /// Start tasks in the current folder itself, on workers that share it; the folder is not uploaded
    #[arg(long, conflicts_with = "workdir", help_heading = FILES)]
    pub(crate) in_place: bool,
    /// Give tasks a file or folder as $REMUDA_INPUTS/NAME. VALUE is a local path, an s3:// or
    /// https:// URL, name:N[/PATH], file:UUID[/PATH], or job:JOB[/{task}[/PATH]], which waits for
    /// that job. NAME defaults to the last part of VALUE [repeatable]
    #[arg(long = "input", value_name = "[NAME=]VALUE", help_heading = FILES)]
    pub(crate) inputs: Vec<OsString>,
    /// The standard input of tasks: a local file, a URL, name:N, file:UUID, or - for this command's own
    #[arg(long, value_name = "FILE", help_heading = FILES)]
    pub(crate) stdin: Option<OsString>,
    /// Also keep the files in the task's working folder that match this pattern [repeatable]
    #[arg(long = "output", value_name = "GLOB", help_heading = FILES)]
    pub(crate) outputs: Vec<String>,
    /// Let --output keep only the files that the task has made or changed
    #[arg(long, help_heading = FILES)]
    pub(crate) only_changed: bool,
    /// Run this script (- for standard input), which begins with #!; its arguments follow --
    #[arg(long, value_name = "FILE", value_parser = local_path(), help_heading = FILES)]
    pub(crate) script: Option<PathBuf>,
    /// Upload the program even if it is a bare name or an absolute path
    #[arg(long, help_heading = FILES)]
    pub(crate) upload: bool,
    /// Keep links that lead out of an uploaded folder, instead of uploading their targets
    #[arg(long, help_heading = FILES)]
    pub(crate) keep_links: bool,
    /// Let each task change its inputs; the changes are private and end with the task
    #[arg(long, help_heading = FILES)]
    pub(crate) writable_inputs: bool,
    /// Keep each task's working folder on its worker
    #[arg(long, help_heading = FILES)]
    pub(crate) keep_scratch: bool,
    /// Number of storage nodes that keep a copy of the uploads and outputs [default: the cluster's]
    #[arg(long, value_name = "N", help_heading = FILES)]
    #[arg(value_parser = number(1..=REPLICAS as u8, "default: the cluster's"))]
    pub(crate) replicas: Option<u8>,
    /// A register that tasks use; they prefer a machine with a copy of it [repeatable]
    #[arg(long = "register", value_name = "ADDR", value_parser = quantity::register, help_heading = FILES)]
    pub(crate) registers: Vec<u64>,

    /// Start only when every task of this job is done, also by `remuda retry` [repeatable]
    #[arg(long, value_name = "JOB", help_heading = ORDER)]
    pub(crate) after: Vec<String>,
    /// Start only when this job has ended, in any way [repeatable]
    #[arg(long, value_name = "JOB", help_heading = ORDER)]
    pub(crate) after_any: Vec<String>,
    /// Start no task before `remuda release`
    #[arg(long, help_heading = ORDER)]
    pub(crate) hold: bool,
    /// Jobs with a higher priority start first [default: 0]
    #[arg(long, value_name = "N", allow_negative_numbers = true, help_heading = ORDER)]
    #[arg(value_parser = number(i32::MIN..=i32::MAX, "default: 0; higher starts first"))]
    pub(crate) priority: Option<i32>,
    /// Stop the job when more than N tasks have failed [default: never]
    #[arg(long, value_name = "N", value_parser = number(0..=TASKS_PER_JOB, "default: never"), help_heading = ORDER)]
    pub(crate) max_fails: Option<u64>,
    /// Fail a task after its worker has died N times while running it [default: 5]
    #[arg(long, value_name = "N", value_parser = number(0..=u32::MAX, "default: 5"), help_heading = ORDER)]
    pub(crate) max_crashes: Option<u32>,

    #[command(flatten)]
    pub(crate) limits: Limits,

    /// Run tasks that do nothing, for benchmarks; the seed decides their outcomes
    #[arg(long, value_name = "SEED", num_args = 0..=1, default_missing_value = "0", help_heading = GENERAL)]
    #[arg(value_parser = number(0..=u64::MAX, "default: 0"))]
    #[arg(conflicts_with_all = ["script", "upload", "command"])]
    pub(crate) noop: Option<u64>,
    /// Shortest duration of a noop task in microseconds
    #[arg(long, value_name = "US", default_value_t = 0, hide = true, requires = "noop")]
    #[arg(value_parser = number(0..=u64::MAX, "microseconds"))]
    pub(crate) noop_shortest: u64,
    /// Longest duration of a noop task in microseconds
    #[arg(long, value_name = "US", default_value_t = 0, hide = true, requires = "noop")]
    #[arg(value_parser = number(0..=u64::MAX, "microseconds"))]
    pub(crate) noop_longest: u64,
    /// Noop tasks of a million that fail
    #[arg(long, value_name = "N", default_value_t = 0, hide = true, requires = "noop")]
    #[arg(value_parser = number(0..=u32::MAX, ""))]
    pub(crate) noop_failed: u32,
    /// Bytes that a noop task prints
    #[arg(long, value_name = "N", default_value_t = 0, hide = true, requires = "noop")]
    #[arg(value_parser = number(0..=u32::MAX, ""))]
    pub(crate) noop_printed: u32,
    /// The program and its arguments
    #[arg(last = true, value_name = "PROGRAM")]
    pub(crate) command: Vec<OsString>,
}

/// The resources and limits of a task, for `submit` and `retry`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Limits {
    /// CPUs for each task; with `all`, a task is alone on its worker [default: 1]
    #[arg(long, value_name = "N", value_parser = quantity::cpu_milli, help_heading = LIMITS)]
    pub(crate) cpus: Option<u32>,
    /// Memory limit of a task, such as 512M or 4G; a task that exceeds it is killed [default: none]
    #[arg(long, value_name = "SIZE", value_parser = quantity::bytes, help_heading = LIMITS)]
    pub(crate) mem: Option<u64>,
    /// A GPU, amount or label that a task needs, such as gpu=1 or a100 [repeatable]
    #[arg(long = "resource", value_name = "NAME[=N]", value_parser = quantity::resource, help_heading = LIMITS)]
    pub(crate) resources: Vec<(String, u64)>,
    /// Time limit of each attempt, such as 90s or 1h30m [default: none]
    #[arg(long, value_name = "DURATION", value_parser = quantity::duration, help_heading = LIMITS)]
    pub(crate) time_limit: Option<Duration>,
    /// Start a task only on a worker that has this much time left [default: the time limit]
    #[arg(long, value_name = "DURATION", value_parser = quantity::duration, help_heading = LIMITS)]
    pub(crate) time_request: Option<Duration>,
    /// Time between SIGTERM and SIGKILL at the time limit or a cancellation [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = quantity::duration_or_zero, help_heading = LIMITS)]
    pub(crate) grace: Option<Duration>,
    /// Run at most N tasks at once: of this job, or of all jobs that use this NAME [repeatable]
    #[arg(long, value_name = "[NAME=]N", value_parser = quantity::limit, help_heading = LIMITS)]
    pub(crate) at_most: Vec<(String, u64)>,
    /// Run a failed task again up to N times [default: 0]
    #[arg(long, value_name = "N", value_parser = number(0..=u32::MAX, "default: 0"), help_heading = LIMITS)]
    pub(crate) retries: Option<u32>,
    /// Start a second attempt of a task that has run N times as long as the median; the first outcome counts [default: 0, never]
    #[arg(long, value_name = "N", value_parser = number(0..=u32::MAX, "such as 3"), help_heading = LIMITS)]
    pub(crate) duplicate_after: Option<u32>,
}

const LIMITS: &str = "Resources and limits";

/// Parses a path that this machine reads, which a user might take for an input.
pub(super) fn local_path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| {
        match node::text::is_url(path.as_os_str().as_encoded_bytes()) {
            true => Err("this takes no URL; fetch a copy: remuda get $(remuda put URL) PATH"),
            false => Ok(path),
        }
    })
}
