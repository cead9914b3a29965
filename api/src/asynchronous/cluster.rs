//! The async connection to a cluster. It runs the methods of its blocking twin on tokio's pool.

use std::io::{Read, Write};
use std::path::Path;
use std::time::Duration;

use uuid::Uuid;

use crate::asynchronous::content::Content;
use crate::asynchronous::flow::FlowRun;
use crate::asynchronous::job::Job;
use crate::background::feed::Feed;
use crate::background::lock::{Lock, LockMode};
use crate::background::threads::unblock;
use crate::blocking;
use crate::command::Command;
use crate::error::Result;
use crate::flows::{FlowFile, PlannedStep};
use crate::requests::source::Source;
use crate::requests::transaction::Transaction;
use crate::requests::transfer::{Stored, Transferred, Upload};
use crate::results::TaskResult;
use crate::submission::CheckedCommand;
use crate::view::{
    AccessKey, CheckOptions, DataCheck, Diagnosis, Entry, EventFilter, Events, Health, JobFilter,
    JobList, JobSearch, LackingBlocks, Metric, Name, Node, NodeUpdate, Plan, Register, Ring,
    Secret, Storage, Token, Totals, Value,
};

/// The interval at which a waiting claim is checked. That needs no request.
const LOCK_INTERVAL: Duration = Duration::from_millis(5);

/// A connection to a cluster. Clones are cheap and share it, also between threads.
///
/// It finds the leading master by itself, and repeats requests that a failure has cut off.
#[derive(Clone, Debug)]
pub struct Cluster(blocking::Cluster);

impl From<blocking::Cluster> for Cluster {
    fn from(cluster: blocking::Cluster) -> Cluster {
        Cluster(cluster)
    }
}

/// # Connecting
impl Cluster {
    /// Finds the cluster as the command line does: by `REMUDA_CLUSTER`, in `.remuda` of this folder
    /// or above, as the only local cluster, or as the only one that you have joined. The first
    /// request opens the connection.
    pub async fn connect() -> Result<Cluster> {
        Cluster::connect_to("").await
    }

    /// Finds the cluster that `--cluster` would select with this text: the name of a joined cluster,
    /// a folder, a file, or addresses such as `tcp://head:7400`.
    pub async fn connect_to(cluster: &str) -> Result<Cluster> {
        let cluster = cluster.to_owned();
        unblock(move || blocking::Cluster::connect_to(&cluster)).await.map(Cluster)
    }

    /// Returns a handle whose requests fail after this time without a master. The default is 30 s.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Cluster {
        Cluster(self.0.with_timeout(timeout))
    }

    /// Returns the blocking twin, which shares the connection.
    #[must_use]
    pub fn blocking(&self) -> &blocking::Cluster {
        &self.0
    }

    async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&blocking::Cluster) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let cluster = self.0.clone();
        unblock(move || work(&cluster)).await
    }
}

/// # Jobs
impl Cluster {
    /// Uploads the local files of a job, imports its URLs, and submits it. From then on the job
    /// survives the loss of any one machine, and the end of this program.
    pub async fn submit(&self, command: &Command) -> Result<Job> {
        let command = command.clone();
        self.call(move |it| it.submit(&command)).await.map(Job)
    }

    /// Checks several jobs, and then submits them in order. A later one may name an earlier one; see
    /// [`Command::after_job`] and [`Input::Job`](crate::Input::Job). An error names the jobs that were
    /// submitted before it.
    pub async fn submit_all(&self, commands: &[Command]) -> Result<Vec<Job>> {
        let commands = commands.to_vec();
        Ok(self.call(move |it| it.submit_all(&commands)).await?.into_iter().map(Job).collect())
    }

    /// Describes the jobs that [`Cluster::submit_all`] would submit. It stores nothing.
    pub async fn plan(&self, commands: &[Command]) -> Result<Vec<Plan>> {
        let commands = commands.to_vec();
        self.call(move |it| it.plan(&commands)).await
    }

    /// Submits a job that was checked before. Another thread calls `progress`.
    pub async fn submit_checked(
        &self,
        command: CheckedCommand,
        progress: impl FnMut(Transferred) + Send + 'static,
    ) -> Result<Job> {
        self.call(move |it| it.submit_checked(command, progress)).await.map(Job)
    }

