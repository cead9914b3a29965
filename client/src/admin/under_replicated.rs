//! Lists under-replicated blocks.
//!
//! Each storage node knows the state of its own blocks, so the client queries every node directly.
//! The ring copies these blocks automatically as soon as a node can take them.

use std::collections::BTreeMap;

use proto::ids::{BlockId, NodeId};
use proto::messages::file::{LackingList, LackingQuery, LackingReplica};
use proto::record::{Message, Record, RecordError, encode};
use proto::status::BlockKind;
use proto::wire::items_of;

use crate::admin::nodes::exchange;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::NodeSummary;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnderReplicatedBlock {
    /// The UUID of the block. For a single-block file or a manifest, it is also the UUID of the
    /// file.
    pub block: BlockId,
    pub kind: BlockKind,
    /// The length in bytes.
    pub bytes: u64,
    /// A node that has the block.
    pub holder: NodeId,
    /// The number of nodes that should have the block.
    pub owner_count: usize,
    /// The owners that have not confirmed their replica.
    pub missing: Vec<NodeId>,
}

/// A list of under-replicated blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnderReplicated {
    /// The total number of such blocks.
    pub total: u64,
    /// The first few blocks from each node, sorted by UUID.
    pub blocks: Vec<UnderReplicatedBlock>,
}

impl Client {
    /// Lists the blocks that have too few durable replicas. Covers the given storage nodes that
    /// reply, and only the blocks that they have checked since the last ring change.
    pub fn lacking(&self, nodes: &[NodeSummary]) -> Result<UnderReplicated, ClientError> {
        let request = encode(&LackingQuery::default(), &[]);
        let mut all = UnderReplicated::default();
        let requests = nodes.iter().map(|node| (node, request.clone())).collect();
        let read = |record: &Record<'_>| read(record).map_err(|error| error.to_string());
        let replies = exchange(&mut self.connect_directly()?, requests, read);
        if let Some(Err(why)) = replies.first()
            && replies.iter().all(Result::is_err)
        {
            return Err(ClientError::NoNodeAnswers { why: why.clone() });
        }
        for lacking in replies.into_iter().flatten() {
            all.total += lacking.total;
            all.blocks.extend(lacking.blocks);
        }
        all.blocks.sort_by_key(|it| (it.block, it.holder));
        Ok(all)
    }
}

fn read(record: &Record<'_>) -> Result<UnderReplicated, RecordError> {
    let (list, [replicas]) = record.open::<LackingList, 1>()?;
    let mut blocks: BTreeMap<BlockId, UnderReplicatedBlock> = BTreeMap::new();
    for replica in items_of::<LackingReplica>(replicas).unwrap_or_default() {
        let block = BlockId::from(replica.block_uuid);
        let part = RecordError::Part { message_type: LackingList::TYPE, part: "replicas" };
        let kind = BlockKind::from_wire(replica.kind).ok_or(part)?;
        let lacking = blocks.entry(block).or_insert_with(|| UnderReplicatedBlock {
            block,
            kind,
            bytes: replica.length.into(),
            holder: record.node(),
            owner_count: replica.owner_count.into(),
            missing: Vec::new(),
        });
        lacking.missing.push(replica.owner_uuid.into());
    }
    Ok(UnderReplicated { total: list.block_total, blocks: blocks.into_values().collect() })
}
