//! The subcommands of `remuda cluster`.

use std::path::PathBuf;

use clap::Subcommand;

use super::ClusterArgs;

/// `remuda cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// Create a new cluster with this first master, and print the cluster's UUID
    ///
    /// Only this command creates a cluster. Every other master joins an existing one. If the
    /// master listens beyond loopback without `insecure = true`, the cluster is closed, and the
    /// command also prints the first admin's invitation to standard error.
    Init {
        /// Configuration file of the first master
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Make the cluster closed even if the master listens only on loopback
        #[arg(long)]
        closed: bool,
    },
    /// Prepare an empty data folder for another master of a running cluster, and print the
    /// cluster's UUID
    ///
    /// Start the master with `remuda serve master` afterwards. Starting it with an empty folder and
    /// `masters` set does the same; this command reports at once whether the masters respond.
    Join {
        /// Configuration file of the new master; its `masters` are those of the cluster
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Draw the keys of a new cluster, and print them as the Secret that the Helm chart needs
    Keys {
        /// The namespace and the name of the Helm release, such as lab/remuda
        #[arg(long, value_name = "NAMESPACE/RELEASE")]
        kubernetes: String,
    },
    /// Give an open cluster keys, and print the first admin's invitation
    ///
    /// Every node must be running. Afterwards remove `insecure` and restart the nodes, masters first.
    Secure {
        /// Do not ask whether the listed nodes are yours
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        cluster_args: ClusterArgs,
    },
    /// List the masters, including those that do not vote yet
    Masters(ClusterArgs),
    /// Remove a master; a master that does not vote yet takes its place
    Remove {
        /// The master: its name, its address, its UUID or a UUID prefix
        master: String,
        #[command(flatten)]
        cluster_args: ClusterArgs,
    },
    /// Save jobs, results, names and the access list while the cluster works
    ///
    /// The files stay on the storage nodes. With --cluster DATA_FOLDER of a master, the backup also
    /// holds that master's key, so that nodes and people find the restored cluster by themselves.
    Backup {
        /// Folder or s3://BUCKET/PREFIX to write to; an earlier backup in it is replaced
        folder: PathBuf,
        /// File with the key that encrypts a backup in S3
        #[arg(long, value_name = "FILE")]
        key: Option<PathBuf>,
        #[command(flatten)]
        cluster_args: ClusterArgs,
    },
    /// Make the first new master from a backup, after a majority of the masters is lost for good
    ///
    /// Delete the folders of all old masters first. Deletion of files starts paused.
    Restore {
        /// Folder or s3://BUCKET/PREFIX of the backup
        folder: PathBuf,
        /// File with the key of a backup in S3
        #[arg(long, value_name = "FILE")]
        key: Option<PathBuf>,
        /// Configuration file of the new master
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Let the cluster delete unused files again after a restore
    ResumeDeletion(ClusterArgs),
}
