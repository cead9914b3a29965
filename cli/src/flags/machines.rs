//! The flags of `remuda nodes`, `remuda health` and `remuda doctor`.

use clap::{Args, Subcommand};
use remuda::flags::{ClusterArgs, OutputArgs};

/// `remuda nodes`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Nodes {
    #[command(subcommand)]
    pub(crate) command: Option<NodesCommand>,
    /// Keep printing state changes and alerts of the nodes until interrupted
    #[arg(long)]
    pub(crate) follow: bool,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// The subcommands of `remuda nodes`.
#[derive(Debug, Subcommand)]
pub(crate) enum NodesCommand {
    /// Let workers finish their tasks and start no others, also after a restart
    Drain(DrainNodes),
    /// Let drained workers take tasks again
    Resume(Workers),
    /// Remove nodes that are gone for good from the listing and the slot count
    Forget(ForgetNodes),
    /// Print the last 200 lines of a node's log
    Log(NodeLog),
}

/// `remuda nodes log`.
#[derive(Debug, Args)]
pub(crate) struct NodeLog {
    /// Node: name, UUID, unique UUID prefix or address; of the nodes of one machine, the worker
    pub(crate) node: String,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// A command about workers.
#[derive(Debug, Args)]
pub(crate) struct Workers {
    /// Workers: name, UUID, unique UUID prefix or address of each
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda nodes drain`.
#[derive(Debug, Args)]
pub(crate) struct DrainNodes {
    /// Reason to show in `remuda nodes`
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) reason: String,
    /// Let the tasks with --checkpoint or --preemptible save now, and go on elsewhere
    #[arg(long)]
    pub(crate) requeue: bool,
    /// Wait until the workers have no tasks left
    #[arg(long)]
    pub(crate) wait: bool,
    #[command(flatten)]
    pub(crate) workers: Workers,
}

/// `remuda nodes forget`.
#[derive(Debug, Args)]
#[command(after_help = "A node that still responds, a balancer that belongs to a group and a \
                storage node in the ring are refused. A node that comes back registers \
                again.")]
pub(crate) struct ForgetNodes {
    /// Nodes: name, UUID, unique UUID prefix or address of each
    #[arg(required_unless_present = "silent", value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
    /// Forget all workers that do not respond
    #[arg(long, conflicts_with = "nodes")]
    pub(crate) silent: bool,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda health`.
#[derive(Debug, Args)]
pub(crate) struct Health {
    /// Check only the node of REMUDA_NODE_DATA and REMUDA_NODE_LISTEN, as a probe for Kubernetes
    #[arg(long, value_name = "STATE", conflicts_with_all = ["json", "cluster"])]
    #[arg(num_args = 0..=1, default_missing_value = "ready")]
    pub(crate) node: Option<Probe>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// The states that `remuda health --node` checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Probe {
    /// It answers
    Alive,
    /// It has also registered, and votes if it is a master
    Ready,
}

/// `remuda doctor`.
#[derive(Debug, Args)]
#[command(
    after_help = "Exit codes: 0 no fault (there may be warnings), 1 a fault, 2 wrong usage, \
                        3 no master answers."
)]
pub(crate) struct Doctor {
    /// Check only this machine, before it joins; reads the variables that `remuda serve` would
    #[arg(long)]
    pub(crate) local: bool,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}
