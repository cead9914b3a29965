//! The blocking API of the client, with one method per cluster operation.
//!
//! Any number of threads may call the methods concurrently. The `begin_…` methods return a
//! [`Pending`], which is also a future and works under any executor.

mod files;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use node::keys::Credentials;
use proto::ids::{JobId, LogIndex, MachineId};
use proto::status::ErrorCode;
use proto::time::Duration;

pub use self::files::{Piece, Pieces};
use crate::connection::completion::{Pending, completion};
use crate::connection::direct::DirectConnections;
use crate::connection::service::{Caller, Command, Contact, ServiceHandle};
use crate::error::ClientError;
use crate::files::block_source::{BlockSource, OtherBlocks};
use crate::files::known_files::{KnownFiles, ReadFiles};
use crate::files::modes::Modes;
use crate::files::protection::{LiveStamp, Protection};
use crate::files::rehearsal::Rehearsal;
use crate::files::source::plan_file;
use crate::logic::answers::{
    Answer, DescribedJob, JobSummary, KeyValue, NodeSummary, OutcomeRange, SegmentTasks,
};
use crate::logic::files::FilePlan;
use crate::logic::jobs::{
    Change, Compare, JobSelector, Request, Submission, Until, Write as KeyWrite,
};
use crate::logic::registers::{RegisterRequest, TaggedValue};
use crate::logic::rings::RingAnswer;
use crate::logic::session::Exchange;
use crate::logic::transfer::PutTerms;
use crate::logic::whole::WholeJob;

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
    pub(crate) wholes: Arc<Mutex<Vec<WholeJob>>>,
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
    #[must_use]
    pub fn reading_once(&self, files: &ReadFiles) -> Client {
        let mut client = self.with_replicas(0);
        client.read_files = Some(files.clone());
        client
    }

    /// Makes all reads of files go to `source`, and none to storage nodes.
    pub fn read_blocks_from(&mut self, source: Arc<dyn BlockSource>) {
        self.other_blocks = Some(OtherBlocks(source));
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
    #[must_use]
    pub fn protecting(&self) -> Client {
        let protection = self.protection.clone().unwrap_or_else(Protection::new);
        Client { protection: Some(protection), ..self.with_replicas(self.terms.replica_count) }
    }

    /// Internal. Returns today's stamp of the data that this client has stored with `stamp`.
    #[must_use]
    pub fn renewed(&self, stamp: u64) -> u64 {
        self.live_stamp(stamp).round()
    }

    /// Returns true if garbage collection may have deleted blocks that this client has stored with that stamp.
    #[must_use]
    pub fn has_lapsed(&self, stamp: u64) -> bool {
        match self.renewed(stamp) {
            // The masters accept data without a stamp, and there may be no data.
            0 | u64::MAX => false,
            stamp => self
                .sweep_round()
                .is_ok_and(|round| round.saturating_sub(stamp) >= proto::limits::STAMP_ROUNDS),
        }
    }

    /// Internal. Lets the protection of this client's data outlast it.
    #[must_use]
    pub fn live_stamp(&self, stamp: u64) -> LiveStamp {
        LiveStamp { first: stamp, protection: self.protection.clone() }
    }

    /// Returns false for a client that only [rehearses](Client::rehearsing).
    #[must_use]
    pub fn stores(&self) -> bool {
        self.rehearsal.is_none()
    }

    /// Returns a client whose uploads only compute UUIDs.
    #[must_use]
    pub fn rehearsing(&self) -> Client {
        Client { rehearsal: Some(Rehearsal::default()), ..self.with_replicas(0) }
    }

    /// Returns a client that stores, although this one may only rehearse.
    pub(crate) fn storing(&self) -> Client {
        Client { rehearsal: None, ..self.with_replicas(0) }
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

    /// Lists the outcomes of a job's tasks as ranges, starting at `first_task`.
    pub fn outcomes(
        &self,
        job: JobId,
        first_task: u64,
        limit: u32,
    ) -> Result<Page<OutcomeRange, u64>, ClientError> {
        match self.request(Request::Outcomes { job, first_task, limit })? {
            Answer::Outcomes { ranges, next } => Ok(Page { items: ranges, next }),
            _ => Err(ClientError::OtherAnswer),
        }
    }

    /// Lists the segments of a job's results after a position. Position 0 starts at the first
    /// segment.
    pub fn segments(&self, job: JobId, after: u64) -> Result<Page<SegmentTasks, u64>, ClientError> {
        self.segments_of_merge(job, after, 0)
    }

    /// Works like [`Client::segments`]. If `merge` is the number of a merge, lists only the segments
    /// that the merge replaces.
    pub(crate) fn segments_of_merge(
        &self,
        job: JobId,
        after: u64,
        merge: u64,
    ) -> Result<Page<SegmentTasks, u64>, ClientError> {
        match self.request(Request::Segments { job, after, merge })? {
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

    /// Internal. Adds addresses of masters, with commas between them, and trusts their keys. A client that
    /// has made no request yet knows only those that it was given.
    pub fn learn_masters(&self, addresses: &str) {
        // A client that has stopped needs none.
        _ = self.service.tell(Command::LearnMasters(addresses.to_owned()));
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
                let next = if is_more { keys.last().map(|last| last.key.clone()) } else { None };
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
}
