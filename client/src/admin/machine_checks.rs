//! Asks nodes to check their machines, and tries each storage node with a block.

use std::collections::BTreeMap;

use node::checks::Report;
use node::clock::time_of_day;
use proto::digest::Digest;
use proto::ids::{FileId, NodeId};
use proto::messages::file::{BlockContent, BlockGet, BlockPut};
use proto::messages::session::{NodeCheck, NodeChecked};
use proto::record::{Record, encode};
use proto::status::BlockKind;
use proto::time::Duration;

use crate::admin::nodes::exchange;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::NodeSummary;

/// The pause between requests for reports that are not ready.
const PAUSE: Duration = Duration::from_millis(100);

/// The size of a trial block. It needs many packets, so it finds links that lose large ones.
const TRIAL_BYTES: usize = 128 << 10;

/// The most blocks that are drawn for each node, to find one that it owns.
const DRAWS: usize = 200;

/// The result of a node's check.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Checked {
    /// The node's findings.
    pub report: Report,
    /// The seconds by which the node's clock is ahead of this machine's.
    pub clock_ahead_s: f64,
}

impl Client {
    /// Stores a file of random bytes for the trial tasks of [`Client::check_nodes`], and returns it
    /// with its length.
    pub fn put_trial_input(&self) -> Result<(FileId, u64), ClientError> {
        Ok((self.put_bytes(trial_bytes()?)?, TRIAL_BYTES as u64))
    }

    /// Lets each node check its machine and connect to its addresses. A worker also runs a task that
    /// reads `input`, if there is one. Returns the report of each node, or the reason why there is
    /// none.
    pub fn check_nodes(
        &self,
        nodes: &[(&NodeSummary, Vec<&str>)],
        input: Option<(FileId, u64)>,
        timeout: Duration,
    ) -> Result<Vec<Result<Checked, String>>, ClientError> {
        let mut direct = self.connect_directly()?;
        let id = NodeId::from_random(node::random::bits().map_err(ClientError::Start)?);
        let (file, input_length) = input.unwrap_or_default();
        let check_uuid = id.to_wire();
        let input_uuid = file.to_wire();
        let check = NodeCheck { check_uuid, input_uuid, input_length, ..NodeCheck::default() };
        let mut results =
            vec![Err(format!("its checks did not end within {timeout}")); nodes.len()];
        let (mut open, mut until): (Vec<usize>, _) = ((0..nodes.len()).collect(), None);
        while !open.is_empty() && until.is_none_or(|until| direct.now() < until) {
            let ask =
                |&at: &usize| (nodes[at].0, encode(&check, &[nodes[at].1.join(",").as_bytes()]));
            let replies = exchange(&mut direct, open.iter().map(ask).collect(), read_checked);
            let mut replies = replies.into_iter();
            open.retain(|&at| {
                let ended = replies.next().and_then(Result::transpose);
                ended.map(|result| results[at] = result).is_none()
            });
            // In a large cluster, the first round takes a while.
            until.get_or_insert(direct.now() + timeout);
            direct.wait(if open.is_empty() { Duration::ZERO } else { PAUSE });
        }
        Ok(results)
    }

    /// Stores a new block on each of these members of the ring, and reads it back. Returns the
    /// reason for each failure.
    ///
    /// # Errors
    /// [`ClientError`] if the masters do not provide the ring.
    pub fn try_blocks(
        &self,
        nodes: &[&NodeSummary],
    ) -> Result<Vec<Result<(), String>>, ClientError> {
        let ring = self.ring()?.ring;
        let mut direct = self.connect_directly()?;
        let ring_version = ring.version().0;
        let kind = BlockKind::Content;
        let mut puts = Vec::new();
        let mut gets = Vec::new();
        let mut trials = BTreeMap::new();
        // A block on another node than its owner would count as lacking replicas.
        for _ in 0..nodes.len() * DRAWS {
            if nodes.iter().all(|it| trials.contains_key(&it.node)) {
                break;
            }
            let content = trial_bytes()?;
            let block = Digest::of(kind, &content).block_id();
            trials.extend(ring.owners(block, 1).pop().map(|owner| (owner, content)));
        }
        let spare = trial_bytes()?;
        let content_of = |node: &NodeSummary| trials.get(&node.node).unwrap_or(&spare);
        for node in nodes {
            let block_uuid = Digest::of(kind, content_of(node)).block_id().to_wire();
            let put = BlockPut {
                block_uuid,
                kind: kind.to_wire(),
                ring_version,
                replica_count: 1,
                ..BlockPut::default()
            };
            puts.push((*node, encode(&put, &[content_of(node)])));
            gets.push((
                *node,
                encode(&BlockGet { block_uuid, ring_version, ..BlockGet::default() }, &[]),
            ));
        }
        let stored = exchange(&mut direct, puts, |_| Ok(()));
        let read = exchange(&mut direct, gets, |record| {
            Ok(record.open::<BlockContent, 1>().map_err(|it| it.to_string())?.1[0].to_vec())
        });
        let read = nodes.iter().zip(read).map(|(node, found)| {
            if found? == *content_of(node) {
                Ok(())
            } else {
                Err("it returned other bytes".to_owned())
            }
        });
        Ok(stored.into_iter().zip(read).map(|(stored, read)| stored.and(read)).collect())
    }
}

fn trial_bytes() -> Result<Vec<u8>, ClientError> {
    let mut bytes = vec![0; TRIAL_BYTES];
    node::random::generator().map_err(ClientError::Start)?.fill(&mut bytes);
    Ok(bytes)
}

/// Returns `None` while the check runs.
fn read_checked(record: &Record<'_>) -> Result<Option<Checked>, String> {
    let (checked, [report]) = record.open::<NodeChecked, 1>().map_err(|it| it.to_string())?;
    if report.is_empty() {
        return Ok(None);
    }
    let report =
        toml::from_slice(report).map_err(|it| format!("its report is unreadable: {it}"))?;
    let theirs = Duration::from_micros(checked.time_us);
    Ok(Some(Checked { report, clock_ahead_s: theirs.as_secs_f64() - time_of_day().as_secs_f64() }))
}
