//! A simulated storage node: the production logic, its volumes on a simulated disk, and a stand-in
//! for its service.
//!
//! One simulated thread does all storing, reading and hashing.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use fake_disk::FakeDisk;
use fastrand::Rng;
use node::files::Files;
use node::logic::network::{NetworkEffect, NetworkEvent};
use proto::ids::{BlockId, JobId, MachineId, RingVersion, StoreId, TaskIndex};
use proto::limits;
use proto::messages::file::BlockOffered;
use proto::messages::session::ErrorReply;
use proto::record::{Message, Records, encode, set_request_id};
use proto::status::{ErrorCode, OfferState, Role};
use proto::time::Instant;
use storage::disk::{Disk, DiskLimits};
use storage::disk_thread::{DiskDone, Job as DiskJob};
use storage::edge;
use storage::edge::{EffectRoute, Finished, Performer, ReadBuffers};
use storage::logic::writes::{Put, PutDone, PutError, Stored};
use storage::logic::{Effect, Event as LogicEvent, Registration, Storage, StorageLimits, Ticket};
use storage::registers::store::{Store, StoreLimits};

use super::Edge;
use super::events::{Done, Event, Job, Observation, Queue, Request};
use super::id::node_id;
use super::member::explain;
use super::spec::{Start, cluster_of, masters};
use super::storage_jobs::{StorageDone, StorageJob};
use super::tier::Tier;
use crate::injected_bugs::InjectedBug;
use crate::report::{Counter, Report};

/// The folder of the volumes.
const FOLDER: &str = "/data/storage";

/// The capacity of a simulated machine for blocks, in bytes.
const SPACE: u64 = 1 << 30;

/// The maximum number of blocks read for transfer to all other nodes of a simulated cluster.
const HANDED_BLOCKS: usize = 64;

/// A running storage node.
pub(crate) struct StorageProcess {
    edge: Edge,
    logic: Storage,
    pub(super) disk: Disk,
    pub(super) registers: Store,
    performer: Performer,
    kept: ReadBuffers,
    files: FakeDisk,
    limits: StorageLimits,
    /// An injected bug: puts are acknowledged before they are done.
    is_early: bool,
    /// An injected bug: every reply to an offer counts as a confirmation.
    is_hasty: bool,
}

impl StorageProcess {
    pub(crate) fn start(
        place: usize,
        start: &Start<'_>,
        requests: &mut Vec<Request>,
    ) -> Result<StorageProcess, String> {
        let files: Arc<dyn Files> = Arc::new(start.files.clone());
        let folder = Path::new(FOLDER);
        files.create_dir_all(folder).map_err(|error| explain(&error))?;
        let limits = DiskLimits {
            prepared_bytes: 64 << 10,
            file_threads: 1,
            volume_bytes: 1 << 20,
            reserve_bytes: 1 << 20,
            step_bytes: 128 << 10,
            ..DiskLimits::default()
        };
        let disk =
            Disk::open(Arc::clone(&files), folder, limits).map_err(|error| explain(&error))?;
        let limits = StoreLimits { slack_bytes: 16 << 10, ..StoreLimits::default() };
        let registers = Store::open(files, folder, limits).map_err(|error| explain(&error))?;
        let (registers, recovered) = registers;
        let node = node_id(b's', place, start.disk);
        let incarnation = start.incarnation();
        let registration = Registration {
            node,
            incarnation,
            store: StoreId(node.0 | u128::from(start.folder.store) << 96),
            cluster: cluster_of(start),
            weight: 1,
            capacity_bytes: SPACE,
            zone: String::new(),
            machine: MachineId(0),
            address: start.address.to_owned(),
            telemetry_address: String::new(),
            masters: masters(start.member_count),
        };
        let rng = Rng::with_seed(start.seed);
        let mut logic = Storage::new(registration, start.storage, rng);
        logic.recover_registers(recovered);
        if disk.recovery().damaged_count > 0 {
            logic.distrust_stamps();
        }
        let mut process = StorageProcess {
            edge: Edge::of_node(node, Role::Storage, start),
            logic,
            performer: Performer::new(disk.reader(), Arc::new(|| (SPACE, SPACE))),
            disk,
            registers,
            kept: ReadBuffers::default(),
            files: start.files.clone(),
            limits: start.storage,
            is_early: start.planted == Some(InjectedBug::EarlyAcknowledgement),
            is_hasty: start.planted == Some(InjectedBug::HastyDeletion),
        };
        process.handle(start.now, Event::Tick, requests);
        Ok(process)
    }

