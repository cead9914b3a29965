//! The blocking API of the client, with one method per cluster operation.
//!
//! Any number of threads may call the methods concurrently. The `begin_…` methods return a
//! [`Pending`], which is also a future and works under any executor.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use node::keys::Credentials;
use proto::ids::{BlockId, FileId, JobId, LogIndex, MachineId};
use proto::status::{BlockKind, ErrorCode};
use proto::time::Duration;

use crate::connection::completion::{Pending, completion};
use crate::connection::direct::DirectConnections;
use crate::connection::service::{Caller, Command, Contact, ServiceHandle, Sink, StreamItem};
use crate::error::ClientError;
use crate::files::block_source::{BlockSource, OtherBlocks};
use crate::files::known_files::{KnownFiles, ReadFiles};
use crate::files::modes::Modes;
use crate::files::protection::{LiveStamp, Protection};
use crate::files::rehearsal::Rehearsal;
use crate::files::source::{LocalFile, Memory, Source, plan_file};
use crate::logic::answers::{
    Answer, DescribedJob, JobSummary, KeyValue, NodeSummary, OutcomeRun, RootPage, SegmentTasks,
};
use crate::logic::files::{FilePlan, FilePlanner};
use crate::logic::jobs::{
    Change, Compare, JobSelector, Request, Submission, Until, Write as KeyWrite,
};
use crate::logic::registers::{RegisterRequest, TaggedValue};
use crate::logic::rings::RingAnswer;
use crate::logic::session::Exchange;
use crate::logic::transfer::{GetId, PutReport, PutTerms, SourceBlock};
use crate::logic::whole::Lineage;

/// The default timeout after which the masters count as unreachable.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// The default size limit for a file that is fetched into memory.
pub const MEMORY_LIMIT: u64 = 1 << 30;

/// The result of an operation in progress. Block on it or await it.
pub type PendingResult<T> = Pending<Result<T, ClientError>>;

/// A page of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T, N> {
    pub items: Vec<T>,
    /// The start of the next page, or `None` if this page is the last.
    pub next: Option<N>,
}

/// A client of one cluster. Dropping it aborts the operations in progress.
#[derive(Debug)]
pub struct Client {
    service: Arc<ServiceHandle>,
    contact: Arc<Mutex<Contact>>,
    credentials: Option<Credentials>,
    timeout: Duration,
    /// The writer ID for registers. It is new at each start, because a writer numbers its writes.
    writer: u128,
    terms: PutTerms,
    /// The permissions of downloads.
    pub(crate) modes: Modes,
    /// The jobs with retries that were read last. The outcomes of their ended parts never change.
    pub(crate) wholes: Arc<Mutex<Vec<Lineage>>>,
    /// Set in a client that only acts as if it stored and submitted.
    pub(crate) rehearsal: Option<Rehearsal>,
    known_files: Option<KnownFiles>,
    read_files: Option<ReadFiles>,
    /// Set in a client that reads from no storage node.
    other_blocks: Option<OtherBlocks>,
    /// Set in a client that [protects](Client::protecting) all that it stores.
    protection: Option<Arc<Protection>>,
}

impl Client {
    /// Creates a client of the cluster that has nodes of any tier at these addresses
    /// (`tcp://HOST:PORT`); see [`crate::connection::find`]. The first request opens the connection. See
    /// [`crate::connection::credentials`] for the key of a closed cluster.
    ///
    /// # Errors
    /// [`ClientError::Network`] or [`ClientError::Start`] if the process cannot get a socket, a
    /// thread or random numbers.
    pub fn connect(addresses: Vec<String>) -> Result<Client, ClientError> {
        Client::connect_from(addresses, node::machine::id(""))
    }

    /// Sets the timeout after which the masters, or the replicas of a register, count as
    /// unreachable.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Keeps the digests of large local files in `folder`, and does not read unchanged ones again.
    pub fn remember_files(&mut self, folder: Option<PathBuf>) {
        self.known_files = folder.map(KnownFiles);
    }

