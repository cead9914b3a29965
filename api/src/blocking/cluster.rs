//! The connection to a cluster. The other files add its methods by subject.

use std::sync::Arc;
use std::time::Duration;

use client::find::ClusterLookup;
use client::{Client, ClientError};
use node::keys::{Credentials, KeyPair};
use proto::ids::JobId;

use crate::background::endings::{Ending, Endings};
use crate::background::threads::SlowDrop;
use crate::error::{Error, Result};

/// A connection to a cluster; the twin of [`crate::Cluster`]. Clones share it.
#[derive(Clone, Debug)]
pub struct Cluster(Arc<Connection>);

#[derive(Debug)]
struct Connection {
    client: SlowDrop<Client>,
    addresses: Vec<String>,
    endings: Endings,
}

/// # Connecting
impl Cluster {
    /// Finds the cluster as the command line does.
    pub fn connect() -> Result<Cluster> {
        Cluster::connect_to("")
    }

    /// Finds the cluster that a name, a folder, a file or a list of addresses selects.
    pub fn connect_to(cluster: &str) -> Result<Cluster> {
        if !node::keys::has_curve() {
            let text = "this program was built with a ZeroMQ that cannot encrypt; its Cargo.toml needs \
                        `zeromq-src = { git = URL }` under `[patch.crates-io]`";
            return Err(
                Error::invalid(text).with_hint("URL is the same as for the dependency `remuda`")
            );
        }
        let given = Some(cluster.to_owned()).filter(|it| !it.is_empty());
        Cluster::at(ClusterLookup::of_process(given).find()?.addresses)
    }

    /// Connects to addresses that `client::find` has found.
    #[doc(hidden)]
    pub fn at(addresses: Vec<String>) -> Result<Cluster> {
        let failed = |error: ClientError| Error::cannot("start a client", &error);
        Ok(Cluster::of(Client::connect(addresses.clone()).map_err(failed)?, addresses))
    }

    /// Wraps a client that is set up already.
    #[doc(hidden)]
    #[must_use]
    pub fn of(mut client: Client, addresses: Vec<String>) -> Cluster {
        // The home of a task is its working folder, whose files may be outputs.
        let is_task = std::env::var_os("REMUDA_TASK").is_some();
        client.remember_files(if is_task {
            None
        } else {
            crate::local::home::cache_folder("files")
        });
        let client = SlowDrop::new(client);
        let endings = Endings::default();
        Cluster(Arc::new(Connection { client, addresses, endings }))
    }

    /// Returns a handle whose requests fail after this time without a master.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Cluster {
        let mut client = self.client().with_replicas(0);
        client.set_timeout(proto::time::Duration::from_std(timeout));
        Cluster::of(client, self.0.addresses.clone())
    }

    /// Returns this cluster with requests that outlast any outage of the masters.
    #[doc(hidden)]
    #[must_use]
    pub fn without_timeout(&self) -> Cluster {
        // Deadlines are sums, which a larger value could overflow.
        self.with_timeout(Duration::from_secs(365 * 24 * 3_600))
    }

    /// Opens a connection to the same closed cluster with another key.
    #[doc(hidden)]
    pub fn with_key(&self, key: KeyPair) -> Result<Cluster> {
        let found = client::credentials::resolve(self.0.addresses.clone());
        let (masters, _) = found.map_err(|error| Error::cannot("find the masters", &error))?;
        let credentials = Credentials { key, masters: masters.clone(), file: None };
        Ok(Cluster::of(
            Client::connect_as(masters.clone(), Some(credentials), node::machine::id(""))?,
            masters,
        ))
    }

    /// Returns the client below this connection, for the commands of administrators.
    #[doc(hidden)]
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.0.client
    }

    /// Opens a second connection, for requests that stay open for long.
    pub(crate) fn connect_again(&self) -> Result<Cluster> {
        Ok(Cluster::of(self.client().connect_again()?, self.0.addresses.clone()))
    }

    pub(crate) fn addresses(&self) -> &[String] {
        &self.0.addresses
    }

    pub(crate) fn ending(&self, job: JobId) -> Result<Ending> {
        self.0.endings.of(self.client(), job)
    }
}
