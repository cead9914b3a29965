//! Builds a live set for a simulated worker, with the production walk of `client/src/logic/check.rs`.
//!
//! It counts no replicas. So a check between rounds finds nothing, and a block that cannot be read is
//! always away.

use std::collections::BTreeSet;

use client::logic::check::{BlockStore, Replicas, check};
use client::logic::transfer::SourceBlock;
use proto::ids::{BlockId, Incarnation, NodeId};
use proto::keepers::Keepers;
use proto::live_set::{LiveSetWriter, prefix};
use proto::messages::loss::{KeeperPiece, KeeperQuery};
use proto::messages::sweep::SweepMark;
use proto::record::{Record, encode};
use proto::tree::Folder;
use proto::wire::bytes_of;

use super::script::{Steps, Stop};
use crate::injected_bugs::InjectedBug;

pub(super) fn walk(
    steps: &mut Steps<'_>,
    (worker, incarnation): (NodeId, Incarnation),
    planted: Option<InjectedBug>,
) -> Result<(), Stop> {
    let reply = steps.ask(encode(&KeeperQuery::default(), &[]))?;
    let (_, [list]) =
        Record::first(&reply).and_then(|it| it.open::<KeeperPiece, 1>()).expect("a piece");
    let mut keepers = Keepers::decode(list).expect("the list fits into one piece");
    if keepers.open_round.is_none() {
        keepers.keepers.clear();
    }
    let mut nodes = Nodes { steps, planted, live: BTreeSet::new() };
    let checkup = check(&keepers, true, &mut nodes)?;
    let mut page = LiveSetWriter::default();
    assert!(nodes.live.into_iter().all(|it| page.add(it).is_none()), "the live set is one page");
    steps.ask(checkup.report(&keepers))?;
    let Some(sweep_round) = checkup.proven_round else { return Ok(()) };
    let page = steps.put(&page.finish())?.to_wire();
    let worker_uuid = worker.to_wire();
    let worker_incarnation = incarnation.0;
    let mark = SweepMark {
        sweep_round,
        worker_uuid,
        worker_incarnation,
        is_proven: 1,
        ..SweepMark::default()
    };
    steps.ask(encode(&mark, &[bytes_of(&[page])])).map(drop)
}

struct Nodes<'a, 's> {
    steps: &'a mut Steps<'s>,
    planted: Option<InjectedBug>,
    live: BTreeSet<u64>,
}

impl BlockStore for Nodes<'_, '_> {
    type Error = Stop;

    fn read(&mut self, block: BlockId) -> Result<Option<Vec<u8>>, Stop> {
        match self.steps.read(block) {
            Err(Stop::Failed) if self.planted == Some(InjectedBug::EmptyFolder) => {
                Ok(Folder::new(Vec::new()).and_then(|it| it.encode()).ok().map(|it| it.root.bytes))
            }
            Err(Stop::Failed) => Ok(None),
            read => read.map(Some),
        }
    }

    fn count(&mut self, blocks: &[SourceBlock]) -> Result<Vec<Replicas>, Stop> {
        self.live.extend(blocks.iter().map(|it| prefix(it.block)));
        Ok(vec![Replicas { found: 1, wanted: 1 }; blocks.len()])
    }

    fn owner_count(&self) -> usize {
        1
    }

    fn silent_nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }
}