    /// Reads a local file to compute its UUID and its blocks.
    pub fn plan_of(&self, path: &Path) -> Result<FilePlan, ClientError> {
        let read = || self.known_files.as_ref().map_or_else(|| plan_file(path), |it| it.plan(path));
        self.read_files.as_ref().map_or_else(read, |files| files.plan(path, read))
    }

    /// Returns a client for one submission, which reads an unchanged file once for all its jobs.
    #[doc(hidden)]
    #[must_use]
    pub fn reading_once(&self, files: &ReadFiles) -> Client {
        let mut client = self.with_replicas(0);
        client.read_files = Some(files.clone());
        client
    }

    /// Makes all reads of files go to `source`, and none to storage nodes.
    #[doc(hidden)]
    pub fn read_blocks_from(&mut self, source: Arc<dyn BlockSource>) {
        self.other_blocks = Some(OtherBlocks(source));
    }

    /// The name of [`Client::set_timeout`] in release 0.1.0.
    pub fn set_patience(&mut self, timeout: Duration) {
        self.set_timeout(timeout);
    }

    /// Works like [`Client::connect`], on a machine that the operator has named. The client reads
    /// blocks of storage nodes on the same machine directly from their files.
    pub fn connect_from(addresses: Vec<String>, machine: MachineId) -> Result<Client, ClientError> {
        let (addresses, credentials) =
            crate::connection::credentials::resolve(addresses).map_err(ClientError::Start)?;
        Client::connect_as(addresses, credentials, machine)
    }

    /// Works like [`Client::connect_from`], with the given key or without any.
    pub fn connect_as(
        addresses: Vec<String>,
        credentials: Option<Credentials>,
        machine: MachineId,
    ) -> Result<Client, ClientError> {
        let contact = Contact { addresses, credentials: credentials.clone() };
        Client::start(Arc::new(Mutex::new(contact)), credentials, machine)
    }

    fn start(
        contact: Arc<Mutex<Contact>>,
        credentials: Option<Credentials>,
        machine: MachineId,
    ) -> Result<Client, ClientError> {
        let writer = node::random::bits().map_err(ClientError::Start)?;
        let service = Arc::new(ServiceHandle::start(Arc::clone(&contact), machine)?);
        Ok(Client {
            service,
            contact,
            credentials,
            timeout: DEFAULT_TIMEOUT,
            writer,
            terms: PutTerms::default(),
            modes: Modes::Exact,
            wholes: Arc::default(),
            rehearsal: None,
            known_files: None,
            read_files: None,
            other_blocks: None,
            protection: None,
        })
    }

    /// Opens another connection to the same cluster, with the same timeout.
    pub fn connect_again(&self) -> Result<Client, ClientError> {
        let contact = Arc::clone(&self.contact);
        let credentials = self.credentials.clone();
        let client = Client::start(contact, credentials, node::machine::id(""))?;
        Ok(Client { timeout: self.timeout, other_blocks: self.other_blocks.clone(), ..client })
    }

    /// Returns a new set of connections to single nodes, with this client's key.
    pub(crate) fn connect_directly(&self) -> Result<DirectConnections, ClientError> {
        // Only known masters are trusted, and the key file has those that have joined since.
        let current = self.credentials().map(|own| {
            let stored = own.file.as_deref().and_then(|it| Credentials::read(it).ok()?);
            let stored = stored.filter(|it| it.key == own.key);
            stored.map_or_else(|| own.clone(), |it| it.preferring(&own.masters))
        });
        DirectConnections::new(current.as_ref())
    }

    /// Returns the client's key and masters, or `None` for an open cluster.
    #[must_use]
    pub fn credentials(&self) -> Option<&Credentials> {
        self.credentials.as_ref()
    }

