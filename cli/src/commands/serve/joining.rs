//! Derives the settings for `remuda serve --cluster`: the masters, an address that they can reach,
//! and a worker's data folder.

use core::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use node::config::Override;
use rustix::net::{AddressFamily, SocketType, connect, getsockname, socket};

use crate::failure::{Context, Failure};

/// Returns an override that is attributed to `--cluster`.
pub(super) fn setting(key: &str, value: String) -> Override {
    Override { flag: "--cluster".into(), key: format!("node.{key}"), value }
}

/// The data folder of a worker that runs only once. It is removed on drop.
#[derive(Debug)]
pub(super) struct TemporaryData(pub(super) PathBuf);

impl TemporaryData {
    /// Creates the folder in `$TMPDIR`, which batch systems point to a local disk.
    pub(super) fn make() -> Result<TemporaryData, Failure> {
        let mut folder = tempfile::Builder::new();
        folder
            .prefix("remuda-worker-")
            .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
        let folder = folder.tempdir().context(|| "create a data folder in $TMPDIR".into())?;
        Ok(TemporaryData(folder.keep()))
    }
}

impl Drop for TemporaryData {
    fn drop(&mut self) {
        if let Err(error) = worker::remove_data(&self.0) {
            tracing::warn!(%error, folder = %self.0.display(), "cannot remove the data folder");
        }
    }
}

/// Returns a local address for the socket `name`, with the same transport as the masters'
/// addresses.
pub(super) fn own_address(masters: &[String], data: &Path, name: &str) -> Result<String, Failure> {
    if masters.iter().all(|it| it.starts_with("ipc://")) {
        // Use the folder of the masters' sockets. Only the cluster's owner may reach its nodes, but
        // a worker that runs as root lets other users into its data folder.
        let folder = masters
            .first()
            .and_then(|it| Path::new(it.strip_prefix("ipc://")?).parent())
            .unwrap_or(data);
        return Ok(format!("ipc://{}/{name}-{}", folder.display(), std::process::id()));
    }
    let own = masters.iter().find_map(|master| route_to(master)).ok_or_else(|| {
        Failure::unreachable(format!(
            "this machine has no route to a master ({})",
            masters.join(", ")
        ))
    })?;
    Ok(format!("tcp://{}", SocketAddr::new(own, 0)))
}

/// Returns the local address from which this machine reaches a master. Connecting a UDP socket
/// sends no packets.
fn route_to(master: &str) -> Option<IpAddr> {
    let host = master.strip_prefix("tcp://")?.rsplit_once(':')?.0.trim_matches(['[', ']']);
    let remote: IpAddr = host.parse().ok().or_else(|| {
        let found =
            std::process::Command::new("getent").args(["ahostsv4", "--", host]).output().ok()?;
        String::from_utf8(found.stdout).ok()?.split_whitespace().next()?.parse().ok()
    })?;
    let family = if remote.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let probe = socket(family, SocketType::DGRAM, None).ok()?;
    connect(&probe, &SocketAddr::new(remote, 9)).ok()?;
    Some(SocketAddr::try_from(getsockname(&probe).ok()?).ok()?.ip())
}
