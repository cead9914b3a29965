//! Initializes a master's data folder: for a new cluster, from a backup, or for a running cluster.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus::{Disk, DiskError, Identity as MemberIdentity, LogTime, MemberId, StateMachine};
use node::clock::{Clock, time_of_day};
use node::config::NodeConfig;
use node::daemon::{self, DaemonError, system};
use node::data_folder::DataFolder;
use node::files::{Files, RealFiles};
use node::keys::{self, Credentials, KeyFile, KeyPair};
use node::logic::network::{Link, NetworkEffect, NetworkEvent};
use node::network::Network;
use node::stop::Stop;
use proto::access::{PublicKey, key_of, with_key, without_key};
use proto::ids::{ClusterId, LogIndex, NodeId};
use proto::status::Role;
use proto::time::Duration;

use crate::backup_file::Backup;
use crate::config::Config;
use crate::error::MasterError;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::people::access::{Access, LocalKeys, Tokens};
use crate::logic::replicated::people::secrets::Secrets;

/// How long a new master waits for a reply from one address before it tries the next.
const DISCOVERY: Duration = Duration::from_secs(2);

/// How long the founder of a new cluster may take to start, before the others advise a restore.
const FOUNDING: Duration = Duration::from_secs(30);

pub(crate) fn consensus_folder(folder: &Path) -> PathBuf {
    folder.join("consensus")
}

/// Returns the address at which other nodes reach this one, or `None` if its port is not fixed.
pub(crate) fn fixed_address(settings: &NodeConfig) -> Option<&str> {
    let address = without_key(settings.reachable.as_deref().unwrap_or(&settings.listen));
    let (_, port) = address.rsplit_once(':')?;
    (port != "0" && port != "*").then_some(address)
}

/// The data folder of a cluster's first master, before it has a log.
struct FirstMaster {
    folder: DataFolder,
    address: String,
}

impl FirstMaster {
    fn open(settings: &NodeConfig) -> Result<FirstMaster, MasterError> {
        let address = fixed_address(settings).ok_or(MasterError::NoFixedPort)?.to_owned();
        let folder = daemon::open_folder(settings, Role::Master)?;
        let path = consensus_folder(folder.path());
        match Disk::open(&(Arc::new(RealFiles) as Arc<dyn Files>), &path) {
            Err(DiskError::NotInitialized(_)) => Ok(FirstMaster { folder, address }),
            _ => Err(MasterError::Disk(DiskError::AlreadyInitialized(path))),
        }
    }

    /// Gives the master a key, so that it starts closed.
    fn close(&mut self, key: KeyPair) -> Result<(), MasterError> {
        if ["tcp://0.0.0.0:", "tcp://*:", "tcp://[::]:"]
            .iter()
            .any(|it| self.address.starts_with(it))
        {
            return Err(MasterError::Wildcard);
        }
        self.address = with_key(&self.address, key.public());
        let file = KeyFile { addresses: vec![self.address.clone()], key: Some(key) };
        Ok(file
            .write(&self.folder.path().join(keys::NODE_FILE))
            .map_err(system("store the key"))?)
    }

    fn bootstrap(
        mut self,
        cluster: ClusterId,
        start: (LogIndex, LogTime),
        state: &Cluster,
    ) -> Result<(), MasterError> {
        self.folder.join(cluster).map_err(DaemonError::DataFolder)?;
        let member = MemberIdentity::new(cluster, MemberId::from_random(bits()?), bits()?);
        let (files, path): (Arc<dyn Files>, _) =
            (Arc::new(RealFiles), consensus_folder(self.folder.path()));
        Disk::bootstrap_at(&files, &path, &member, &self.address, start, state)
            .map_err(MasterError::Disk)
    }
}

fn bits() -> Result<u128, DaemonError> {
    node::random::bits().map_err(system("draw randomness"))
}

fn new_key() -> Result<KeyPair, DaemonError> {
    KeyPair::generate().map_err(system("draw a key"))
}

/// Initializes a data folder for the first master of a new open cluster. Returns the cluster's UUID.
///
/// # Errors
/// Returns a [`MasterError`] on failure. A folder that already belongs to a master is left
/// unchanged.
pub fn init(config: &Config) -> Result<ClusterId, MasterError> {
    let first = FirstMaster::open(&config.node)?;
    let cluster = first.folder.cluster().unwrap_or(ClusterId::from_random(bits()?));
    first.bootstrap(cluster, (LogIndex(1), LogTime(0)), &Cluster::founded())?;
    Ok(cluster)
}

/// Like [`init`], for a closed cluster. Also returns the invitation of its first admin.
pub fn init_closed(config: &Config) -> Result<(ClusterId, Credentials), MasterError> {
    let key = new_key()?;
    let (cluster, address) =
        found_with(&config.node, new_key()?, |master| Access::founded(master, key.public()))?;
    Ok((cluster, Credentials { key, masters: vec![address], file: None }))
}

