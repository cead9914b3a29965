//! The flags of `remuda ring`.

use clap::{Args, Subcommand};
use remuda::flags::{ClusterArgs, OutputArgs};
use terminal::quantity::number;

/// `remuda ring`.
#[derive(Debug, Subcommand)]
pub(crate) enum Ring {
    /// Show the storage nodes, their data, and the progress of ring changes
    Status(OutputArgs),
    /// List the blocks that have too few replicas
    #[command(
        after_help = "Missing replicas are created automatically when a node can take them. A \
                file of up to 4 MiB is a single block with the same UUID."
    )]
    Lacking(OutputArgs),
    /// Make a storage node a member of the ring, or change its weight or zone
    #[command(
        after_help = "New storage nodes with a weight join automatically. Use this command for \
                spare, drained or removed nodes, and to change a weight or zone. Files \
                stay readable and writable while blocks move."
    )]
    Add(AddNode),
    /// Move all data off a storage node; it can be stopped when it is drained
    Drain(DrainNode),
    /// Remove a lost storage node from the ring; its data is restored from other replicas
    #[command(
        after_help = "A node that does not respond for a long time is removed automatically. A \
                node that responds is removed only with --force: data that exists only \
                there would be lost. Use remuda ring drain NODE instead."
    )]
    Remove(RemoveNode),
    /// Make every storage node check now whether its blocks are on the right nodes
    Rebalance(Round),
    /// Move replicas that share a machine apart, by making each machine a zone
    Spread(Round),
    /// Make every storage node verify the digests of its blocks now
    Scrub(Round),
    /// Delete data now that no job and no name refers to
    #[command(
        after_help = "This also happens automatically, every hour while there is something to \
                delete. Recently stored data is kept for two rounds, so that a job can \
                still refer to it; this command runs enough rounds at once. It needs a \
                worker, which finds the data in use."
    )]
    Sweep(Sweep),
}

/// The flags for waiting on a background operation.
#[derive(Debug, Args)]
pub(crate) struct Waiting {
    /// Wait until it is finished; on a terminal, show a progress bar
    #[arg(long)]
    pub(crate) wait: bool,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda ring add`.
#[derive(Debug, Args)]
pub(crate) struct AddNode {
    /// Storage node: name, UUID, unique UUID prefix or address
    pub(crate) node: String,
    /// Share of the data relative to the other nodes [default: current or configured weight]
    #[arg(long, value_name = "W")]
    #[arg(value_parser = number(1..=u32::MAX, "default: the one that it has"))]
    pub(crate) weight: Option<u32>,
    /// Failure zone; replicas of a block go to different zones if possible [default: current or
    /// configured zone]
    #[arg(long, value_name = "Z")]
    pub(crate) zone: Option<String>,
    /// Proceed even if an earlier change is still in progress
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) waiting: Waiting,
}

/// `remuda ring drain`.
#[derive(Debug, Args)]
pub(crate) struct DrainNode {
    /// Storage node: name, UUID, unique UUID prefix or address
    pub(crate) node: String,
    /// Proceed even if an earlier change is still in progress
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) waiting: Waiting,
}

/// `remuda ring remove`.
#[derive(Debug, Args)]
pub(crate) struct RemoveNode {
    /// Storage node: name, UUID, unique UUID prefix or address
    pub(crate) node: String,
    /// Proceed even if the node responds or an earlier change is in progress
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) waiting: Waiting,
}

/// `remuda ring rebalance` and `remuda ring scrub`.
#[derive(Debug, Args)]
pub(crate) struct Round {
    #[command(flatten)]
    pub(crate) waiting: Waiting,
}

/// `remuda ring sweep`.
#[derive(Debug, Args)]
#[command(after_help = "What was removed or forgotten before cannot be brought back after this.")]
pub(crate) struct Sweep {
    /// Wait, and then rewrite the volumes, so that no deleted bytes stay in them
    #[arg(long)]
    pub(crate) compact: bool,
    #[command(flatten)]
    pub(crate) round: Round,
}
