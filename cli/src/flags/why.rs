//! The flags of `remuda explain`, `remuda debug` and `remuda accounting`.

use std::path::PathBuf;

use clap::Args;
use proto::limits::TASKS_PER_JOB;
use remuda::flags::{ClusterArgs, OutputArgs};
use terminal::quantity::number;

/// `remuda explain`.
#[derive(Debug, Args)]
#[command(after_help = "Asks the masters, the job's balancers and the workers that hold its \
                tasks. The most important reason comes first. Nodes that do not respond \
                are listed.")]
pub(crate) struct Explain {
    /// Job: UUID or unique UUID prefix, name, or `last`; with --file also a fetched file, for its origin
    #[arg(default_value = "last")]
    pub(crate) job: String,
    /// Index of one task, from 0 [default: the whole job]
    #[arg(value_parser = number(0..=TASKS_PER_JOB - 1, "default: the job as a whole"))]
    pub(crate) task: Option<u64>,
    /// Look at the last run of this flow, also a local one; STEP then names a job, and STEP/SAMPLE a task
    #[arg(long, value_name = "FLOW")]
    pub(crate) file: Option<std::path::PathBuf>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda debug`.
#[derive(Debug, Args)]
#[command(
    after_help = "The task gets its folder, inputs, variables and image, as on a worker. Nothing \
                is recorded in the cluster. The exit code is that of the shell or of the task."
)]
pub(crate) struct DebugTask {
    /// A job, and the index of one of its tasks from 0, as in align/17
    #[arg(value_name = "JOB/TASK")]
    pub(crate) task: String,
    /// Run the task's command instead of a shell
    #[arg(long)]
    pub(crate) run: bool,
    /// Rebuild it in this new or empty folder, and keep its files there [default: a temporary one]
    #[arg(long, value_name = "FOLDER")]
    pub(crate) dir: Option<PathBuf>,
    /// Start from nothing, and not from the task's checkpoint
    #[arg(long)]
    pub(crate) fresh: bool,
    /// Allow a job of another owner; its code runs as you, beside your key
    #[arg(long)]
    pub(crate) trust_owner: bool,
    /// Look at the last run of this flow, also a local one; STEP then names a job, and STEP/SAMPLE a task
    #[arg(long, value_name = "FLOW")]
    pub(crate) file: Option<std::path::PathBuf>,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda accounting`.
#[derive(Debug, Args)]
#[command(after_help = "CPU and wall time are those of the attempt that counts. Percentiles are \
                accurate to 1 %. The figures of a task may arrive two seconds after its \
                outcome; if the worker dies before that, they are lost.")]
pub(crate) struct Accounting {
    /// Job: UUID or unique UUID prefix, name, or `last`
    #[arg(default_value = "last")]
    pub(crate) job: String,
    /// Print CSV with a header line; times are in microseconds
    #[arg(long, conflicts_with = "json")]
    pub(crate) csv: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Look at the last run of this flow, also a local one; STEP then names a job, and STEP/SAMPLE a task
    #[arg(long, value_name = "FLOW")]
    pub(crate) file: Option<std::path::PathBuf>,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}
