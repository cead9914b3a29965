//! Fake storage nodes for the transfer tests. They keep blocks in a map, misbehave on command, and
//! have a latency of 0.1 ms.

use std::collections::{BTreeMap, VecDeque};

use node::logic::network::{Link, NetworkEffect, NetworkEvent, Peer, Sender};
use node::logic::refusal::Refusal;
use proto::digest::verify;
use proto::ids::{
    BlockId, ClusterId, FileId, Incarnation, LogIndex, MachineId, NodeId, RingVersion, StoreId,
};
use proto::messages::file::{
    BlockContent, BlockGet, BlockPlace, BlockPresence, BlockPut, BlockQuery, BlockRange,
    BlockStored,
};
use proto::record::{Envelope, Message, Record, Records, encode};
use proto::ring::{Member, Ring};
use proto::status::{BlockKind, ErrorCode, RingUse, Role};
use proto::time::{Duration, Instant};
use proto::wire::{WireUuid, items_of};

use crate::logic::files::{BlockSource, FilePlan, FilePlanner};
use crate::logic::rings::{OlderVersion, RingAnswer};
use crate::logic::transfer::ids::{GetId, PutId};
use crate::logic::transfer::put_state::{PutReport, PutTerms};
use crate::logic::transfer::{Errand, Output, Transfer, TransferError, Unchecked};

/// The one-way latency.
const LATENCY: Duration = Duration::from_micros(100);

/// How a node handles requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Behavior {
    /// Replies normally.
    Well,
    /// Never replies.
    Silent,
    /// Refuses all puts and queries.
    Refuses(ErrorCode),
    /// Replies `busy` to this many requests, then replies normally.
    Busy(u32),
    /// Sends wrong bytes.
    Damaged,
}

#[derive(Debug)]
pub(super) struct FakeNode {
    pub(super) mood: Behavior,
    /// The worker to which the node refers the readers that share their blocks.
    pub(super) holder: Option<NodeId>,
    pub(super) blocks: BTreeMap<BlockId, (BlockKind, Vec<u8>)>,
    pub(super) hand_offs: BTreeMap<BlockId, NodeId>,
    pub(super) queries: u32,
    pub(super) puts: u32,
    pub(super) gets: u32,
    /// How often the node stored each block.
    pub(super) taken: BTreeMap<BlockId, u32>,
    /// The requested replica count of each block.
    pub(super) wanted: BTreeMap<BlockId, u8>,
    pub(super) ring_version: u64,
    /// How often the node changed its address.
    pub(super) moves: u32,
}

#[derive(Debug)]
enum Delivery {
    Connected(Link, NodeId, bool),
    Answer(Link, NodeId, Vec<u8>),
    Request(Link, NodeId, Vec<u8>),
    Ring,
    /// The end of work on another thread.
    Source(PutId, usize),
    Check(Unchecked),
}

/// A transfer, its nodes, and a simulated clock.
pub(super) struct Cluster {
    pub(super) transfer: Transfer,
    pub(super) now: Instant,
    pub(super) nodes: BTreeMap<NodeId, FakeNode>,
    pub(super) version: u64,
    pub(super) replicas: usize,
    /// The members of the newest ring.
    pub(super) members: Vec<NodeId>,
    /// The older versions, newest first, with their members and their use.
    pub(super) older: Vec<(u64, Vec<NodeId>, RingUse)>,
    pub(super) ring_fetches: u32,
    pub(super) stored: BTreeMap<PutId, Result<PutReport, TransferError>>,
    pub(super) fetched: BTreeMap<GetId, Result<u64, TransferError>>,
    pub(super) pieces: BTreeMap<GetId, Vec<(u64, Vec<u8>)>>,
    pub(super) uses_up: bool,
    pub(super) masters_are_silent: bool,
    pub(super) reads: u32,
    /// The time that another thread takes to read or check a block; see [`Cluster::use_threads`].
    work_time: Option<Duration>,
    /// The machine of each node that reports one.
    pub(super) machines: BTreeMap<NodeId, MachineId>,
    /// True if the files of nodes on this machine can be opened, and the number of attempts to open
    /// one.
    pub(super) files: (bool, u32),
    /// The bytes per second of each link. 0 is unlimited.
    pub(super) link_rate: u64,
    /// The bytes of all requests and answers.
    pub(super) carried_bytes: usize,
    /// The time at which the last record on each link is sent, for each direction.
    sent: BTreeMap<(NodeId, u32, bool), Instant>,
    steps: usize,
    sources: BTreeMap<PutId, (FilePlan, Vec<u8>)>,
    pub(super) links: BTreeMap<Link, NodeId>,
    wire: VecDeque<(Instant, Delivery)>,
}

