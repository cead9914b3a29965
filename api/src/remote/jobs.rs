//! Runs the orders of a transfer as jobs, and takes over the results of earlier equal ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::{Client, Code, NoteKind, Notes, Series, StoredFile};
use proto::digest::Digest;
use proto::ids::JobId;
use proto::segment::OutputContent;
use proto::sentence::Sentence;
use proto::status::BlockKind;
use proto::tree::{Entry, Folder, Node};
use serde::de::DeserializeOwned;

use crate::blocking::{Cluster, Job};
use crate::remote::credentials::{self, ENDPOINT};
use crate::remote::error::{Error, Result, fail};
use crate::remote::order::{
    ANSWER, EXIT_NOT_REFUSED, EXIT_REFUSED, EXIT_STALE, INPUT, KNOWN_VARIABLE, NOTE, ORDER, Order,
};
use crate::view::JobStatus;
use crate::{Command, Limits, Source, Transferred};

const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The number of looks after which the user hears that no worker has begun.
const QUIET_LOOKS: u32 = 20;

/// The number of looks between two questions to the workers, whether tasks wait for their server.
const ASKING_LOOKS: u32 = 6;

/// The most tasks at a time for a web server, which is not built for a whole cluster.
const WEB_TASKS: u64 = 2;

/// The front end that waits for a transfer or an upload, and hears of its progress.
pub trait Watcher {
    fn note(&mut self, code: Code, text: Sentence);

    /// Reports on a job. Calling `bytes` asks the workers.
    fn advance(&mut self, _job: &str, _bytes: &dyn Fn() -> u64, _total_bytes: u64) {}

    /// Reports on local files.
    fn stored(&mut self, _so_far: Transferred) {}

    /// Returns true once nobody waits any longer. Jobs that a repetition can take up go on.
    fn has_left(&self) -> bool {
        false
    }

    /// Returns false if the variables and files of this process are not the user's.
    fn is_local(&self) -> bool {
        true
    }
}

impl Watcher for Notes {
    fn note(&mut self, code: Code, text: Sentence) {
        self.push_as(NoteKind::Transfer, code, [text]);
    }
}

/// The transfers of one command.
pub(crate) struct Transfers<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) client: Client,
    pub(crate) watcher: &'a mut dyn Watcher,
    pub(super) replica_count: u8,
    /// The user, as the masters name the owner of a job. It is known after the first job.
    pub(super) owner: Option<String>,
    /// The priority of its jobs.
    pub(crate) priority: i32,
    /// True once the server has answered, so that its absence is an outage and not a wrong address.
    pub(crate) is_server_known: bool,
    /// True if the last step has failed with [`EXIT_STALE`].
    pub(crate) has_stale_upload: bool,
}

/// The order and the input files of one task.
pub(crate) type Work = (Order, Vec<StoredFile>);

/// The far side of a transfer.
pub(crate) struct Remote {
    /// The address, without a query or a tag.
    pub(crate) url: String,
    pub(crate) secret: Option<String>,
}

/// The tasks of one job.
pub(crate) struct Step<'a> {
    pub(crate) remote: &'a Remote,
    /// The first word of the job's name.
    pub(crate) verb: &'static str,
    /// Steps with the same key have the same results. Without a key, all tasks run anew.
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) task_count: usize,
    pub(crate) total_bytes: u64,
}

/// A step whose missing tasks have been submitted.
pub(crate) struct Started<'a> {
    step: Step<'a>,
    /// The earlier jobs, and then the current one.
    pub(crate) jobs: Vec<Job>,
    results: Vec<Option<Outputs>>,
}

/// The files that a task has left, by name.
#[derive(Clone)]
pub(crate) struct Outputs(BTreeMap<Vec<u8>, StoredFile>);

impl Outputs {
    pub(crate) fn file(&self, position: usize) -> Option<StoredFile> {
        self.0.get(position.to_string().as_bytes()).copied()
    }

    pub(crate) fn answer<T: DeserializeOwned>(&self, client: &Client) -> Result<T> {
        let Some(bytes) = self.read(ANSWER, client)? else { fail!("a task gave no answer") };
        Ok(postcard::from_bytes(&bytes)?)
    }

    pub(crate) fn note(&self, client: &Client) -> Result<Option<String>> {
        Ok(self
            .read(NOTE, client)?
            .map(|it| String::from_utf8_lossy(&it).replace(char::is_control, " ")))
    }