    /// Submits a job, waits until all its tasks are done, and returns their results in order.
    ///
    /// It fails like [`Job::wait_for_success`] and [`TaskResult::check`]. For results that do not fit
    /// into memory, use [`Job::results`].
    ///
    /// ```no_run
    /// # async fn example(cluster: remuda::Cluster) -> remuda::Result<()> {
    /// let results = cluster.run(&remuda::Command::new("hostname")).await?;
    /// print!("{}", results[0].text());
    /// # Ok(())
    /// # }
    /// ```
    pub async fn run(&self, command: &Command) -> Result<Vec<TaskResult>> {
        let job = self.submit(command).await?;
        job.wait_for_success().await?;
        unblock(move || job.0.checked_results()).await
    }

    /// Finds a job by its UUID, a prefix of that, its name, or `last`. A name selects the newest job
    /// that has it.
    pub async fn job(&self, job: &str) -> Result<Job> {
        let job = job.to_owned();
        self.call(move |it| it.job(&job)).await.map(Job)
    }

    /// Returns the handle of the job with this UUID, without asking whether it exists.
    #[must_use]
    pub fn job_with_id(&self, job: Uuid) -> Job {
        Job(self.0.job_with_id(job))
    }

    /// Lists jobs, the newest first.
    pub async fn jobs(&self, filter: JobFilter, limit: usize) -> Result<JobList> {
        self.call(move |it| it.jobs(filter, limit)).await
    }

    /// Lists up to `limit` jobs that meet conditions, the newest first.
    pub async fn search(&self, search: &JobSearch, limit: u32) -> Result<JobList> {
        let search = search.clone();
        self.call(move |it| it.search(&search, limit)).await
    }

    /// Counts the jobs and tasks of all users.
    pub async fn totals(&self) -> Result<Totals> {
        self.call(blocking::Cluster::totals).await
    }
}

/// # Files and names
///
/// Stored data never changes. It stays while a name or a job refers to it.
impl Cluster {
    /// Stores a local file or folder under a name, whose earlier target is replaced. Data that the
    /// cluster already has is not sent again.
    pub async fn put(&self, path: impl AsRef<Path>, name: &str) -> Result<Stored> {
        self.upload(Upload::new(path.as_ref()).name(name), |_| {}).await
    }

    /// Stores bytes as a file under a name.
    pub async fn put_bytes(&self, content: impl Into<Vec<u8>>, name: &str) -> Result<Stored> {
        let content = content.into();
        let name = name.to_owned();
        self.call(move |it| it.put_bytes(content, &name)).await
    }

    /// Stores a local file or folder with further settings. Another thread calls `progress`.
    pub async fn upload(
        &self,
        upload: &Upload,
        progress: impl FnMut(Transferred) + Send + 'static,
    ) -> Result<Stored> {
        let upload = upload.clone();
        self.call(move |it| it.upload(&upload, progress)).await
    }

    /// Stores all that `from` gives as a file, and points a name at it. Another thread reads it.
    pub async fn put_from(
        &self,
        mut from: impl Read + Send + 'static,
        name: Option<&str>,
        is_executable: bool,
    ) -> Result<Stored> {
        let name = name.map(str::to_owned);
        self.call(move |it| it.put_from(&mut from, name.as_deref(), is_executable)).await
    }

    /// Stores the outputs of a job's done tasks under a name, so that they outlive the job. Those of
    /// its retries are included. A `replica_count` of 0 means the cluster's default.
    pub async fn keep(&self, outputs: &Source, name: &str, replica_count: u8) -> Result<Stored> {
        let outputs = outputs.clone();
        let name = name.to_owned();
        self.call(move |it| it.keep(&outputs, &name, replica_count)).await
    }

    /// Fetches a file or folder to a local path, where it appears whole or not at all. A file is
    /// replaced; a folder must not exist yet.
    ///
    /// Returns remarks for people, such as that the job has not ended and outputs may follow.
    pub async fn get(&self, source: &Source, to: impl AsRef<Path>) -> Result<Vec<String>> {
        self.download(source, to.as_ref(), |_| {}).await
    }

