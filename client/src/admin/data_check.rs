//! Runs the walk of `logic/check.rs` on a real cluster, and exchanges its findings with the masters.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::ids::{BlockId, FileId, JobId, NodeId};
use proto::keepers::Keepers;
use proto::messages::file::BlockPut;
use proto::messages::loss::{KeeperQuery, LossGiveUp, LossQuery, LossState};
use proto::messages::session::Done;
use proto::record::encode;
use proto::status::{BlockKind, ErrorCode};
use proto::time::Duration;
use proto::wire::{WireUuid, bytes_of};

use crate::PendingResult;
use crate::admin::replica_counts::{Census, PATIENT};
use crate::connection::blocking::Client;
use crate::connection::direct::{NodeReply, ReadProgress};
use crate::error::ClientError;
use crate::logic::check::space::{SpaceTallies, measure};
use crate::logic::check::{
    BlockStore, Checkup, Harm, Harmed, LOSSES_PER_REQUEST, Replicas, check, examples,
};
use crate::logic::session::CallFailure;
use crate::logic::transfer::{SourceBlock, TransferError};

/// How often the list of keepers is begun, because its master may fail.
const LISTINGS: usize = 5;

/// The time after which a walk asks whether any node has the block that it waits for.
const SLOW_READ: Duration = Duration::from_secs(1);

/// How much a walk looks at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Depth {
    /// It reads the blocks that name others, and counts the replicas of all.
    Count,
    /// The storage nodes also read every replica, and verify its digest.
    Verify,
    /// It also visits the segments that are kept for earlier backups.
    LiveSet,
}

/// A function that gets the needed blocks batch by batch. A block may be in several batches.
pub type BlockWatcher<'a, E> = &'a mut dyn FnMut(&[(SourceBlock, Replicas)]) -> Result<(), E>;

impl Client {
    /// Lists the names and jobs with their files. Also returns true if this client may report a check.
    pub fn keepers(&self) -> Result<(Keepers, bool), ClientError> {
        let mut attempts = (1..LISTINGS).map(|_| self.list_keepers());
        let listed = attempts.find(|it| !it.as_ref().is_err_and(ClientError::is_lapsed));
        listed.unwrap_or_else(|| self.list_keepers())
    }

