//! The flags of `remuda up` and `remuda down`.

use core::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use terminal::quantity::number;

/// `remuda up`.
#[derive(Debug, Args)]
#[command(after_help = "Run it again to add hosts, to repair, or to upgrade all hosts to this \
                        program. The hosts and options of earlier runs are remembered.")]
pub struct Up {
    /// Hosts as ssh takes them, such as node1 or anna@10.0.0.7
    #[arg(value_name = "HOST")]
    pub hosts: Vec<String>,
    /// File with one host on each line; # begins a comment
    #[arg(long = "hosts", value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Give up a host; other hosts take its place and its files
    #[arg(long, value_name = "HOST")]
    pub remove: Option<String>,
    /// Make new nodes on a host whose data disk is lost for good, or remove that host without it
    #[arg(long, value_name = "HOST")]
    pub lost_disk: Vec<String>,
    /// Your name for the cluster [default: default]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Folder on a local disk of new hosts [default: ~/.local/state/remuda; /var/lib/remuda for root]
    #[arg(long, value_name = "DIR")]
    pub data: Option<String>,
    /// Folder on a further disk of the named hosts, or of all; it gets a storage node and a port of its
    /// own. Repeat it for more
    #[arg(long, value_name = "DIR")]
    pub disk: Vec<String>,
    /// The first of four ports on new hosts [default: 7101]
    #[arg(long, value_name = "PORT", value_parser = number(1024u16..=65_532, "default: 7101"))]
    pub port: Option<u16>,
    /// Use the address in this network on new hosts, such as 10.0.0.0/8 [default: the one that ssh
    /// connects to]
    #[arg(long, value_name = "CIDR", value_parser = network)]
    pub network: Option<String>,
    /// The ssh command with its options, such as 'ssh -i KEY' [default: ssh]
    #[arg(long, value_name = "COMMAND")]
    pub ssh: Option<String>,
}

/// `remuda down`.
#[derive(Debug, Args)]
#[command(after_help = "Running tasks start again after the next `remuda up`.")]
pub struct Down {
    /// Stop only these hosts [default: all]
    #[arg(value_name = "HOST", conflicts_with = "purge")]
    pub hosts: Vec<String>,
    /// Also delete all jobs, files and keys, and the program on the hosts
    #[arg(long)]
    pub purge: bool,
    /// Your name for the cluster [default: default]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
}

fn network(text: &str) -> Result<String, String> {
    let (address, bits) = text.split_once('/').unwrap_or_default();
    let is_network = address.parse::<IpAddr>().is_ok() && bits.parse::<u8>().is_ok();
    is_network.then(|| text.to_owned()).ok_or_else(|| "expected one such as 10.0.0.0/8".into())
}
