//! The flags of `remuda pool`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use proto::time::Duration;
use remuda::flags::{ClusterArgs, OutputArgs};
use terminal::quantity::{bytes, duration, number};

/// `remuda pool`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(after_help = "Runs until it is stopped, and then cancels the allocations that still \
                        queue. Workers leave by themselves when they are idle.")]
pub struct Pool {
    #[command(subcommand)]
    pub command: Option<PoolCommand>,
    /// slurm, pbs, kubernetes, or the path of a script such as ./cloud.sh
    #[arg(required = true)]
    pub provider: Option<String>,
    /// Most allocations; each has one worker
    #[arg(long, required = true, value_name = "N", value_parser = number(1u32..=19_000, ""))]
    pub max: Option<u32>,
    /// CPUs of each worker
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = number(1u32..=4096, "default: 1"))]
    pub cpus: u32,
    /// Memory of each worker, such as 120G [default: the provider's]
    #[arg(long, value_name = "BYTES", value_parser = bytes)]
    pub mem: Option<u64>,
    /// Lifetime of each allocation, such as 4h [default: the provider's]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub time: Option<Duration>,
    /// A resource of each worker, such as gpu=2, or a label, such as a100; may be repeated
    #[arg(long, value_name = "NAME[=N]", value_parser = resource)]
    pub resource: Vec<(String, Option<u64>)>,
    /// Most allocations whose worker has not joined yet
    #[arg(long, value_name = "N", default_value_t = 4)]
    #[arg(value_parser = number(1u32..=19_000, "default: 4"))]
    pub backlog: u32,
    /// A worker leaves after this long without a task
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration)]
    pub idle_timeout: Duration,
    /// Cancel an allocation that has run this long without its worker joining
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    pub join_timeout: Duration,
    /// Give up one call of the provider, such as sbatch, after this long
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration)]
    pub call_timeout: Duration,
    /// Name of the pool; a second pool of one name waits for the first [default: the provider]
    #[arg(long)]
    pub name: Option<String>,
    /// File with an invitation for workers, which then run everybody's tasks [default: they use your
    /// key from a shared home folder, and run only your tasks]
    #[arg(long, value_name = "FILE")]
    pub invitation: Option<PathBuf>,
    /// The remuda program on the workers [default: the path of this one; remuda for kubernetes]
    #[arg(long, value_name = "PATH")]
    pub program: Option<String>,
    /// Print a line when ready; when this process ends, cancel all allocations and end
    #[arg(long, value_name = "PID", hide = true)]
    pub parent: Option<u32>,
    #[command(flatten)]
    pub cluster_args: ClusterArgs,
    /// Further arguments for sbatch, qsub, kubectl or the script
    #[arg(last = true, value_name = "ARGUMENT")]
    pub arguments: Vec<String>,
}

/// The subcommands of `remuda pool`.
#[derive(Debug, Subcommand)]
pub enum PoolCommand {
    /// List the pools, with what they wait for
    List(OutputArgs),
    /// Print the script of a provider, to adapt it
    Show {
        /// The provider
        #[arg(value_parser = ["slurm", "pbs", "kubernetes"])]
        provider: String,
    },
}

/// Parses a resource. A label has no amount.
fn resource(text: &str) -> Result<(String, Option<u64>), String> {
    let (name, amount) = terminal::quantity::resource(text)?;
    if !proto::description::is_resource_name(&name) {
        return Err("a name has letters, digits and - _ . /".into());
    }
    let has_amount = text.contains('=') || name == "gpu";
    Ok((name, has_amount.then_some(amount)))
}
