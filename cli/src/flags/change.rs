//! The flags of the commands that change a submitted job.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use remuda::Limits;
use remuda::flags::OutputArgs;
use remuda::flags::local_path;
use remuda::view::Cause;
use terminal::quantity::number;

const REPAIR: &str = "Repair";

/// `remuda hold` and `remuda release`.
#[derive(Debug, Args)]
pub(crate) struct ChangeJob {
    /// Job: UUID or unique UUID prefix, name, or `last`
    pub(crate) job: String,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda forget`.
#[derive(Debug, Args)]
#[command(
    after_help = "A finished job without a name is forgotten after 7 days; a named one stays. Each \
                  owner keeps the newest 10,000 of each kind. The job's outputs are deleted within \
                  days, unless a name refers to them: remuda put job:JOB NAME."
)]
pub(crate) struct Forget {
    /// Job: UUID or unique UUID prefix, name, or `last`
    #[arg(required_unless_present_any = ["all", "file", "older_than", "keep"])]
    pub(crate) job: Option<String>,
    /// Forget all your jobs that have ended, also the named ones, with their results
    #[arg(long, conflicts_with = "job")]
    pub(crate) all: bool,
    /// Forget your jobs that ended longer ago than this, such as 30d; with JOB, only those of that name
    #[arg(long, value_name = "DURATION", value_parser = node::units::duration, conflicts_with = "file")]
    pub(crate) older_than: Option<proto::time::Duration>,
    /// Forget your jobs that are older than the newest COUNT done ones of their name; with JOB, only
    /// those of that name
    #[arg(long, value_name = "COUNT", value_parser = number(1..=u32::MAX, ""), conflicts_with = "file")]
    pub(crate) keep: Option<u32>,
    /// With --all, --older-than or --keep: only list the jobs
    #[arg(long, conflicts_with = "file")]
    pub(crate) dry_run: bool,
    /// Forget all runs of this flow
    #[arg(long, value_name = "FILE", conflicts_with_all = ["job", "all"])]
    pub(crate) file: Option<PathBuf>,
    /// With --file, keep the last run
    #[arg(long, requires = "file", conflicts_with_all = ["job", "all"])]
    pub(crate) older: bool,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda priority`.
#[derive(Debug, Args)]
pub(crate) struct Priority {
    /// Job: UUID or unique UUID prefix, name, or `last`
    pub(crate) job: String,
    /// New priority; jobs with a higher priority start first. Jobs start with 0 unless `submit
    /// --priority` sets another
    #[arg(value_name = "N", allow_negative_numbers = true)]
    #[arg(value_parser = number(i32::MIN..=i32::MAX, "the default is 0; a higher priority starts first"))]
    pub(crate) priority: i32,
    /// In a closed cluster, put the job before or after those of all owners; needs an admin.
    /// Otherwise a priority there counts only among the jobs of one owner
    #[arg(long)]
    pub(crate) across_owners: bool,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda update`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true))]
pub(crate) struct Update {
    /// Job: UUID or unique UUID prefix, name, or `last`
    pub(crate) job: String,
    /// New time limit of each attempt, such as 12h; for running tasks it counts from their start
    #[arg(long, group = "what", value_name = "DURATION", value_parser = node::units::duration)]
    pub(crate) time_limit: Option<proto::time::Duration>,
    /// Let the running tasks save a checkpoint, and queue them again; that costs no attempt
    #[arg(long, group = "what")]
    pub(crate) requeue: bool,
    /// With --requeue, only these tasks, such as 3 or 0-9,20
    #[arg(long, value_name = "TASKS", requires = "requeue")]
    pub(crate) tasks: Option<String>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda retry`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  remuda retry fit --failed --mem 8G
  remuda retry fit --failed -- ./fit.sh {sample}

The done tasks stay. The others run in a new job, with the stored program, inputs, variables and limits \
of the last retry, unless you change them. The name still means all tasks under their first numbers, and \
jobs that wait for it start when all are done. The printed UUID, `last` and --wait mean only the retried tasks.")]
#[command(group = clap::ArgGroup::new("which").required(true).multiple(true))]
pub(crate) struct Retry {
    /// Job: UUID or unique UUID prefix, name, or `last`
    #[arg(required_unless_present = "command")]
    pub(crate) job: Option<String>,
    /// Retry the failed tasks
    #[arg(long, group = "which")]
    pub(crate) failed: bool,
    /// Retry the cancelled tasks
    #[arg(long, group = "which")]
    pub(crate) cancelled: bool,
    /// Only the tasks that ended for this reason, such as memory_limit or time_limit
    #[arg(long, value_parser = cause)]
    pub(crate) cause: Option<Cause>,
    /// Only the tasks whose program ended with this exit code; -9 stands for signal 9
    #[arg(long, value_name = "CODE", allow_negative_numbers = true)]
    pub(crate) exit_code: Option<i32>,
    /// Start from nothing, and not from the tasks' checkpoints
    #[arg(long)]
    pub(crate) fresh: bool,
    /// Go on from the checkpoints, although the program, arguments or variables change
    #[arg(long, conflicts_with_all = ["fresh", "workdir"])]
    pub(crate) keep_checkpoints: bool,
    /// Name of the new job [default: name of the old job]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Wait for the job to finish, like `remuda wait`
    #[arg(long)]
    pub(crate) wait: bool,
    #[command(flatten)]
    pub(crate) limits: Limits,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
    /// Add or change a variable; without =VALUE, to its value here [repeatable]
    #[arg(long = "env", value_name = "NAME[=VALUE]", help_heading = REPAIR)]
    pub(crate) environment: Vec<OsString>,
    /// Start each task in a copy of this folder as it is now
    #[arg(long, value_name = "DIR", value_parser = local_path(), help_heading = REPAIR)]
    pub(crate) workdir: Option<PathBuf>,
    /// Also send this hidden entry or key, by its path in that folder [repeatable]
    #[arg(long, value_name = "PATH", requires = "workdir", help_heading = REPAIR)]
    pub(crate) include: Vec<PathBuf>,
    /// Run this script (- for standard input); all its arguments follow --
    #[arg(long, value_name = "FILE", value_parser = local_path(), help_heading = REPAIR)]
    pub(crate) script: Option<PathBuf>,
    /// The repaired program and all its arguments [default: the stored ones]
    #[arg(last = true, value_name = "PROGRAM")]
    pub(crate) command: Vec<OsString>,
}

fn cause(text: &str) -> Result<Cause, String> {
    let names = || Cause::ALL.iter().map(|it| it.name()).collect::<Vec<_>>().join(", ");
    let found = Cause::ALL.iter().find(|it| it.name() == text);
    found.copied().ok_or_else(|| format!("expected one of {}", names()))
}
