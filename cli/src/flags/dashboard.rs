//! The flags of `remuda dashboard` and `remuda report`.

use std::path::PathBuf;

use clap::Args;
use remuda::flags::{ClusterArgs, OutputArgs};

/// `remuda dashboard`.
#[derive(Debug, Args)]
#[command(
    after_help = "Prints a link that works once, within five minutes; Enter prints another. \
                The server listens on loopback, and acts with your key until you interrupt it. \
                From another machine, use a tunnel: ssh -L 7410:127.0.0.1:7410 HOST"
)]
pub(crate) struct Dashboard {
    /// Job to open: UUID or unique UUID prefix, name, or `last` [default: the overview]
    pub(crate) job: Option<String>,
    /// Port to listen on; 0 takes a free one [default: 7410, or a free one if that is in use]
    #[arg(long)]
    pub(crate) port: Option<u16>,
    /// Address under which a proxy offers the dashboard; the proxy must remove its path
    #[arg(long, requires = "port")]
    pub(crate) url: Option<gateway::PublicUrl>,
    /// Allow changes although --url has a path, so that other pages of its host can read the login
    #[arg(long, requires = "url")]
    pub(crate) write: bool,
    /// End when standard input ends
    #[arg(long, hide = true)]
    pub(crate) until_end_of_input: bool,
    /// Look at the last run of this flow, also a local one; STEP then names a job, and STEP/SAMPLE a task
    #[arg(long, value_name = "FLOW")]
    pub(crate) file: Option<std::path::PathBuf>,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda report`.
#[derive(Debug, Args)]
pub(crate) struct Report {
    /// Job: UUID or unique UUID prefix, name, or `last`
    #[arg(default_value = "last")]
    pub(crate) job: String,
    /// Read the accounting of all tasks [default: a sample of up to four million]
    #[arg(long)]
    pub(crate) all: bool,
    /// Write the report to a file that any browser opens without a server
    #[arg(long, value_name = "FILE", conflicts_with = "json")]
    pub(crate) html: Option<PathBuf>,
    /// Look at the last run of this flow, also a local one; STEP then names a job, and STEP/SAMPLE a task
    #[arg(long, value_name = "FLOW")]
    pub(crate) file: Option<std::path::PathBuf>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}
