//! Queries every node of a cluster for its status.
//!
//! The masters list the nodes, but only a node itself can show that it is alive. The survey
//! therefore also works while the masters have no leader, with a roster that may be slightly stale.
//! The caller interprets the answers.

use std::collections::{BTreeMap, BTreeSet};

use proto::access::PublicKey;
use proto::ids::{ClusterId, Incarnation, LogIndex, NodeId};
use proto::messages::access::{KeyOffer, KeyRequest};
use proto::messages::file::{StorageCounters, StorageQuery, StorageSpace};
use proto::messages::history::{LogLines, LogQuery};
use proto::messages::job::ListEnd;
use proto::messages::node::{DrainNotice, HeardList, HeardQuery, NodeList};
use proto::messages::session::Ping;
use proto::messages::space::{CompactOrder, CompactState};
use proto::messages::telemetry::{TelemetrySnapshot, TelemetrySnapshotRequest, TelemetryStatus};
use proto::record::{Message, Record, RecordError, Records, encode};
use proto::status::Role;
use proto::wire::{WireUuid, bytes_of, items_of};

use crate::admin::roster::Roster;
use crate::connection::blocking::Client;
use crate::connection::credentials::resolve;
use crate::connection::direct::{DirectConnections, NodeReply, ReadProgress};
use crate::error::ClientError;
use crate::logic::answers::{Answer, NodeSummary};
use crate::logic::jobs::Request;
use crate::logic::session::CallFailure;

/// The lowest log index. With it as `seen_index`, any master replies with its own roster, even
/// without a leader.
const ANY_STATE: u64 = 1;

/// The number of workers up to which a survey calls each. That takes about 1 ms for each.
const ASKED_WORKERS: usize = 500;

/// A node of the roster and the status that it reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    pub node: NodeSummary,
    /// The last status that the node published, as a JSON object. Empty if it has published none,
    /// and `None` if it does not reply.
    pub status: Option<String>,
    /// The disk usage of a storage node that replies, and `None` for all other nodes.
    pub storage: Option<StorageState>,
}

/// The disk usage and counters of a storage node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageState {
    /// The size in bytes of the file system that holds the data folder.
    pub total_bytes: u64,
    /// The free bytes on that file system.
    pub free_bytes: u64,
    /// The counters for the node's content and for its activity since it started.
    pub counters: StorageCounters,
}

/// Queries every node of a cluster for its status. `addresses` may be nodes of any tier. Takes a
/// few seconds if some nodes do not reply.
///
/// # Errors
/// [`ClientError::Call`] if no master answers. [`ClientError::Network`] or [`ClientError::Start`]
/// if the process cannot get a socket or random numbers.
pub fn survey(addresses: &[String]) -> Result<Vec<NodeState>, ClientError> {
    Ok(survey_roster(addresses)?.1)
}

/// Like [`survey`]. Also returns the roster.
pub fn survey_roster(addresses: &[String]) -> Result<(Roster, Vec<NodeState>), ClientError> {
    survey_by(addresses, ask_statuses)
}

/// Like [`survey_roster`], with the statuses of [`Client::recent_statuses`].
pub fn survey_recent(addresses: &[String]) -> Result<(Roster, Vec<NodeState>), ClientError> {
    survey_by(addresses, ask_recent_statuses)
}

