//! The subcommands of `remuda cluster`, and the flags of `remuda check`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use remuda::flags::{ClusterArgs, OutputArgs};
use terminal::quantity::number;
use transfer::backup::Choice;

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
    /// Without --files, the files stay on the storage nodes. With --cluster DATA_FOLDER of a master,
    /// the backup also holds that master's key, so that nodes and people find the restored cluster by
    /// themselves.
    Backup {
        #[command(flatten)]
        place: BackupPlace,
        /// Also save the files of all names and jobs; a later backup sends only new blocks
        #[arg(long)]
        files: bool,
        /// Read the blocks that the backup already has, and replace the damaged ones
        #[arg(long, requires = "files")]
        verify: bool,
        /// Keep this many whole backups; the place remembers the number [default: 1]
        #[arg(long, value_name = "COUNT", requires = "files", value_parser = number(1..=10_000u32, ""))]
        keep: Option<u32>,
        #[command(flatten)]
        cluster_args: ClusterArgs,
    },
    /// Make the first new master from a backup, after a majority of the masters is lost for good
    ///
    /// Without --copy, stop all old masters first, and never start them again.
    /// Deletion of files starts paused.
    Restore {
        #[command(flatten)]
        place: BackupPlace,
        #[command(flatten)]
        choice: BackupChoice,
        /// Forget the storage nodes, balancers and workers, because they are lost too
        #[arg(long)]
        new_machines: bool,
        /// Make a separate cluster with its own UUID and key, which may run beside the original.
        /// Implies --new-machines
        #[arg(long)]
        copy: bool,
        /// Configuration file of the new master
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// List the backups of a place, or read names and jobs from one; needs no cluster
    ///
    /// Example: remuda cluster read /backups --at 2030-12-31 get name:thesis old-thesis
    Read {
        #[command(flatten)]
        place: BackupPlace,
        #[command(flatten)]
        choice: BackupChoice,
        /// One of ls, cat, get, results, jobs, status, tasks and logs, with its arguments
        #[arg(trailing_var_arg = true)]
        command: Vec<OsString>,
    },
    /// Store the blocks that the cluster misses again, from a backup with files
    Refill {
        #[command(flatten)]
        place: BackupPlace,
        #[command(flatten)]
        cluster_args: ClusterArgs,
    },
    /// Let the cluster delete unused files again after a restore
    ResumeDeletion(ClusterArgs),
    /// Print or change a setting that the masters keep
    Setting {
        setting: Setting,
        /// The new value
        #[arg(value_parser = number(0..=u64::from(u32::MAX), ""))]
        value: Option<u64>,
        #[command(flatten)]
        cluster_args: ClusterArgs,
    },
}

/// The place of a backup.
#[derive(Debug, Args)]
pub(crate) struct BackupPlace {
    /// Folder or s3://BUCKET/PREFIX of the backup
    pub(crate) folder: PathBuf,
    /// File with the key that encrypts a backup in S3
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
}

/// One of the backups of a place.
#[derive(Debug, Args)]
pub(crate) struct BackupChoice {
    /// A backup's number, or a day or minute in UTC for the newest whole one until then [default: the
    /// newest whole one]
    #[arg(long, value_name = "BACKUP")]
    pub(crate) at: Option<Choice>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum Setting {
    /// Seconds between rounds of garbage collection
    SweepPeriodS,
    /// Segments of a job that are merged into one, at most 1024
    FoldSegments,
    /// 0 to let garbage collection delete the large files of attempts that were repeated
    KeepRepeatedFiles,
    /// Periods of garbage collection for which `remuda undo` works
    UndoPeriods,
    /// 1 to let all members and tokens read everybody's jobs and files, and share any worker
    MembersReadAll,
}

/// `remuda check`.
#[derive(Debug, Args)]
pub(crate) struct Check {
    /// Let the storage nodes read every byte of every replica, and verify it
    #[arg(long)]
    pub(crate) verify: bool,
    /// Accept the loss of all that is lost, so that health is ok and garbage collection goes on
    ///
    /// Names and jobs stay, with what can still be read. Files that only a lost folder named are
    /// deleted. Data that is away is never given up.
    #[arg(long)]
    pub(crate) give_up: bool,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}
