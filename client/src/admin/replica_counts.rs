//! Counts the replicas of blocks by asking the storage nodes, and lets the nodes verify them.

use std::collections::{BTreeMap, BTreeSet};

use node::logic::calls::CallPolicy;
use proto::ids::{BlockId, NodeId};
use proto::messages::file::{BlockGet, BlockPresence, BlockQuery};
use proto::record::encode;
use proto::time::Duration;
use proto::wire::{WireUuid, bytes_of};

use crate::connection::blocking::Client;
use crate::connection::direct::{DirectConnections, NodeReply, ReadProgress};
use crate::error::ClientError;
use crate::logic::check::Replicas;
use crate::logic::rings::RingAnswer;
use crate::logic::transfer::{SourceBlock, TransferError};

/// The policy for a node that has answered before. Its disk may be busy.
pub(crate) const PATIENT: CallPolicy = CallPolicy {
    timeout: Duration::from_secs(10),
    attempts: 3,
    total_timeout: Duration::from_secs(20),
};

/// The replicas that are verified at once. A node admits twice as many reads of one client.
const VERIFIED_AT_ONCE: usize = 32;

/// How often a node may claim a replica that it then does not verify.
const VERIFICATIONS: usize = 4;

/// The nodes that have a block, each with the number of replicas that it knows for the block.
type Places = Vec<(NodeId, u8)>;

impl Client {
    /// Internal. Returns the number of replicas that each block has. It stamps none.
    pub fn count_replicas(&self, blocks: &[BlockId]) -> Result<Vec<u8>, ClientError> {
        let mut census = Census::begin(self, &Vec::from_iter(self.ring()?.addresses))?;
        let counted =
            blocks.chunks(proto::limits::BLOCKS_PER_QUERY).flat_map(|blocks| census.count(blocks));
        Ok(counted.map(|replicas| replicas.found).collect())
    }
}

pub(crate) struct Census {
    direct: DirectConnections,
    ring: RingAnswer,
    /// The addresses of the nodes that have answered every question.
    answering: BTreeMap<NodeId, String>,
    pub(crate) silent: BTreeSet<NodeId>,
}

impl Census {
    /// Finds out which of these nodes answer.
    pub(crate) fn begin(
        client: &Client,
        nodes: &[(NodeId, String)],
    ) -> Result<Census, ClientError> {
        let direct = client.connect_directly()?;
        let ring = client.ring()?;
        let mut census = Census {
            direct,
            ring,
            answering: nodes.iter().cloned().collect(),
            silent: BTreeSet::new(),
        };
        census.ask_all(&[], &[], &mut []);
        census.direct.policy = PATIENT;
        Ok(census)
    }

    /// Adds the nodes that have joined meanwhile, because blocks move to them.
    pub(crate) fn follow_ring(&mut self, client: &Client) -> Result<(), ClientError> {
        self.ring = client.ring()?;
        for member in self.ring.ring.members().iter().filter(|it| !self.silent.contains(&it.node)) {
            let address = self.ring.addresses.get(&member.node).cloned().unwrap_or_default();
            self.answering.insert(member.node, address);
        }
        Ok(())
    }

    pub(crate) fn owner_count(&self) -> usize {
        self.ring.ring.members().iter().filter(|it| it.weight > 0).count()
    }

    pub(crate) fn count(&mut self, blocks: &[BlockId]) -> Vec<Replicas> {
        self.locate(blocks).iter().map(|places| replicas_of(places)).collect()
    }

    /// Makes each node read its replicas of these blocks. A node drops a damaged one, and repairs it.
    pub(crate) fn verify(&mut self, blocks: &[SourceBlock]) -> Result<(), ClientError> {
        let mut open: Vec<BlockId> =
            blocks.iter().filter(|it| it.length > 0).map(|it| it.block).collect();
        for _ in 0..VERIFICATIONS {
            let located = open.iter().zip(self.locate(&open));
            let replicas =
                located.flat_map(|(block, places)| places.into_iter().map(|it| (*block, it.0)));
            let replicas: Vec<(BlockId, NodeId)> = replicas.collect();
            open = replicas.chunks(VERIFIED_AT_ONCE).flat_map(|it| self.unverified(it)).collect();
        }
        let why = "a storage node has it, and does not read it".to_owned();
        open.first().map_or(Ok(()), |&block| Err(TransferError::Unavailable { block, why }.into()))
    }

