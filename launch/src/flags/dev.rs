//! The flags of `remuda dev`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use terminal::quantity::{number, odd_masters};

/// `remuda dev`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Dev {
    #[command(subcommand)]
    pub command: Option<DevCommand>,
    #[command(flatten)]
    pub start: DevStart,
}

/// How a local cluster is started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct DevStart {
    /// Masters: 1, 3 or 5 [default: 3]
    #[arg(long, value_name = "N", value_parser = odd_masters)]
    pub masters: Option<u32>,
    /// Number of balancers; every two form a group [default: 2]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub balancers: Option<u32>,
    /// Storage nodes [default: 3]
    #[arg(long, value_name = "N", value_parser = number(1u32..=64, "default: 3"))]
    pub storage: Option<u32>,
    /// Workers [default: 2]
    #[arg(long, value_name = "N", value_parser = number(0u32..=256, "default: 2"))]
    pub workers: Option<u32>,
    /// Slots per worker [default: CPU cores divided by the number of workers]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = number(1u32..=4096, "default: as many as cores, shared among the workers"))]
    pub slots: Option<u32>,
    /// How tasks get their inputs: mount (or one kind of mount: erofs, plain), or materialise to
    /// copy them first [default: auto]
    #[arg(long, value_name = "WAY")]
    #[arg(value_parser = ["auto", "mount", "erofs", "plain", "materialise"])]
    pub inputs: Option<String>,
    /// Give the nodes machines of their own, as if they were on several: `together` for each storage node
    /// with the worker of the same number, `apart` for each node alone
    #[arg(long, value_name = "WAY", hide = true, value_parser = ["together", "apart"])]
    pub machines: Option<String>,
    #[command(flatten)]
    pub folder: DevFolder,
    /// Listen on loopback ports from PORT on, two for each process, in place of Unix sockets. Every user
    /// of this machine can then run programs as you, unless the cluster is closed
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub tcp: Option<u16>,
    /// Be the servers for workers elsewhere: listen on this host name or address with --tcp, and run no
    /// tasks of users here
    #[arg(long, value_name = "HOST", hide = true, requires_all = ["tcp", "closed"])]
    #[arg(conflicts_with = "detach")]
    pub head: Option<String>,
    /// Give a new cluster keys, and make you its admin
    #[arg(long)]
    pub closed: bool,
    /// Give tasks all your environment variables, also at later starts
    #[arg(long)]
    pub inherit_env: bool,
    /// Undo an earlier --inherit-env
    #[arg(long, conflicts_with = "inherit_env")]
    pub no_inherit_env: bool,
    /// Return when the cluster is ready, and keep it running in the background
    #[arg(long)]
    pub detach: bool,
    /// Do not restart processes that die
    #[arg(long)]
    pub no_restart: bool,
    /// Become a session of its own; how `--detach` starts the process that stays
    #[arg(long, hide = true, conflicts_with = "detach")]
    pub detached: bool,
    /// End when this process ends, which must be the one that started this one
    #[arg(long, value_name = "PID", hide = true)]
    pub parent: Option<u32>,
    /// True for the servers of `remuda run`, which run no tasks of users.
    #[arg(skip)]
    pub is_private: bool,
}

/// Where a local cluster lives.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct DevFolder {
    /// Data folder of the cluster
    #[arg(long, value_name = "DIR", default_value = ".remuda")]
    pub dir: PathBuf,
}

impl Default for DevFolder {
    fn default() -> DevFolder {
        DevFolder { dir: ".remuda".into() }
    }
}

/// The subcommands for a running local cluster.
#[derive(Debug, Subcommand)]
pub enum DevCommand {
    /// Stop the cluster; jobs and files are kept
    Stop(DevFolder),
    /// Start one process that is not running
    Start {
        /// Its name, as `remuda dev status` shows it
        node: String,
        #[command(flatten)]
        folder: DevFolder,
    },
    /// List its processes
    Status {
        #[command(flatten)]
        folder: DevFolder,
        /// Print one JSON array
        #[arg(long)]
        json: bool,
    },
}
