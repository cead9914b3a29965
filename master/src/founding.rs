//! Starts masters whose keys were drawn beforehand, so that all of them can start at once.
//!
//! A master with an empty folder asks the others. It joins if one of them is a member. The first
//! master founds the cluster only if all others answer that they are empty too.

use std::collections::BTreeMap;
use std::path::Path;

use node::clock::{Clock, time_of_day};
use node::config::NodeConfig;
use node::daemon::{self, DaemonError, system};
use node::keys::{self, KeyFile, KeyPair};
use node::logic::access::AccessList;
use node::logic::network::{Link, NetworkEffect, NetworkEvent};
use node::network::Network;
use node::stop::Stop;
use proto::access::{PublicKey, with_key};
use proto::ids::{Incarnation, NodeId};
use proto::status::{KeyRole, Role};
use proto::time::Duration;
use serde::{Deserialize, Serialize};

use crate::error::MasterError;
use crate::logic::replicated::people::access::{Access, LocalKeys, POOLS};
use crate::setup::{consensus_folder, fixed_address, found_with};

/// The time for which an answer counts.
const ROUND: Duration = Duration::from_secs(2);

/// The start of 2026 in seconds since 1970. Incarnations count from there, to fit 32 bits.
const FIRST_SECOND: u64 = 1_767_225_600;

/// The keys with which a cluster is founded.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Founders {
    /// The key of the first admin, whose name is `admin`.
    pub admin: KeyPair,
    /// The key of the person `pools`, who is not an admin.
    pub pools: KeyPair,
    /// An invitation for each tier. They never expire.
    pub invitations: BTreeMap<Role, KeyPair>,
    /// The addresses and keys of the masters. The first of them founds the cluster.
    pub masters: Vec<(String, KeyPair)>,
}

impl Founders {
    /// Returns the addresses of the masters, with their public keys.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.masters.iter().map(|(address, key)| with_key(address, key.public())).collect()
    }

    fn access(&self, first: (PublicKey, NodeId)) -> Access {
        let invitations = self.invitations.iter();
        let keys = LocalKeys {
            admin: self.admin.public(),
            admin_name: "admin".into(),
            invitations: invitations.map(|(tier, it)| (KeyRole::of(*tier), it.public())).collect(),
        };
        let mut access = Access::founded_locally(first, &keys);
        access.add_person(POOLS, self.pools.public(), false);
        self.masters.iter().for_each(|(_, key)| access.add_master((key.public(), node_of(key))));
        access
    }
}

/// Returns the UUID of the master with this key. The access list binds the two for good.
fn node_of(key: &KeyPair) -> NodeId {
    NodeId::from_random(node::machine::id(&key.public().to_string()).0)
}

/// Gives an empty folder its identity and key, and waits until the cluster exists.
pub(crate) fn prepare(settings: &NodeConfig, file: &Path, stop: &Stop) -> Result<(), MasterError> {
    if consensus_folder(&settings.data).exists() {
        return Ok(());
    }
    let text = node::text::read(file).map_err(system("read the file of `founders`"))?;
    let wrong = |why| MasterError::Founders(file.to_owned(), why);
    let founders: Founders = node::text::parse_toml(&text).map_err(wrong)?;
    let own = fixed_address(settings).ok_or(MasterError::NoFixedPort)?;
    let position = founders.masters.iter().position(|(address, _)| address == own);
    let position = position.ok_or_else(|| wrong(format!("it has no master at {own}")))?;
    let key = &founders.masters[position].1;
    // The masters refuse an incarnation that is not above those of the lost folder.
    let incarnation = Incarnation((time_of_day().as_millis() / 1_000).saturating_sub(FIRST_SECOND));
    daemon::open_folder(settings, Role::Master)?
        .become_node(node_of(key), incarnation)
        .map_err(system("store the identity"))?;
    KeyFile { addresses: founders.addresses(), key: Some(key.clone()) }
        .write(&settings.data.join(keys::NODE_FILE))
        .map_err(system("store the key"))?;
    let access = founders.access((key.public(), node_of(key)));
    if must_found(settings, &founders, position, &access, stop)? {
        tracing::info!("all masters are empty, so this one founds the cluster");
        found_with(settings, key.clone(), |_| access)?;
    }
    Ok(())
}

/// Asks the other masters, and answers them, until one is a member or this one may found the cluster.
fn must_found(
    settings: &NodeConfig,
    founders: &Founders,
    position: usize,
    access: &Access,
    stop: &Stop,
) -> Result<bool, MasterError> {
    let clock = Clock::start();
    let folder = daemon::open_folder(settings, Role::Master)?;
    let mut others = founders.addresses();
    let mut identity =
        daemon::identity(&folder, Role::Master, founders.masters[position].0.clone());
    let was_member = !std::mem::take(&mut identity.cluster).is_nil();
    others.remove(position);
    // A folder that has lost only its log must never say that it is empty.
    let Some(credentials) = daemon::credentials(settings)? else { return Ok(false) };
    if was_member {
        return Ok(false);
    }
    let mut list = AccessList::default();
    list.replace(access.index(), &access.permits());
    let network = Network::bind_closed(identity, &settings.listen, (credentials, list), clock);
    let mut network = network.map_err(DaemonError::Network)?;
    for round in 0u32.. {
        for (link, address) in (0..).map(Link).zip(others.iter().cloned()) {
            network.perform(NetworkEffect::Open { link, address });
        }
        let until = clock.now() + ROUND;
        let mut clusters = BTreeMap::new();
        while clock.now() < until {
            network.poll(Some(until), &mut |event| {
                if let NetworkEvent::Connected { link, cluster, .. } = event {
                    clusters.insert(link, cluster);
                }
            });
            if clusters.values().any(|cluster| !cluster.is_nil()) {
                return Ok(false);
            } else if position == 0 && clusters.len() == others.len() {
                return Ok(true);
            }
        }
        if stop.is_requested() {
            break;
        } else if round % 15 == 5 {
            tracing::warn!(
                "this master is empty, and waits for the others: it joins if one is a member, and \
                 the cluster is founded if all are empty"
            );
        }
    }
    Err(MasterError::Stopped)
}
