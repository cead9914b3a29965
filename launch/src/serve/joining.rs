//! Lets a node into a closed cluster, and derives the settings of a node without a configuration
//! file: the masters, an address that they can reach, and a data folder.

use core::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use node::config::{NodeConfig, Override};
use node::keys::{self, Credentials};
use proto::access::{key_of, without_key};
use proto::messages::access::AccessJoin;
use proto::status::Role;
use remuda::admin::keys::{accept, connect_as};
use rustix::net::{AddressFamily, SocketType, connect, getsockname, socket};
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use crate::identity::identity_of;

/// The way of a node into its cluster.
#[derive(Debug, Default)]
pub(super) struct Entrance {
    /// The data folder of a worker that runs only once.
    pub(super) temporary: Option<TemporaryData>,
    /// The key of the person who starts a personal worker.
    pub(super) person: Option<Credentials>,
    /// The masters from whose route the node has chosen its address, if it has.
    pub(super) routed_to: Vec<String>,
}

impl Entrance {
    /// Gets a key for the node if it has an invitation and has not joined yet.
    pub(super) fn enter(&self, settings: &NodeConfig, tier: Role) -> Result<(), Failure> {
        let Some(invitation) = settings.join.as_ref().or(self.person.as_ref()) else {
            return Ok(());
        };
        if settings.insecure {
            return Err(Failure::usage(
                "the cluster is closed, so this node must not be `insecure`",
            ));
        }
        let failed = || "join the cluster".into();
        if let Some(own) = node::daemon::credentials(settings).context(failed)? {
            return refuse_other_cluster(&own, invitation, &settings.data);
        }
        let folder = node::daemon::open_folder(settings, tier).context(failed)?;
        let join = AccessJoin {
            role: tier.to_wire(),
            entry_uuid: folder.node().to_wire(),
            is_temporary: self.temporary.is_some().into(),
            ..AccessJoin::default()
        };
        let (role, _) = accept(invitation, &folder.path().join(keys::NODE_FILE), join, "")?;
        tracing::info!(%role, "the node has got its key");
        Ok(())
    }
}

/// Fails if a node that has joined one cluster has the invitation of another.
fn refuse_other_cluster(
    own: &Credentials,
    invitation: &Credentials,
    data: &Path,
) -> Result<(), Failure> {
    let is_known = |it: &String| own.masters.iter().any(|known| key_of(known) == key_of(it));
    if invitation.masters.iter().any(is_known) {
        return Ok(());
    }
    // An invitation stays in the settings, and may outlive all its masters.
    let invited = connect_as(invitation)?.cluster_at(&invitation.masters).or_fail()?;
    match invited.zip(identity_of(data).and_then(|it| it.cluster)) {
        Some((invited, joined)) if invited != joined => Err(Failure::usage(format!(
            "the invitation is for cluster {invited}, but {} belongs to another cluster, {joined}",
            data.display()
        ))
        .hint("set REMUDA_NODE_DATA to an empty folder, or start the node without the invitation")),
        Some(_) => Ok(()),
        None => {
            tracing::info!("the invitation is not used: its masters are gone, or do not accept it");
            Ok(())
        }
    }
}

/// Like [`Entrance::enter`], with only the invitation in the settings.
pub fn admit(settings: &NodeConfig, tier: Role) -> Result<(), Failure> {
    Entrance::default().enter(settings, tier)
}

/// Returns the default data folder of an invited node.
pub fn lasting_data(tier: Role) -> Result<PathBuf, Failure> {
    let path = |name| std::env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let own = path("XDG_STATE_HOME").or_else(|| {
        let is_root = rustix::process::geteuid().is_root();
        if is_root { Some("/var/lib".into()) } else { Some(path("HOME")?.join(".local/state")) }
    });
    let own =
        own.ok_or_else(|| Failure::usage("set REMUDA_NODE_DATA to a folder for this node"))?;
    Ok(own.join("remuda").join(tier.name()))
}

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
/// addresses. A master needs a fixed port, and takes that of the first master.
pub(super) fn own_address(
    masters: &[String],
    data: &Path,
    name: &str,
    tier: Role,
) -> Result<String, Failure> {
    let masters: Vec<&str> = masters.iter().map(|it| without_key(it)).collect();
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
    let port = masters.first().and_then(|it| it.rsplit(':').next()?.parse().ok());
    let port = if tier == Role::Master { port.unwrap_or(0) } else { 0 };
    Ok(format!("tcp://{}", SocketAddr::new(own, port)))
}

/// Returns the local address from which this machine reaches a master. Connecting a UDP socket
/// sends no packets.
pub(super) fn route_to(master: &str) -> Option<IpAddr> {
    let remote = node::network::resolve(master).ok()?.ip();
    let family = if remote.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let probe = socket(family, SocketType::DGRAM, None).ok()?;
    connect(&probe, &SocketAddr::new(remote, 9)).ok()?;
    Some(SocketAddr::try_from(getsockname(&probe).ok()?).ok()?.ip())
}