/// Like [`init`], for a closed local cluster.
pub fn init_local(config: &Config, keys: &LocalKeys) -> Result<ClusterId, MasterError> {
    Ok(found_with(&config.node, new_key()?, |master| Access::founded_locally(master, keys))?.0)
}

/// Creates a closed cluster. Returns its UUID and the address of its master.
pub(crate) fn found_with(
    settings: &NodeConfig,
    own: KeyPair,
    access: impl FnOnce((PublicKey, NodeId)) -> Access,
) -> Result<(ClusterId, String), MasterError> {
    let mut first = FirstMaster::open(settings)?;
    let cluster = first.folder.cluster().unwrap_or(ClusterId::from_random(bits()?));
    let state = Cluster::founded_with(access((own.public(), first.folder.node())));
    first.close(own)?;
    let address = first.address.clone();
    first.bootstrap(cluster, (LogIndex(1), LogTime(0)), &state)?;
    Ok((cluster, address))
}

/// The cluster that a restore makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreKind {
    /// The same cluster, whose other nodes have survived.
    NewMasters,
    /// The same cluster, after the loss of all its machines.
    NewMachines,
    /// Another cluster with the same content, which may run beside the original.
    Copy,
}

/// The identity of a restored cluster.
#[derive(Clone, Debug)]
pub struct Restored {
    pub cluster: ClusterId,
    /// The address of its first master.
    pub address: String,
}

/// Initializes a data folder for the first master of a restored cluster.
///
/// The master of a closed cluster takes `key`, or else a new key. A copy always gets a new one,
/// because clients take two addresses with one key for the same master.
pub fn restore(
    config: &Config,
    backup: &Backup,
    key: Option<KeyPair>,
    kind: RestoreKind,
) -> Result<Restored, MasterError> {
    let is_copy = kind == RestoreKind::Copy;
    if is_copy && (config.node.cluster.is_some() || !config.node.masters.is_empty()) {
        return Err(MasterError::CopyNamesCluster);
    }
    let cluster = if is_copy { ClusterId::from_random(bits()?) } else { backup.cluster };
    let mut state = Cluster::restore(&backup.state).map_err(|it| MasterError::Backup(it.0))?;
    let mut first = FirstMaster::open(&config.node)?;
    if !is_copy
        && let Some(address) = find_living_master(&state, cluster, &first.folder, key.as_ref())?
    {
        return Err(MasterError::OriginalRuns(without_key(&address).to_owned()));
    }
    let mut master = None;
    if state.access.index() > LogIndex(0) {
        let key = match key {
            Some(key) if !is_copy => key,
            _ => new_key()?,
        };
        master = Some((key.public(), first.folder.node()));
        first.close(key)?;
    }
    let age_s = (time_of_day().as_millis() / 1_000).saturating_sub(backup.taken_s);
    let index =
        state.revive(backup.index, backup.log_time_us, (age_s, time_of_day().as_micros()), master);
    if kind != RestoreKind::NewMasters {
        state.forget_machines(backup.log_time_us);
    }
    if is_copy {
        state.keep_jobs_held();
    }
    let address = first.address.clone();
    first.bootstrap(cluster, (index, LogTime(backup.log_time_us)), &state)?;
    Ok(Restored { cluster, address })
}

/// Returns the address of a master of a backup's state that still answers.
fn find_living_master(
    state: &Cluster,
    cluster: ClusterId,
    folder: &DataFolder,
    key: Option<&KeyPair>,
) -> Result<Option<String>, MasterError> {
    let nodes = state.nodes.nodes.values().map(|node| &node.registration);
    let masters = nodes.filter(|node| node.role == Role::Master);
    let masters = Vec::from_iter(masters.map(|master| master.address.clone()));
    let mut credentials = None;
    if masters.iter().any(|address| key_of(address).is_some()) {
        let key = key.cloned().map_or_else(new_key, Ok)?;
        credentials = Some(Credentials { key, masters: masters.clone(), file: None });
    }
    let is_closed = credentials.is_some();
    let clock = Clock::start();
    let identity = daemon::identity(folder, Role::Client, String::new());
    let network = Network::client(identity, clock).map_err(DaemonError::Network)?;
    let mut network = network.with_credentials(credentials);
    for (address, link) in masters.iter().zip(0..) {
        network.perform(NetworkEffect::Open { link: Link(link), address: address.clone() });
    }
    let until = clock.now() + DISCOVERY;
    let mut living = None;
    while living.is_none() && clock.now() < until {
        network.poll(Some(until), &mut |event| match event {
            NetworkEvent::Connected { link, cluster: found, .. } if found == cluster => {
                living = Some(link)
            }
            // Only the holder of that master's key gets as far as a refusal.
            NetworkEvent::Refused { link, .. } if is_closed => living = Some(link),
            _ => {}
        });
    }
    Ok(living.map(|link| masters[link.0 as usize].clone()))
}