fn survey_by(
    addresses: &[String],
    ask_statuses: fn(&mut DirectConnections, &[NodeSummary]) -> Vec<Option<String>>,
) -> Result<(Roster, Vec<NodeState>), ClientError> {
    let (addresses, credentials) = resolve(addresses.to_vec()).map_err(ClientError::Start)?;
    let mut direct = DirectConnections::new(credentials.as_ref())?;
    let began = direct.now();
    let mut roster = read_roster(&mut direct, &addresses);
    if roster.is_none() {
        // Nodes of other tiers report the addresses of the masters.
        let named = direct.masters().to_vec();
        let new: Vec<String> = named.into_iter().filter(|it| !addresses.contains(it)).collect();
        roster = read_roster(&mut direct, &new);
    }
    let Some(roster) = roster else {
        let waited = direct.now().since(began);
        return Err(CallFailure::Unreachable { waited, last: direct.last_refusal }.into());
    };
    let nodes = roster.nodes.clone();
    let statuses = ask_statuses(&mut direct, &nodes);
    let is_storage = |node: &&NodeSummary| node.role == Role::Storage;
    let storage_nodes: Vec<NodeSummary> = nodes.iter().filter(is_storage).cloned().collect();
    let spaces = ask_storage(&mut direct, &storage_nodes);
    let state_of = |node: &NodeSummary| {
        storage_nodes.iter().zip(&spaces).find(|(it, _)| it.node == node.node)?.1.as_ref().copied()
    };
    let states = nodes.into_iter().zip(statuses).map(|(node, status)| NodeState {
        storage: state_of(&node),
        node,
        status,
    });
    Ok((roster, states.collect()))
}

/// The shared workers that cannot keep the tasks of different people apart.
#[derive(Clone, Debug, Default)]
pub struct MixingWorkers {
    pub workers: BTreeSet<NodeId>,
    /// True if they take only upkeep, because the cluster has a person who is no admin.
    pub are_idle: bool,
}

fn ask_statuses(direct: &mut DirectConnections, nodes: &[NodeSummary]) -> Vec<Option<String>> {
    ask_each(direct, nodes, &encode(&TelemetrySnapshotRequest::default(), &[]), read_status)
}

fn ask_recent_statuses(
    direct: &mut DirectConnections,
    nodes: &[NodeSummary],
) -> Vec<Option<String>> {
    let of = |role| nodes.iter().filter(move |it| it.role == role);
    let workers: Vec<WireUuid> = of(Role::Worker).map(|it| it.node.to_wire()).collect();
    let mut balancers: Vec<NodeSummary> = of(Role::Balancer).cloned().collect();
    let mut known = BTreeMap::new();
    if workers.len() > ASKED_WORKERS {
        for some in workers.chunks(HeardQuery::STATUSES) {
            let query = HeardQuery { wants_statuses: 1, ..HeardQuery::default() };
            let replies =
                ask_each(direct, &balancers, &encode(&query, &[bytes_of(some)]), read_heard);
            // An unresponsive balancer costs its timeout only once.
            let mut answers = replies.iter();
            balancers.retain(|_| answers.next().is_some_and(Option::is_some));
            known.extend(replies.into_iter().flatten().flatten().filter(|it| !it.1.is_empty()));
        }
    }
    let others: Vec<_> = nodes.iter().filter(|it| !known.contains_key(&it.node)).cloned().collect();
    let statuses = others.iter().zip(ask_statuses(direct, &others));
    known.extend(statuses.filter_map(|(node, status)| Some((node.node, status?))));
    nodes.iter().map(|it| known.get(&it.node).cloned()).collect()
}

/// Returns the workers of a `heard_list`, each with its status or an empty string.
fn read_heard(record: &Record<'_>) -> Result<Vec<(NodeId, String)>, RecordError> {
    let (_, [heard, statuses, _]) = record.open::<HeardList, 3>()?;
    let statuses = String::from_utf8_lossy(statuses);
    let statuses = statuses.split('\n').chain(std::iter::repeat("")).map(str::to_owned);
    let heard = items_of::<WireUuid>(heard).unwrap_or_default().iter();
    Ok(heard.map(|it| NodeId::from(*it)).zip(statuses).collect())
}

fn ask_storage(direct: &mut DirectConnections, nodes: &[NodeSummary]) -> Vec<Option<StorageState>> {
    ask_each(direct, nodes, &encode(&StorageQuery::default(), &[]), read_storage)
}