    /// Sets the number of replicas for files that are stored from now on: 1 to
    /// [`proto::limits::REPLICAS`], or 0 for the cluster's default.
    ///
    /// A cluster with fewer nodes keeps one replica per node. Storing an existing block again can
    /// raise its replica count but never lowers it.
    pub fn set_replicas(&mut self, replica_count: u8) {
        self.terms.replica_count = replica_count;
    }

    /// Returns a client that stores files with this number of replicas; see
    /// [`Client::set_replicas`]. It shares the connections, which stay open until both are dropped.
    #[must_use]
    pub fn with_replicas(&self, replica_count: u8) -> Client {
        Client {
            service: Arc::clone(&self.service),
            contact: Arc::clone(&self.contact),
            credentials: self.credentials.clone(),
            wholes: Arc::clone(&self.wholes),
            rehearsal: self.rehearsal.clone(),
            known_files: self.known_files.clone(),
            read_files: self.read_files.clone(),
            other_blocks: self.other_blocks.clone(),
            protection: self.protection.clone(),
            terms: PutTerms { replica_count, ..self.terms },
            ..*self
        }
    }

    /// Internal. Returns a client for one upload: garbage collection spares all that it stores or
    /// [keeps](Client::keep), until it and the clients made from it are dropped. Its submissions and
    /// names must refer to no other new data, because it raises their stamps.
    #[doc(hidden)]
    #[must_use]
    pub fn protecting(&self) -> Client {
        let protection = self.protection.clone().unwrap_or_else(Protection::new);
        Client { protection: Some(protection), ..self.with_replicas(self.terms.replica_count) }
    }

    /// Internal. Returns today's stamp of the data that this client has stored with `stamp`.
    #[doc(hidden)]
    #[must_use]
    pub fn renewed(&self, stamp: u64) -> u64 {
        self.live_stamp(stamp).round()
    }

    /// Internal. Lets the protection of this client's data outlast it.
    #[doc(hidden)]
    #[must_use]
    pub fn live_stamp(&self, stamp: u64) -> LiveStamp {
        LiveStamp { first: stamp, protection: self.protection.clone() }
    }

    /// Returns false for a client that only [rehearses](Client::rehearsing).
    #[must_use]
    pub fn stores(&self) -> bool {
        self.rehearsal.is_none()
    }

    /// Returns a client whose uploads only compute UUIDs, and whose [`Client::submit_once`] and
    /// [`Client::submit_reusing`] change nothing.
    #[must_use]
    pub fn rehearsing(&self) -> Client {
        Client { rehearsal: Some(Rehearsal::default()), ..self.with_replicas(0) }
    }

    /// Applies the umask of this process to the permissions of downloads, as `tar` does.
    pub fn obey_umask(&mut self) {
        self.modes = Modes::Masked(crate::connection::owner::umask() as u16);
    }

    /// Starts a request to the masters.
    #[expect(clippy::needless_pass_by_value, reason = "the signature is released")]
    pub fn begin(&self, request: Request) -> PendingResult<Answer> {
        let (reply, pending) = completion();
        match Exchange::of(&request) {
            Ok(exchange) => self.call(exchange, Caller::Answer(reply)),
            Err(error) => reply.complete(Err(error.into())),
        }
        pending
    }

    pub(crate) fn call(&self, exchange: Exchange, reply: Caller) {
        // If the thread has ended, `reply` is dropped and the caller gets `Closed`.
        let _ = self.service.tell(Command::Call { exchange, timeout: self.timeout, reply });
    }

    fn request(&self, request: Request) -> Result<Answer, ClientError> {
        let answer = self.begin(request).wait()?;
        if answer.as_ref().is_err_and(ClientError::is_lapsed) {
            // The known round may be hours old, and the next try would lapse too.
            self.ring()?;
        }
        answer
    }

