//! On which machines most of the bytes of tasks' inputs are, for the balancer that asks.
//!
//! The ring tells which storage nodes have a block, and they told where they are. Each question is
//! answered by a thread of its own, since trees, lines and manifests are read for it; not by a pool,
//! which a worker that stops would wait for, as long as storage does not answer. Deliberately not here:
//! what follows from it; and what workers have in their caches, which changes faster than anybody could
//! be told.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use client::logic::rings::RingAnswer;
use client::{Client, ClientError};
use node::logic::network::{NetworkEffect, NetworkEvent, Peer};
use node::waker::Waker;
use proto::description::{FullDescription, InputSource, JobDescription, Options};
use proto::ids::{BlockId, FileId, MachineId, NodeId, TaskIndex};
use proto::limits::BLOCK_BYTES;
use proto::manifest::Manifest;
use proto::messages::task::{LocalityQuery, LocalityReply, NearRun};
use proto::record::{Message, encode};
use proto::register::{part_of, replicas};
use proto::status::{BlockKind, Role};
use proto::tree::{Folder, Node};
use proto::wire::bytes_of;

use super::lines::LineReader;
use crate::runtime::{Cancel, PATH_BYTES, Places, origin};

/// Questions that are answered at a time; others are passed over, and tasks then dealt anywhere.
const AT_ONCE: usize = 4;

/// Bytes of inputs from which on it matters where a task is (eyeballed: 8 ms of a gigabit link, some
/// times what it costs to deal and start one).
const MATTERS: u64 = 1 << 20;

/// Bytes of inputs that a register counts as: who names one uses it again and again, and each read
/// asks a majority of its nodes (eyeballed).
const REGISTER_WEIGHT: u64 = MATTERS;

/// Files and folders of one input that are looked at: those of a larger tree are spread evenly anyway,
/// and a tree may name the same one in it again and again.
const ENTRIES: usize = 1_000;

/// Manifests that are fetched at a time.
const MANIFESTS: usize = 256;

/// A question of a balancer.
struct Question {
    from: Peer,
    query: LocalityQuery,
    description: Vec<u8>,
}

/// Answers where inputs are.
#[derive(Debug)]
pub(crate) struct Locator {
    client: Arc<Client>,
    waker: Waker,
    under_way: Arc<AtomicUsize>,
    done: SyncSender<NetworkEffect>,
    answers: Receiver<NetworkEffect>,
}

impl Locator {
    /// Wakes the loop when there is an answer to send.
    pub(crate) fn new(client: Arc<Client>, waker: Waker) -> Locator {
        let (done, answers) = sync_channel(AT_ONCE);
        Locator { client, waker, under_way: Arc::default(), done, answers }
    }

    /// True where the event is a question, which will be answered if it can.
    pub(crate) fn take(&self, event: &NetworkEvent<'_>) -> bool {
        let NetworkEvent::Record { sender, record } = event else { return false };
        if sender.role != Role::Balancer || record.message_type() != LocalityQuery::TYPE {
            return false;
        }
        // Only the loop counts up. What cannot be read is treated as if it had been lost on the way.
        if self.under_way.load(Ordering::Relaxed) < AT_ONCE
            && let Ok((query, [description])) = record.open::<LocalityQuery, 1>()
        {
            let description = description.to_vec();
            self.begin(Question { from: sender.peer, query, description });
        }
        true
    }

    fn begin(&self, question: Question) {
        let (client, waker, done) = (self.client.clone(), self.waker.clone(), self.done.clone());
        self.under_way.fetch_add(1, Ordering::Relaxed);
        let end = End(self.under_way.clone());
        let thread = std::thread::Builder::new().name("locality".to_owned());
        // Where there is no thread, nobody answers.
        let _ = thread.spawn(move || {
            let _end = end;
            match answer(&client, &question) {
                Ok(record) => {
                    // Nobody listens any more where the worker has ended.
                    let _ = done.send(NetworkEffect::Send { to: question.from, record });
                    waker.wake();
                }
                Err(error) => {
                    let error = node::log::chain(&error);
                    tracing::debug!(error, "it cannot be told where inputs are");
                }
            }
        });
    }

    /// The next answer that is to be sent.
    pub(crate) fn next_answer(&self) -> Option<NetworkEffect> {
        self.answers.try_recv().ok()
    }
}

/// Counts a question as answered, however it ended.
struct End(Arc<AtomicUsize>);