    /// Works like [`Cluster::get`]. Another thread calls `progress`.
    pub async fn download(
        &self,
        source: &Source,
        to: &Path,
        progress: impl FnMut(Transferred) + Send + 'static,
    ) -> Result<Vec<String>> {
        let source = source.clone();
        let to = to.to_owned();
        self.call(move |it| it.download(&source, &to, progress)).await
    }

    /// Writes a stored file or folder, or the outputs of a job, to `s3://BUCKET/PREFIX/`. Workers send
    /// the data. After a failure, the same call goes on with it. Returns remarks for people.
    pub async fn export(
        &self,
        source: &Source,
        url: &str,
        overwrites: bool,
    ) -> Result<Vec<String>> {
        let source = source.clone();
        let url = url.to_owned();
        self.call(move |it| it.export(&source, &url, overwrites)).await
    }

    /// Opens a stored file, or an output of a task, to read parts of it.
    pub async fn open(&self, source: &Source) -> Result<Content> {
        let source = source.clone();
        self.call(move |it| it.open(&source)).await.map(Content)
    }

    /// Writes a file of any size to `target`, on another thread. Returns a remark if a part of a
    /// task's output is missing.
    pub async fn read_into(
        &self,
        source: &Source,
        mut target: impl Write + Send + 'static,
    ) -> Result<Vec<String>> {
        let source = source.clone();
        self.call(move |it| it.read_into(&source, &mut target)).await
    }

    /// Reads a file into memory. Fails for the output of a task that printed more than is kept.
    pub async fn read(&self, source: &Source) -> Result<Vec<u8>> {
        let source = source.clone();
        self.call(move |it| it.read(&source)).await
    }

    /// Lists the entries of a folder, or describes a single file.
    pub async fn list(&self, source: &Source) -> Result<Vec<Entry>> {
        let source = source.clone();
        self.call(move |it| it.list(&source)).await
    }

    /// Lists the names that begin with `prefix`, in order.
    pub async fn names(&self, prefix: &str) -> Result<Vec<Name>> {
        let prefix = prefix.to_owned();
        self.call(move |it| it.names(&prefix)).await
    }

    /// Lists up to `limit` of those names that sort after `after`, with the `after` of the next page.
    pub async fn names_after(
        &self,
        prefix: &str,
        after: &str,
        limit: u32,
    ) -> Result<(Vec<Name>, Option<String>)> {
        let prefix = prefix.to_owned();
        let after = after.to_owned();
        self.call(move |it| it.names_after(&prefix, &after, limit)).await
    }

    /// Lets all members of a closed cluster read a name, whatever it points to, until it is removed.
    pub async fn share(&self, name: &str) -> Result<()> {
        let name = name.to_owned();
        self.call(move |it| it.share(&name)).await
    }

    /// Removes a name. Its data is deleted later, unless something else uses it.
    pub async fn remove_name(&self, name: &str) -> Result<()> {
        let name = name.to_owned();
        self.call(move |it| it.remove_name(&name)).await
    }

    /// Measures who and what uses the space.
    pub async fn space_use(&self) -> Result<crate::view::SpaceUse> {
        self.call(|it| it.space_use()).await
    }

    /// Lists the names and jobs that can be brought back, the newest first.
    pub async fn removed(&self) -> Result<Vec<crate::view::Removed>> {
        self.call(|it| it.removed()).await
    }

    /// Brings a name or a job back; see [`crate::blocking::Cluster::undo`].
    pub async fn undo(&self, text: &str) -> Result<crate::view::Removed> {
        let text = text.to_owned();
        self.call(move |it| it.undo(&text)).await
    }
}

/// # Locks, values and registers
///
/// The masters keep *values* under keys, and change them in transactions. The storage nodes keep
/// *registers* at numbered addresses, which are faster and have no conditions. In both, a read never
/// returns something older than a write that has returned.
impl Cluster {
    /// Waits until this process holds a lock. Claims are served in order. Dropping the future leaves
    /// the queue.
    pub async fn lock(&self, name: &str, mode: LockMode) -> Result<Lock> {
        let name = name.to_owned();
        let lock = self.call(move |it| Lock::claim(it.client(), &name, mode)).await?;
        while lock.wait(Duration::ZERO)? != Some(true) {
            tokio::time::sleep(LOCK_INTERVAL).await;
        }
        Ok(lock)
    }

