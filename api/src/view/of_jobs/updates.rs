//! Follows the telemetry of all nodes as it is published.
//!
//! It subscribes to every node in the roster and fetches missed messages from the node itself. It
//! finds new nodes by rereading the roster.

use std::collections::BTreeSet;

use client::logic::answers::NodeSummary;
use client::{Client, Roster};
use node::clock::Clock;
use node::logic::following::FollowingEffect;
use node::logic::network::{Identity, Link};
use node::logic::updates::{self, Update, UpdateContent};
use node::network::Network;
use node::pubsub::Subscriber;
use proto::ids::{ClusterId, Incarnation, NodeId};
use proto::status::Role;
use proto::time::{Duration, Instant};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};
use uuid::Uuid;

use crate::background::feed::Outlet;
use crate::blocking::{Cluster, Feed};
use crate::error::{Error, Result};
use crate::view::words::{AlertLevel, Tier};

/// The interval between reads of the roster.
const ROSTER: Duration = Duration::from_secs(5);

/// The interval between requests to the nodes of a closed cluster, which do not publish.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum delay before a message is passed on. The loop blocks on the network and only polls the
/// subscription.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A status or an alert that a node has published.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct NodeUpdate {
    /// The reporting node.
    pub node: Uuid,
    /// Its name; empty for a node that has not started since release 0.2.0.
    pub name: String,
    /// The kind of the node.
    pub tier: Tier,
    /// The number of its starts.
    pub incarnation: u64,
    /// Its state, once a second; the fields depend on the tier.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Map<String, Value>")]
    pub status: Option<Map<String, Value>>,
    /// The level of an alert; `act` needs an operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "AlertLevel")]
    pub level: Option<AlertLevel>,
    /// The text of an alert.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub alert: Option<String>,
}

/// # Telemetry
impl Cluster {
    /// Returns the statuses and alerts of all nodes as they are published, without an end.
    pub fn node_updates(&self) -> Feed<NodeUpdate> {
        let cluster = self.clone();
        Feed(crate::Feed::start(move |outlet| follow(cluster.client(), outlet)))
    }
}

fn follow(client: &Client, outlet: &Outlet<NodeUpdate>) -> Result<()> {
    let failed = |error: &dyn std::error::Error| Error::cannot("follow the nodes", error);
    let clock = Clock::start();
    let identity = Identity {
        node: NodeId::from_random(node::random::bits().map_err(|error| failed(&error))?),
        role: Role::Client,
        cluster: ClusterId::default(),
        incarnation: Incarnation::default(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        address: String::new(),
    };
    let network = Network::client(identity, clock).map_err(|error| failed(&error))?;
    let mut network = network.with_credentials(client.credentials().cloned());
    let mut subscriber = Subscriber::new(network.context()).map_err(|error| failed(&error))?;
    let mut followed: BTreeSet<String> = BTreeSet::new();
    let mut roster_due = Instant(0);
    let mut refresh_due = Instant(0);
    let mut roster = Roster::default();
    let mut effects = Vec::new();
    while outlet.is_open() {
        let now = clock.now();
        if roster_due <= now {
            roster_due = now + ROSTER;
            roster = client.roster()?;
            for node in &roster.nodes {
                begin(node, &mut followed, &mut subscriber, &mut effects)
                    .map_err(|error| failed(&error))?;
            }
        }
        if client.credentials().is_some() && refresh_due <= now {
            refresh_due = now + REFRESH_INTERVAL;
            subscriber.refresh(now, &mut effects);
        }
        let has_more = subscriber.receive(now, &mut effects);
        for effect in effects.drain(..) {
            match effect {
                FollowingEffect::Network(effect) => network.perform(effect),
                FollowingEffect::Deliver(update) => {
                    _ = outlet.send(NodeUpdate::of(update, &roster))
                }
            }
        }
        let until = if has_more { now } else { now + POLL_INTERVAL };
        network.poll(Some(until), &mut |event| {
            subscriber.network(clock.now(), &event, &mut effects);
        });
    }
    Ok(())
}

/// Subscribes to a node if it publishes telemetry and has no subscription yet.
fn begin(
    node: &NodeSummary,
    followed: &mut BTreeSet<String>,
    subscriber: &mut Subscriber,
    effects: &mut Vec<FollowingEffect>,
) -> Result<(), node::pubsub::PubSubError> {
    let is_closed = proto::access::key_of(&node.address).is_some();
    let source = if is_closed { &node.address } else { &node.telemetry_address };
    if source.is_empty() || !followed.insert(source.clone()) {
        return Ok(());
    }
    let link = Link(u32::try_from(followed.len()).unwrap_or(u32::MAX));
    subscriber.follow(&node.telemetry_address, link, &node.address, effects)
}

impl NodeUpdate {
    fn of(update: Update, roster: &Roster) -> NodeUpdate {
        let (status, level, alert) = match update.news {
            UpdateContent::Status(status) => (serde_json::from_slice(&status).ok(), None, None),
            UpdateContent::Alert { level, text } => (None, Some(level), Some(text)),
        };
        NodeUpdate {
            node: update.publisher.to_uuid(),
            name: roster.profile(update.publisher).name.clone(),
            tier: Tier::of(update.role),
            incarnation: update.incarnation.0,
            status,
            level: level.map(|level| match level {
                updates::AlertLevel::Change => AlertLevel::Change,
                updates::AlertLevel::Unexpected => AlertLevel::Unexpected,
                updates::AlertLevel::Act => AlertLevel::Act,
            }),
            alert,
        }
    }
}
