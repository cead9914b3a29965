//! Opens a daemon's data folder, sockets and telemetry publisher at startup.
//!
//! Opening the folder and listening are separate steps, so a tier can recover its data before peers
//! can reach it. Each tier has its own event loop.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use fastrand::Rng;
use proto::access::key_of;
use proto::ids::ClusterId;
use proto::messages::access::{KeyOffer, KeyRequest};
use proto::messages::history::{LogLines, LogQuery};
use proto::messages::session::NodeCheck;
use proto::record::{Message, Record, encode, set_request_id};
use proto::status::{ErrorCode, Role};
use proto::time::Instant;

use crate::access_file::AccessFile;
use crate::checks::Checks;
use crate::clock::Clock;
use crate::config::NodeConfig;
use crate::data_folder::{DataFolder, DataFolderError};
use crate::disk_watch::DiskWatch;
use crate::exposure::surprise;
use crate::keys::{self, Credentials, KeyFile};
use crate::logic::network::{Identity, Introduction, NetworkEffect, NetworkEvent};
use crate::logic::refusal::Refusal;
use crate::logic::updates::{AlertLevel, Publications};
use crate::network::{Network, NetworkError};
use crate::pubsub::{PubSubError, Publisher};
use crate::status::{NodeStatus, Status};
use crate::stop::Stop;
use crate::{kept_port, machine};