    fn perform(&mut self, now: Instant, effects: Vec<Effect>, requests: &mut Vec<Request>) {
        let mut early = Vec::new();
        for effect in effects {
            match self.kept.begin(effect) {
                EffectRoute::Network(effect) => {
                    for (happening, count) in reported(&effect) {
                        requests.push(Request::Note(Observation::Count(happening, count)));
                    }
                    self.edge.perform(now, effect, requests);
                }
                EffectRoute::Disk(job) => {
                    if self.is_early
                        && let DiskJob::Put(put) = &job
                    {
                        let result = Ok(Stored { was_present: false });
                        let done = PutDone { ticket: put.ticket, result };
                        self.logic.handle(now, LogicEvent::PutDone(done), &mut early);
                    }
                    requests.push(work(StorageJob::Disk(job, self.logic.ring_version())));
                }
                EffectRoute::Registers(job) => requests.push(work(StorageJob::Registers(job))),
                EffectRoute::Work(it) => requests.push(work(StorageJob::Work(it))),
                EffectRoute::Join(cluster) => self.edge.set_cluster(cluster),
                EffectRoute::Nothing => {}
            }
        }
        if !early.is_empty() {
            self.perform(now, early, requests);
        }
    }

    /// Stores blocks in one batch, as the disk thread does.
    fn store(&mut self, puts: Vec<(Put, RingVersion)>, done: &mut StorageDone) {
        let stored: Vec<(Ticket, BlockId, RingVersion)> =
            puts.iter().map(|(put, version)| (put.ticket, put.block, *version)).collect();
        let results = self.disk.store(puts.into_iter().map(|(put, _)| put).collect());
        for (ticket, block, version) in stored {
            let outcome = results.iter().find(|done| done.ticket == ticket);
            if outcome.is_some_and(|done| done.result.is_ok()) {
                done.durable.push((block, version));
            }
        }
        done.disk.extend(results.into_iter().map(DiskDone::Put));
    }

    /// Returns those of `blocks` that are readable and would survive a power loss.
    fn durable(&self, blocks: BTreeSet<BlockId>) -> BTreeSet<BlockId> {
        if blocks.is_empty() {
            return blocks;
        }
        let unsure = self.files.unsure();
        let reader = self.disk.reader();
        let is_durable =
            |block: &BlockId| reader.read(*block).is_ok_and(|read| !unsure.has(&read.content));
        blocks.into_iter().filter(is_durable).collect()
    }
}

/// Rewrites a reply to offers so that it confirms all of them.
fn confirmed(event: &NetworkEvent<'_>) -> Option<Vec<u8>> {
    let NetworkEvent::Record { record, .. } = event else { return None };
    if record.message_type() != BlockOffered::TYPE {
        return None;
    }
    let (head, [states]) = record.open::<BlockOffered, 1>().ok()?;
    let mut altered = encode(&head, &[&vec![OfferState::Durable.to_wire(); states.len()]]);
    set_request_id(&mut altered, record.request_id());
    Some(altered)
}

/// Returns the counter increments for an outgoing message.
fn reported(effect: &NetworkEffect) -> Vec<(Counter, u64)> {
    let NetworkEffect::Send { record, .. } = effect else { return Vec::new() };
    let Some(Ok(record)) = Records::of(record).next() else { return Vec::new() };
    if record.message_type() == ErrorReply::TYPE {
        let code = record.open::<ErrorReply, 2>().map(|(head, _)| ErrorCode::from_wire(head.code));
        return match code.ok().flatten() {
            Some(ErrorCode::Busy) => vec![(Counter::Busy, 1)],
            Some(ErrorCode::StaleRing) => vec![(Counter::StaleRings, 1)],
            _ => Vec::new(),
        };
    }
    if record.message_type() != BlockOffered::TYPE {
        return Vec::new();
    }
    let Ok((_, [states])) = record.open::<BlockOffered, 1>() else { return Vec::new() };
    let of = |wanted: OfferState| {
        states.iter().filter(|&&state| OfferState::from_wire(state) == Some(wanted)).count() as u64
    };
    vec![
        (Counter::OffersExpected, of(OfferState::Expected)),
        (Counter::OffersRefused, of(OfferState::Refused)),
    ]
}

fn work(job: StorageJob) -> Request {
    Request::Work(Job::Storage(job))
}