pub(super) fn id(number: u128) -> NodeId {
    NodeId(number)
}

impl Cluster {
    pub(super) fn new(nodes: u128, replicas: usize) -> Cluster {
        let node = |number| {
            let node = FakeNode {
                mood: Behavior::Well,
                holder: None,
                blocks: BTreeMap::new(),
                hand_offs: BTreeMap::new(),
                queries: 0,
                puts: 0,
                gets: 0,
                taken: BTreeMap::new(),
                wanted: BTreeMap::new(),
                ring_version: 1,
                moves: 0,
            };
            (id(number), node)
        };
        Cluster {
            transfer: Transfer::new(10..1000),
            now: Instant(1_000_000),
            nodes: (1..=nodes).map(node).collect(),
            version: 1,
            replicas,
            members: (1..=nodes).map(id).collect(),
            older: Vec::new(),
            ring_fetches: 0,
            stored: BTreeMap::new(),
            fetched: BTreeMap::new(),
            pieces: BTreeMap::new(),
            uses_up: true,
            masters_are_silent: false,
            reads: 0,
            work_time: None,
            machines: BTreeMap::new(),
            files: (true, 0),
            link_rate: 0,
            carried_bytes: 0,
            sent: BTreeMap::new(),
            steps: 0,
            sources: BTreeMap::new(),
            links: BTreeMap::new(),
            wire: VecDeque::new(),
        }
    }

    /// Makes the reads of sources and the checks of large blocks end only after `time`.
    pub(super) fn use_threads(&mut self, time: Duration) {
        self.transfer.give_errands();
        self.work_time = Some(time);
    }

    pub(super) fn ring(&self) -> RingAnswer {
        let member =
            |node: &NodeId| Member { node: *node, store: StoreId(node.0), weight: 1, zone: 0 };
        let of_version = |version: u64, members: &[NodeId]| {
            let members = members.iter().map(member).collect();
            Ring::new(RingVersion(version), 1 << 10, members).unwrap()
        };
        let ring = of_version(self.version, &self.members);
        let older = self.older.iter().map(|(version, members, by_it)| OlderVersion {
            ring: of_version(*version, members),
            by_it: *by_it,
        });
        let older = older.collect();
        let all = self.older.iter().flat_map(|(_, members, _)| members).chain(&self.members);
        let address = |node: &NodeId| (*node, self.address(*node));
        let addresses = all.map(address).collect();
        let register_versions = Vec::new();
        let replica_count = self.replicas;
        RingAnswer {
            ring,
            older,
            replica_count,
            addresses,
            machines: self.machines.clone(),
            register_versions,
            sweep_round: 1,
        }
    }

    fn address(&self, node: NodeId) -> String {
        format!("tcp://{}:{}", self.nodes[&node].moves, node.0)
    }

    /// Creates the next ring version, which all nodes adopt at once.
    pub(super) fn next_ring(&mut self, members: Vec<NodeId>) {
        self.version += 1;
        self.members = members;
        for node in self.nodes.values_mut() {
            node.ring_version = self.version;
        }
    }

    pub(super) fn node(&mut self, number: u128) -> &mut FakeNode {
        self.nodes.get_mut(&id(number)).unwrap()
    }

    pub(super) fn put(&mut self, content: &[u8]) -> (FileId, PutId) {
        self.put_with(content, PutTerms::default())
    }

