//! The client's background thread, which owns the network and drives [`Client`].
//!
//! Commands arrive through a bounded queue, and each result goes back through its own channel. Other
//! threads read and verify large blocks; see `block_work.rs`.
//! See [`crate::logic`] for the meaning of requests and their retries.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, TryRecvError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use bytes::Bytes;
use node::clock::Clock;
use node::keys::Credentials;
use node::logic::network::{Identity, NetworkEffect};
use node::network::Network;
use node::random;
use node::waker::Waker;
use proto::ids::{BlockId, ClusterId, FileId, Incarnation, MachineId, NodeId};
use proto::status::{BlockKind, Role};
use proto::time::{Duration, Instant};

use crate::connection::block_work::{BlockWork, Finished, Work};
use crate::connection::completion::{Closed, Completer};
use crate::error::ClientError;
use crate::files::protection::{Protection, Protector};
use crate::files::source::Source;
use crate::logic::answers::Answer;
use crate::logic::client::{Client, Done};
use crate::logic::files::{BlockSource, FilePlan};
use crate::logic::registers::{OperationId, RegisterRequest, TaggedValue};
use crate::logic::session::{CallId, Exchange};
use crate::logic::transfer::{Errand, GetId, Output, PutId, PutReport, PutTerms, TransferError};

/// The capacity of the command queue. Senders block while it is full.
const COMMANDS: usize = 1024;

/// The maximum number of commands between two polls of the network.
const COMMANDS_PER_TURN: usize = 256;

/// The number of requests waiting for the window at which the thread stops taking commands.
const WAITING_CALLS: usize = 1024;

/// The link numbers of a client: two for the masters, and the rest for the storage nodes of a ring.
const LINKS: Range<u32> = 0..8192;

/// An event of a streamed file, in order of arrival.
#[derive(Debug)]
pub(crate) enum StreamItem {
    /// The file was found and has this length.
    Opened(u64),
    /// Bytes at an offset.
    Piece(GetId, u64, Bytes),
    /// The transfer has completed or failed.
    End(Result<u64, TransferError>),
}

/// The destination of fetched bytes.
#[derive(Debug)]
pub(crate) enum Sink {
    /// A buffer in memory.
    Memory {
        /// The requested range of the file.
        range: Range<u64>,
        /// The maximum number of bytes.
        limit: u64,
        content: Vec<u8>,
        reply: Completer<Result<Vec<u8>, ClientError>>,
    },
    /// The recipient of one block, or of one range of a block, as it has arrived.
    Shared { content: Bytes, reply: Completer<Result<Bytes, ClientError>> },
    /// A reader that takes the pieces one by one and reports when it has consumed them.
    Stream(Sender<StreamItem>),
}

/// The recipient of a reply from the masters.
pub(crate) enum Caller {
    /// Receives the decoded reply to a `Request`.
    Answer(Completer<Result<Answer, ClientError>>),
    /// Receives the reply as records.
    Records(Box<dyn FnOnce(Result<Vec<u8>, ClientError>) + Send>),
}

/// A command to the thread.
pub(crate) enum Command {
    Call {
        exchange: Exchange,
        timeout: Duration,
        reply: Caller,
    },
    Put {
        plan: FilePlan,
        source: Box<dyn Source>,
        terms: PutTerms,
        protection: Option<Arc<Protection>>,
        reply: Completer<Result<PutReport, ClientError>>,
    },
    GetBlock {
        block: BlockId,
        kind: Option<BlockKind>,
        length: Option<u64>,
        sink: Sink,
    },
    GetBlockRange {
        block: BlockId,
        length: usize,
        range: Range<usize>,
        sink: Sink,
    },
    GetFile {
        file: FileId,
        range: Range<u64>,
        length: Option<u64>,
        sink: Sink,
    },
    Register {
        address: u64,
        request: RegisterRequest,
        timeout: Duration,
        reply: Completer<Result<TaggedValue, ClientError>>,
    },
    /// See `Transfer::share_blocks`.
    Share(NodeId, String),
    /// Further addresses of masters, with commas between them.
    LearnMasters(String),
    /// See `Transfer::is_beside`.
    IsBeside(BlockId, Completer<bool>),
    /// The reader of a stream has consumed this many bytes.
    Consumed(GetId, u64),
    /// The reader of a stream was dropped.
    Abandon(GetId),
    Stop,
}