/// Initializes a data folder for a master that only shows the names and jobs of a backup. It is open to
/// everybody who reaches its socket, and so has no keys and no secrets.
pub fn restore_for_reading(config: &Config, backup: &Backup) -> Result<Restored, MasterError> {
    let mut state = Cluster::restore(&backup.state).map_err(|it| MasterError::Backup(it.0))?;
    state.access = Access::default();
    state.tokens = Tokens::default();
    state.secrets = Secrets::default();
    let open = Backup { state: Cluster::encode(&state), ..*backup };
    restore(config, &open, None, RestoreKind::Copy)
}

/// Initializes an empty data folder for the cluster of the configured masters, and returns the
/// cluster's UUID. The new master takes part once it runs.
///
/// # Errors
/// Returns a [`MasterError`] on failure, including when no master responds. A folder that already
/// belongs to a master is left unchanged.
pub fn join(config: &Config) -> Result<ClusterId, MasterError> {
    let mut folder = daemon::open_folder(&config.node, Role::Master)?;
    let files: Arc<dyn Files> = Arc::new(RealFiles);
    become_member(&config.node, &mut folder, &files, SearchLimit::OneRound)
}

/// How long to search for a master.
#[derive(Clone, Copy)]
pub(crate) enum SearchLimit<'a> {
    /// Try each address once.
    OneRound,
    /// Keep trying until a master responds or a stop is requested.
    UntilStopped(&'a Stop),
}

/// Initializes an empty data folder for the cluster of the configured masters.
pub(crate) fn become_member(
    settings: &NodeConfig,
    folder: &mut DataFolder,
    files: &Arc<dyn Files>,
    limit: SearchLimit<'_>,
) -> Result<ClusterId, MasterError> {
    let own = fixed_address(settings);
    let mut others = daemon::masters(settings)?;
    others.retain(|it| own != Some(proto::access::without_key(it)));
    if others.is_empty() {
        let is_starting = matches!(limit, SearchLimit::UntilStopped(_));
        let had_log = is_starting && folder.cluster().is_some() && settings.cluster.is_none();
        let error = if had_log { MasterError::NoLog } else { MasterError::NoCluster };
        return Err(error(settings.data.clone()));
    }
    if own.is_none() {
        return Err(MasterError::NoFixedPort);
    }
    let cluster = discover(settings, &others, folder, limit)?;
    folder.join(cluster).map_err(DaemonError::DataFolder)?;
    let member = MemberIdentity::new(cluster, MemberId::from_random(bits()?), bits()?);
    Disk::join(files, &consensus_folder(folder.path()), &member).map_err(MasterError::Disk)?;
    Ok(cluster)
}

/// Returns the cluster UUID of the first configured master that responds.
fn discover(
    settings: &NodeConfig,
    masters: &[String],
    folder: &DataFolder,
    limit: SearchLimit<'_>,
) -> Result<ClusterId, MasterError> {
    let clock = Clock::start();
    let identity = daemon::identity(folder, Role::Master, String::new());
    let network = Network::client(identity, clock).map_err(DaemonError::Network)?;
    let mut network = network.with_credentials(daemon::credentials(settings)?);
    let is_stopped = || matches!(limit, SearchLimit::UntilStopped(stop) if stop.is_requested());
    if let SearchLimit::UntilStopped(stop) = limit {
        let waker = network.waker();
        stop.on_request(move || waker.wake());
    }
    let mut refusal = None;
    let warning_due = clock.now() + FOUNDING;
    loop {
        for address in masters {
            network.perform(NetworkEffect::Open { link: Link(0), address: address.clone() });
            let until = clock.now() + DISCOVERY;
            let mut cluster = None;
            while cluster.is_none() && clock.now() < until && !is_stopped() {
                network.poll(Some(until), &mut |event| match event {
                    // A master that waits for the founding has no cluster yet.
                    NetworkEvent::Connected { cluster: found, .. } => {
                        cluster = Some(found).filter(|it| !it.is_nil());
                    }
                    NetworkEvent::Refused { text, .. } => {
                        tracing::warn!("{address}: {text}");
                        refusal = Some(format!("{address}: {text}"));
                    }
                    _ => {}
                });
            }
            if let Some(cluster) = cluster {
                return Ok(cluster);
            }
        }
        match limit {
            _ if is_stopped() => return Err(MasterError::Stopped),
            SearchLimit::UntilStopped(_) if clock.now() < warning_due => tracing::info!(
                "this master has no log, and waits for another master to give it one"
            ),
            SearchLimit::UntilStopped(_) => tracing::warn!(
                "this master has no log, and waits for another master to give it one; if none is \
                 left, empty the data folder and run `remuda cluster restore BACKUP`"
            ),
            SearchLimit::OneRound => {
                let asked = || MasterError::NoAnswer(masters.join(", "));
                return Err(refusal.map_or_else(asked, MasterError::NotAdmitted));
            }
        }
    }
}
