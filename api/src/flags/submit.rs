//! The flags of `remuda submit`. Those of plain options come from `options/declarations.rs`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, FromArgMatches};
use node::units::number;
use proto::ids::JobId;

use super::common::{OutputArgs, local_path};
use crate::options::{FILES, ORDER, Settings, TASKS};

const GENERAL: &str = "Options";

const EXAMPLES: &str = "\
Examples:
  remuda submit --array 1-100 --wait -- ./simulate.sh {index}
  remuda submit --name align --table samples.csv --workdir . --output '{sample}.bam' -- ./align.sh {sample}
  remuda submit --each-file 'in/*.png' --get 'out/{stem}.jpg' -- convert {file} {stem}.jpg
  remuda submit --name count --table samples.csv --input reads={fastq} --reuse=rows -- wc -l {input:reads}
  remuda submit --input parts=job:align --wait -- sh -c 'cd \"$REMUDA_INPUTS\"/parts; xargs -I% cat %/stdout <\"$REMUDA_PARTS\"/parts'
  remuda submit -- 'seq {} >numbers' ::: 10 100
  remuda logs align; remuda get job:align results

Each task starts in an empty folder on a worker, with an empty standard input. It sees no file of this \
machine unless you use --workdir, --input or --in-place. Remuda keeps its output and the files that it \
writes; with --output, only the matching ones and those in $REMUDA_OUTPUTS.

A program such as ./x or dir/x is uploaded. An absolute path or a bare name must exist on the workers. A \
script may set flags in lines such as `#REMUDA --cpus 4` before its first command; the command line wins.

In arguments, --output and the path of an input, {index} is the task's number (0 without --array), {line} its \
line, {COLUMN} its field of the table, and {} its item after :::. Inside sh -c, values are quoted.";