    /// Requests one byte of each replica, for which a node verifies all. Returns the failed blocks.
    fn unverified(&mut self, replicas: &[(BlockId, NodeId)]) -> Vec<BlockId> {
        let questions = replicas.iter().map(|(block, node)| {
            let get = BlockGet { block_uuid: block.to_wire(), length: 1, ..BlockGet::default() };
            (self.answering.get(node).map_or("", String::as_str), encode(&get, &[]))
        });
        let mut failed = Vec::new();
        self.direct.ask::<()>(questions.collect(), &mut |at, reply| {
            let (block, node) = replicas[at];
            self.silent.extend(matches!(reply, NodeReply::Silence).then_some(node));
            failed.extend((!matches!(reply, NodeReply::Record(_))).then_some(block));
            ReadProgress::All
        });
        self.answering.retain(|node, _| !self.silent.contains(node));
        failed
    }

    /// Asks the owners of each block, and all nodes about the blocks with too few replicas there.
    fn locate(&mut self, blocks: &[BlockId]) -> Vec<Places> {
        let mut places = vec![Places::new(); blocks.len()];
        let mut of_owners: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (at, block) in blocks.iter().enumerate() {
            for owner in self.ring.ring.owners(*block, self.ring.replica_count) {
                of_owners.entry(owner).or_default().push(at);
            }
        }
        self.ask(
            blocks,
            of_owners.iter().map(|(node, at)| (*node, &at[..])).collect(),
            &mut places,
        );
        // A block that moves can slip between the answers of two nodes, but not twice.
        for most in [self.owner_count(), 1] {
            let is_short = |at: &usize| {
                let wanted = usize::from(replicas_of(&places[*at]).wanted);
                places[*at].len() < wanted.min(most).max(1)
            };
            let short: Vec<usize> = (0..blocks.len()).filter(is_short).collect();
            if !short.is_empty() {
                self.ask_all(blocks, &short, &mut places);
            }
        }
        places
    }

    fn ask_all(&mut self, blocks: &[BlockId], positions: &[usize], places: &mut [Places]) {
        self.ask(blocks, self.answering.keys().map(|node| (*node, positions)).collect(), places);
    }

    /// Asks each node about the blocks at its positions.
    fn ask(
        &mut self,
        blocks: &[BlockId],
        mut asked: Vec<(NodeId, &[usize])>,
        places: &mut [Places],
    ) {
        asked.retain(|(node, _)| self.answering.contains_key(node));
        let ring_version = self.ring.ring.version().0;
        let query =
            BlockQuery { ring_version, replica_count: 1, is_count: 1, ..BlockQuery::default() };
        let questions = asked.iter().map(|(node, positions)| {
            let wanted: Vec<WireUuid> = positions.iter().map(|at| blocks[*at].to_wire()).collect();
            (self.answering[node].as_str(), encode(&query, &[bytes_of(&wanted)]))
        });
        self.direct.ask::<()>(questions.collect(), &mut |at, reply| {
            let (node, positions) = asked[at];
            // Another node may have taken over the address.
            if let NodeReply::Record(record) = reply
                && let Ok((_, [counts])) = record.open::<BlockPresence, 1>()
                && (record.node(), counts.len()) == (node, positions.len())
            {
                for (at, count) in positions.iter().zip(counts).filter(|(_, count)| **count > 0) {
                    places[*at].retain(|(known, _)| *known != node);
                    places[*at].push((node, *count));
                }
            } else {
                self.silent.insert(node);
            }
            ReadProgress::All
        });
        self.answering.retain(|node, _| !self.silent.contains(node));
    }
}

fn replicas_of(places: &[(NodeId, u8)]) -> Replicas {
    let wanted = places.iter().map(|it| it.1).max().unwrap_or(0);
    Replicas { found: u8::try_from(places.len()).unwrap_or(u8::MAX), wanted }
}