impl Client {
    /// Pings the nodes and returns, for each, whether it replied.
    ///
    /// # Errors
    /// [`ClientError::Network`] or [`ClientError::Start`] if the process cannot get a socket or
    /// random numbers.
    pub fn answering(&self, nodes: &[NodeSummary]) -> Result<Vec<bool>, ClientError> {
        let request = encode(&Ping::default(), &[]);
        let answers = ask_each(&mut self.connect_directly()?, nodes, &request, |_| Ok(()));
        Ok(answers.iter().map(Option::is_some).collect())
    }

    /// Tells workers to ask the masters for their drain now. Otherwise they learn of it within 10 s,
    /// or some minutes in a large cluster.
    pub fn notify_of_drain(&self, workers: &[NodeSummary]) -> Result<(), ClientError> {
        let request = encode(&DrainNotice::default(), &[]);
        ask_each(&mut self.connect_directly()?, workers, &request, |_| Ok(()));
        Ok(())
    }

    /// Sends a `compact_order` to storage nodes. Returns the state of each that answers.
    pub fn order_compaction(
        &self,
        nodes: &[NodeSummary],
        begins: bool,
    ) -> Result<Vec<Option<u8>>, ClientError> {
        let request =
            encode(&CompactOrder { begins: begins.into(), ..CompactOrder::default() }, &[]);
        let state = |record: &Record<'_>| Ok(record.read::<CompactState>()?.state);
        Ok(ask_each(&mut self.connect_directly()?, nodes, &request, state))
    }

    /// Returns the last status that each node published, as a JSON object. The string is empty if
    /// the node has published none, and `None` if it does not reply.
    pub fn statuses(&self, nodes: &[NodeSummary]) -> Result<Vec<Option<String>>, ClientError> {
        Ok(ask_statuses(&mut self.connect_directly()?, nodes))
    }

    /// Like [`Client::statuses`]. With more than 500 workers, it takes their statuses from the
    /// balancers, which have them from the last heartbeats.
    pub fn recent_statuses(
        &self,
        nodes: &[NodeSummary],
    ) -> Result<Vec<Option<String>>, ClientError> {
        Ok(ask_recent_statuses(&mut self.connect_directly()?, nodes))
    }