impl std::fmt::Debug for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Command::Call { .. } => "Call",
            Command::Put { .. } => "Put",
            Command::GetBlock { .. } => "GetBlock",
            Command::GetBlockRange { .. } => "GetBlockRange",
            Command::GetFile { .. } => "GetFile",
            Command::Register { .. } => "Register",
            Command::Share(..) => "Share",
            Command::LearnMasters(_) => "LearnMasters",
            Command::IsBeside(..) => "IsBeside",
            Command::Consumed(..) => "Consumed",
            Command::Abandon(_) => "Abandon",
            Command::Stop => "Stop",
        })
    }
}

/// The way to a cluster. A client shares it with the clients that it starts, and each adds the
/// masters that it learns of. So a new connection works after all first masters are replaced.
#[derive(Clone, Debug)]
pub(crate) struct Contact {
    pub(crate) addresses: Vec<String>,
    pub(crate) credentials: Option<Credentials>,
}

/// The handle through which other threads use the service.
#[derive(Debug)]
pub(crate) struct ServiceHandle {
    commands: SyncSender<Command>,
    /// Replaceable, because a client that continues as a new node gets a new network and waker.
    waker: Arc<Mutex<Waker>>,
    sweep_round: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
}

impl ServiceHandle {
    /// Starts the thread.
    pub(crate) fn start(
        contact: Arc<Mutex<Contact>>,
        machine: MachineId,
    ) -> Result<ServiceHandle, ClientError> {
        let Contact { addresses, credentials } =
            contact.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let clock = Clock::start();
        let network = new_network(clock, credentials)?;
        let random = random::generator().map_err(ClientError::Start)?;
        let waker = Arc::new(Mutex::new(network.waker()));
        let sweep_round = Arc::new(AtomicU64::new(0));
        let (commands, receiver) = sync_channel(COMMANDS);
        let mut client = Client::new(LINKS, addresses, random);
        client.transfer_mut().set_machine(machine);
        client.transfer_mut().give_errands();
        client.transfer_mut().set_links_per_node(network.links_per_node());
        let service = Service {
            clock,
            network,
            client,
            contact,
            shared_masters: Vec::new(),
            commands: receiver,
            waker: Arc::clone(&waker),
            block_work: BlockWork::new(Arc::clone(&waker)),
            sweep_round: Arc::clone(&sweep_round),
            calls: BTreeMap::new(),
            waiting: VecDeque::new(),
            puts: BTreeMap::new(),
            protector: Protector::default(),
            gets: BTreeMap::new(),
            registers: BTreeMap::new(),
            effects: Vec::new(),
        };
        let thread = std::thread::Builder::new().name("remuda-client".to_owned());
        let thread = thread.spawn(move || service.run()).map_err(ClientError::Start)?;
        Ok(ServiceHandle { commands, waker, sweep_round, thread: Some(thread) })
    }

    /// Returns the newest known garbage collection round, or 0 if none is known.
    pub(crate) fn sweep_round(&self) -> u64 {
        // Relaxed is enough: a stale read returns a lower round, which is safe.
        self.sweep_round.load(Ordering::Relaxed)
    }

    pub(crate) fn learn_round(&self, round: u64) {
        self.sweep_round.fetch_max(round, Ordering::Relaxed);
    }

    /// Sends a command to the thread. Blocks while the queue is full.
    pub(crate) fn tell(&self, command: Command) -> Result<(), Closed> {
        self.commands.send(command).map_err(|_| Closed)?;
        self.waker.lock().unwrap_or_else(PoisonError::into_inner).wake();
        Ok(())
    }
}

impl Drop for ServiceHandle {
    fn drop(&mut self) {
        let reported = self.tell(Command::Stop);
        if let Some(thread) = self.thread.take()
            && (thread.join().is_err() || reported.is_err())
        {
            tracing::error!("the client's thread ended by a panic");
        }
    }
}

/// A put whose source may still be read.
struct PendingPut {
    protection: Option<Arc<Protection>>,
    plan: FilePlan,
    source: Arc<dyn Source>,
    reply: Completer<Result<PutReport, ClientError>>,
}

struct WaitingCall {
    exchange: Exchange,
    timeout: Duration,
    since: Instant,
    reply: Caller,
}

struct Service {
    clock: Clock,
    network: Network,
    client: Client,
    contact: Arc<Mutex<Contact>>,
    /// The masters that this thread last added to `contact`.
    shared_masters: Vec<String>,
    commands: Receiver<Command>,
    waker: Arc<Mutex<Waker>>,
    block_work: BlockWork,
    /// The garbage collection round, shared with the other threads.
    sweep_round: Arc<AtomicU64>,
    calls: BTreeMap<CallId, Caller>,
    /// Calls for which the window has no room.
    waiting: VecDeque<WaitingCall>,
    puts: BTreeMap<PutId, PendingPut>,
    protector: Protector,
    gets: BTreeMap<GetId, Sink>,
    registers: BTreeMap<OperationId, Completer<Result<TaggedValue, ClientError>>>,
    effects: Vec<NetworkEffect>,
}