/// An error that prevents a daemon from running.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    /// The configuration names no master.
    #[error("no master is named: set `masters` in table [node], one address is enough")]
    NoMaster,
    /// The data folder belongs to another node, is in use or is unreadable, or its cluster differs
    /// from that of the masters.
    #[error("open the data folder")]
    DataFolder(#[source] DataFolderError),
    /// The address cannot be bound.
    #[error("begin to listen")]
    Network(#[source] NetworkError),
    /// The address for telemetry cannot be bound.
    #[error("publish telemetry")]
    Telemetry(#[source] PubSubError),
    /// A system call failed, for example to start a thread or to get random bytes.
    #[error("{operation}")]
    System {
        /// The operation that failed.
        operation: &'static str,
        /// The underlying error.
        source: io::Error,
    },
}

/// Returns a `map_err` function that wraps an I/O error in [`DaemonError::System`].
pub fn system(operation: &'static str) -> impl FnOnce(io::Error) -> DaemonError {
    move |source| DaemonError::System { operation, source }
}

/// Returns a newly seeded random number generator.
pub fn generator() -> Result<Rng, DaemonError> {
    crate::random::generator().map_err(system("draw randomness"))
}

pub fn open_folder(settings: &NodeConfig, tier: Role) -> Result<DataFolder, DaemonError> {
    let opened = DataFolder::open(&settings.data, tier, settings.cluster);
    opened.map_err(DaemonError::DataFolder)
}

/// Opens the data folder of a node that finds its cluster through the masters. The settings must
/// list at least one master.
///
/// # Errors
/// [`DaemonError::NoMaster`] and [`DaemonError::DataFolder`].
pub fn open_folder_below_masters(
    settings: &NodeConfig,
    tier: Role,
) -> Result<DataFolder, DaemonError> {
    if masters(settings)?.is_empty() {
        return Err(DaemonError::NoMaster);
    }
    open_folder(settings, tier)
}

/// Returns the key of a node and its masters, or `None` if the node is open: it has joined no closed
/// cluster, or has `insecure` set.
///
/// # Errors
/// [`DaemonError::System`] if the key file is unreadable.
pub fn credentials(settings: &NodeConfig) -> Result<Option<Credentials>, DaemonError> {
    if settings.insecure || !settings.data.is_dir() {
        return Ok(None);
    }
    let read = Credentials::read(&settings.data.join(keys::NODE_FILE));
    Ok(read.map_err(system("read the node's key"))?.map(|it| it.preferring(&settings.masters)))
}

/// Returns the addresses at which a node looks for masters.
pub fn masters(settings: &NodeConfig) -> Result<Vec<String>, DaemonError> {
    Ok(credentials(settings)?.map_or_else(|| settings.masters.clone(), |it| it.masters))
}

/// A listening node.
#[derive(Debug)]
pub struct Daemon {
    /// The data folder, which holds the node's identity. It stays locked until it is dropped.
    pub folder: DataFolder,
    /// The process's clock.
    pub clock: Clock,
    /// The publisher of the node's telemetry.
    pub publisher: Publisher,
    /// The node's sockets.
    pub network: Network,
    /// The node's key and masters at its start, or `None` if it is open.
    pub credentials: Option<Credentials>,
    /// The introduction that the node gives in each `hello`.
    pub introduction: Introduction,
    /// The checks that `remuda doctor` asks for.
    pub checks: Checks,
    /// The faults in the last published status.
    faults: Vec<String>,
    access_file: AccessFile,
    disk: DiskWatch,
    stop: Stop,
}

impl Daemon {
    /// Starts listening and publishing on the configured addresses. A request on `stop` wakes the
    /// event loop's poll.
    pub fn listen(
        settings: &NodeConfig,
        tier: Role,
        folder: DataFolder,
        stop: &Stop,
    ) -> Result<Daemon, DaemonError> {
        let clock = Clock::start();
        let exposure = settings.exposure();
        let identity = identity(&folder, tier, settings.reachable.clone().unwrap_or_default());
        let publications = Publications::new(folder.node(), tier, folder.incarnation());
        let credentials = credentials(settings)?;
        let (access_file, list) = AccessFile::open(folder.path());
        let (mut network, publisher) = if let Some(credentials) = credentials.clone() {
            // Other users of this machine are strangers too.
            std::fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o700))
                .map_err(system("close the data folder to other users"))?;
            let network = kept_port::bind(folder.path(), &settings.listen, |address| {
                let keys = (credentials.clone(), list.clone());
                Network::bind_closed(identity.clone(), address, keys, clock)
            });
            (network.map_err(DaemonError::Network)?, Publisher::without_socket(publications))
        } else {
            let network = Network::bind(identity, &settings.listen, exposure, clock);
            let network = network.map_err(DaemonError::Network)?;
            let publisher =
                Publisher::bind(network.context(), &settings.telemetry, exposure, publications);
            (network, publisher.map_err(DaemonError::Telemetry)?)
        };
        let introduction = introduction(settings, &folder).map_err(system("draw randomness"))?;
        network.introduce(introduction.clone());
        if let Some(warning) = network.bound_address().and_then(|it| surprise(&settings.listen, it))
        {
            tracing::warn!("{warning}");
        }
        let waker = network.waker();
        stop.on_request(move || waker.wake());
        tracing::info!(
            %tier,
            node = %folder.node(),
            name = introduction.name,
            incarnation = %folder.incarnation(),
            address = network.bound_address().unwrap_or_default(),
            key = credentials.as_ref().map(|it| format!("{:?}", it.key.public())),
            "the node listens"
        );
        let disk = DiskWatch::open(folder.path());
        Ok(Daemon {
            checks: Checks::new(folder.path()),
            folder,
            clock,
            publisher,
            network,
            credentials,
            introduction,
            faults: Vec::new(),
            access_file,
            disk,
            stop: stop.clone(),
        })
    }

    /// Returns the address at which other nodes reach this node.
    #[must_use]
    pub fn address(&self) -> &str {
        self.network.address()
    }

    /// Like [`Network::poll`]. Answers the requests that every tier answers, and passes the other
    /// events to `deliver` with the current time.
    pub fn poll(
        &mut self,
        deadline: Option<Instant>,
        deliver: &mut dyn FnMut(Instant, NetworkEvent<'_>),
    ) -> usize {
        let Daemon { folder, clock, publisher, network, checks, .. } = self;
        let mut answers = Vec::new();
        let count = network.poll(deadline, &mut |event| match (publisher.answer(&event), &event) {
            (Some(answer), _) => answers.push(answer),
            (_, NetworkEvent::Record { sender, record })
                if record.message_type() == KeyRequest::TYPE && sender.permit.is_none() =>
            {
                let mut reply = offer_key(folder.path(), record).unwrap_or_else(|error| {
                    let refusal =
                        Refusal::new(ErrorCode::Invalid, KeyRequest::TYPE, error.to_string());
                    refusal.to_record(record.request_id())
                });
                set_request_id(&mut reply, record.request_id());
                answers.push(NetworkEffect::Send { to: sender.peer, record: reply });
            }
            (_, NetworkEvent::Record { sender, record })
                if record.message_type() == NodeCheck::TYPE =>
            {
                answers
                    .push(NetworkEffect::Send { to: sender.peer, record: checks.answer(record) });
            }
            (_, NetworkEvent::Record { sender, record })
                if record.message_type() == LogQuery::TYPE =>
            {
                let mut reply = encode(&LogLines::default(), &[&crate::log::recent_lines()]);
                set_request_id(&mut reply, record.request_id());
                answers.push(NetworkEffect::Send { to: sender.peer, record: reply });
            }
            _ => deliver(clock.now(), event),
        });
        if let Some(dismissal) = network.take_dismissal() {
            self.stop.dismiss(dismissal);
        }
        answers.into_iter().for_each(|answer| network.perform(answer));
        count
    }

    /// Publishes the node's status, and returns its JSON. Also watches the disk and stores the access
    /// list, so call it every second.
    ///
    /// `remuda health` shows the `faults`, and each new one is an alert. The caller provides `to_json`,
    /// because `serde_json` in this package would break type inference in programs that use `client`.
    pub fn publish<T, E: std::fmt::Debug>(
        &mut self,
        tier: T,
        mut faults: Vec<String>,
        to_json: fn(&Status<T>) -> Result<String, E>,
    ) -> String {
        if let Some(warning) = self.disk.check(self.clock.now()) {
            tracing::warn!(folder = %self.folder.path().display(), "{warning}");
            self.publisher.alert(AlertLevel::Act, &warning);
        }
        self.network.access().iter().for_each(|list| self.access_file.store(list));
        let path = self.folder.path().display();
        faults.extend(self.folder.write_error().map(|error| {
            format!("it cannot write to {path}, so it takes no work: {error}; repair the disk")
        }));
        for fault in faults.iter().filter(|it| !self.faults.contains(it)) {
            tracing::warn!("{fault}");
            self.publisher.alert(AlertLevel::Act, fault);
        }
        self.faults.clone_from(&faults);
        let node = NodeStatus {
            refused_count: Some(self.network.counters().not_allowed),
            disk_free_bytes: self.disk.free_bytes,
            disk: self.disk.id.clone(),
            disk_warning: self.disk.warning.clone(),
            faults,
        };
        let json = to_json(&Status { tier, node }).expect("all keys of a status are texts");
        self.publisher.status(json.as_bytes());
        json
    }

    /// Binds the data folder to the cluster that accepted the node.
    ///
    /// # Errors
    /// [`DaemonError::DataFolder`] if the folder belongs to another cluster.
    pub fn join(&mut self, cluster: ClusterId) -> Result<(), DaemonError> {
        let is_new = self.folder.cluster() != Some(cluster);
        self.folder.join(cluster).map_err(DaemonError::DataFolder)?;
        self.network.set_cluster(cluster);
        if is_new {
            tracing::info!(%cluster, "the node joined its cluster");
        }
        Ok(())
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.access_file.finish();
        self.network.access().iter().for_each(|list| self.access_file.store(list));
        self.access_file.finish();
    }
}

fn introduction(settings: &NodeConfig, folder: &DataFolder) -> io::Result<Introduction> {
    let host = machine::host_name();
    let path = std::path::absolute(folder.path())?;
    Ok(Introduction {
        start: crate::random::bits()?.max(1),
        copy: folder.copy(),
        place: machine::id(&format!("{host} {}", path.display())).0,
        name: if settings.name.is_empty() { host } else { settings.name.clone() },
        is_temporary: false,
    })
}

/// Answers a `key_request` of `remuda cluster secure`.
fn offer_key(folder: &Path, record: &Record<'_>) -> io::Result<Vec<u8>> {
    let (_, [masters]) = record.open::<KeyRequest, 1>().map_err(io::Error::other)?;
    let path = folder.join(keys::NODE_FILE);
    let key = KeyFile::key_or_new(&path)?;
    let offer = KeyOffer { public_key: key.public().0, ..KeyOffer::default() };
    let masters = String::from_utf8_lossy(masters);
    let keyed = masters.split(',').filter(|it| key_of(it).is_some()).take(64);
    let addresses: Vec<String> = keyed.map(str::to_owned).collect();
    if !addresses.is_empty() {
        KeyFile { addresses, key: Some(key) }.write(&path)?;
        tracing::info!("the node is closed from its next start without `insecure`");
    }
    Ok(encode(&offer, &[]))
}

/// Returns the identity that a node with this folder presents to its peers.
#[must_use]
pub fn identity(folder: &DataFolder, tier: Role, address: String) -> Identity {
    Identity {
        node: folder.node(),
        role: tier,
        cluster: folder.cluster().unwrap_or_default(),
        incarnation: folder.incarnation(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        address,
    }
}
