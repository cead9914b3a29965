//! The flags of the commands for a closed cluster: `invite`, `join`, `access` and `revoke`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use proto::messages::owner::OwnerSet;
use proto::time::Duration;
use remuda::flags::{ClusterArgs, OutputArgs};
use terminal::quantity::{duration_or_zero, number};

/// `remuda invite`.
#[derive(Debug, Args)]
#[command(after_help = "Prints one command to paste on the new machine. It contains a secret.")]
pub(crate) struct Invite {
    /// The name of a person, or a kind of node: worker, storage, balancer, master or gateway
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// Make the person an admin
    #[arg(long)]
    pub(crate) admin: bool,
    /// How long the invitation lasts, such as 7d [default: a day for a person, an hour for nodes]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration_or_zero)]
    pub(crate) lifetime: Option<Duration>,
    /// How often it can be used [default: once for a person or a master, otherwise no limit]
    #[arg(long, value_name = "N", value_parser = number(1..=u64::MAX, ""))]
    pub(crate) uses: Option<u64>,
    /// Use the key in this data folder of a master, which counts as an admin's
    #[arg(long = "as", value_name = "FOLDER", conflicts_with = "cluster")]
    pub(crate) master: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda join`.
#[derive(Debug, Args)]
#[command(after_help = "Writes your key to ~/.config/remuda/NAME.toml. Other users of this \
                machine can see arguments, so on a shared machine paste the invitation when asked.")]
pub(crate) struct Join {
    /// The invitation [default: read from standard input]
    pub(crate) invitation: Option<String>,
    /// Your name for the cluster, for --cluster
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub(crate) cluster: String,
    /// Your own name, if the invitation has none [default: your user name]
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Replace your key with a new one; needs no invitation
    #[arg(long, conflicts_with_all = ["invitation", "name"])]
    pub(crate) renew: bool,
}

/// `remuda access`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Access {
    #[command(subcommand)]
    pub(crate) command: Option<AccessCommand>,
    /// Also list revoked keys, and invitations that are used or expired
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// The subcommands of `remuda access`.
#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Change the weight, limits, system user or role of a person; `remuda df` shows them
    Set(SetPerson),
    /// Give all names and ended jobs of one owner, such as a revoked person, to another
    HandOver(HandOver),
}

/// `remuda access hand-over`.
#[derive(Debug, Args)]
pub(crate) struct HandOver {
    /// The present owner; `remuda df --usage` lists them
    pub(crate) from: String,
    /// The person who gets them
    pub(crate) to: String,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda access set`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("settings").required(true).multiple(true))]
pub(crate) struct SetPerson {
    /// The person
    pub(crate) name: String,
    /// Share of the slots relative to other people; everybody starts with 1
    #[arg(long, value_name = "N", group = "settings")]
    #[arg(value_parser = number(1..=OwnerSet::WEIGHT_MAX, "the default is 1"))]
    pub(crate) weight: Option<u32>,
    /// Most unfinished jobs; 0 for no limit
    #[arg(long, value_name = "N", group = "settings")]
    #[arg(value_parser = number(0..=u64::from(u32::MAX), "0 is no limit"))]
    pub(crate) max_jobs: Option<u64>,
    /// Most bytes in jobs and names, such as 500G; 0 for no limit
    #[arg(long, value_name = "BYTES", group = "settings", value_parser = bytes_or_zero)]
    pub(crate) max_bytes: Option<u64>,
    /// User that runs the person's new jobs on workers with user = "owner"; "" for none
    #[arg(long, value_name = "USER", group = "settings")]
    pub(crate) system_user: Option<String>,
    /// Make the person an admin, or take that away
    #[arg(long, value_name = "BOOL", group = "settings")]
    pub(crate) admin: Option<bool>,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

fn bytes_or_zero(text: &str) -> Result<u64, String> {
    if text == "0" { Ok(0) } else { terminal::quantity::bytes(text) }
}

/// The subcommands of `remuda token`.
#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Print a new token; `remuda access` lists tokens, and `remuda revoke` ends one
    New(NewToken),
}

/// `remuda token new`.
#[derive(Debug, Args)]
pub(crate) struct NewToken {
    /// Its holder; only an admin may name another [default: you]
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) name: String,
    /// Let it submit and change what its holder may change, but never as an admin [default: only read]
    #[arg(long)]
    pub(crate) write: bool,
    /// How long it lasts
    #[arg(long = "for", value_name = "DURATION", default_value = "30d", value_parser = node::units::duration)]
    pub(crate) lifetime: Duration,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda revoke`.
#[derive(Debug, Args)]
#[command(
    after_help = "A person loses all keys, invitations and personal workers. Their jobs and \
                names stay. `remuda access` lists the keys."
)]
pub(crate) struct Revoke {
    /// A person, a node (UUID, UUID prefix or address), or a key (at least 8 digits)
    pub(crate) subject: String,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}