impl Tier for StorageProcess {
    fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        let mut effects = Vec::new();
        let mut answers: Vec<NetworkEffect> = Vec::new();
        let logic = &mut self.logic;
        let is_hasty = self.is_hasty;
        self.edge.hear(now, &event, |event| {
            let altered = if is_hasty { confirmed(&event) } else { None };
            let altered = altered.as_deref().and_then(|bytes| Records::of(bytes).next());
            let event = match (event, altered) {
                (NetworkEvent::Record { sender, .. }, Some(Ok(record))) => {
                    NetworkEvent::Record { sender, record }
                }
                (event, _) => event,
            };
            logic.handle(now, LogicEvent::Network(event), &mut effects);
        });
        match event {
            Event::Tick => logic.handle(now, LogicEvent::Tick, &mut effects),
            Event::Worked(Done::Storage(StorageDone { disk, registers, works, .. })) => {
                for done in registers {
                    logic.handle(now, LogicEvent::RegistersDone(done), &mut effects);
                }
                for done in disk {
                    if let DiskDone::Put(done) = &done {
                        if done.result == Err(PutError::DiskFull) {
                            requests
                                .push(Request::Note(Observation::Count(Counter::PutsRefused, 1)));
                        }
                        if self.is_early {
                            continue;
                        }
                    }
                    logic.handle(now, edge::disk_event(done), &mut effects);
                }
                for done in works {
                    match self.kept.finish(done) {
                        Finished::Event(event) => logic.handle(now, event, &mut effects),
                        Finished::Network(effect) => answers.push(effect),
                    }
                }
            }
            Event::Worked(Done::Member(_)) => unreachable!("a storage node has no log"),
            Event::Arrived { .. } | Event::Finish => {}
        }
        for answer in answers {
            self.edge.perform(now, answer, requests);
        }
        self.perform(now, effects, requests);
    }

    fn work(&mut self, jobs: Vec<Job>) -> Done {
        let mut done = StorageDone {
            disk: Vec::new(),
            registers: Vec::new(),
            works: Vec::new(),
            durable: Vec::new(),
            deleted: Vec::new(),
            collected: Vec::new(),
        };
        let mut puts = Vec::new();
        let mut changes = Vec::new();
        for job in jobs {
            match job {
                Job::Storage(StorageJob::Disk(DiskJob::Put(put), version)) => {
                    puts.push((put, version));
                }
                Job::Storage(StorageJob::Disk(DiskJob::Touch { ticket, items }, _)) => {
                    self.store(std::mem::take(&mut puts), &mut done);
                    let asked: Vec<BlockId> = items.iter().map(|item| item.block).collect();
                    let present = self.disk.touch(items);
                    done.durable.extend(asked.into_iter().map(|block| (block, RingVersion(0))));
                    done.disk.push(DiskDone::Touched { ticket, present });
                }
                Job::Storage(StorageJob::Disk(
                    DiskJob::Delete { ticket, blocks, below },
                    version,
                )) => {
                    self.store(std::mem::take(&mut puts), &mut done);
                    let result = self.disk.delete_stamped(&blocks, below);
                    if result.is_ok() && below != u64::MAX {
                        let reader = self.disk.reader();
                        done.collected.extend(blocks.iter().map(|it| (*it, !reader.contains(*it))));
                    } else if result.is_ok() {
                        done.deleted.extend(blocks.iter().map(|&block| (block, version)));
                    }
                    done.disk.push(DiskDone::Deleted { ticket, result });
                }
                Job::Storage(StorageJob::Registers(job)) => changes.push(job),
                Job::Storage(StorageJob::Work(work)) => {
                    done.works.push(self.performer.perform(work));
                }
                _ => unreachable!("a storage node's jobs are its own"),
            }
        }
        self.store(puts, &mut done);
        // Results are reported only after the whole batch, and a later job in it may have deleted a
        // stored block.
        let durable = self.durable(done.durable.iter().map(|&(block, _)| block).collect());
        done.durable.retain(|(block, _)| durable.contains(block));
        self.disk.upkeep();
        if !changes.is_empty() {
            done.registers = self.registers.store(changes);
            self.registers.tidy();
        }
        Done::Storage(done)
    }

    fn next_deadline(&self) -> Option<Instant> {
        [self.logic.next_deadline(), self.edge.next_deadline()].into_iter().flatten().min()
    }

    fn check_invariants(&self) {
        self.logic.check_invariants();
        self.edge.check_invariants();
    }

    fn queues(&self, each: &mut dyn FnMut(Queue)) {
        // A request for a whole file holds one entry for each of its blocks.
        let pieces = limits::WHOLE_FILE_BYTES / limits::BLOCK_BYTES;
        let bound = self.limits.reads.count.max(1) + self.limits.files.count.max(1) * pieces;
        let bound = bound + HANDED_BLOCKS;
        each(Queue { name: "blocks that wait to be answered", length: self.kept.count(), bound });
        self.edge.queues(each);
    }

    fn report(&self, report: &mut Report) {
        report.add(Counter::DamagedBlocks, self.disk.reader().counters().damaged_count);
        let progress = self.logic.progress();
        report.add(Counter::BlocksMoved, progress.moved_count);
        report.add(Counter::BlocksRepaired, progress.mended_count);
    }

    fn passed(&self) -> Option<RingVersion> {
        let progress = self.logic.progress();
        let is_at_rest = progress.foreign_count == 0 && progress.lacking_count == 0;
        is_at_rest.then_some(RingVersion(progress.passed_version))
    }

    fn missing(&self, blocks: &[BlockId]) -> Option<BlockId> {
        let present = self.disk.reader().presence(blocks);
        blocks.iter().zip(present).find(|(_, is_there)| *is_there == 0).map(|(&block, _)| block)
    }

    fn describe(&self) -> String {
        format!("ring {}", self.logic.ring_version().0)
    }

    fn explain(&self, _job: JobId, _task: TaskIndex) -> String {
        self.logic.explain()
    }
}