    /// Submits a job and returns the index of its log entry. After this returns, the job survives
    /// as long as a majority of the masters does.
    ///
    /// # Errors
    /// [`ClientError`]. Submitting the same job again is harmless.
    pub fn submit(&self, mut submission: Submission) -> Result<LogIndex, ClientError> {
        submission.stored_round = self.renewed(submission.stored_round);
        let with_access = submission.has_access().then(|| submission.clone());
        let answer = match (self.request(Request::Submit(submission)), with_access) {
            (Err(error), Some(again)) if error.code() == Some(ErrorCode::NotFound) => {
                // A token may not add a key. The masters' first refusal says so.
                self.offer_task_key().map_err(|_| error)?;
                self.request(Request::Submit(again))?
            }
            (answer, _) => answer?,
        };
        match answer {
            Answer::Accepted { index, .. } => Ok(index),
            _ => Err(ClientError::OtherAnswer),
        }
    }

    fn job(&self, request: Request) -> Result<JobSummary, ClientError> {
        match self.request(request)? {
            Answer::Job(job) => Ok(job),
            _ => Err(ClientError::OtherAnswer),
        }
    }

    /// Returns the state of a job.
    pub fn status(&self, job: JobSelector) -> Result<JobSummary, ClientError> {
        self.job(Request::Job { job, until: Until::Now })
    }

    /// Waits without a time limit until the state of a job is final. The wait survives the failure
    /// of masters.
    pub fn wait(&self, job: JobSelector) -> Result<JobSummary, ClientError> {
        self.job(Request::Job { job, until: Until::Final })
    }

    /// Returns the program, inputs and settings of a job. Names are replaced by their targets at
    /// the time of submission. A description that is stored as a file is not fetched.
    pub fn describe(&self, job: JobSelector) -> Result<DescribedJob, ClientError> {
        match self.request(Request::Describe(job))? {
            Answer::Description(described) => Ok(*described),
            _ => Err(ClientError::OtherAnswer),
        }
    }

    /// Cancels a job and returns its new state.
    pub fn cancel(&self, job: JobId) -> Result<JobSummary, ClientError> {
        self.job(Request::Cancel(job))
    }

    /// Applies a change to a job and returns its new state, or its last state for
    /// [`Change::Forget`].
    ///
    /// # Errors
    /// [`ClientError`], for example if the state of the job does not allow the change.
    pub fn change(&self, job: JobId, change: Change) -> Result<JobSummary, ClientError> {
        self.job(Request::Change { job, change })
    }

    /// Lists the jobs that were submitted before a log index, newest first. Index 0 starts at the
    /// newest job.
    pub fn jobs(
        &self,
        before: LogIndex,
        limit: u32,
    ) -> Result<Page<JobSummary, LogIndex>, ClientError> {
        match self.request(Request::Jobs { before, limit })? {
            Answer::Jobs { jobs, next } => Ok(Page { items: jobs, next }),
            _ => Err(ClientError::OtherAnswer),
        }
    }

    /// Lists the outcomes of a job's tasks as runs, starting at `first_task`.
    pub fn outcomes(
        &self,
        job: JobId,
        first_task: u64,
        limit: u32,
    ) -> Result<Page<OutcomeRun, u64>, ClientError> {
        match self.request(Request::Outcomes { job, first_task, limit })? {
            Answer::Outcomes { runs, next } => Ok(Page { items: runs, next }),
            _ => Err(ClientError::OtherAnswer),
        }
    }

    /// Lists the segments of a job's results after a position. Position 0 starts at the first
    /// segment.
    pub fn segments(&self, job: JobId, after: u64) -> Result<Page<SegmentTasks, u64>, ClientError> {
        self.segments_of_merge(job, after, 0)
    }

    /// Works like [`Client::segments`]. If `fold` is the number of a merge, lists only the segments
    /// that the merge replaces.
    pub(crate) fn segments_of_merge(
        &self,
        job: JobId,
        after: u64,
        fold: u64,
    ) -> Result<Page<SegmentTasks, u64>, ClientError> {
        match self.request(Request::Segments { job, after, fold })? {
            Answer::Segments { ranges, next } => Ok(Page { items: ranges, next }),
            _ => Err(ClientError::OtherAnswer),
        }
    }

