//! The flags of `remuda serve`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use proto::status::Role;

/// The tiers that can be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Tier {
    /// Owns jobs, results, names and membership
    Master,
    /// Dispatches tasks to workers
    Balancer,
    /// Executes tasks
    Worker,
    /// Keeps the blocks of files
    Storage,
    /// Serves the dashboard, the HTTP interface and metrics to the holders of tokens
    Gateway,
    /// Runs one node for each TIER.toml in the folder of --config
    Machine,
}

impl Tier {
    /// Returns the role of the tier's nodes. A machine is not a node, so it counts as a client.
    pub fn role(self) -> Role {
        match self {
            Tier::Master => Role::Master,
            Tier::Balancer => Role::Balancer,
            Tier::Worker => Role::Worker,
            Tier::Storage => Role::Storage,
            Tier::Gateway => Role::Gateway,
            Tier::Machine => Role::Client,
        }
    }
}

/// `remuda serve`.
#[derive(Debug, Args)]
pub struct Serve {
    /// The tier
    pub tier: Tier,
    /// Configuration file; environment variables REMUDA_<TABLE>_<KEY> override it
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Join this cluster: its name, its file or its masters' addresses. A worker or a gateway then
    /// needs no configuration file
    #[arg(long, value_name = "CLUSTER")]
    pub cluster: Option<String>,
    /// A worker is gone by then: 4h, or 2027-01-31T18:00:00Z [default: the end of its Slurm or PBS job]
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// A worker leaves after this long without a task, such as 10m [default: never]
    #[arg(long, value_name = "DURATION")]
    pub idle_timeout: Option<String>,
    /// A worker is temporary, also as root, and is named HOST.TOKEN; a pool finds it by that
    #[arg(long, value_name = "TOKEN", conflicts_with = "install")]
    pub allocation: Option<String>,
    /// Keep trying while no master answers a node that has to join
    #[arg(long, conflicts_with = "install")]
    pub wait: bool,
    /// A gateway accepts the token in this file, and creates it if it is missing
    #[arg(long, value_name = "FILE", conflicts_with = "install")]
    pub token_file: Option<String>,
    /// Print the effective configuration with the origin of each value, and exit
    #[arg(long)]
    pub show_config: bool,
    /// Install the node as a systemd service that starts at boot, instead of running it; needs root
    #[arg(long, conflicts_with_all = ["show_config", "cluster", "until", "idle_timeout"])]
    pub install: bool,
    /// Allow listening without keys on an address that other machines can reach
    #[arg(long)]
    pub insecure: bool,
    /// End when this process ends, which must be the one that started this one
    #[arg(long, value_name = "PID", hide = true)]
    pub parent: Option<u32>,
}