    /// Returns the last lines of a node's log, or the reason why it gives none.
    pub fn log_of(&self, node: &NodeSummary) -> Result<Result<Vec<u8>, String>, ClientError> {
        let request = vec![(node, encode(&LogQuery::default(), &[]))];
        let read = |record: &Record<'_>| {
            Ok(record.open::<LogLines, 1>().map_err(|it| it.to_string())?.1[0].to_vec())
        };
        exchange(&mut self.connect_directly()?, request, read).pop().ok_or(ClientError::OtherAnswer)
    }

    /// Returns those of the workers that one of the balancers hears from. A worker behind NAT runs
    /// tasks although nobody can connect to it.
    pub fn heard_workers(
        &self,
        balancers: &[NodeSummary],
        workers: &[NodeId],
    ) -> Result<BTreeSet<NodeId>, ClientError> {
        let asked: Vec<WireUuid> = workers.iter().map(|it| it.to_wire()).collect();
        let request = encode(&HeardQuery::default(), &[bytes_of(&asked)]);
        let heard = ask_each(&mut self.connect_directly()?, balancers, &request, read_heard);
        Ok(heard.into_iter().flatten().flatten().map(|(worker, _)| worker).collect())
    }

    /// Asks the balancers which workers cannot keep people apart.
    pub fn mixing_workers(&self) -> Result<MixingWorkers, ClientError> {
        self.mixing_workers_among(&self.roster()?.nodes)
    }

    /// Works like [`Client::mixing_workers`], with only these balancers and workers.
    pub fn mixing_workers_among(
        &self,
        nodes: &[NodeSummary],
    ) -> Result<MixingWorkers, ClientError> {
        let of = |role| nodes.iter().filter(move |it| it.role == role);
        let workers = Vec::from_iter(of(Role::Worker).map(|it| it.node.to_wire()));
        let balancers = Vec::from_iter(of(Role::Balancer).cloned());
        let request = encode(&HeardQuery::default(), &[bytes_of(&workers)]);
        let read = |record: &Record<'_>| {
            let (list, [_, _, mixing]) = record.open::<HeardList, 3>()?;
            Ok((
                list.separates_people == 1,
                items_of::<WireUuid>(mixing).unwrap_or_default().to_vec(),
            ))
        };
        let mut found = MixingWorkers::default();
        let replies = ask_each(&mut self.connect_directly()?, &balancers, &request, read);
        for (are_idle, workers) in replies.into_iter().flatten() {
            found.are_idle |= are_idle;
            found.workers.extend(workers.into_iter().map(NodeId::from));
        }
        Ok(found)
    }

    /// Returns the value of one of the masters' settings, if it has been set.
    pub fn setting(&self, key: &[u8]) -> Result<Option<u64>, ClientError> {
        let stored = self.keys(key, b"", 1)?.items.pop().filter(|it| it.key == key);
        Ok(stored.and_then(|it| String::from_utf8_lossy(&it.value).trim().parse().ok()))
    }

    /// Returns the cluster of the nodes at these addresses, or `None` if none accepts a connection.
    pub fn cluster_at(&self, addresses: &[String]) -> Result<Option<ClusterId>, ClientError> {
        let mut direct = self.connect_directly()?;
        let pings = addresses.iter().map(|it| (&**it, encode(&Ping::default(), &[]))).collect();
        direct.ask(pings, &mut |_, reply| match reply {
            NodeReply::Silence => ReadProgress::All,
            NodeReply::Record(_) | NodeReply::Refused(_) => ReadProgress::Enough(()),
        });
        Ok(direct.cluster)
    }

    /// Asks the nodes of an open cluster for their keys. If `masters` names addresses with keys, the
    /// nodes store them. The result is `None` for a node that does not reply or is too old.
    pub fn offered_keys(
        &self,
        nodes: &[NodeSummary],
        masters: &str,
    ) -> Result<Vec<Option<PublicKey>>, ClientError> {
        let request = encode(&KeyRequest::default(), &[masters.as_bytes()]);
        let read = |record: &Record<'_>| Ok(PublicKey(record.read::<KeyOffer>()?.public_key));
        Ok(ask_each(&mut self.connect_directly()?, nodes, &request, read))
    }

    /// Removes one incarnation of a permanently lost worker, balancer or storage node from the
    /// roster. Returns the log index of the change.
    ///
    /// Check with [`Client::answering`] first: a live node registers again within seconds.
    ///
    /// # Errors
    /// [`ClientError`], for example if the node has a role in a balancer group, has restarted, or
    /// is not in the roster.
    pub fn forget_node(
        &self,
        node: NodeId,
        incarnation: Incarnation,
    ) -> Result<LogIndex, ClientError> {
        match self.begin(Request::ForgetNode { node, incarnation }).wait()?? {
            Answer::NodeForgotten { index } => Ok(index),
            _ => Err(ClientError::OtherAnswer),
        }
    }

    /// Returns the storage nodes with their disk usage, or `None` for a node that does not reply.
    ///
    /// # Errors
    /// [`ClientError`] if the masters do not provide the list of nodes.
    pub fn storage(&self) -> Result<Vec<(NodeSummary, Option<StorageState>)>, ClientError> {
        let mut nodes = self.nodes()?;
        nodes.retain(|node| node.role == Role::Storage);
        let states = ask_storage(&mut self.connect_directly()?, &nodes);
        Ok(nodes.into_iter().zip(states).collect())
    }
}

/// Returns true if the reply is from the node itself, not from another node that now has its
/// address. Any master is accepted, because a replaced master is listed with its successor's
/// address.
fn is_of(record: &Record<'_>, node: &NodeSummary) -> bool {
    record.node() == node.node || node.role == Role::Master
}