    fn read(&self, name: &str, client: &Client) -> Result<Option<Vec<u8>>> {
        let Some(&(file, length)) = self.0.get(name.as_bytes()) else { return Ok(None) };
        Ok(Some(client.begin_get(file, 0..length, length).wait()??))
    }
}

impl<'a> Step<'a> {
    /// Returns a step of one task that runs anew.
    pub(crate) fn single(remote: &'a Remote, verb: &'static str) -> Step<'a> {
        Step { remote, verb, key: None, task_count: 1, total_bytes: 0 }
    }

    pub(super) fn name(&self) -> String {
        let name = format!("{} {}", self.verb, self.remote.url).replace(char::is_control, " ");
        name[..name.floor_char_boundary(120)].to_owned()
    }
}

impl Started<'_> {
    fn missing(&self) -> Vec<usize> {
        (0..self.results.len()).filter(|at| self.results[*at].is_none()).collect()
    }
}

impl<'a> Transfers<'a> {
    pub(crate) fn new(
        cluster: &'a Cluster,
        client: &Client,
        replica_count: u8,
        watcher: &'a mut dyn Watcher,
    ) -> Self {
        let client = client.with_replicas(replica_count).protecting();
        Transfers {
            cluster,
            client,
            watcher,
            replica_count,
            owner: None,
            priority: 0,
            is_server_known: false,
            has_stale_upload: false,
        }
    }

    /// Chooses the user's secret for an address.
    pub(crate) fn remote(&mut self, url: String) -> Result<Remote> {
        let secret = credentials::choose(self.client.secrets()?.into_iter().map(|it| it.0), &url);
        self.remote_with(url, secret)
    }

    pub(crate) fn remote_with(&mut self, url: String, secret: Option<String>) -> Result<Remote> {
        let remote = Remote { url, secret };
        if remote.secret.is_none() && remote.url.starts_with("s3://") && self.watcher.is_local() {
            // Amazon may have a stranger's bucket of that name.
            let advice = remote.advice(true);
            if credentials::variables().contains_key(ENDPOINT) {
                return Err(Error::Invalid(format!("workers do not see your {ENDPOINT}{advice}")));
            } else if credentials::has_endpoint_in_profile() {
                self.watcher.note(
                    Code::RemoteServer,
                    format!(
                        "workers do not see the endpoint of your profile, and ask Amazon{advice}"
                    )
                    .into(),
                );
            }
        }
        Ok(remote)
    }

    /// Runs one order in a job that leaves no trace if it succeeds.
    pub(crate) fn ask<T: DeserializeOwned>(&mut self, remote: &Remote, order: &Order) -> Result<T> {
        Ok(self.ask_all(remote, std::slice::from_ref(order))?.remove(0))
    }

    /// Works like [`Transfers::ask`], with a task for each order.
    pub(crate) fn ask_all<T: DeserializeOwned>(
        &mut self,
        remote: &Remote,
        orders: &[Order],
    ) -> Result<Vec<T>> {
        let step = Step { task_count: orders.len(), ..Step::single(remote, "ask") };
        let mut started = self.start(step, |at| Ok((orders[at].clone(), Vec::new())))?;
        let outputs = self.finish(&mut started)?;
        let answer = outputs.iter().map(|it| it.answer(&self.client)).collect::<Result<_>>()?;
        for job in started.jobs {
            self.owner = Some(job.status()?.owner);
            job.forget()?;
        }
        Ok(answer)
    }

