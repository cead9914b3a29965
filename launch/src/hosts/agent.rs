//! `remuda host`: carries out one request of `remuda up` or `remuda down` in the folder of this program.

use std::path::Path;

use master::logic::replicated::people::access::LocalKeys;
use node::config::NodeConfig;
use node::keys::{Credentials, NODE_FILE};
use terminal::failure::{Context, Failure};
use terminal::output;

use super::host_node::{DISKS, HostNode};
use super::requests::{Entrance, MARK, Place, Reply, Request, own_digest};
use super::service;
use crate::dev::lock::is_held;
use crate::{founding, serve};

/// Runs `remuda host`.
pub fn run() -> Result<(), Failure> {
    let request =
        serde_json::from_reader(std::io::stdin()).context(|| "read the request".into())?;
    let program = std::env::current_exe().context(|| "find this program".into())?;
    let folder = program.parent().filter(|it| it.join("cluster").is_file());
    let folder = folder.ok_or_else(|| Failure::usage("only `remuda up` runs this command"))?;
    // The mark outlasts a `remuda up` that is interrupted before the restart.
    let changed = folder.join("changed");
    let mut reply = Reply::default();
    match request {
        Request::Show => {}
        Request::Check { digest, place, disk_count } => {
            check(folder, &digest, place, disk_count)?;
            service::enable(folder);
        }
        Request::Prepare { name, place, cluster, tiers } => {
            std::fs::write(&changed, "").context(|| format!("write {}", changed.display()))?;
            for (node, entrance) in tiers {
                write_config(folder, node, &name, place, &cluster)?;
                enter(folder, node, entrance).map_err(|it| it.within(&node.to_string()))?;
            }
        }
        Request::Start => {
            service::stop(folder)?;
            let failed = || "take the new program into use".into();
            std::fs::rename(&program, folder.join("remuda")).context(failed)?;
            std::fs::write(folder.join("digest"), own_digest()?).context(failed)?;
            if changed.exists() {
                std::fs::remove_file(&changed).context(failed)?;
            }
            service::start(folder)?;
        }
        Request::Stop { purge } => {
            service::stop(folder)?;
            if purge && folder.join("worker").exists() {
                // A killed worker leaves mounts and read-only folders.
                worker::remove_data(&folder.join("worker"))
                    .context(|| "remove the inputs".into())?;
            }
        }
    }
    reply.is_changed = changed.exists();
    (reply.starts_at_boot, reply.errors) =
        (service::starts_at_boot(folder), service::errors(folder));
    reply.is_running = is_held(folder);
    let key = |node: HostNode| {
        if !node.config(folder).exists() {
            return None;
        }
        let data = node.data(folder);
        Some((node, Credentials::read(&data.join(NODE_FILE)).ok()??.key.public().to_string()))
    };
    reply.keys = HostNode::all(DISKS).filter_map(key).collect();
    let reply = serde_json::to_string(&reply).context(|| "write the reply".into())?;
    output::print(&format!("\n{MARK}reply {reply}\n"))
}

fn check(folder: &Path, digest: &str, place: Place, disk_count: usize) -> Result<(), Failure> {
    if own_digest()? != digest {
        // The next run then copies the program again.
        let _ = std::fs::remove_file(folder.join("digest"));
        return Err(Failure::failed("the copy of the program is damaged: run `remuda up` again"));
    }
    let any_port = core::net::SocketAddr::new(place.ip, 0).to_string();
    if node::network::listen_once(&any_port)
        .is_err_and(|it| it.kind() == std::io::ErrorKind::AddrNotAvailable)
    {
        let connection = std::env::var("SSH_CONNECTION").unwrap_or_default();
        let new = connection.split(' ').nth(2).unwrap_or("ADDRESS");
        return Err(Failure::failed(format!(
            "it has lost the address {}: give that back; or, among three or more hosts, run \
             `remuda down HOST`, rename {} there, and run `remuda up {new} --remove HOST`",
            place.ip,
            folder.display()
        )));
    }
    for node in HostNode::all(disk_count).filter(|node| !is_held(&node.data(folder))) {
        let address = place.address(node);
        node::network::listen_once(address.trim_start_matches("tcp://")).map_err(|error| {
            Failure::failed(format!(
                "cannot listen on {address}: {error}; stop the program that has the port, or give \
                 a new host another --port"
            ))
        })?;
    }
    Ok(())
}

/// Writes the configuration of a node, unless it has one. Its user may have edited that.
fn write_config(
    folder: &Path,
    node: HostNode,
    name: &str,
    place: Place,
    cluster: &str,
) -> Result<(), Failure> {
    let path = node.config(folder);
    if path.exists() {
        return Ok(());
    }
    let inside = |name: &str| folder.join(name).display().to_string();
    let name = match node {
        HostNode::Tier(_) => name.to_owned(),
        HostNode::Disk(_) => format!("{name}-{node}"),
    };
    let settings = [
        ("name", name),
        ("cluster", cluster.to_owned()),
        ("listen", place.address(node)),
        ("data", inside(&node.to_string())),
        ("log_file", inside(&format!("{node}.log"))),
    ];
    let lines = settings.map(|(key, value)| format!("{key} = {}\n", toml::Value::from(value)));
    let text = format!("[node]\n{}", lines.concat());
    node::keys::write_private(&path, text.as_bytes())
        .context(|| format!("write {}", path.display()))
}

fn enter(folder: &Path, node: HostNode, entrance: Entrance) -> Result<(), Failure> {
    let config = node.config(folder);
    let tier = node.tier();
    match entrance {
        Entrance::Founding { admin, admin_name } => {
            let admin = admin.parse().context(|| "read the admin's key".into())?;
            let keys = LocalKeys { admin, admin_name, invitations: Vec::new() };
            founding::found(&config, Some(&keys)).map(drop)
        }
        Entrance::Invitation(text) => {
            let serve::AnyTier { node } = serve::load_file(&config)?.settings;
            let join = Some(Credentials::of_invitation(&text).map_err(Failure::usage)?);
            serve::admit(&NodeConfig { join, ..node }, tier)
        }
    }
}
