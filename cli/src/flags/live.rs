//! The flags of `remuda logs` and `remuda progress`.

use clap::Args;
use remuda::flags::ClusterArgs;

/// `remuda logs`.
#[derive(Debug, Args)]
#[command(
    after_help = "Standard output of tasks goes to standard output, and standard error to standard \
                  error. The two keep no order between them: use 2>&1 in the task for that. Of standard \
                  error the first and the last 8 MiB are kept. For a job of many tasks, only \
                  finished tasks are shown."
)]
pub(crate) struct Logs {
    /// Job (UUID or unique prefix, name, or `last`), optionally with a task index, from 0
    #[arg(default_value = "last", value_name = "JOB[/TASK]")]
    pub(crate) job: String,
    /// Look at the last run of this flow, also a local one; STEP then names a job, and STEP/SAMPLE a task
    #[arg(long, value_name = "FLOW")]
    pub(crate) file: Option<std::path::PathBuf>,
    /// Keep printing until the end: output of a single task as it appears, of several tasks as each
    /// one ends
    #[arg(long, short)]
    pub(crate) follow: bool,
    /// Show the earlier attempts of a task too, up to five, each after a line with its number and end
    #[arg(long, conflicts_with = "follow")]
    pub(crate) attempts: bool,
    /// Only standard output
    #[arg(long)]
    pub(crate) stdout: bool,
    /// Show only standard error, on standard output
    #[arg(long, conflicts_with = "stdout")]
    pub(crate) stderr: bool,
    /// Begin each line with the index of its task
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Begin each line with the row or line of its task, and a tab
    #[arg(long, conflicts_with = "prefix")]
    pub(crate) tag: bool,
    /// Only the tasks that have failed
    #[arg(long, conflicts_with_all = ["follow", "attempts"])]
    pub(crate) failed: bool,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda progress`.
#[derive(Debug, Args)]
#[command(after_help = "Call this inside a task; `remuda tasks JOB --running` shows it. Writing \
                the same text to the file $REMUDA_PROGRESS also works.")]
pub(crate) struct Progress {
    /// How much is done: 40%, 0.4 or 3/7
    pub(crate) part: String,
    /// Text to show with it
    pub(crate) text: Vec<String>,
}

/// `remuda checkpoint`.
#[derive(Debug, Args)]
#[command(
    after_help = "Call this inside a task of a job with --checkpoint, whenever its files are \
                consistent. It saves the working folder, the outputs and both streams, and returns when \
                that is recorded. Within the job's interval it returns at once, unless the task is about \
                to be stopped."
)]
pub(crate) struct Checkpoint {
    /// Save even if the interval has not passed
    #[arg(long)]
    pub(crate) now: bool,
}