    /// Lists the nodes of the cluster.
    pub fn nodes(&self) -> Result<Vec<NodeSummary>, ClientError> {
        match self.request(Request::Nodes)? {
            Answer::Nodes(nodes) => Ok(nodes),
            _ => Err(ClientError::OtherAnswer),
        }
    }

    /// Returns the current garbage collection round, or an earlier one that the client has cached.
    ///
    /// Blocks that are stored from now on are stamped with this round or a later one. Pass the
    /// round along when you ask the masters to refer to those blocks.
    pub fn sweep_round(&self) -> Result<u64, ClientError> {
        match self.service.sweep_round() {
            0 => Ok(self.ring()?.sweep_round),
            known => Ok(known),
        }
    }

    /// Internal. Adds addresses of masters, with commas between them. A client that has made no request
    /// yet knows only those that it was given.
    #[doc(hidden)]
    pub fn learn_masters(&self, addresses: &str) {
        // A client that has stopped needs none.
        _ = self.service.tell(Command::LearnMasters(addresses.to_owned()));
    }

    /// Lists the roots after position `after`, as of one log index. If `index` is 0, starts at the
    /// first root.
    ///
    /// # Errors
    /// [`ClientError`], for example if the list must be read again from the start.
    pub fn roots(&self, round: u64, after: u64, index: LogIndex) -> Result<RootPage, ClientError> {
        match self.request(Request::Roots { round, after, index })? {
            Answer::Roots(page) => Ok(page),
            _ => Err(ClientError::OtherAnswer),
        }
    }

    /// Returns the ring of storage nodes.
    pub fn ring(&self) -> Result<RingAnswer, ClientError> {
        match self.request(Request::Ring)? {
            Answer::Ring(ring) => {
                self.service.learn_round(ring.sweep_round);
                Ok(ring)
            }
            _ => Err(ClientError::OtherAnswer),
        }
    }

    /// Writes keys if all conditions hold. Returns the log index of the change, or `None` if a
    /// condition fails.
    ///
    /// # Errors
    /// [`ClientError`]. The transaction may have been applied despite the error; read the keys to
    /// find out.
    pub fn transact(
        &self,
        compares: Vec<Compare>,
        writes: Vec<KeyWrite>,
    ) -> Result<Option<LogIndex>, ClientError> {
        self.transact_stored(compares, writes, 0)
    }

    /// Works like [`Client::transact`], for values that refer to newly stored files.
    pub(crate) fn transact_stored(
        &self,
        compares: Vec<Compare>,
        writes: Vec<KeyWrite>,
        stored_round: u64,
    ) -> Result<Option<LogIndex>, ClientError> {
        let stored_round = self.renewed(stored_round);
        match self.request(Request::Transaction { compares, writes, stored_round })? {
            Answer::Transaction { is_applied, index } => Ok(is_applied.then_some(index)),
            _ => Err(ClientError::OtherAnswer),
        }
    }

    /// Lists the keys that start with `prefix` and sort after `after`, in order.
    pub fn keys(
        &self,
        prefix: &[u8],
        after: &[u8],
        limit: u32,
    ) -> Result<Page<KeyValue, Vec<u8>>, ClientError> {
        let prefix = prefix.to_vec();
        let after = after.to_vec();
        match self.request(Request::Keys { prefix, after, limit })? {
            Answer::Keys { keys, is_more } => {
                let next = keys.last().filter(|_| is_more).map(|last| last.key.clone());
                Ok(Page { items: keys, next })
            }
            _ => Err(ClientError::OtherAnswer),
        }
    }

    pub(crate) fn begin_register(
        &self,
        address: u64,
        request: RegisterRequest,
    ) -> PendingResult<TaggedValue> {
        let (reply, pending) = completion();
        let timeout = self.timeout;
        let _ = self.service.tell(Command::Register { address, request, timeout, reply });
        pending
    }

