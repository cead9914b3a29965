//! The flags that most commands have.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser};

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

/// Parses a path that this machine reads, which a user might take for an input.
pub fn local_path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| {
        match node::text::is_url(path.as_os_str().as_encoded_bytes()) {
            true => Err("this takes no URL; fetch a copy: remuda get $(remuda put URL) PATH"),
            false => Ok(path),
        }
    })
}
