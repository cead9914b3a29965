//! Opens a daemon's data folder, sockets and telemetry publisher at startup.
//!
//! Opening the folder and listening are separate steps, so a tier can recover its data before peers
//! can reach it. Each tier has its own event loop.

use std::io;

use fastrand::Rng;
use proto::ids::ClusterId;
use proto::status::Role;

use crate::clock::Clock;
use crate::config::NodeConfig;
use crate::data_folder::{DataFolder, DataFolderError};
use crate::logic::network::Identity;
use crate::logic::updates::Publications;
use crate::network::{Network, NetworkError};
use crate::pubsub::{PubSubError, Publisher};
use crate::stop::Stop;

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
///
/// # Errors
/// [`DaemonError::System`].
pub fn generator() -> Result<Rng, DaemonError> {
    crate::random::generator().map_err(system("draw randomness"))
}

/// Opens the data folder of a node of this tier.
///
/// # Errors
/// [`DaemonError::DataFolder`].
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
    if settings.masters.is_empty() {
        return Err(DaemonError::NoMaster);
    }
    open_folder(settings, tier)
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
    reachable: String,
}

impl Daemon {
    /// Starts listening and publishing on the configured addresses. A request on `stop` wakes the
    /// event loop's poll.
    ///
    /// # Errors
    /// [`DaemonError::Network`] and [`DaemonError::Telemetry`].
    pub fn listen(
        settings: &NodeConfig,
        tier: Role,
        folder: DataFolder,
        stop: &Stop,
    ) -> Result<Daemon, DaemonError> {
        let clock = Clock::start();
        let exposure = settings.exposure();
        let identity = identity(&folder, tier, settings.reachable.clone().unwrap_or_default());
        let network = Network::bind(identity, &settings.listen, exposure, clock);
        let network = network.map_err(DaemonError::Network)?;
        let publications = Publications::new(folder.node(), tier, folder.incarnation());
        let publisher =
            Publisher::bind(network.context(), &settings.telemetry, exposure, publications);
        let publisher = publisher.map_err(DaemonError::Telemetry)?;
        let waker = network.waker();
        stop.on_request(move || waker.wake());
        let bound = network.bound_address().unwrap_or_default();
        let reachable = settings.reachable.clone().unwrap_or_else(|| bound.to_owned());
        tracing::info!(
            %tier,
            node = %folder.node(),
            incarnation = %folder.incarnation(),
            address = bound,
            "the node listens"
        );
        Ok(Daemon { folder, clock, publisher, network, reachable })
    }

    /// Returns the address at which other nodes reach this node.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.reachable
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
