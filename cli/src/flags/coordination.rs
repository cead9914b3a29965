//! The flags of `remuda lock` and `remuda kv`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use proto::time::Duration;
use remuda::flags::{ClusterArgs, OutputArgs};
use terminal::quantity::duration_or_zero;

/// `remuda lock`.
#[derive(Debug, Args)]
#[command(after_help = "Clients get a lock in the order in which they ask. The command finds a \
                fencing token in REMUDA_LOCK_TOKEN, which is higher than that of every earlier \
                writer. If no master confirms the lock for 8 s, the command is killed. The exit \
                code is the command's, or 1 if the lock was not free in time or was lost.")]
pub(crate) struct Lock {
    /// Name of the lock, 1 to 255 bytes
    pub(crate) name: String,
    /// Share the lock with others that ask with --shared
    #[arg(long)]
    pub(crate) shared: bool,
    /// Give up after this time, such as 30s; 0 tries once [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = duration_or_zero)]
    pub(crate) wait: Option<Duration>,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
    /// The command and its arguments, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

/// The subcommands of `remuda kv`.
#[derive(Debug, Subcommand)]
pub(crate) enum Kv {
    /// Print the value of a key; exit code 1 if the key does not exist
    Get(GetKey),
    /// Set a key
    Put(PutKey),
    /// Delete a key; a missing key is not an error
    Delete(DeleteKey),
    /// List keys with their versions and values
    List(ListKeys),
    /// Change several keys in one commit or not at all; exit code 1 if a condition fails
    Txn(Transaction),
}

/// `remuda kv get`.
#[derive(Debug, Args)]
pub(crate) struct GetKey {
    /// The key
    #[arg(value_parser = key)]
    pub(crate) key: String,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda kv put`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("source").required(true))]
pub(crate) struct PutKey {
    /// The key: up to 1024 bytes, without = and control characters
    #[arg(value_parser = key)]
    pub(crate) key: String,
    /// The value, at most 16 KiB; - for standard input
    #[arg(group = "source", allow_negative_numbers = true)]
    pub(crate) value: Option<OsString>,
    /// A file that holds the value
    #[arg(long, value_name = "FILE", group = "source")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda kv delete`.
#[derive(Debug, Args)]
pub(crate) struct DeleteKey {
    /// The key
    #[arg(value_parser = key)]
    pub(crate) key: String,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

/// `remuda kv list`.
#[derive(Debug, Args)]
pub(crate) struct ListKeys {
    /// List only the keys that begin with this text
    pub(crate) prefix: Option<String>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda kv txn`.
#[derive(Debug, Args)]
#[command(after_help = "Prints the new version of the keys that it set. `remuda kv list` shows \
                the version of each key.")]
#[command(group = clap::ArgGroup::new("writes").required(true).multiple(true))]
pub(crate) struct Transaction {
    /// Change nothing unless the key has this version; 0 means that it does not exist
    #[arg(long = "if", value_name = "KEY=VERSION", value_parser = condition)]
    pub(crate) conditions: Vec<(String, u64)>,
    /// Set a key
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair, group = "writes")]
    pub(crate) put: Vec<(String, String)>,
    /// Delete a key
    #[arg(long, value_name = "KEY", value_parser = key, group = "writes")]
    pub(crate) delete: Vec<String>,
    #[command(flatten)]
    pub(crate) cluster_args: ClusterArgs,
}

fn key(text: &str) -> Result<String, String> {
    let is_valid = (1..=1024).contains(&text.len())
        && !text.chars().any(|letter| letter == '=' || letter.is_control());
    let rule = "a key has 1 to 1024 bytes, without = and control characters";
    is_valid.then(|| text.to_owned()).ok_or_else(|| rule.to_owned())
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("put = after the key")?;
    Ok((key(name)?, value.to_owned()))
}

fn condition(text: &str) -> Result<(String, u64), String> {
    let (name, version) = pair(text)?;
    let rule = "a version is a number, which `remuda kv list` shows; 0 means that the key is new";
    Ok((name, version.parse().map_err(|_| rule)?))
}