    pub(super) fn put_with(&mut self, content: &[u8], terms: PutTerms) -> (FileId, PutId) {
        let plan = FilePlanner::plan(content).unwrap();
        let mut effects = Vec::new();
        let blocks = plan.blocks.clone();
        let put = self.transfer.put(self.now, blocks, terms, &mut effects).unwrap();
        let file = plan.file;
        self.sources.insert(put, (plan, content.to_vec()));
        self.perform(effects);
        (file, put)
    }

    pub(super) fn get(&mut self, file: FileId, range: std::ops::Range<u64>) -> GetId {
        let mut effects = Vec::new();
        let get = self.transfer.get_file(self.now, file, range, None, &mut effects).unwrap();
        self.perform(effects);
        get
    }

    pub(super) fn get_block(&mut self, block: BlockId) -> GetId {
        let mut effects = Vec::new();
        let get = self.transfer.get_block(self.now, block, BlockKind::Content, None, &mut effects);
        self.perform(effects);
        get.unwrap()
    }

    pub(super) fn get_range(
        &mut self,
        block: BlockId,
        length: usize,
        range: std::ops::Range<usize>,
    ) -> GetId {
        let mut effects = Vec::new();
        let get = self.transfer.get_block_range(self.now, block, length, range, &mut effects);
        self.perform(effects);
        get.unwrap()
    }

    /// Returns the bytes of a successful get.
    pub(super) fn content(&self, get: GetId) -> Vec<u8> {
        let length = self.fetched[&get].clone().unwrap();
        let mut pieces = self.pieces.get(&get).cloned().unwrap_or_default();
        pieces.sort_unstable();
        let mut content: Vec<u8> = Vec::new();
        let first = pieces.first().map_or(0, |(offset, _)| *offset);
        for (offset, piece) in pieces {
            assert_eq!(offset - first, content.len() as u64, "pieces fit together");
            content.extend(piece);
        }
        assert_eq!(content.len() as u64, length);
        content
    }

    /// Returns the number of nodes that have a block.
    pub(super) fn replicas_of(&self, block: BlockId) -> usize {
        self.nodes.values().filter(|node| node.blocks.contains_key(&block)).count()
    }

    /// Runs until the transfer is idle and returns the elapsed time.
    pub(super) fn run(&mut self) -> Duration {
        let began = self.now;
        for _ in 0..10_000_000 {
            if !self.step() {
                assert!(self.transfer.is_idle(), "it waits for ever: {:?}", self.transfer);
                return self.now.since(began);
            }
        }
        panic!("it never ends");
    }

    /// Advances an idle transfer to its next deadline. Returns false if it has none.
    pub(super) fn rest(&mut self) -> bool {
        let Some(due) = self.transfer.next_deadline(self.now) else { return false };
        let mut effects = Vec::new();
        self.now = due;
        self.transfer.tick(due, &mut effects);
        self.perform(effects);
        true
    }

    /// Processes the next event. Returns false if there is none.
    pub(super) fn step(&mut self) -> bool {
        self.take_outputs();
        // The check gets slower with more puts, so run it less often.
        self.steps += 1;
        let often = 1 + self.sources.len() * self.sources.len() / 1000;
        if self.steps.is_multiple_of(often) {
            self.transfer.check_invariants();
        }
        if self.transfer.is_idle() {
            return false;
        }
        let deadline = self.transfer.next_deadline(self.now);
        let arrival = self.wire.front().map(|(due, _)| *due);
        let mut effects = Vec::new();
        match (arrival, deadline) {
            (Some(due), deadline) if deadline.is_none_or(|deadline| due <= deadline) => {
                self.now = self.now.max(due);
                let (_, delivery) = self.wire.pop_front().unwrap();
                self.deliver(delivery, &mut effects);
            }
            (_, Some(deadline)) => {
                assert!(deadline < self.now + Duration::from_secs(3600));
                self.now = self.now.max(deadline);
                self.transfer.tick(self.now, &mut effects);
            }
            (_, None) => return false,
        }
        self.perform(effects);
        true
    }

