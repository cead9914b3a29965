//! `remuda nodes --follow`: prints the telemetry of all nodes as it is published.
//!
//! It subscribes to every node in the roster and fetches missed messages from the node itself. It
//! finds new nodes by rereading the roster.

use std::collections::{BTreeMap, BTreeSet};

use client::Roster;
use client::logic::answers::NodeSummary;
use node::clock::{self, Clock};
use node::logic::following::FollowingEffect;
use node::logic::network::{Identity, Link};
use node::logic::updates::{AlertLevel, Update, UpdateContent};
use node::network::Network;
use node::pubsub::Subscriber;
use node::stop::Stop;
use proto::ids::{ClusterId, Incarnation, NodeId};
use proto::status::Role;
use proto::time::{Duration, Instant};
use serde::Serialize;

use super::connect::{OrFail, connect};
use crate::failure::Failure;
use crate::flags::OutputArgs;
use crate::output;

/// The interval between reads of the roster.
const ROSTER: Duration = Duration::from_secs(5);

/// The interval between requests to the nodes of a closed cluster, which do not publish.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum delay before a message is printed. The loop blocks on the network and only polls the
/// subscription.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The JSON form of one update.
#[derive(Serialize)]
struct Line<'a> {
    node: String,
    name: &'a str,
    tier: &'static str,
    incarnation: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<serde_json::Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    level: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    alert: Option<&'a str>,
}

/// Prints one line per update until interrupted. JSON output has every update; text output skips
/// unchanged statuses.
pub(crate) fn follow(flags: &OutputArgs) -> Result<(), Failure> {
    let failed = |error: &dyn std::error::Error| Failure::failed(node::log::chain(error));
    let client = connect(&flags.cluster_args)?;
    let stop = Stop::on_signals().map_err(|error| failed(&error))?;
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
    let waker = network.waker();
    stop.on_request(move || waker.wake());
    let mut subscriber = Subscriber::new(network.context()).map_err(|error| failed(&error))?;
    let mut followed: BTreeSet<String> = BTreeSet::new();
    let mut latest: BTreeMap<NodeId, Vec<u8>> = BTreeMap::new();
    let (mut roster_due, mut refresh_due) = (Instant(0), Instant(0));
    let (mut roster, mut effects) = (Roster::default(), Vec::new());
    while !stop.is_requested() {
        let now = clock.now();
        if roster_due <= now {
            roster_due = now + ROSTER;
            roster = client.roster().or_fail()?;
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
                    if flags.json || is_new(&update, &mut latest) {
                        print(&update, &roster, flags.json)?;
                    }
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

/// Returns true unless the update repeats the node's previous status. Nodes publish their status
/// every second, even if it is unchanged.
fn is_new(update: &Update, latest: &mut BTreeMap<NodeId, Vec<u8>>) -> bool {
    let UpdateContent::Status(status) = &update.news else { return true };
    let before = latest.insert(update.publisher, status.clone());
    before.as_ref() != Some(status)
}

/// Formats a node's status as text, such as `leads=true term=2`.
fn fields(status: &str) -> String {
    let Ok(serde_json::Value::Object(fields)) = serde_json::from_str(status) else {
        return status.to_owned();
    };
    let fields = fields.iter().map(|(name, value)| format!("{name}={value}"));
    fields.collect::<Vec<_>>().join(" ")
}

fn print(update: &Update, roster: &Roster, as_json: bool) -> Result<(), Failure> {
    let (status, level, alert) = match &update.news {
        UpdateContent::Status(status) => (Some(String::from_utf8_lossy(status)), None, None),
        UpdateContent::Alert { level, text } => (None, Some(name_of(*level)), Some(text.as_str())),
    };
    if as_json {
        let line = Line {
            node: update.publisher.to_string(),
            name: &roster.profile(update.publisher).name,
            tier: update.role.name(),
            incarnation: update.incarnation.0,
            status: status.and_then(|status| serde_json::from_str(&status).ok()),
            level,
            alert,
        };
        return output::json::print(&line);
    }
    let said = status.map(|status| fields(&status)).or_else(|| alert.map(str::to_owned));
    let said = said.unwrap_or_default();
    let level = level.map(|level| format!("{level}: ")).unwrap_or_default();
    let seconds = clock::time_of_day().as_micros() / 1_000_000 % 86_400;
    let (hours, minutes) = (seconds / 3_600, seconds / 60 % 60);
    output::print(&format!(
        "{hours:02}:{minutes:02}:{:02}Z  {:<8}  {}  {level}{said}\n",
        seconds % 60,
        update.role.name(),
        roster.name(update.publisher),
    ))
}

fn name_of(level: AlertLevel) -> &'static str {
    match level {
        AlertLevel::Change => "change",
        AlertLevel::Unexpected => "unexpected",
        AlertLevel::Act => "act",
    }
}