    pub(crate) fn writer(&self) -> u128 {
        self.writer
    }

    pub(crate) fn begin_put(
        &self,
        plan: FilePlan,
        source: Box<dyn Source>,
    ) -> PendingResult<PutReport> {
        let (reply, pending) = completion();
        // The first blocks of a large file must outlast the sending of the others.
        let own = || (plan.blocks.len() > 1).then(Protection::new);
        let protection = self.protection.clone().or_else(own);
        let terms = self.terms;
        match self.rehearsal {
            Some(_) => reply.complete(Ok(PutReport::default())),
            None => _ = self.service.tell(Command::Put { plan, source, terms, protection, reply }),
        }
        pending
    }

    /// Starts a search for blocks. Nodes that have a block stamp it as if it were stored now.
    pub(crate) fn begin_find(&self, blocks: &[BlockId]) -> PendingResult<PutReport> {
        let kind = BlockKind::Content;
        let source = |&block| SourceBlock { block, kind, length: 0 };
        let blocks = blocks.iter().map(source).collect();
        let plan = FilePlan { file: FileId(0), length: 0, blocks, manifest: None };
        let (reply, pending) = completion();
        // The nodes make the missing replicas afterwards. A count of 1 would skip an owner.
        let replica_count = Some(self.terms.replica_count).filter(|it| *it > 1).unwrap_or(0);
        let terms = PutTerms { replica_count, is_only_found: true };
        let source = Box::new(Memory(Arc::from([])));
        let protection = self.protection.clone();
        let _ = self.service.tell(Command::Put { plan, source, terms, protection, reply });
        pending
    }

    /// Starts storing bytes as a file and returns its UUID at once. Small files that are started in
    /// quick succession share their round trips.
    pub fn begin_put_bytes(
        &self,
        content: impl Into<Arc<[u8]>>,
    ) -> Result<(FileId, PendingResult<PutReport>), ClientError> {
        let content = content.into();
        let plan = FilePlanner::plan(&content)?;
        let file = plan.file;
        if content.starts_with(&proto::tree::MAGIC) {
            self.rehearsal.iter().for_each(|it| it.remember(file, &content));
        }
        Ok((file, self.begin_put(plan, Box::new(Memory(content)))))
    }

    /// Starts storing one block. The storage nodes refuse bytes that do not match its UUID.
    pub fn begin_put_block(
        &self,
        block: BlockId,
        kind: BlockKind,
        bytes: &[u8],
    ) -> PendingResult<PutReport> {
        let length = bytes.len() as u64;
        let blocks = vec![SourceBlock { block, kind, length }];
        let plan = FilePlan { file: FileId(block.0), length, blocks, manifest: None };
        self.begin_put(plan, Box::new(Memory(bytes.into())))
    }

    /// Stores bytes as a file. Returns when all replicas are durable.
    pub fn put_bytes(&self, content: impl Into<Arc<[u8]>>) -> Result<FileId, ClientError> {
        let content = content.into();
        let (file, begun) = self.begin_put_bytes(Arc::clone(&content))?;
        begun.wait()??;
        self.rehearsal.iter().for_each(|it| it.remember(file, &content));
        Ok(file)
    }

    /// Reads a local file to compute its UUID and length, then starts storing it. Blocks that the
    /// storage nodes lack are read a second time.
    ///
    /// # Errors
    /// [`ClientError::File`] and [`ClientError::TooLong`].
    pub fn begin_put_file(
        &self,
        path: &Path,
    ) -> Result<(FileId, u64, PendingResult<PutReport>), ClientError> {
        let plan = self.plan_of(path)?;
        Ok((plan.file, plan.length, self.begin_put_planned(plan, path)))
    }

    /// Starts storing a local file that [`Client::plan_of`] has read.
    pub fn begin_put_planned(&self, plan: FilePlan, path: &Path) -> PendingResult<PutReport> {
        self.begin_put(plan, Box::new(LocalFile(path.to_owned())))
    }

