//! Answers a balancer's locality queries: which machines store most of the input bytes of each
//! task.
//!
//! The ring gives the storage nodes of each block and the machine of each node. Worker caches are
//! ignored, because they change too fast to report.
//!
//! A query reads trees, lines and manifests, so each runs on its own thread. With a pool, a
//! stopping worker would have to wait for as long as storage is unresponsive.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use client::logic::rings::RingAnswer;
use client::{Client, ClientError};
use node::logic::network::{NetworkEffect, NetworkEvent, Peer};
use node::waker::Waker;
use proto::description::{FullDescription, InputSource, JobDescription, Options, PATH_BYTES};
use proto::ids::{BlockId, FileId, MachineId, NodeId, TaskIndex};
use proto::limits::BLOCK_BYTES;
use proto::manifest::Manifest;
use proto::messages::task::{LocalityQuery, LocalityReply, NearRange};
use proto::record::{Message, encode};
use proto::register::{part_of, replicas};
use proto::status::{BlockKind, Role};
use proto::tree::{Folder, Node};
use proto::wire::bytes_of;

use super::lines::LineReader;
use super::placeholders::{origin, values};
use crate::runtime::Cancel;

/// The maximum number of concurrent queries. Further queries are dropped, and their tasks are
/// dispatched to any worker.
const AT_ONCE: usize = 4;

/// The input size from which locality matters (estimated: 8 ms on a gigabit link, several times the
/// cost of dispatching and starting a task).
const MIN_LOCALITY_BYTES: u64 = 1 << 20;

/// The number of input bytes that a register counts as (estimated). A job that names a register
/// uses it repeatedly, and each read contacts a majority of its nodes.
const REGISTER_WEIGHT: u64 = MIN_LOCALITY_BYTES;

/// The maximum number of entries examined per input. A larger tree is spread evenly anyway, and a
/// tree can refer to the same subtree many times.
const ENTRIES: usize = 1_000;

/// The number of manifests fetched concurrently.
const MANIFESTS: usize = 256;

/// A locality query from a balancer.
struct PendingQuery {
    from: Peer,
    query: LocalityQuery,
    description: Vec<u8>,
}

/// Answers locality queries on background threads.
#[derive(Debug)]
pub(crate) struct Locator {
    client: Arc<Client>,
    waker: Waker,
    under_way: Arc<AtomicUsize>,
    done: SyncSender<NetworkEffect>,
    answers: Receiver<NetworkEffect>,
}

impl Locator {
    /// Creates a locator that wakes the event loop when a reply is ready.
    pub(crate) fn new(client: Arc<Client>, waker: Waker) -> Locator {
        let (done, answers) = sync_channel(AT_ONCE);
        Locator { client, waker, under_way: Arc::default(), done, answers }
    }

    /// Returns true if the event is a locality query, and starts to answer it if possible.
    pub(crate) fn take(&self, event: &NetworkEvent<'_>) -> bool {
        let NetworkEvent::Record { sender, record } = event else { return false };
        if sender.role != Role::Balancer || record.message_type() != LocalityQuery::TYPE {
            return false;
        }
        // Only the event loop increments the counter. A malformed query is treated as lost.
        if self.under_way.load(Ordering::Relaxed) < AT_ONCE
            && let Ok((query, [description])) = record.open::<LocalityQuery, 1>()
        {
            let description = description.to_vec();
            self.begin(PendingQuery { from: sender.peer, query, description });
        }
        true
    }

    fn begin(&self, question: PendingQuery) {
        let client = self.client.clone();
        let waker = self.waker.clone();
        let done = self.done.clone();
        self.under_way.fetch_add(1, Ordering::Relaxed);
        let end = End(self.under_way.clone());
        let thread = std::thread::Builder::new().name("locality".to_owned());
        // If the thread cannot be spawned, the query gets no reply.
        let _ = thread.spawn(move || {
            let _end = end;
            match answer(&client, &question) {
                Ok(record) => {
                    // The receiver is gone if the worker has stopped.
                    let _ = done.send(NetworkEffect::Send { to: question.from, record });
                    waker.wake();
                }
                Err(error) => {
                    let error = node::log::chain(&error);
                    tracing::debug!(error, "cannot find out where the inputs are");
                }
            }
        });
    }

