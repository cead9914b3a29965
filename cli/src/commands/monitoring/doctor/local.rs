//! Checks this machine before it joins a cluster.

use std::path::{Path, PathBuf};

use launch::serve::lasting_data;
use node::checks::{self, Finding};
use node::keys::{Credentials, KEY_ENTRY};
use proto::status::Role;
use remuda::flags::ClusterArgs;
use terminal::connect::find;
use terminal::failure::{Context, Failure};

/// Checks this machine. If an invitation or a cluster is given, also connects to its masters.
pub(super) fn check(cluster: &ClusterArgs) -> Result<Vec<Finding>, Failure> {
    let variable = |name| std::env::var(name).ok().filter(|it| !it.is_empty());
    let data = variable("REMUDA_NODE_DATA").map(PathBuf::from);
    let data = data.map_or_else(|| lasting_data(Role::Worker), Ok)?;
    let data = std::path::absolute(&data).context(|| "find the current folder".into())?;
    let existing = data.ancestors().find(|it| it.exists()).unwrap_or(Path::new("/"));
    let mut masters = match (variable("REMUDA_NODE_JOIN"), &cluster.cluster) {
        (Some(text), _) => Credentials::of_invitation(&text).map_err(Failure::usage)?.masters,
        (None, Some(_)) => find(cluster)?.addresses,
        (None, None) => Vec::new(),
    };
    masters.retain(|it| !it.starts_with(KEY_ENTRY));
    let mut findings = vec![checks::kernel(), checks::disk(existing), host_name()];
    findings.extend(checks::reach(&masters));
    findings.extend(variable("REMUDA_NODE_LISTEN").as_deref().and_then(port));
    let user = variable("REMUDA_WORKER_USER").unwrap_or_default();
    // A worker lets its tasks through the data folder itself.
    let above = if existing == data { data.parent().unwrap_or(existing) } else { existing };
    findings.extend(worker::checks::before_joining(above, &user));
    Ok(findings)
}

/// Tries to listen on a TCP address.
fn port(address: &str) -> Option<Finding> {
    Some(match node::network::listen_once(address.strip_prefix("tcp://")?) {
        Ok(()) => Finding::ok("port", format!("{address} is free")),
        Err(error) => Finding::fault(
            "port",
            format!("cannot listen on {address}: {error}"),
            "stop the program that has the port, or set `listen` to another address",
        ),
    })
}

fn host_name() -> Finding {
    match node::machine::host_name() {
        name if name.starts_with("localhost") => Finding::warning(
            "name",
            format!("the host name is {name}, so listings do not tell this machine apart"),
            "set a host name, or `name` in table [node]",
        ),
        name => Finding::ok("name", format!("nodes on this machine are named {name}")),
    }
}