    /// Stores a local file; see [`Client::put_bytes`].
    pub fn put_file(&self, path: &Path) -> Result<FileId, ClientError> {
        let (file, _, begun) = self.begin_put_file(path)?;
        begun.wait()??;
        Ok(file)
    }

    /// Starts fetching a range of a file into memory. The range is clipped to the file and may then
    /// have at most `limit` bytes.
    pub fn begin_get(&self, file: FileId, range: Range<u64>, limit: u64) -> PendingResult<Vec<u8>> {
        let (reply, pending) = completion();
        if let Some(bytes) = self.rehearsal.as_ref().and_then(|it| it.read(file, &range)) {
            reply.complete(Ok(bytes));
            return pending;
        } else if let Some(blocks) = &self.other_blocks {
            reply.complete(blocks.range(file, &range, limit));
            return pending;
        }
        let sink = Sink::Memory { range: range.clone(), limit, content: Vec::new(), reply };
        let _ = self.service.tell(Command::GetFile { file, range, length: None, sink });
        pending
    }

    /// Fetches and verifies a whole file of at most [`MEMORY_LIMIT`] bytes.
    pub fn get_bytes(&self, file: FileId) -> Result<Vec<u8>, ClientError> {
        self.begin_get(file, 0..u64::MAX, MEMORY_LIMIT).wait()?
    }

    /// Fetches and verifies a range of a file. The range is clipped to the file.
    pub fn get_range(&self, file: FileId, range: Range<u64>) -> Result<Vec<u8>, ClientError> {
        self.begin_get(file, range, MEMORY_LIMIT).wait()?
    }

    /// Fetches and verifies one block of a known kind.
    pub fn read_block(&self, block: BlockId, kind: BlockKind) -> Result<Vec<u8>, ClientError> {
        self.begin_read_block(block, kind).wait()?
    }

    /// Starts fetching one block of a known kind.
    pub fn begin_read_block(&self, block: BlockId, kind: BlockKind) -> PendingResult<Vec<u8>> {
        self.begin_block(block, Some(kind), None)
    }

    /// Starts fetching one block. Many small blocks share a round trip only if their lengths are known.
    pub fn begin_block(
        &self,
        block: BlockId,
        kind: Option<BlockKind>,
        length: Option<u64>,
    ) -> PendingResult<Vec<u8>> {
        let (reply, pending) = completion();
        if let Some(blocks) = &self.other_blocks {
            reply.complete(blocks.block(block).map_err(ClientError::from));
            return pending;
        }
        let range = 0..u64::MAX;
        let limit = MEMORY_LIMIT;
        let sink = Sink::Memory { range, limit, content: Vec::new(), reply };
        let _ = self.service.tell(Command::GetBlock { block, kind, length, sink });
        pending
    }

    /// Works like [`Client::begin_block`], but gives the bytes in the frame that has brought them.
    #[doc(hidden)]
    pub fn begin_shared_block(
        &self,
        block: BlockId,
        kind: BlockKind,
        length: Option<u64>,
    ) -> PendingResult<Bytes> {
        let kind = Some(kind);
        self.begin_shared(block, 0..usize::MAX, |sink| Command::GetBlock {
            block,
            kind,
            length,
            sink,
        })
    }

    /// Starts fetching and verifying a range of a block of content that has `length` bytes.
    #[doc(hidden)]
    pub fn begin_block_range(
        &self,
        block: BlockId,
        length: usize,
        range: Range<usize>,
    ) -> PendingResult<Bytes> {
        self.begin_shared(block, range.clone(), |sink| Command::GetBlockRange {
            block,
            length,
            range,
            sink,
        })
    }