    fn list_keepers(&self) -> Result<(Keepers, bool), ClientError> {
        let mut query = KeeperQuery::default();
        let mut bytes = Vec::new();
        loop {
            let reply = self.ask(&query, &[])?;
            let (piece, [content]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
            bytes.extend_from_slice(content);
            (query.index, query.offset) = (piece.index, bytes.len() as u64);
            if query.offset >= piece.total_bytes || content.is_empty() {
                let keepers = Keepers::decode(&bytes).ok_or_else(other_version)?;
                return Ok((keepers, piece.may_report == 1));
            }
        }
    }

    /// Finds the keepers whose data is missing or has too few replicas.
    ///
    /// # Errors
    /// The first error of `watcher`, or one of the masters. A missing block is not an error.
    pub fn check_keepers<E: From<ClientError>>(
        &self,
        keepers: &Keepers,
        depth: Depth,
        watcher: BlockWatcher<'_, E>,
    ) -> Result<Checkup, E> {
        let census = Census::begin(self, &keepers.storage)?;
        let mut nodes = Nodes { client: self, census, depth, watcher, ahead: BTreeMap::new() };
        check(keepers, depth == Depth::LiveSet, &mut nodes)
    }

    /// Measures the space that each of these keepers uses.
    pub fn measure_space(&self, keepers: &Keepers) -> Result<SpaceTallies, ClientError> {
        let census = Census::begin(self, &keepers.storage)?;
        let watcher: BlockWatcher<'_, ClientError> = &mut |_| Ok(());
        let depth = Depth::Count;
        let mut nodes = Nodes { client: self, census, depth, watcher, ahead: BTreeMap::new() };
        measure(&keepers.keepers, &mut nodes)
    }

    /// Returns true if some results of a job are lost. Only looks if the masters suspect any loss.
    pub fn has_lost_results(&self, job: JobId) -> Result<bool, ClientError> {
        let (state, _) = self.loss_state()?;
        if (state.lost_count, state.given_up_count, state.is_check_due) == (0, 0, 0) {
            return Ok(false);
        }
        let (mut keepers, _) = self.keepers()?;
        keepers.keepers.retain(|it| it.job == Some(job));
        keepers.keepers.iter_mut().for_each(|it| it.files.clear());
        let checkup = self.check_keepers::<ClientError>(&keepers, Depth::Count, &mut |_| Ok(()))?;
        Ok(checkup.harmed.iter().any(|it| matches!(it.harm, Harm::Lost | Harm::GivenUp)))
    }

    /// Gives the findings to the masters, for `remuda health`, the events and the metrics.
    pub fn report_checkup(&self, keepers: &Keepers, checkup: &Checkup) -> Result<(), ClientError> {
        self.begin_exchange::<Done>(checkup.report(keepers), None).wait()?.map(drop)
    }

    /// Gives up the data that a check has found lost, and so many reset shards of registers.
    pub fn give_up(
        &self,
        checkup: &mut Checkup,
        reset_shard_count: u64,
    ) -> Result<(), ClientError> {
        if reset_shard_count > 0 {
            let text = format!("values of {reset_shard_count} register shards");
            self.ask(
                &LossGiveUp { reset_shard_count, ..LossGiveUp::default() },
                &[text.as_bytes(), &[]],
            )?;
        }
        let mut lost: Vec<&mut Harmed> =
            checkup.harmed.iter_mut().filter(|it| it.harm == Harm::Lost).collect();
        for lost in lost.chunks_mut(LOSSES_PER_REQUEST) {
            let losses: Vec<WireUuid> = lost.iter().map(|it| WireUuid::new(it.loss.0)).collect();
            let text = examples(lost.iter().map(|it| &**it));
            self.ask(&LossGiveUp::default(), &[text.as_bytes(), bytes_of(&losses)])?;
            lost.iter_mut().for_each(|it| it.harm = Harm::GivenUp);
        }
        Ok(())
    }

    /// Returns the findings of the last check, with the first keepers that miss data.
    pub fn loss_state(&self) -> Result<(LossState, String), ClientError> {
        let reply = self.ask(&LossQuery::default(), &[])?;
        let (state, [examples]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
        Ok((state, String::from_utf8_lossy(examples).into_owned()))
    }

    /// Stores a page of a live set. If their disks are full, its owners keep it in memory.
    pub fn put_live_set_page(&self, round: u64, page: Vec<u8>) -> Result<FileId, ClientError> {
        let page: Arc<[u8]> = page.into();
        let (file, begun) = self.begin_put_bytes(Arc::clone(&page))?;
        let no_room = match begun.wait()? {
            Err(error @ ClientError::Transfer(TransferError::DiskFull { .. })) => error,
            result => return result.map(|_| file),
        };
        let block_uuid = file.to_wire();
        let kind = BlockKind::Content.to_wire();
        let put = BlockPut { block_uuid, kind, stamp: round, is_page: 1, ..BlockPut::default() };
        let ring = self.ring()?;
        let mut direct = self.connect_directly()?;
        let owners = ring.ring.owners(BlockId(file.0), ring.replica_count);
        let addresses = owners.iter().filter_map(|node| ring.addresses.get(node));
        let mut is_held = false;
        direct.policy = PATIENT;
        direct.ask::<()>(
            addresses.map(|it| (&**it, encode(&put, &[&page]))).collect(),
            &mut |_, reply| {
                is_held |= matches!(reply, NodeReply::Record(_));
                ReadProgress::All
            },
        );
        if is_held { Ok(file) } else { Err(no_room) }
    }
}

fn other_version() -> ClientError {
    let text = "the masters cannot list their files for this version: upgrade all nodes".into();
    CallFailure::Refused { code: ErrorCode::OtherVersion, text }.into()
}

struct Nodes<'a, 'w, E> {
    client: &'a Client,
    census: Census,
    depth: Depth,
    watcher: BlockWatcher<'w, E>,
    /// The reads that have begun early.
    ahead: BTreeMap<BlockId, PendingResult<Vec<u8>>>,
}

impl<E> Nodes<'_, '_, E> {
    /// Begins to read the blocks that can be had. A read waits half a minute for a node that is away.
    fn begin_reads(&mut self, blocks: &[BlockId]) {
        let counted = (!self.census.silent.is_empty()).then(|| self.census.count(blocks));
        for (at, &block) in blocks.iter().enumerate() {
            if counted.as_ref().is_none_or(|it| it[at].found > 0) {
                self.ahead
                    .entry(block)
                    .or_insert_with(|| self.client.begin_block(block, None, None));
            }
        }
    }
}

impl<E: From<ClientError>> BlockStore for Nodes<'_, '_, E> {
    type Error = E;

    fn read_ahead(&mut self, blocks: &[BlockId]) {
        self.begin_reads(blocks);
    }

    fn read(&mut self, block: BlockId) -> Result<Option<Vec<u8>>, E> {
        if !self.ahead.contains_key(&block) {
            self.begin_reads(&[block]);
        }
        let Some(mut pending) = self.ahead.remove(&block) else { return Ok(None) };
        loop {
            match pending.wait_for(SLOW_READ).map_err(ClientError::from)? {
                Some(Err(ClientError::Transfer(_))) => return Ok(None),
                Some(result) => return Ok(Some(result?)),
                None if self.census.count(&[block])[0].found == 0 => return Ok(None),
                None => {}
            }
        }
    }

    fn count(&mut self, blocks: &[SourceBlock]) -> Result<Vec<Replicas>, E> {
        self.census.follow_ring(self.client)?;
        if self.depth == Depth::Verify {
            self.census.verify(blocks)?;
        }
        let counted = self.census.count(&blocks.iter().map(|it| it.block).collect::<Vec<_>>());
        (self.watcher)(&blocks.iter().copied().zip(counted.iter().copied()).collect::<Vec<_>>())?;
        Ok(counted)
    }

    fn owner_count(&self) -> usize {
        self.census.owner_count()
    }

    fn silent_nodes(&self) -> Vec<NodeId> {
        self.census.silent.iter().copied().collect()
    }
}