/// Sends the same request to all nodes and returns their replies. A missing or unreadable reply is
/// `None`.
pub(crate) fn ask_each<T>(
    direct: &mut DirectConnections,
    nodes: &[NodeSummary],
    request: &[u8],
    read: impl Fn(&Record<'_>) -> Result<T, RecordError>,
) -> Vec<Option<T>> {
    let requests = nodes.iter().map(|node| (node, request.to_vec())).collect();
    let replies = exchange(direct, requests, |record| read(record).map_err(|it| it.to_string()));
    replies.into_iter().map(Result::ok).collect()
}

/// Sends each node its request. Returns its reply, or the reason why there is none.
pub(crate) fn exchange<T>(
    direct: &mut DirectConnections,
    requests: Vec<(&NodeSummary, Vec<u8>)>,
    read: impl Fn(&Record<'_>) -> Result<T, String>,
) -> Vec<Result<T, String>> {
    let (nodes, records): (Vec<&NodeSummary>, Vec<Vec<u8>>) = requests.into_iter().unzip();
    let unreachable = |it: &&NodeSummary| format!("cannot reach {} from here", it.plain_address());
    let mut replies: Vec<_> = nodes.iter().map(unreachable).map(Err).collect();
    direct.ask(nodes.iter().map(|it| &*it.address).zip(records).collect(), &mut |at, reply| {
        match reply {
            NodeReply::Record(record) if is_of(record, nodes[at]) => replies[at] = read(record),
            NodeReply::Record(_) => replies[at] = Err("another node has its address".to_owned()),
            NodeReply::Refused(refusal) => {
                replies[at] = Err(format!("it refuses: {}", refusal.text))
            }
            NodeReply::Silence => {}
        }
        ReadProgress::<()>::All
    });
    replies
}

/// Returns the newest roster that any master at these addresses has.
fn read_roster(direct: &mut DirectConnections, addresses: &[String]) -> Option<Roster> {
    let request = encode(&NodeList { seen_index: ANY_STATE, ..NodeList::default() }, &[]);
    let mut rosters = vec![Roster::default(); addresses.len()];
    let mut newest = None;
    let questions = addresses.iter().map(|address| (&**address, request.clone())).collect();
    direct.ask(questions, &mut |at, heard| {
        let (NodeReply::Record(record), Some(roster)) = (heard, rosters.get_mut(at)) else {
            return ReadProgress::<()>::All;
        };
        if roster.read(record).is_ok() {
            return ReadProgress::More;
        }
        // Treat an unreadable or incomplete reply as a missing reply.
        if let Ok(ListEnd { index, count, .. }) = record.read()
            && count == roster.nodes.len() as u64
            && newest.as_ref().is_none_or(|(known, _)| index > *known)
        {
            newest = Some((index, std::mem::take(roster)));
        }
        ReadProgress::All
    });
    newest.map(|(_, roster)| roster)
}

/// Returns the newest status in a snapshot, or an empty string if there is none.
fn read_status(record: &Record<'_>) -> Result<String, RecordError> {
    let (_, [records]) = record.open::<TelemetrySnapshot, 1>()?;
    let mut newest = String::new();
    for inner in Records::of(records) {
        let inner = inner?;
        if inner.message_type() == TelemetryStatus::TYPE {
            let (_, [status]) = inner.open::<TelemetryStatus, 1>()?;
            newest = String::from_utf8_lossy(status).into_owned();
        }
    }
    Ok(newest)
}

fn read_storage(record: &Record<'_>) -> Result<StorageState, RecordError> {
    let (space, [counters]) = record.open::<StorageSpace, 1>()?;
    let counters = items_of::<StorageCounters>(counters).and_then(|items| items.first().copied());
    let part = RecordError::Part { message_type: StorageSpace::TYPE, part: "counters" };
    Ok(StorageState {
        total_bytes: space.total_bytes,
        free_bytes: space.free_bytes,
        counters: counters.ok_or(part)?,
    })
}
