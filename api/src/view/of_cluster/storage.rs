//! The space on the storage nodes, and the shares and use of owners.

use std::collections::BTreeSet;

use client::{Client, OwnerUsage};
use proto::status::Role;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use super::ring::report_if_quick;
use super::status::Published;
use crate::blocking::Cluster;
use crate::error::Result;
use crate::view::words::RingState;

/// The space of a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Storage {
    /// The default number of replicas of a file.
    pub replicas: usize,
    /// The storage nodes, by address.
    pub nodes: Vec<StorageNode>,
    /// The people of a closed cluster, and the other owners of unfinished jobs.
    pub owners: Vec<Owner>,
    /// The free space of the nodes that answer. A disk that several share counts once.
    pub free_bytes: u64,
    /// The number of blocks that have fewer replicas than they should.
    #[serde(skip)]
    pub lacking: u64,
}

/// The space of one storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct StorageNode {
    /// The node's UUID.
    pub node: Uuid,
    /// Its name; empty for a node that has not started since release 0.2.0.
    pub name: String,
    /// Its address for other nodes and clients.
    pub address: String,
    /// Its failure zone.
    pub zone: String,
    /// True if it responded. Otherwise its bytes and blocks are unknown.
    pub answers: bool,
    /// Its state in the ring, if a master leads.
    pub ring: Option<RingState>,
    /// The number of its under-replicated blocks, if a master leads.
    pub lacking: Option<u64>,
    /// The size of its file system.
    pub total_bytes: Option<u64>,
    /// The free space on its file system.
    pub free_bytes: Option<u64>,
    /// The total size of its blocks.
    pub used_bytes: Option<u64>,
    /// The number of its blocks.
    pub blocks: Option<u64>,
    /// The damaged blocks found since it started.
    pub damaged: Option<u64>,
}

/// The share and use of one owner of jobs.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Owner {
    /// The person, or `USER@HOST` in an open cluster.
    pub name: String,
    /// True for an admin.
    pub admin: bool,
    /// The owner's weight in sharing the slots.
    pub weight: u32,
    /// The owner's part of the slots, from 0 to 1, among the owners of unfinished jobs.
    pub share: f64,
    /// The number of running tasks.
    pub running: u64,
    /// The number of unfinished jobs.
    pub jobs: u64,
    /// The limit of `jobs`.
    pub max_jobs: Option<u64>,
    /// The stored bytes at the last garbage collection, in a closed cluster. Missing until one has found any.
    pub bytes: Option<u64>,
    /// The limit of `bytes`.
    pub max_bytes: Option<u64>,
    /// The user that runs the owner's tasks.
    pub system_user: Option<String>,
}

/// # Space
impl Cluster {
    /// Returns the space on the storage nodes, and the use of each owner.
    pub fn storage(&self) -> Result<Storage> {
        let client = self.client();
        let replicas = client.ring()?.replica_count;
        let ring = report_if_quick(client);
        let roster = client.roster()?;
        let states = client.storage()?;
        let (answering, free): (Vec<_>, Vec<u64>) = states
            .iter()
            .filter_map(|(node, it)| Some((node.clone(), it.as_ref()?.free_bytes)))
            .unzip();
        let read = |it: Option<String>| Published::read(Role::Storage, it.as_deref());
        let statuses: Vec<_> = client.statuses(&answering)?.into_iter().map(read).collect();
        let free_bytes = free_on_disks(statuses.iter().zip(free));
        let nodes = states.into_iter().map(|(node, state)| {
            let on_ring = ring.as_ref().and_then(|it| it.node(node.node));
            StorageNode {
                node: node.node.to_uuid(),
                name: roster.profile(node.node).name.clone(),
                address: node.plain_address().to_owned(),
                zone: node.zone,
                answers: state.is_some(),
                ring: on_ring.map(|it| RingState::of(it.state)),
                lacking: on_ring.map(|it| it.progress.lacking_count),
                total_bytes: state.map(|it| it.total_bytes),
                free_bytes: state.map(|it| it.free_bytes),
                used_bytes: state.map(|it| it.counters.block_bytes),
                blocks: state.map(|it| it.counters.block_count),
                damaged: state.map(|it| it.counters.damaged_count),
            }
        });
        let mut nodes: Vec<StorageNode> = nodes.collect();
        nodes.sort_by(|one, other| one.address.cmp(&other.address));
        let lacking = ring.map_or(0, |it| it.lacking_count());
        Ok(Storage { replicas, nodes, owners: owners(client), free_bytes, lacking })
    }
}

/// Adds up the free bytes of nodes, once for each disk that their statuses name.
pub(crate) fn free_on_disks<'a>(nodes: impl Iterator<Item = (&'a Published, u64)>) -> u64 {
    let mut seen = BTreeSet::new();
    nodes
        .filter(|(status, _)| status.node.disk.as_ref().is_none_or(|it| seen.insert(it)))
        .map(|it| it.1)
        .sum()
}

/// Lists the owners. The list is empty if the masters are too old to know them.
pub(crate) fn owners(client: &Client) -> Vec<Owner> {
    let owners = client.owners().unwrap_or_default();
    let active =
        |it: &OwnerUsage| if it.entry.job_count > 0 { it.entry.weight.into() } else { 0.0 };
    let total: f64 = owners.iter().map(active).sum();
    let shown = |it: &OwnerUsage| Owner {
        name: it.name.clone(),
        admin: it.entry.is_admin == 1,
        weight: it.entry.weight,
        share: active(it) / total.max(1.0),
        running: it.entry.running_count,
        jobs: it.entry.job_count,
        max_jobs: Some(it.entry.job_limit).filter(|limit| *limit > 0),
        bytes: Some(it.entry.byte_count).filter(|count| *count > 0),
        max_bytes: Some(it.entry.byte_limit).filter(|limit| *limit > 0),
        system_user: Some(it.system_user.clone()).filter(|user| !user.is_empty()),
    };
    owners.iter().map(shown).collect()
}
