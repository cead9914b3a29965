//! The flags that most commands have.

use clap::Args;

/// Which cluster is meant.
#[derive(Clone, Debug, Args)]
pub struct ClusterArgs {
    /// Cluster to use: node addresses (tcp://HOST:PORT, comma-separated), the folder of a local
    /// cluster, a file, or a name [default: $REMUDA_CLUSTER, else the nearest .remuda folder, else
    /// the only running local cluster, else the only joined one]
    #[arg(long, value_name = "CLUSTER")]
    pub cluster: Option<String>,
}

/// How and from where something is listed.
#[derive(Clone, Debug, Args)]
pub struct OutputArgs {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub cluster_args: ClusterArgs,
}