/// `remuda submit`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Submit {
    /// A name for the job; a named job is kept until you forget it
    #[arg(long)]
    pub(super) name: Option<String>,
    /// Wait for the job to finish, as `remuda wait` does
    #[arg(long)]
    pub wait: bool,
    /// Check everything and print the job; store and submit nothing
    #[arg(long, conflicts_with = "wait")]
    pub dry_run: bool,
    /// Submit nothing if an equal job is done, runs or waits; print that job's UUID. With =tasks, run
    /// only the tasks that no earlier job of this name has done; with =rows, rows may also move
    #[arg(long, value_name = "WHAT", num_args = 0..=1, default_missing_value = "job")]
    #[arg(value_parser = ["job", "tasks", "rows"], conflicts_with = "job")]
    pub(super) reuse: Option<String>,
    /// Keep each task's file for a path such as results/{sample}.bam, wait, and fetch it as
    /// `remuda get --as` does [repeatable]
    #[arg(long, value_name = "[OUTPUT=]PATH", conflicts_with = "file")]
    pub(super) get: Vec<OsString>,
    /// Submit the flow in a TOML file, which begins with flow = "NAME". In another file (- for standard
    /// input), each [[job]] has these flags as keys, and `command`
    #[arg(long, value_name = "FILE", value_parser = local_path(), conflicts_with_all = ["script", "command", "name", "job", "noop"])]
    pub(super) file: Option<PathBuf>,
    #[command(flatten)]
    pub flow: FlowArgs,
    /// The job's UUID; submitting the same job under it again is harmless [default: a new one]
    #[arg(long, value_name = "UUID")]
    pub(super) job: Option<JobId>,
    #[command(flatten)]
    pub listing: OutputArgs,

    /// Task numbers: 0-99, 0-99:10 or 1,3,7; a final %4 is --at-most 4. With a list or table, only
    /// these lines, from 0 [default: one task]
    #[arg(long, value_name = "NUMBERS", allow_hyphen_values = true, help_heading = TASKS)]
    pub(super) array: Option<String>,
    /// One task for each line of this file (- for standard input); `find -print0` works too
    #[arg(long, value_name = "FILE", value_parser = local_path(), help_heading = TASKS)]
    pub(super) each_line: Option<PathBuf>,
    /// One task for each row of this CSV or TSV file (- for standard input); its header names the
    /// columns
    #[arg(long, value_name = "FILE", conflicts_with = "each_line", value_parser = local_path(), help_heading = TASKS)]
    pub(super) table: Option<PathBuf>,
    /// One task for each file that matches a pattern, such as 'in/*.{png,jpg}'. {file} is its copy on the
    /// worker; for in/a.png, {path} is that text, {dir} is in, {name} is a.png, and {stem} is a [repeatable]
    #[arg(long, value_name = "PATTERN", num_args = 1.., conflicts_with_all = ["each_line", "table"], help_heading = TASKS)]
    pub(super) each_file: Vec<String>,
    /// One task for each combination of values, such as lr=0.1,0.01, seed=1..5 or n=0..90:10; {NAME} is the task's
    /// value [repeatable]
    #[arg(long, value_name = "NAME=VALUES", conflicts_with_all = ["each_line", "table"], help_heading = TASKS)]
    pub(super) param: Vec<OsString>,
    /// Set a variable for tasks; without =VALUE, to its value here [repeatable]
    #[arg(long = "env", value_name = "NAME[=VALUE]", help_heading = TASKS)]
    pub(super) environment: Vec<OsString>,
    /// Run tasks in a container image: docker://NAME, an archive, a .sif, a folder or name:NAME
    #[arg(long, help_heading = TASKS)]
    pub(super) image: Option<PathBuf>,
    /// Run tasks in a conda environment: its file, or name:NAME
    #[arg(long, value_name = "FILE", value_parser = local_path(), help_heading = TASKS)]
    pub(super) conda: Option<PathBuf>,

    /// Start each task in its own copy of this folder; the command is what you would type there
    #[arg(long, value_name = "DIR", value_parser = local_path(), help_heading = FILES)]
    pub(super) workdir: Option<PathBuf>,
    /// Also send this hidden entry or key, by its path in the folder of --workdir [repeatable]
    #[arg(long, value_name = "PATH", help_heading = FILES)]
    pub(super) include: Vec<PathBuf>,
    /// Start tasks in the current folder itself, on workers that share it. With --each-file, {path} is
    /// the file there, and {file} an uploaded copy
    #[arg(long, conflicts_with = "workdir", help_heading = FILES)]
    pub(super) in_place: bool,
    /// Give tasks a file or folder as $REMUDA_INPUTS/NAME. VALUE is a local path, an s3:// or
    /// https:// URL, name:N[/PATH], file:UUID[/PATH], or job:JOB[/{task}[/PATH]], which waits for
    /// that job. With {COLUMN}, each row names its own file or URL. NAME defaults to the last part of
    /// VALUE [repeatable]
    #[arg(long = "input", value_name = "[NAME=]VALUE", help_heading = FILES)]
    pub(super) inputs: Vec<OsString>,
    /// The standard input of tasks: a local file, a URL, name:N, file:UUID, or - for this command's own
    #[arg(long, value_name = "FILE", help_heading = FILES)]
    pub(super) stdin: Option<OsString>,
    /// Run this script (- for standard input), which begins with #!; its arguments follow --
    #[arg(long, value_name = "FILE", value_parser = local_path(), help_heading = FILES)]
    pub(super) script: Option<PathBuf>,
    /// Upload the program even if it is a bare name or an absolute path
    #[arg(long, help_heading = FILES)]
    pub(super) upload: bool,
    /// Keep links that lead out of an uploaded folder, instead of uploading their targets
    #[arg(long, help_heading = FILES)]
    pub(super) keep_links: bool,

    /// Start only when every task of this job is done, also by `remuda retry` [repeatable]
    #[arg(long, value_name = "JOB", help_heading = ORDER)]
    pub(super) after: Vec<String>,
    /// Start only when this job has ended, in any way [repeatable]
    #[arg(long, value_name = "JOB", help_heading = ORDER)]
    pub(super) after_any: Vec<String>,
    /// Take the tasks and rows of this job, and start each task when its own one there is done
    /// [repeatable]
    #[arg(long, value_name = "JOB", help_heading = ORDER)]
    pub(super) after_each: Vec<String>,

    #[command(flatten)]
    pub(super) settings: Settings,

    /// Run tasks that do nothing, for benchmarks; the seed decides their outcomes
    #[arg(long, value_name = "SEED", num_args = 0..=1, default_missing_value = "0", help_heading = GENERAL)]
    #[arg(value_parser = number(0..=u64::MAX, "default: 0"))]
    #[arg(conflicts_with_all = ["script", "upload", "command"])]
    pub(super) noop: Option<u64>,
    /// Shortest duration of a noop task in microseconds
    #[arg(long, value_name = "US", default_value_t = 0, hide = true, requires = "noop")]
    #[arg(value_parser = number(0..=u64::MAX, "microseconds"))]
    pub(super) noop_shortest: u64,
    /// Longest duration of a noop task in microseconds
    #[arg(long, value_name = "US", default_value_t = 0, hide = true, requires = "noop")]
    #[arg(value_parser = number(0..=u64::MAX, "microseconds"))]
    pub(super) noop_longest: u64,
    /// Noop tasks of a million that fail
    #[arg(long, value_name = "N", default_value_t = 0, hide = true, requires = "noop")]
    #[arg(value_parser = number(0..=u32::MAX, ""))]
    pub(super) noop_failed: u32,
    /// Bytes that a noop task prints
    #[arg(long, value_name = "N", default_value_t = 0, hide = true, requires = "noop")]
    #[arg(value_parser = number(0..=u32::MAX, ""))]
    pub(super) noop_printed: u32,
    /// The program and its arguments
    #[arg(last = true, value_name = "PROGRAM")]
    pub(super) command: Vec<OsString>,
}

