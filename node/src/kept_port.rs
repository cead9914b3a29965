//! Gives a node that may listen on any port the same one at each start, so that firewall rules last.

use std::fs;
use std::path::Path;

use crate::network::{Network, NetworkError};

/// The file in the data folder that holds the port.
const FILE: &str = "port";

/// Calls `bind` with the address `listen`. If its port is 0, tries the port of the last start first.
pub(crate) fn bind(
    folder: &Path,
    listen: &str,
    bind: impl Fn(&str) -> Result<Network, NetworkError>,
) -> Result<Network, NetworkError> {
    let Some(host) = listen.strip_suffix(":0") else { return bind(listen) };
    let path = folder.join(FILE);
    let kept = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<u16>().ok());
    if let Some(port) = kept {
        match bind(&format!("{host}:{port}")) {
            Ok(network) => return Ok(network),
            Err(_) => tracing::warn!(port, "the node's port is in use, so it takes another"),
        }
    }
    let network = bind(listen)?;
    let port = network.bound_address().and_then(|it| it.rsplit(':').next()).unwrap_or_default();
    if let Err(error) = fs::write(&path, format!("{port}\n")) {
        tracing::warn!(%error, "the node will take another port at its next start");
    }
    Ok(network)
}