    /// Submits the tasks of a step that no earlier job of the user has done, unless one does them.
    pub(crate) fn start<'b>(
        &mut self,
        step: Step<'b>,
        work: impl Fn(usize) -> Result<Work>,
    ) -> Result<Started<'b>> {
        self.take_up(step, Some(&work))
    }

    /// Returns the outputs of a step if earlier jobs of the user have them all.
    pub(crate) fn stored(&mut self, step: Step<'_>) -> Result<Option<Vec<Outputs>>> {
        Ok(self.take_up(step, None)?.results.into_iter().collect())
    }

    /// Returns the tasks that [`Transfers::start`] would submit.
    pub(crate) fn undone(&mut self, step: Step<'_>) -> Result<Vec<usize>> {
        let started = self.take_up(step, None)?;
        let last = started.jobs.last().map(Job::status).transpose()?;
        Ok(if last.is_none_or(|it| it.state.is_final()) { started.missing() } else { Vec::new() })
    }

    fn take_up<'b>(
        &mut self,
        step: Step<'b>,
        work: Option<&dyn Fn(usize) -> Result<Work>>,
    ) -> Result<Started<'b>> {
        if step.key.is_some() && self.owner.is_none() {
            self.ask::<String>(step.remote, &Order::NameProcessor)?;
        }
        let key = match &step.key {
            Some(key) => Digest::of(BlockKind::Content, key).file_id().0,
            None => client::new_job_id()?.0,
        };
        let mut started = Started { results: vec![None; step.task_count], jobs: Vec::new(), step };
        let mut next_number = 0;
        loop {
            let missing = started.missing();
            if missing.is_empty() {
                break;
            }
            // Each job has only the tasks that those before it have left.
            let identity = ("transfer", &self.owner, self.replica_count, key, &missing);
            let series = Series::Transfers { key: postcard::to_stdvec(&identity)? };
            let entry = self.client.next_in_series(&series, next_number)?;
            next_number = entry.number + 1;
            let id = series.job(entry.number);
            let job = self.cluster.job_with_id(id.to_uuid());
            let is_new = entry.job.is_none();
            let found = match (entry.job, work) {
                (Some(found), _) => found.first_alone(),
                (None, None) => break,
                (None, Some(work)) => {
                    let sent =
                        self.submit(&started.step, &job, missing.iter().map(|task| work(*task)));
                    // Another command may have been faster.
                    self.client.whole(id).map_err(|error| sent.err().unwrap_or(error.into()))?
                }
            };
            let known = found.summary();
            // Any member can submit a job under this UUID.
            if self.owner.as_ref().is_some_and(|owner| *owner != known.owner) {
                continue;
            }
            // A job for the same digest may wait for a mirror that is down.
            let is_of_mirror = ["import", "pull", "resolve"].contains(&started.step.verb)
                && !known.state.is_final()
                && known.name != started.step.name();
            if !is_new && (is_of_mirror || self.client.check_results(&found)?.defect().is_some()) {
                continue;
            }
            started.jobs.push(job);
            if is_new || !known.state.is_final() {
                break;
            }
            self.collect(id, &mut started)?;
        }
        Ok(started)
    }

    fn submit(
        &self,
        step: &Step<'_>,
        job: &Job,
        all: impl Iterator<Item = Result<Work>>,
    ) -> Result<()> {
        let entry =
            |name: String, node| Entry { name: name.into(), mode: 0o555, modified: None, node };
        let mut command = Command::transfer(step.remote.secret.as_deref());
        let mut tasks = Vec::new();
        for work in all {
            let (order, files) = work?;
            command.access(order.needs_access());
            command.is_question |= order.is_question();
            let order = postcard::to_stdvec(&order)?;
            let order = (self.client.put_bytes(&order[..])?, order.len() as u64);
            let files = files.into_iter().enumerate().map(|(at, file)| (at.to_string(), file));
            let files = files.chain([(ORDER.to_owned(), order)]);
            let files =
                files.map(|(name, (file, length))| entry(name, Node::File { file, length }));
            tasks.push(entry(tasks.len().to_string(), Node::Folder(Folder::new(files.collect())?)));
        }
        if self.is_server_known {
            command.env(KNOWN_VARIABLE, "true");
        }
        command.priority(self.priority).id(job.id()).name(step.name()).array(..tasks.len() as u64);
        let tree = self.client.put_folder(&Folder::new(tasks)?)?;
        command.input(INPUT, Source::file(tree.file.to_uuid()).join("{index}"));
        if step.remote.url.starts_with("http") {
            command.limits(Limits::new().at_most(WEB_TASKS));
        }
        Ok(self.cluster.submit(command.max_fails(0).replicas(self.replica_count)).map(drop)?)
    }

    /// Waits for a step. Returns the outputs of each task.
    pub(crate) fn finish(&mut self, started: &mut Started<'_>) -> Result<Vec<Outputs>> {
        if !started.missing().is_empty()
            && let Some(job) = started.jobs.last().cloned()
        {
            self.wait(&job, &started.step)?;
            let reason = self.collect(JobId(job.id().as_u128()), started)?;
            match (job.wait_for_success(), reason) {
                (Err(_), Some(reason)) => return Err(reason),
                (ending, _) => drop(ending?),
            }
        }
        let all = std::mem::take(&mut started.results).into_iter().collect::<Option<_>>();
        all.ok_or_else(|| Error::Failed("a task gave no answer".into()))
    }

    fn wait(&mut self, job: &Job, step: &Step<'_>) -> Result<()> {
        let id = job.id();
        let mut look_count = 0;
        let mut said = BTreeSet::new();
        let activities = || {
            let asked =
                self.client.workers().and_then(|mut it| it.activities(Some(JobId(id.as_u128()))));
            asked.unwrap_or_default().tasks.into_iter().map(|it| it.1)
        };
        while job.wait_timeout(LOOK_INTERVAL)?.is_none() {
            if self.watcher.has_left() {
                if step.key.is_none() {
                    job.cancel()?;
                    // It can only be forgotten once its tasks have stopped.
                    let _ = job.wait_timeout(LOOK_INTERVAL).and_then(|_| job.forget());
                }
                let text = format!("{} has not ended yet", step.name());
                return Err(crate::Error::new(crate::ErrorKind::NotEnded, text)
                    .with_hint("ask again, or wait longer")
                    .into());
            }
            let JobStatus { tasks, done, running, .. } = job.status()?;
            look_count += 1;
            if look_count == QUIET_LOOKS && done + running == 0 {
                self.watcher.note(
                    Code::Waiting,
                    format!("the transfer waits for a worker: remuda explain {id}").into(),
                );
            }
            if look_count % ASKING_LOOKS == 0 {
                for it in
                    activities().filter(|it| !it.text.is_empty() && said.insert(it.text.clone()))
                {
                    self.watcher
                        .note(Code::Waiting, format!("{}: {}", step.name(), it.text).into());
                }
            }
            let bytes = || {
                let begun = activities().filter_map(|it| it.progress);
                let left = (tasks - done) as f64 - begun.map(f64::from).sum::<f64>() / 1_000.0;
                (step.total_bytes as f64 * (1.0 - left.max(0.0) / step.task_count as f64)) as u64
            };
            self.watcher.advance(&step.name(), &bytes, step.total_bytes);
        }
        Ok(())
    }

    /// Takes the outputs of the tasks that are done. Returns the error of one that has failed.
    fn collect(&mut self, id: JobId, started: &mut Started<'_>) -> Result<Option<Error>> {
        let missing = started.missing();
        let mut reason = None;
        let job = self.cluster.job_with_id(id.to_uuid());
        let has_failures = job.status()?.failed > 0;
        self.has_stale_upload = false;
        let mut all = self.client.outputs(id, 0..missing.len() as u64);
        while let Some(mut task) = all.next_task()? {
            if has_failures
                && let Some(failed) = job.result(task.task_index)?.filter(|it| !it.success())
            {
                self.has_stale_upload |= failed.exit_code == Some(EXIT_STALE.into());
                let text = String::from_utf8_lossy(failed.stderr.trim_ascii());
                let advice =
                    started.step.remote.advice(failed.exit_code != Some(EXIT_NOT_REFUSED.into()));
                let is_refusal = failed.exit_code == Some(EXIT_REFUSED.into());
                let kind = if is_refusal { Error::Refused } else { Error::Failed };
                reason = reason
                    .or((!text.is_empty())
                        .then(|| kind(text.replace(char::is_control, " ") + &advice)));
                continue;
            }
            self.client.expand(&mut task.outputs)?;
            let files = task.outputs.into_iter().filter_map(|it| match it.content {
                OutputContent::File { file, length } => Some((it.name, (file, length))),
                OutputContent::Packed(_) => None,
            });
            let outputs =
                Some(Outputs(files.collect())).filter(|it| it.0.contains_key(ANSWER.as_bytes()));
            started.results[missing[task.task_index as usize]] = outputs;
        }
        Ok(reason)
    }
}

impl Remote {
    /// Returns the end of an error message, which names the secret or says how to set one.
    fn advice(&self, was_refused: bool) -> String {
        let server = self.url.split('/').take(3).collect::<Vec<_>>().join("/");
        match (&self.secret, self.url.split_once("://")) {
            (Some(name), _) => format!(" (with the secret {name})"),
            (None, Some(("s3", _))) => {
                format!(
                    " (without a secret; set one: remuda secret set {server} --from-environment)"
                )
            }
            (None, Some(_)) if was_refused => format!(" (without a secret for {server})"),
            (None, _) => String::new(),
        }
    }
}