    fn begin_shared(
        &self,
        block: BlockId,
        range: Range<usize>,
        command: impl FnOnce(Sink) -> Command,
    ) -> PendingResult<Bytes> {
        let (reply, pending) = completion();
        if let Some(blocks) = &self.other_blocks {
            let whole = blocks.block(block).map(Bytes::from).map_err(ClientError::from);
            let within = |whole: Bytes| {
                whole.slice(range.start.min(whole.len())..range.end.min(whole.len()))
            };
            reply.complete(whole.map(within));
        } else {
            let _ = self.service.tell(command(Sink::Shared { content: Bytes::new(), reply }));
        }
        pending
    }

    /// Makes a worker's client take large blocks from other workers, and offer them those that it has
    /// read. The worker must answer `block_get` at `address`.
    pub fn share_blocks(&self, worker: proto::ids::NodeId, address: &str) {
        let _ = self.service.tell(Command::Share(worker, address.to_owned()));
    }

    /// Returns true if a large block is read from the disk of this machine, as far as the client knows.
    #[must_use]
    pub fn is_beside(&self, block: BlockId) -> bool {
        let (reply, pending) = completion();
        let _ = self.service.tell(Command::IsBeside(block, reply));
        pending.wait().unwrap_or(false)
    }

    /// Streams a range of a file in pieces, in any order. A slow reader slows the transfer down.
    pub fn stream(&self, file: FileId, range: Range<u64>) -> Pieces<'_> {
        let items = if let Some(blocks) = &self.other_blocks {
            blocks.stream(file, range)
        } else {
            let (sender, items) = channel();
            let sink = Sink::Stream(sender);
            let _ = self.service.tell(Command::GetFile { file, range, length: None, sink });
            items
        };
        Pieces { client: self, items, under_way: None, length: None, has_ended: false }
    }
}

/// Verified bytes of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The offset of the bytes in the file.
    pub offset: u64,
    /// The bytes.
    pub content: Vec<u8>,
}

/// The pieces of a file as they arrive. Dropping this value cancels the rest of the transfer.
#[derive(Debug)]
pub struct Pieces<'a> {
    client: &'a Client,
    items: Receiver<StreamItem>,
    under_way: Option<(GetId, u64)>,
    length: Option<u64>,
    has_ended: bool,
}

impl Pieces<'_> {
    /// Returns the length of the whole file. It is known at the latest when the first piece
    /// arrives.
    #[must_use]
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    /// Returns the next piece, or `None` at the end.
    ///
    /// # Errors
    /// [`ClientError`]. An error ends the stream.
    pub fn next_piece(&mut self) -> Result<Option<Piece>, ClientError> {
        Ok(self.next_shared()?.map(|(offset, content)| Piece { offset, content: content.into() }))
    }

    /// Works like [`Pieces::next_piece`], but returns the offset and the bytes without a copy.
    pub(crate) fn next_shared(&mut self) -> Result<Option<(u64, Bytes)>, ClientError> {
        // The call implies that the previous piece was consumed.
        if let Some((get, bytes)) = &mut self.under_way
            && *bytes > 0
        {
            self.client.service.tell(Command::Consumed(*get, std::mem::take(bytes)))?;
        }
        while !self.has_ended {
            match self.items.recv() {
                Ok(StreamItem::Opened(length)) => self.length = Some(length),
                Ok(StreamItem::Piece(get, offset, content)) => {
                    self.under_way = Some((get, content.len() as u64));
                    return Ok(Some((offset, content)));
                }
                Ok(StreamItem::End(result)) => {
                    self.has_ended = true;
                    result?;
                }
                Err(_) => {
                    self.has_ended = true;
                    return Err(ClientError::Stopped(crate::connection::completion::Closed));
                }
            }
        }
        Ok(None)
    }
}

impl Drop for Pieces<'_> {
    fn drop(&mut self) {
        if let Some((get, _)) = self.under_way.filter(|_| !self.has_ended) {
            // Ignore the error: a stopped client has no transfers.
            let _ = self.client.service.tell(Command::Abandon(get));
        }
    }
}
