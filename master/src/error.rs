//! The errors of a master.

use std::path::PathBuf;

use consensus::{DiskError, HaltReason, StartError};
use node::daemon::DaemonError;

/// An error that prevents a master from running.
#[derive(Debug, thiserror::Error)]
pub enum MasterError {
    /// The file of `founders` is wrong.
    #[error("{}: {}", .0.display(), .1)]
    Founders(PathBuf, String),
    /// The setup that is common to all daemons failed.
    #[error(transparent)]
    Daemon(#[from] DaemonError),
    /// The data folder belongs to no cluster, and the configuration names no master to join
    /// through.
    #[error(
        "{} belongs to no cluster: make a new one in it with `remuda cluster init`, or name \
         masters of one to join under `masters`", .0.display()
    )]
    NoCluster(PathBuf),
    /// The data folder has the identity of a master but no log, and there is no other master.
    #[error(
        "{} has the identity of a master but no log, and no other master is named: mount its disk, \
         name another master under `masters`, or move it aside and run `remuda cluster restore \
         BACKUP`",
        .0.display()
    )]
    NoLog(PathBuf),
    /// The master has no fixed port. The log records its address, so the address must be stable.
    #[error("give `listen` (or `reachable`) a fixed port: the masters' addresses go into the log")]
    NoFixedPort,
    /// The master listens on all interfaces and names no address for others.
    #[error("set `reachable` to the address at which other machines reach this master")]
    Wildcard,
    /// The log or its snapshots cannot be used.
    #[error("open the log")]
    Disk(#[source] DiskError),
    /// The Raft member cannot start from the data on disk.
    #[error("start from the log")]
    Start(#[source] StartError),
    /// The Raft member stopped because continuing could violate an invariant.
    #[error("this master stopped itself: {0}")]
    Halted(HaltReason),
    /// None of the configured masters responded.
    #[error("no master answers at {0}")]
    NoAnswer(String),
    /// A configured master refused the connection.
    #[error("{0}")]
    NotAdmitted(String),
    /// The state in a backup cannot be used.
    #[error("read the backup: {0}")]
    Backup(String),
    /// The configuration for a copy leads to an existing cluster.
    #[error("a copy is a new cluster: remove `cluster` and `masters` from its configuration")]
    CopyNamesCluster,
    /// A master of the cluster that is to be restored answers at this address.
    #[error("the original's master at {0} still answers: stop it for good, or restore with --copy")]
    OriginalRuns(String),
    /// The master was stopped before it had joined.
    #[error("stopped before any master answered")]
    Stopped,
}