    /// Takes a lock if it is free.
    pub async fn try_lock(&self, name: &str, mode: LockMode) -> Result<Option<Lock>> {
        let name = name.to_owned();
        self.call(move |it| it.try_lock(&name, mode)).await
    }

    /// Returns the value of a key, or `None` if the key does not exist.
    pub async fn value(&self, key: &str) -> Result<Option<Value>> {
        let key = key.to_owned();
        self.call(move |it| it.value(&key)).await
    }

    /// Lists the keys that begin with `prefix`, in order.
    pub async fn values(&self, prefix: &str) -> Result<Vec<Value>> {
        let prefix = prefix.to_owned();
        self.call(move |it| it.values(&prefix)).await
    }

    /// Sets the value of a key, of at most [`Transaction::VALUE_BYTES`].
    pub async fn set_value(&self, key: &str, value: impl Into<Vec<u8>>) -> Result<()> {
        self.transact(Transaction::new().set(key, value)).await.map(drop)
    }

    /// Removes a key, if it exists.
    pub async fn remove_value(&self, key: &str) -> Result<()> {
        self.transact(Transaction::new().remove(key)).await.map(drop)
    }

    /// Applies a transaction. Returns the new version of its keys, or `None` if a condition does not
    /// hold. After an error it may have been applied; read the keys to find out.
    pub async fn transact(&self, transaction: &Transaction) -> Result<Option<u64>> {
        let transaction = transaction.clone();
        self.call(move |it| it.transact(&transaction)).await
    }

    /// Reads a register.
    pub async fn register(&self, address: u64) -> Result<Register> {
        self.call(move |it| it.register(address)).await
    }

    /// Writes at most 64 KiB to a register, and returns it as it is stored.
    pub async fn set_register(&self, address: u64, value: impl Into<Vec<u8>>) -> Result<Register> {
        let value = value.into();
        self.call(move |it| it.set_register(address, value)).await
    }

    /// Returns one storage node's copy of a register, which may be stale.
    pub async fn register_copy(&self, address: u64, node: Uuid) -> Result<Register> {
        self.call(move |it| it.register_copy(address, node)).await
    }
}

/// # Secrets and tokens
impl Cluster {
    /// Sets one of your secrets. Nobody can read it back; see [`Command::secret`].
    pub async fn set_secret(&self, name: &str, value: impl AsRef<[u8]>) -> Result<()> {
        let name = name.to_owned();
        let value = value.as_ref().to_vec();
        self.call(move |it| it.set_secret(&name, value)).await
    }

    /// Removes one of your secrets. Tasks that need it and have not started fail.
    pub async fn remove_secret(&self, name: &str) -> Result<()> {
        let name = name.to_owned();
        self.call(move |it| it.remove_secret(&name)).await
    }

    /// Lists your secrets.
    pub async fn secrets(&self) -> Result<Vec<Secret>> {
        self.call(blocking::Cluster::secrets).await
    }

    /// Makes a token for a name, or for yourself if that is empty.
    pub async fn new_token(
        &self,
        name: &str,
        may_write: bool,
        lifetime: Duration,
    ) -> Result<Token> {
        let name = name.to_owned();
        self.call(move |it| it.new_token(&name, may_write, lifetime)).await
    }

    /// Lists the tokens that are valid, without their secrets.
    pub async fn tokens(&self) -> Result<Vec<Token>> {
        self.call(blocking::Cluster::tokens).await
    }

    /// Returns the name under which this connection's jobs are listed.
    pub async fn own_name(&self) -> Result<String> {
        self.call(blocking::Cluster::own_name).await
    }
}

/// # The state of the cluster
///
/// These methods ask nodes directly, so each takes a few seconds if a node does not answer.
impl Cluster {
    /// Rates each tier, as `remuda health` does. This works while one master answers.
    pub async fn health(&self) -> Result<Health> {
        self.call(blocking::Cluster::health).await
    }