    /// Returns the next reply to send.
    pub(crate) fn next_answer(&self) -> Option<NetworkEffect> {
        self.answers.try_recv().ok()
    }
}

/// Decrements the number of running queries when dropped.
struct End(Arc<AtomicUsize>);

impl Drop for End {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Files with their lengths.
type Files = Vec<(FileId, u64)>;

/// The number of bytes on each machine.
type BytesByMachine = BTreeMap<MachineId, u64>;

fn answer(client: &Arc<Client>, question: &PendingQuery) -> Result<Vec<u8>, ClientError> {
    let PendingQuery { query, description, .. } = question;
    let full = FullDescription::decode(description).map_err(|_| ClientError::OtherAnswer)?;
    let options = full.options();
    let description = client.whole_description(full.description)?;
    let ring = client.ring()?;
    let mut trees = Listings { client, read: BTreeMap::new() };
    let mut common = Vec::new();
    let mut has_own = false;
    for input in &description.inputs {
        match &input.source {
            _ if !input.entry.is_empty() => has_own = true,
            InputSource::File { file, length, .. } => common.push((*file, *length)),
            InputSource::Tree { tree, length } => {
                let node = Node::Tree { tree: *tree, length: *length };
                trees.add(&node, &mut { ENTRIES }, &mut common)?;
            }
            InputSource::Name(_) => {}
        }
    }
    let asked = query.first_task..query.first_task.saturating_add(query.task_count);
    let (tasks, own) = match has_own {
        true => (asked.clone(), trees.own(&description, &options, asked)?),
        false => (query.first_task..query.job_task_count, vec![Vec::new()]),
    };
    let all = own.iter().flatten().chain(&common);
    let spreads = spreads(client, &ring, all.copied().collect())?;
    let spread_of = |files: &[(FileId, u64)]| {
        let mut sum = BytesByMachine::new();
        for (machine, bytes) in files.iter().filter_map(|(file, _)| spreads.get(file)).flatten() {
            *sum.entry(*machine).or_default() += bytes;
        }
        sum
    };
    let mut of_all = spread_of(&common);
    add_registers(&ring, &description.registers, &mut of_all);
    let near = own.iter().map(|own| best(&of_all, &spread_of(own)));
    let reply = LocalityReply {
        job_uuid: query.job_uuid,
        first_task: tasks.start,
        task_count: tasks.end.saturating_sub(tasks.start),
        ..LocalityReply::default()
    };
    let ranges = ranges(near, &tasks, has_own);
    Ok(encode(&reply, &[bytes_of(&ranges)]))
}

/// Adds the machines that hold replicas of the registers.
fn add_registers(ring: &RingAnswer, addresses: &[u64], spread: &mut BytesByMachine) {
    let part_count = u32::try_from(ring.register_versions.len()).unwrap_or(u32::MAX);
    for address in addresses {
        let part = part_of(*address, part_count);
        let nodes = ring.of_part(part).map(|ring| replicas(ring, part)).unwrap_or_default();
        add_machines(ring, &nodes, REGISTER_WEIGHT, spread);
    }
}

/// Adds `bytes` to each machine that runs one of `nodes`.
fn add_machines(ring: &RingAnswer, nodes: &[NodeId], bytes: u64, spread: &mut BytesByMachine) {
    let mut machines: Vec<_> = nodes.iter().filter_map(|it| ring.machines.get(it)).collect();
    machines.sort_unstable();
    machines.dedup();
    machines.into_iter().for_each(|machine| *spread.entry(*machine).or_default() += bytes);
}

/// Returns the machines whose bytes are within a sixteenth of the maximum. Returns none if the
/// maximum is below `MIN_LOCALITY_BYTES`.
fn best(common: &BytesByMachine, own: &BytesByMachine) -> Vec<MachineId> {
    let mut sum = common.clone();
    own.iter().for_each(|(machine, bytes)| *sum.entry(*machine).or_default() += bytes);
    let most = sum.values().copied().max().unwrap_or(0);
    let good = most - most / 16;
    sum.retain(|_, bytes| most >= MIN_LOCALITY_BYTES && *bytes >= good);
    sum.into_keys().collect()
}

/// Groups the tasks into ranges per machine. `near` yields the machines of each task if `is_each`,
/// and otherwise one list for all tasks.
fn ranges(
    near: impl Iterator<Item = Vec<MachineId>>,
    tasks: &Range<u64>,
    is_each: bool,
) -> Vec<NearRange> {
    let mut ranges: Vec<NearRange> = Vec::new();
    let mut last: BTreeMap<MachineId, usize> = BTreeMap::new();
    let task_count = if is_each { 1 } else { tasks.end.saturating_sub(tasks.start) };
    for (first_task, machines) in (tasks.start..).zip(near) {
        for machine in machines {
            let before = last.get(&machine).and_then(|at| ranges.get_mut(*at));
            match before.filter(|range| range.first_task + range.task_count == first_task) {
                Some(range) => range.task_count += task_count,
                None => {
                    last.insert(machine, ranges.len());
                    let machine_uuid = machine.to_wire();
                    ranges.push(NearRange { machine_uuid, first_task, task_count });
                }
            }
        }
    }
    ranges
}

/// Returns how many bytes of each file are on each machine.
fn spreads(
    client: &Client,
    ring: &RingAnswer,
    files: BTreeMap<FileId, u64>,
) -> Result<BTreeMap<FileId, BytesByMachine>, ClientError> {
    let add = |spread: &mut BytesByMachine, block: BlockId, bytes: u64| {
        add_machines(ring, &ring.ring.owners(block, ring.replica_count), bytes, spread);
    };
    let (large, small): (Vec<_>, Vec<_>) =
        files.into_iter().partition(|(_, length)| *length > BLOCK_BYTES as u64);
    let mut spreads = BTreeMap::new();
    for (file, length) in small {
        add(spreads.entry(file).or_default(), BlockId(file.0), length);
    }
    for some in large.chunks(MANIFESTS) {
        let begin = |(file, _): &(FileId, u64)| {
            (*file, client.begin_read_block(BlockId(file.0), BlockKind::Manifest))
        };
        let begun: Vec<_> = some.iter().map(begin).collect();
        for (file, manifest) in begun {
            let Ok(manifest) = Manifest::open(file, &manifest.wait()??) else { continue };
            let spread: &mut BytesByMachine = spreads.entry(file).or_default();
            for (block, bytes) in (0..manifest.blocks().len()).filter_map(|at| manifest.block(at)) {
                add(spread, block, bytes as u64);
            }
        }
    }
    Ok(spreads)
}

/// A cache of the trees read for one query.
struct Listings<'a> {
    client: &'a Arc<Client>,
    read: BTreeMap<FileId, Arc<Folder>>,
}