    fn next_output(&mut self) -> Option<Output> {
        while let Some(errand) = self.transfer.next_errand() {
            match errand {
                Errand::Check(bytes) => {
                    self.send(self.now + self.work_time?, Delivery::Check(bytes))
                }
                Errand::Piece { get, offset, content } => {
                    return Some(Output::Piece { get, offset, content: content.into() });
                }
            }
        }
        self.transfer.next_output()
    }

    fn read_source(&mut self, put: PutId, index: usize, effects: &mut Vec<NetworkEffect>) {
        self.reads += 1;
        let (plan, content) = &self.sources[&put];
        let bytes = match plan.source(index).unwrap() {
            BlockSource::Manifest(bytes) => bytes,
            BlockSource::File { offset, length } => {
                &content[offset as usize..(offset + length) as usize]
            }
        };
        self.transfer.source_read(self.now, put, index, Ok(bytes), effects);
    }

    fn take_outputs(&mut self) {
        while let Some(output) = self.next_output() {
            let mut effects: Vec<NetworkEffect> = Vec::new();
            match output {
                Output::FetchRing => {
                    self.ring_fetches += 1;
                    self.send(self.now + LATENCY, Delivery::Ring);
                }
                Output::ReadSource { put, index } => match self.work_time {
                    Some(time) => self.send(self.now + time, Delivery::Source(put, index)),
                    None => self.read_source(put, index, &mut effects),
                },
                Output::Stored { put, result } => {
                    assert!(self.stored.insert(put, result).is_none(), "{put:?} ended twice");
                }
                Output::ReadFile(file) => {
                    self.files.1 += 1;
                    let (node, block) = file.path.split_at(16);
                    let number = |bytes: &[u8]| u128::from_be_bytes(bytes.try_into().unwrap());
                    let node = &self.nodes[&NodeId(number(node))];
                    let content = self.files.0.then(|| node.content(BlockId(number(block))));
                    let content = content.flatten();
                    self.transfer.file_read(self.now, &file, content, &mut effects);
                }
                Output::Opened { .. } => {}
                Output::Piece { get, offset, content } => {
                    let bytes = content.len() as u64;
                    self.pieces.entry(get).or_default().push((offset, content));
                    if self.uses_up {
                        self.transfer.consumed(self.now, get, bytes, &mut effects);
                    }
                }
                Output::Fetched { get, result } => {
                    assert!(self.fetched.insert(get, result).is_none(), "{get:?} ended twice");
                }
            }
            self.perform(effects);
        }
    }

    /// Returns the time at which a request or an answer arrives.
    fn carry(&mut self, node: NodeId, link: Link, is_answer: bool, bytes: usize) -> Instant {
        self.carried_bytes += bytes;
        let micros = (bytes as u64 * 1_000_000).checked_div(self.link_rate);
        let sent = self.sent.entry((node, link.side_number(), is_answer)).or_default();
        *sent = self.now.max(*sent) + Duration::from_micros(micros.unwrap_or(0));
        *sent + LATENCY
    }

    fn send(&mut self, due: Instant, delivery: Delivery) {
        self.wire.insert(self.wire.partition_point(|(other, _)| *other <= due), (due, delivery));
    }

    fn perform(&mut self, effects: Vec<NetworkEffect>) {
        for effect in effects {
            let due = self.now + LATENCY;
            match effect {
                NetworkEffect::Open { link, address } => {
                    let number = address.rsplit_once(':').unwrap().1.parse().unwrap();
                    let node = id(number);
                    // No node listens at an old address.
                    if address == self.address(node) {
                        self.links.insert(link, node);
                        self.send(due, Delivery::Connected(link, node, false));
                    }
                }
                NetworkEffect::Close { link } => {
                    self.links.remove(&link);
                }
                NetworkEffect::Send { to, record } => {
                    let Peer::Link(link) = to else { panic!("to nobody") };
                    if let Some(&node) = self.links.get(&link) {
                        let due = self.carry(node, link, false, record.len());
                        self.send(due, Delivery::Request(link, node, record));
                    }
                }
            }
        }
    }

