//! The flags of `remuda secret`.

use clap::{Args, Subcommand};
use remuda::flags::{ClusterArgs, OutputArgs};

/// The subcommands of `remuda secret`.
#[derive(Debug, Subcommand)]
pub(crate) enum Secret {
    /// Set a secret to what you type, or to standard input without its last line end
    Set {
        #[command(flatten)]
        named: SecretName,
        /// Take the variable of that name; for s3://, the keys, the endpoint and the region from the AWS_ variables
        #[arg(long)]
        from_environment: bool,
    },
    /// List the names of your secrets; no command shows a value
    List(OutputArgs),
    /// Remove a secret
    Rm(SecretName),
    /// Let invited workers read the secrets of all people; for an admin whose workers are root
    TrustWorkers(TrustWorkers),
}

#[derive(Debug, Args)]
pub(crate) struct SecretName {
    /// The variable under which tasks get it; or s3://BUCKET, https://HOST or docker://HOST
    pub(crate) name: String,
    /// A value in the wrong place. The parser's own error would print it.
    #[arg(hide = true)]
    pub(crate) misplaced: Vec<std::ffi::OsString>,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

#[derive(Debug, Args)]
pub(crate) struct TrustWorkers {
    /// Also use workers that run everybody's tasks as one user; members can then read all secrets
    #[arg(long)]
    pub(crate) same_user: bool,
    /// Give secrets only to personal workers again
    #[arg(long, conflicts_with = "same_user")]
    pub(crate) off: bool,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}