/// The result of draining the command queue.
enum DrainResult {
    /// No more commands can be taken now.
    All,
    /// There may be more.
    Some,
    Stop,
}

impl Service {
    fn run(mut self) {
        loop {
            let taken = self.take_commands();
            if let DrainResult::Stop = taken {
                return;
            }
            while let Some(finished) = self.block_work.take() {
                self.take_finished(finished);
            }
            self.settle();
            let now = self.clock.now();
            let deadline = match taken {
                DrainResult::Some => Some(now),
                DrainResult::All | DrainResult::Stop => self
                    .client
                    .next_deadline(now)
                    .into_iter()
                    .chain(self.protector.next_deadline())
                    .min(),
            };
            let client = &mut self.client;
            let effects = &mut self.effects;
            let clock = self.clock;
            self.network.poll(deadline, &mut |event| {
                client.handle(clock.now(), &event, effects);
            });
            let now = self.clock.now();
            // Check timeouts only after polling, so that a delay of this thread is not blamed on a
            // node.
            if self.client.next_deadline(now).is_some_and(|deadline| deadline <= now) {
                self.client.tick(now, &mut self.effects);
            }
            self.protector.tick(now, &mut self.client, &mut self.effects);
            self.share_masters();
            self.settle();
        }
    }

    fn take_commands(&mut self) -> DrainResult {
        for _ in 0..COMMANDS_PER_TURN {
            if self.waiting.len() >= WAITING_CALLS {
                return DrainResult::All;
            }
            match self.commands.try_recv() {
                Ok(Command::Stop) | Err(TryRecvError::Disconnected) => return DrainResult::Stop,
                Ok(command) => self.take_command(command),
                Err(TryRecvError::Empty) => return DrainResult::All,
            }
        }
        DrainResult::Some
    }

    fn take_command(&mut self, command: Command) {
        let now = self.clock.now();
        match command {
            Command::Call { exchange, timeout, reply } => {
                self.waiting.push_back(WaitingCall { exchange, timeout, since: now, reply });
                self.send_waiting(now);
            }
            Command::Put { plan, source, terms, protection, reply } => {
                let blocks = plan.blocks.clone();
                match self.client.transfer_mut().put(now, blocks, terms, &mut self.effects) {
                    Ok(put) => {
                        if let Some(protection) = &protection {
                            self.protector.add(now, put, protection, self.client.transfer_mut());
                        }
                        let source = source.into();
                        self.puts.insert(put, PendingPut { protection, plan, source, reply });
                    }
                    Err(error) => reply.complete(Err(error.into())),
                }
            }
            Command::GetBlock { block, kind, length, sink } => {
                let transfer = self.client.transfer_mut();
                let get = transfer.get_any_block(now, block, kind, length, &mut self.effects);
                self.begin_get(get, sink);
            }
            Command::GetBlockRange { block, length, range, sink } => {
                let transfer = self.client.transfer_mut();
                let get = transfer.get_block_range(now, block, length, range, &mut self.effects);
                self.begin_get(get, sink);
            }
            Command::GetFile { file, range, length, sink } => {
                let transfer = self.client.transfer_mut();
                let get = transfer.get_file(now, file, range, length, &mut self.effects);
                self.begin_get(get, sink);
            }
            Command::Register { address, request, timeout, reply } => {
                let transfer = self.client.transfer_mut();
                let effects = &mut self.effects;
                match transfer.register(now, address, request, timeout, effects) {
                    Ok(operation) => {
                        self.registers.insert(operation, reply);
                    }
                    Err(error) => reply.complete(Err(error.into())),
                }
            }
            Command::IsBeside(block, reply) => {
                reply.complete(self.client.transfer_mut().is_beside(block))
            }
            Command::LearnMasters(addresses) => {
                self.network.trust_masters(&addresses);
                self.client.session_mut().learn_masters(&addresses);
            }
            Command::Share(worker, address) => {
                self.client.transfer_mut().share_blocks(worker, address)
            }
            Command::Consumed(get, bytes) => {
                self.client.transfer_mut().consumed(now, get, bytes, &mut self.effects);
            }
            Command::Abandon(get) => {
                self.client.transfer_mut().cancel_get(get);
                self.gets.remove(&get);
            }
            // Handled in `take_commands`.
            Command::Stop => {}
        }
    }

    fn begin_get(&mut self, get: Result<GetId, TransferError>, sink: Sink) {
        match get {
            Ok(get) => {
                self.gets.insert(get, sink);
            }
            Err(error) => end_sink(sink, Err(error)),
        }
    }

