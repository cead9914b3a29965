//! The flags of `remuda explain` and `remuda accounting`.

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
    /// Job: UUID or unique UUID prefix, name, or `last`
    pub(crate) job: String,
    /// Index of one task, from 0 [default: the whole job]
    #[arg(value_parser = number(0..=TASKS_PER_JOB - 1, "default: the job as a whole"))]
    pub(crate) task: Option<u64>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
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
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}