    fn deliver(&mut self, delivery: Delivery, effects: &mut Vec<NetworkEffect>) {
        match delivery {
            Delivery::Source(put, index) => self.read_source(put, index, effects),
            Delivery::Check(bytes) => self.transfer.checked(self.now, bytes.check(), effects),
            Delivery::Ring => {
                let ring = (!self.masters_are_silent).then(|| self.ring());
                self.transfer.ring_answered(self.now, ring, effects);
            }
            Delivery::Connected(link, node, again) => {
                let is_silent = self.nodes[&node].mood == Behavior::Silent;
                if self.links.get(&link) == Some(&node) && !is_silent {
                    let event = NetworkEvent::Connected {
                        link,
                        sender: sender(link, node),
                        cluster: ClusterId(1),
                        applied_index: LogIndex(0),
                        revived_index: Default::default(),
                        window: 0,
                        masters: String::new(),
                        again,
                    };
                    assert!(self.transfer.handle(self.now, &event, effects));
                }
            }
            Delivery::Request(link, node, record) => {
                if self.links.get(&link) == Some(&node) {
                    let record = Records::of(&record).next().unwrap().unwrap();
                    if let Some(answer) = self.nodes.get_mut(&node).unwrap().answer(node, &record) {
                        let due = self.carry(node, link, true, answer.len());
                        self.send(due, Delivery::Answer(link, node, answer));
                    }
                }
            }
            Delivery::Answer(link, node, record) => {
                if self.links.get(&link) == Some(&node) {
                    let record = Records::of(&record).next().unwrap().unwrap();
                    let event = NetworkEvent::Record { sender: sender(link, node), record };
                    assert!(self.transfer.handle(self.now, &event, effects));
                }
            }
        }
    }

    /// Gives a node a new address.
    pub(super) fn move_node(&mut self, number: u128) {
        self.node(number).moves += 1;
        self.links.retain(|_, at| *at != id(number));
    }

    /// Makes the open side links fail, as if their sockets could not be made.
    pub(super) fn refuse_side_links(&mut self) {
        for link in Vec::from_iter(self.links.keys().copied().filter(|it| *it != it.main())) {
            let text = "as told".to_owned();
            let event = NetworkEvent::Refused { link, code: ErrorCode::Invalid, text };
            let mut effects = Vec::new();
            assert!(self.transfer.handle(self.now, &event, &mut effects));
            self.perform(effects);
        }
    }

    /// Restarts a node. Messages in flight to or from it are lost; its blocks remain.
    pub(super) fn restart(&mut self, number: u128) {
        let node = id(number);
        self.wire.retain(|(_, delivery)| match delivery {
            Delivery::Request(_, at, _) | Delivery::Answer(_, at, _) => *at != node,
            _ => true,
        });
        let links: Vec<Link> =
            self.links.iter().filter(|(_, at)| **at == node).map(|(link, _)| *link).collect();
        for link in links {
            self.send(self.now + LATENCY, Delivery::Connected(link, node, true));
        }
    }
}

fn sender(link: Link, node: NodeId) -> Sender {
    Sender {
        peer: Peer::Link(link),
        node,
        role: Role::Storage,
        incarnation: Incarnation(1),
        permit: None,
    }
}

impl FakeNode {
    /// Returns the bytes of a block, corrupted if the node is damaged.
    fn content(&self, block: BlockId) -> Option<Vec<u8>> {
        let mut content = self.blocks.get(&block)?.1.clone();
        if self.mood == Behavior::Damaged {
            content.iter_mut().for_each(|byte| *byte ^= 1);
        }
        Some(content)
    }