    /// Sends the waiting calls for which the window has room.
    fn send_waiting(&mut self, now: Instant) {
        for call in std::mem::take(&mut self.waiting) {
            let WaitingCall { exchange, timeout, since, reply } = call;
            let left = (since + timeout).since(now);
            match self.client.session_mut().ask(now, exchange, left, &mut self.effects) {
                Ok(call) => {
                    self.calls.insert(call, reply);
                }
                Err(exchange) => {
                    let exchange = *exchange;
                    self.waiting.push_back(WaitingCall { exchange, timeout, since, reply });
                }
            }
        }
    }

    /// Performs effects and handles results until none of either are left.
    fn settle(&mut self) {
        loop {
            if self.client.wants_new_node() {
                self.begin_as_new_node();
            }
            for effect in self.effects.drain(..) {
                self.network.perform(effect);
            }
            let now = self.clock.now();
            while let Some(replied) = self.client.session_mut().next_replied() {
                if self.protector.awaits(replied.call) {
                    let reply = replied.result.as_deref().ok();
                    self.protector.replied(
                        now,
                        reply,
                        self.client.transfer_mut(),
                        &mut self.effects,
                    );
                } else if let Some(Caller::Records(reply)) = self.calls.remove(&replied.call) {
                    reply(replied.result.map_err(ClientError::from));
                }
                self.send_waiting(now);
            }
            let Some(done) = self.client.next_done(now, &mut self.effects) else {
                match self.client.transfer_mut().next_errand() {
                    Some(Errand::Check(bytes)) => self.begin_work(Work::Check(bytes)),
                    Some(Errand::Piece { get, offset, content }) => {
                        self.piece(now, get, offset, content);
                    }
                    None if self.effects.is_empty() => break,
                    None => {}
                }
                continue;
            };
            match done {
                Done::Call(ended) => {
                    if let Ok(Answer::Ring(ring)) = &ended.result {
                        // The caller relies on this round for later puts.
                        self.client.transfer_mut().learn_round(ring.sweep_round);
                    }
                    if let Some(Caller::Answer(reply)) = self.calls.remove(&ended.call) {
                        reply.complete(ended.result.map_err(ClientError::from));
                    }
                    self.send_waiting(now);
                }
                Done::Transfer(output) => self.take_output(now, output),
                Done::Register(ended) => {
                    if let Some(reply) = self.registers.remove(&ended.operation) {
                        reply.complete(ended.result.map_err(ClientError::from));
                    }
                }
            }
        }
        let round = self.client.transfer().sweep_round();
        self.sweep_round.fetch_max(round, Ordering::Relaxed);
        self.network.flush();
    }

    fn share_masters(&mut self) {
        let masters = self.client.session().masters();
        if masters == self.shared_masters {
            return;
        }
        self.shared_masters = masters.to_vec();
        let mut contact = self.contact.lock().unwrap_or_else(PoisonError::into_inner);
        contact.addresses.retain(|it| !masters.contains(it));
        contact.addresses.splice(..0, masters.iter().cloned());
        contact.credentials = self.network.credentials().cloned();
    }

    fn take_output(&mut self, now: Instant, output: Output) {
        match output {
            Output::FetchRing => {}
            Output::ReadSource { put, index } => self.read_source(now, put, index),
            Output::ReadFile(file) => self.begin_work(Work::ReadFile(file)),
            Output::Stored { put, mut result } => {
                if let Some(storing) = self.puts.remove(&put) {
                    if let (Ok(report), Some(protection)) = (&mut result, storing.protection) {
                        protection.update(self.client.transfer());
                        report.stamp = report.stamp.max(protection.stamp());
                    }
                    storing.reply.complete(result.map_err(ClientError::from));
                }
            }
            Output::Opened { get, length } => self.opened(get, length),
            Output::Piece { get, offset, content } => self.piece(now, get, offset, content.into()),
            Output::Fetched { get, result } => {
                if let Some(sink) = self.gets.remove(&get) {
                    end_sink(sink, result);
                }
            }
        }
    }

    fn read_source(&mut self, now: Instant, put: PutId, index: usize) {
        let Some(storing) = self.puts.get(&put) else {
            return;
        };
        let transfer = self.client.transfer_mut();
        let content = match storing.plan.source(index) {
            Some(BlockSource::File { offset, length }) => {
                let source = Arc::clone(&storing.source);
                let length = length as usize;
                let count = transfer.waiting_replicas(put, index);
                return self.begin_work(Work::Pack { put, index, source, offset, length, count });
            }
            Some(BlockSource::Manifest(manifest)) => Ok(manifest),
            None => Err("the file has no such block".to_owned()),
        };
        transfer.source_read(now, put, index, content, &mut self.effects);
    }