    /// Lists the pools, as `remuda pool list` does.
    pub async fn pools(&self) -> Result<Vec<crate::view::Pool>> {
        self.call(blocking::Cluster::pools).await
    }

    /// Tries the whole way on every machine, as `remuda doctor` does. It needs an admin.
    pub async fn diagnose(&self) -> Result<Diagnosis> {
        self.call(blocking::Cluster::diagnose).await
    }

    /// Lists the nodes, by tier and address.
    pub async fn nodes(&self) -> Result<Vec<Node>> {
        self.call(blocking::Cluster::nodes).await
    }

    /// Returns the statuses and alerts of all nodes as they are published, without an end.
    pub fn node_updates(&self) -> Feed<NodeUpdate> {
        self.0.node_updates().0
    }

    /// Returns the space on the storage nodes, and the use of each owner.
    pub async fn storage(&self) -> Result<Storage> {
        self.call(blocking::Cluster::storage).await
    }

    /// Returns the leading master's view of the storage nodes.
    pub async fn ring(&self) -> Result<Ring> {
        self.call(blocking::Cluster::ring).await
    }

    /// Lists the blocks that have fewer replicas than they should.
    pub async fn lacking_blocks(&self) -> Result<LackingBlocks> {
        self.call(blocking::Cluster::lacking_blocks).await
    }

    /// Lists up to 1,000 events after an ID, the oldest first. 0 begins with the first event. To follow
    /// the events, ask again with the cursor of the answer.
    pub async fn events_after(&self, id: u64, filter: &EventFilter) -> Result<Events> {
        let filter = filter.clone();
        self.call(move |it| it.events_after(id, &filter, u32::MAX)).await
    }

    /// Lists the newest events, or those before an ID, the newest first.
    pub async fn events_before(
        &self,
        id: Option<u64>,
        filter: &EventFilter,
        limit: u32,
    ) -> Result<Events> {
        let filter = filter.clone();
        self.call(move |it| it.events_before(id, &filter, limit)).await
    }

    /// Returns the ID of the newest event.
    pub async fn last_event_id(&self) -> Result<u64> {
        self.call(blocking::Cluster::last_event_id).await
    }

    /// Measures all tiers. Without a leader, the metrics of jobs and owners are missing.
    pub async fn metrics(&self) -> Result<Vec<Metric>> {
        self.call(blocking::Cluster::metrics).await
    }

    /// Returns the last 200 lines that a node has logged since its start.
    pub async fn node_log(&self, node: Uuid) -> Result<String> {
        self.call(move |it| it.node_log(node)).await
    }

    /// Checks the data of all names and jobs, as `remuda check` does. Another thread calls `progress`.
    pub async fn check_data(
        &self,
        options: CheckOptions,
        progress: impl FnMut(&DataCheck) + Send + 'static,
    ) -> Result<DataCheck> {
        self.call(move |it| it.check_data(options, progress)).await
    }

    /// Lists the keys and invitations of a closed cluster. An open cluster has none.
    pub async fn access_keys(&self) -> Result<Vec<AccessKey>> {
        self.call(blocking::Cluster::access_keys).await
    }
}

/// # Flows
impl Cluster {
    /// Submits the tasks of a flow that no earlier run has done, and ends those that it no longer has.
    pub async fn submit_flow(&self, file: &FlowFile) -> Result<FlowRun> {
        let file = file.clone();
        self.call(move |cluster| cluster.submit_flow(&file)).await.map(FlowRun)
    }

    /// Says what [`Cluster::submit_flow`] would do. It imports URLs and software, and changes nothing else.
    pub async fn plan_flow(&self, file: &FlowFile) -> Result<Vec<PlannedStep>> {
        let file = file.clone();
        self.call(move |cluster| cluster.plan_flow(&file)).await
    }

    /// Finds the last run of the flow in this file.
    pub async fn flow_run(&self, file: impl AsRef<Path>) -> Result<FlowRun> {
        let file = file.as_ref().to_owned();
        self.call(move |cluster| cluster.flow_run(file)).await.map(FlowRun)
    }
}
