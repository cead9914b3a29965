//! The flags of `remuda register`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use proto::time::Duration;
use remuda::flags::OutputArgs;
use terminal::quantity::{duration, register};

/// The subcommands of `remuda register`.
#[derive(Debug, Subcommand)]
pub(crate) enum Register {
    /// Print the value of a register; exit code 1 if it was never written
    Get(GetRegister),
    /// Put a value into a register
    Set(SetRegister),
    /// Print each new value of a register, until interrupted
    Watch(WatchRegister),
}

/// `remuda register get`.
#[derive(Debug, Args)]
pub(crate) struct GetRegister {
    /// Address of the register: a 64-bit number, decimal or 0x…
    #[arg(value_name = "ADDR", value_parser = register)]
    pub(crate) address: u64,
    /// Read only the copy on this storage node (name, UUID, prefix or address); it may be out of
    /// date
    #[arg(long, value_name = "NODE")]
    pub(crate) node: Option<String>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda register set`.
#[derive(Debug, Args)]
#[command(after_help = "Returns when a majority of the register's replicas has the value on \
                disk. Registers have no compare-and-set; use `remuda kv txn` for that.")]
#[command(group = clap::ArgGroup::new("what").required(true))]
pub(crate) struct SetRegister {
    /// Address of the register: a 64-bit number, decimal or 0x…
    #[arg(value_name = "ADDR", value_parser = register)]
    pub(crate) address: u64,
    /// The value, at most 64 KiB; - for standard input
    #[arg(group = "what")]
    pub(crate) value: Option<OsString>,
    /// A file that holds the value
    #[arg(long, value_name = "FILE", group = "what")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

/// `remuda register watch`.
#[derive(Debug, Args)]
pub(crate) struct WatchRegister {
    /// Address of the register: a 64-bit number, decimal or 0x…
    #[arg(value_name = "ADDR", value_parser = register)]
    pub(crate) address: u64,
    /// Time between two reads, such as 100ms or 2s; values that are overwritten in between are
    /// missed
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = duration)]
    pub(crate) interval: Duration,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}