    fn begin_work(&mut self, work: Work) {
        if let Some(finished) = self.block_work.begin(work) {
            self.take_finished(finished);
        }
    }

    fn take_finished(&mut self, finished: Finished) {
        let now = self.clock.now();
        let transfer = self.client.transfer_mut();
        let effects = &mut self.effects;
        match finished {
            Finished::Checked(checked) => transfer.checked(now, checked, effects),
            Finished::Unreadable(file) => transfer.file_read(now, &file, None, effects),
            Finished::Packed { put, index, parcels } => {
                transfer.source_packed(now, put, index, parcels, effects);
            }
        }
    }

    fn opened(&mut self, get: GetId, length: u64) {
        match self.gets.get_mut(&get) {
            Some(Sink::Memory { range, limit, content, .. }) => {
                let wanted = length.min(range.end).saturating_sub(range.start);
                if wanted <= *limit {
                    content.reserve_exact(usize::try_from(wanted).unwrap_or(0));
                } else if let Some(Sink::Memory { limit, reply, .. }) = self.gets.remove(&get) {
                    self.client.transfer_mut().cancel_get(get);
                    reply.complete(Err(ClientError::TooLarge { length: wanted, limit }));
                }
            }
            Some(Sink::Stream(stream)) => {
                // Ignore the error: a dropped reader abandons the get itself.
                let _ = stream.send(StreamItem::Opened(length));
            }
            Some(Sink::Shared { .. }) | None => {}
        }
    }

    fn piece(&mut self, now: Instant, get: GetId, offset: u64, piece: Bytes) {
        match self.gets.get_mut(&get) {
            Some(Sink::Memory { range, content, .. }) => {
                let bytes = piece.len();
                let begin = usize::try_from(offset.saturating_sub(range.start)).unwrap_or(0);
                if content.is_empty() && begin == 0 && content.capacity() <= bytes {
                    *content = piece.into();
                } else if begin == content.len() {
                    content.extend_from_slice(&piece);
                } else {
                    if content.len() < begin + bytes {
                        content.resize(begin + bytes, 0);
                    }
                    if let Some(place) = content.get_mut(begin..begin + bytes) {
                        place.copy_from_slice(&piece);
                    }
                }
                let transfer = self.client.transfer_mut();
                transfer.consumed(now, get, bytes as u64, &mut self.effects);
            }
            Some(Sink::Shared { content, .. }) => *content = piece,
            Some(Sink::Stream(stream)) => {
                let is_heard = stream.send(StreamItem::Piece(get, offset, piece)).is_ok();
                if !is_heard {
                    self.client.transfer_mut().cancel_get(get);
                    self.gets.remove(&get);
                }
            }
            None => {}
        }
    }

    /// Switches to a new node UUID, because the masters may have forgotten this client. If no
    /// socket is available, the calls wait until one is.
    fn begin_as_new_node(&mut self) {
        let fresh = new_network(self.clock, self.network.credentials().cloned());
        let random = random::generator().map_err(ClientError::Start);
        let (Ok(network), Ok(random)) = (fresh, random) else {
            tracing::warn!("cannot begin as a new client: no socket or no randomness");
            return;
        };
        *self.waker.lock().unwrap_or_else(PoisonError::into_inner) = network.waker();
        self.network = network;
        self.effects.clear();
        let now = self.clock.now();
        self.client.begin_as_new_node(now, random, &mut self.effects);
        // A wake-up sent to the old network in the meantime was lost.
        self.network.waker().wake();
    }
}

fn end_sink(sink: Sink, result: Result<u64, TransferError>) {
    match sink {
        Sink::Memory { content, reply, .. } => {
            reply.complete(result.map(|_| content).map_err(ClientError::from));
        }
        Sink::Shared { content, reply } => {
            reply.complete(result.map(|_| content).map_err(ClientError::from));
        }
        Sink::Stream(stream) => {
            // Ignore the error: a dropped reader does not need the result.
            let _ = stream.send(StreamItem::End(result));
        }
    }
}

pub(crate) fn new_network(
    clock: Clock,
    credentials: Option<Credentials>,
) -> Result<Network, ClientError> {
    let node = NodeId::from_random(random::bits().map_err(ClientError::Start)?);
    let identity = Identity {
        node,
        role: Role::Client,
        cluster: ClusterId::default(),
        incarnation: Incarnation(0),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        address: String::new(),
    };
    Ok(Network::client(identity, clock)?.with_credentials(credentials))
}