/// The flags for the file of a flow.
#[derive(Clone, Debug, Args)]
pub struct FlowArgs {
    /// Give a variable of the flow another value [repeatable]
    #[arg(long, value_name = "NAME=VALUE", requires = "file", value_parser = assignment)]
    pub set: Vec<(String, String)>,
    /// Read variables of the flow from this TOML file; --set wins [repeatable]
    #[arg(long, value_name = "FILE", requires = "file", value_parser = local_path())]
    pub vars: Vec<PathBuf>,
    /// Run a step of the flow again, or the rows with a value or COLUMN=VALUE [repeatable]
    #[arg(long, value_name = "STEP|VALUE", requires = "file")]
    pub fresh: Vec<String>,
    /// Keep earlier results after a harmless change of code, programs or variables; in a flow, perhaps only
    /// those of this step [repeatable]
    #[arg(long, value_name = "STEP", num_args = 0..=1, default_missing_value = "")]
    pub accept: Vec<String>,
    /// Run only this step of the flow, and those that it needs [repeatable]
    #[arg(long, value_name = "STEP", requires = "file")]
    pub until: Vec<String>,
    /// Print the steps of the flow for Graphviz's `dot`, and run nothing
    #[arg(long, requires = "file")]
    pub graph: bool,
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.into(), value.into())).ok_or("write NAME=VALUE")
}

impl Submit {
    /// Parses words as the flags of `remuda submit`. The error is a single line.
    pub(crate) fn parse(words: Vec<OsString>) -> Result<Submit, String> {
        let command = clap::Command::new("submit").no_binary_name(true).disable_help_flag(true);
        let parsed = Submit::augment_args(command).try_get_matches_from(words);
        parsed.and_then(|it| Submit::from_arg_matches(&it)).map_err(|error| {
            let text = error.render().to_string();
            let lines = text
                .lines()
                .map(str::trim)
                .take_while(|it| !it.starts_with("Usage:") && !it.starts_with("For more"));
            let lines: Vec<&str> =
                lines.filter(|it| !it.is_empty() && !it.contains("use '-- ")).collect();
            lines.join(" ").trim_start_matches("error: ").to_owned()
        })
    }
}