impl Drop for End {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Files with their bytes.
type Files = Vec<(FileId, u64)>;

/// Bytes by machine.
type Spread = BTreeMap<MachineId, u64>;

fn answer(client: &Arc<Client>, question: &Question) -> Result<Vec<u8>, ClientError> {
    let Question { query, description, .. } = question;
    let full = FullDescription::decode(description).map_err(|_| ClientError::OtherAnswer)?;
    let (options, description) = (full.options(), client.whole_description(full.description)?);
    let ring = client.ring()?;
    let mut trees = Listings { client, read: BTreeMap::new() };
    let (mut common, mut has_own) = (Vec::new(), false);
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
        let mut sum = Spread::new();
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
    let runs = runs(near, &tasks, has_own);
    Ok(encode(&reply, &[bytes_of(&runs)]))
}

/// Adds the machines that have copies of registers.
fn add_registers(ring: &RingAnswer, addresses: &[u64], spread: &mut Spread) {
    let part_count = u32::try_from(ring.register_versions.len()).unwrap_or(u32::MAX);
    for address in addresses {
        let part = part_of(*address, part_count);
        let nodes = ring.of_part(part).map(|ring| replicas(ring, part)).unwrap_or_default();
        add_machines(ring, &nodes, REGISTER_WEIGHT, spread);
    }
}

/// Adds bytes to each machine that has one of these nodes.
fn add_machines(ring: &RingAnswer, nodes: &[NodeId], bytes: u64, spread: &mut Spread) {
    let mut machines: Vec<_> = nodes.iter().filter_map(|it| ring.machines.get(it)).collect();
    machines.sort_unstable();
    machines.dedup();
    machines.into_iter().for_each(|machine| *spread.entry(*machine).or_default() += bytes);
}

/// The machines with the most bytes, up to a sixteenth less than the best; none where it does not
/// matter.
fn best(common: &Spread, own: &Spread) -> Vec<MachineId> {
    let mut sum = common.clone();
    own.iter().for_each(|(machine, bytes)| *sum.entry(*machine).or_default() += bytes);
    let most = sum.values().copied().max().unwrap_or(0);
    let good = most - most / 16;
    sum.retain(|_, bytes| most >= MATTERS && *bytes >= good);
    sum.into_keys().collect()
}

/// The tasks by machine; `near` tells the machines of each task, or of all of them at once.
fn runs(
    near: impl Iterator<Item = Vec<MachineId>>,
    tasks: &Range<u64>,
    is_each: bool,
) -> Vec<NearRun> {
    let mut runs: Vec<NearRun> = Vec::new();
    let mut last: BTreeMap<MachineId, usize> = BTreeMap::new();
    let task_count = if is_each { 1 } else { tasks.end.saturating_sub(tasks.start) };
    for (first_task, machines) in (tasks.start..).zip(near) {
        for machine in machines {
            let before = last.get(&machine).and_then(|at| runs.get_mut(*at));
            match before.filter(|run| run.first_task + run.task_count == first_task) {
                Some(run) => run.task_count += task_count,
                None => {
                    last.insert(machine, runs.len());
                    let machine_uuid = machine.to_wire();
                    runs.push(NearRun { machine_uuid, first_task, task_count });
                }
            }
        }
    }
    runs
}

/// How many bytes of each file are on which machine.
fn spreads(
    client: &Client,
    ring: &RingAnswer,
    files: BTreeMap<FileId, u64>,
) -> Result<BTreeMap<FileId, Spread>, ClientError> {
    let add = |spread: &mut Spread, block: BlockId, bytes: u64| {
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
            let spread: &mut Spread = spreads.entry(file).or_default();
            for (block, bytes) in (0..manifest.blocks().len()).filter_map(|at| manifest.block(at)) {
                add(spread, block, bytes as u64);
            }
        }
    }
    Ok(spreads)
}

/// Trees that were read for one question.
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

    /// Adds the files that a node of a tree is or holds, as far as `left` entries go.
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

    /// For each task what it sees that others do not. What is not there is the task's matter, which
    /// will say so.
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
                .and_then(|task| Places::new(description, options, task, line(task)?));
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

    /// Adds the files at a path below a folder.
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
    fn the_machines_with_most_bytes_are_the_best_where_it_matters() {
        let mib = |spread: &[(MachineId, u64)]| {
            spread.iter().map(|(machine, mib)| (*machine, mib << 20)).collect::<Spread>()
        };
        assert_eq!(best(&mib(&[(A, 8), (B, 8)]), &mib(&[(B, 1), (C, 9)])), [B, C]);
        assert_eq!(best(&mib(&[(A, 32), (B, 31), (C, 29)]), &Spread::new()), [A, B]);
        assert!(best(&Spread::new(), &Spread::from([(A, MATTERS - 1)])).is_empty());
        assert!(best(&Spread::new(), &Spread::new()).is_empty());
    }

    #[test]
    fn neighbours_of_one_machine_are_one_run() {
        let shown = |runs: Vec<NearRun>| -> Vec<(u128, u64, u64)> {
            let shown =
                |it: &NearRun| (MachineId::from(it.machine_uuid).0, it.first_task, it.task_count);
            runs.iter().map(shown).collect()
        };
        let near = [vec![A], vec![A, B], vec![B], vec![], vec![B]];
        let found = shown(runs(near.into_iter(), &(5..10), true));
        assert_eq!(found, [(1, 5, 2), (2, 6, 2), (2, 9, 1)]);
        assert_eq!(shown(runs([vec![A]].into_iter(), &(5..100), false)), [(1, 5, 95)]);
    }
}