impl Listings<'_> {
    fn read(&mut self, tree: FileId) -> Result<Arc<Folder>, ClientError> {
        if let Some(folder) = self.read.get(&tree) {
            return Ok(folder.clone());
        }
        let folder = Arc::new(self.client.read_tree(tree)?);
        self.read.insert(tree, folder.clone());
        Ok(folder)
    }

    /// Adds the files at or below `node`, visiting at most `left` entries.
    fn add(&mut self, node: &Node, left: &mut usize, files: &mut Files) -> Result<(), ClientError> {
        match node {
            Node::File { file, length } => files.push((*file, *length)),
            Node::Folder(folder) => self.add_all(folder, left, files)?,
            Node::Tree { tree, .. } => {
                let folder = self.read(*tree)?;
                self.add_all(&folder, left, files)?;
            }
            Node::Link { .. } => {}
        }
        Ok(())
    }

    fn add_all(
        &mut self,
        folder: &Folder,
        left: &mut usize,
        files: &mut Files,
    ) -> Result<(), ClientError> {
        for entry in folder.entries() {
            let Some(rest) = left.checked_sub(1) else { break };
            *left = rest;
            self.add(&entry.node, left, files)?;
        }
        Ok(())
    }

    /// Returns the files of each task's per-task inputs. Skips missing entries, which the task
    /// itself reports.
    fn own(
        &mut self,
        description: &JobDescription,
        options: &Options,
        tasks: Range<u64>,
    ) -> Result<Vec<Files>, ClientError> {
        let cancel = Cancel::new(std::thread::current());
        let lines = description.lines.map(|lines| LineReader::new(self.client.clone(), lines));
        let mut all = Vec::new();
        for task in tasks {
            let mut files = Files::new();
            let line = |task| lines.as_ref().map(|lines| lines.line(task, &cancel)).transpose();
            let task = origin(description, TaskIndex(task))
                .and_then(|task| values(description, options, task, line(task)?));
            if let Ok(places) = task {
                for input in description.inputs.iter().filter(|input| !input.entry.is_empty()) {
                    let path = places.fill(input.entry.as_bytes(), PATH_BYTES);
                    if let (InputSource::Tree { tree, .. }, Some(path)) = (&input.source, path) {
                        let folder = self.read(*tree)?;
                        self.find(&folder, &path, &mut files)?;
                    }
                }
            }
            all.push(files);
        }
        Ok(all)
    }

    /// Adds the files at `path` in `folder`.
    fn find(&mut self, folder: &Folder, path: &[u8], files: &mut Files) -> Result<(), ClientError> {
        let mut parts = path.splitn(2, |byte| *byte == b'/');
        let entry = parts.next().and_then(|part| folder.entry(part));
        match (entry.map(|entry| &entry.node), parts.next()) {
            (Some(node), None) => self.add(node, &mut { ENTRIES }, files),
            (Some(Node::Folder(inner)), Some(rest)) => self.find(inner, rest, files),
            (Some(Node::Tree { tree, .. }), Some(rest)) => {
                let inner = self.read(*tree)?;
                self.find(&inner, rest, files)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: MachineId = MachineId(1);
    const B: MachineId = MachineId(2);
    const C: MachineId = MachineId(3);

    #[test]
    fn the_machines_with_most_bytes_are_chosen_if_inputs_are_large() {
        let mib = |spread: &[(MachineId, u64)]| {
            spread.iter().map(|(machine, mib)| (*machine, mib << 20)).collect::<BytesByMachine>()
        };
        assert_eq!(best(&mib(&[(A, 8), (B, 8)]), &mib(&[(B, 1), (C, 9)])), [B, C]);
        assert_eq!(best(&mib(&[(A, 32), (B, 31), (C, 29)]), &BytesByMachine::new()), [A, B]);
        assert!(
            best(&BytesByMachine::new(), &BytesByMachine::from([(A, MIN_LOCALITY_BYTES - 1)]))
                .is_empty()
        );
        assert!(best(&BytesByMachine::new(), &BytesByMachine::new()).is_empty());
    }

    #[test]
    fn consecutive_tasks_on_one_machine_form_one_run() {
        let shown = |ranges: Vec<NearRange>| -> Vec<(u128, u64, u64)> {
            let shown =
                |it: &NearRange| (MachineId::from(it.machine_uuid).0, it.first_task, it.task_count);
            ranges.iter().map(shown).collect()
        };
        let near = [vec![A], vec![A, B], vec![B], vec![], vec![B]];
        let found = shown(ranges(near.into_iter(), &(5..10), true));
        assert_eq!(found, [(1, 5, 2), (2, 6, 2), (2, 9, 1)]);
        assert_eq!(shown(ranges([vec![A]].into_iter(), &(5..100), false)), [(1, 5, 95)]);
    }
}