    fn answer(&mut self, node: NodeId, record: &Record<'_>) -> Option<Vec<u8>> {
        let request = record.request_id();
        let envelope = Envelope { request_id: request.0, ..Default::default() };
        let refused = |code| {
            let mut refusal = Refusal::new(code, record.message_type(), "as told");
            refusal.retry_after = Duration::from_millis(20);
            Some(refusal.to_record(request))
        };
        let is_get = record.message_type() == BlockGet::TYPE;
        match &mut self.mood {
            Behavior::Silent => return None,
            Behavior::Refuses(code) if !is_get => return refused(*code),
            Behavior::Busy(0) => self.mood = Behavior::Well,
            Behavior::Busy(left) => {
                *left -= 1;
                return refused(ErrorCode::Busy);
            }
            Behavior::Well | Behavior::Refuses(_) | Behavior::Damaged => {}
        }
        if let Some(holder) = self.holder
            && record.read::<BlockGet>().is_ok_and(|it| it.address_length > 0)
        {
            let referral = proto::messages::file::BlockReferral {
                envelope,
                holder_uuid: holder.to_wire(),
                timeout_ms: 3_000,
                ..Default::default()
            };
            return Some(encode(&referral, &[format!("tcp://0:{}", holder.0).as_bytes()]));
        }
        match record.message_type() {
            BlockQuery::TYPE => {
                self.queries += 1;
                let (query, [blocks]) = record.open::<BlockQuery, 1>().unwrap();
                if query.ring_version < self.ring_version {
                    return refused(ErrorCode::StaleRing);
                }
                if query.ring_version > self.ring_version {
                    return refused(ErrorCode::Unavailable);
                }
                let blocks = items_of::<WireUuid>(blocks).unwrap();
                let wanted = blocks.iter().map(|block| ((*block).into(), query.replica_count));
                self.wanted.extend(wanted);
                let has = |block: &WireUuid| u8::from(self.blocks.contains_key(&(*block).into()));
                let present: Vec<u8> = blocks.iter().map(has).collect();
                Some(encode(&BlockPresence { envelope, ..Default::default() }, &[&present]))
            }
            BlockPut::TYPE => {
                self.puts += 1;
                let (put, [content]) = record.open::<BlockPut, 1>().unwrap();
                let block = BlockId::from(put.block_uuid);
                let kind = BlockKind::from_wire(put.kind).unwrap();
                if put.ring_version < self.ring_version {
                    return refused(ErrorCode::StaleRing);
                }
                if put.ring_version > self.ring_version {
                    return refused(ErrorCode::Unavailable);
                }
                if verify(kind, block, content).is_err() {
                    return refused(ErrorCode::WrongDigest);
                }
                self.blocks.insert(block, (kind, content.to_vec()));
                *self.taken.entry(block).or_default() += 1;
                self.wanted.insert(block, put.replica_count);
                let hand_off = NodeId::from(put.hand_off_uuid);
                if !hand_off.is_nil() {
                    self.hand_offs.insert(block, hand_off);
                }
                let block_uuid = put.block_uuid;
                Some(encode(&BlockStored { envelope, block_uuid, ..Default::default() }, &[]))
            }
            BlockGet::TYPE => {
                self.gets += 1;
                let get: BlockGet = record.read().unwrap();
                if get.ring_version < self.ring_version {
                    return refused(ErrorCode::StaleRing);
                }
                let block = BlockId::from(get.block_uuid);
                let Some((kind, content)) = self.blocks.get(&block).zip(self.content(block)) else {
                    return refused(ErrorCode::NotFound);
                };
                let kind = kind.0;
                let range = get.offset as usize..(get.offset + get.length) as usize;
                let block_length = content.len() as u64;
                let block_uuid = get.block_uuid;
                if get.wants_proof == 1 {
                    let head =
                        BlockRange { envelope, block_uuid, block_length, ..Default::default() };
                    return Some(encode(&head, &[&proto::proof::prove(&content), &content[range]]));
                }
                if get.is_beside == 1 {
                    let place = BlockPlace {
                        envelope,
                        block_uuid: get.block_uuid,
                        block_length: content.len() as u64,
                        ..Default::default()
                    };
                    let path = [node.0.to_be_bytes(), block.0.to_be_bytes()].concat();
                    return Some(encode(&place, &[&path]));
                }
                let head = BlockContent {
                    envelope,
                    block_uuid: get.block_uuid,
                    kind: kind.to_wire(),
                    block_length: content.len() as u64,
                    ..Default::default()
                };
                Some(encode(&head, &[&content]))
            }
            proto::messages::file::BlockReceipt::TYPE => None,
            other => panic!("a storage node is not asked {other}"),
        }
    }
}
