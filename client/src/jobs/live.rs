//! Queries workers directly for their running tasks and the output of those tasks.
//!
//! Only a worker knows which of its tasks are running, so finding a task means querying all
//! workers, several at a time. With thousands of workers, one search costs thousands of small
//! requests and lasts until the last unresponsive worker times out. The client therefore polls only
//! the task's worker until the task is gone, and skips unresponsive workers for a while.

mod attempts;
mod follow;
mod owned;
mod recorded;

use std::collections::BTreeMap;

use proto::ids::{Incarnation, JobId, NodeId, TaskIndex};
use proto::record::Record;
use proto::status::{OutputKind, Role};
use proto::time::{Duration, Instant};

use crate::connection::blocking::Client;
use crate::connection::direct::{DirectConnections, NodeReply, ReadProgress};
use crate::error::ClientError;
use crate::logic::live::{
    Activity, Chunk, activity_query, output_pull, read_activities, read_chunk,
};

pub use attempts::Attempt;
pub use follow::{FollowEvent, TaskEnded, TaskFollow};
pub use recorded::JobLogs;

/// How long the list of workers is cached.
const ROSTER: Duration = Duration::from_secs(2);

/// How long an unresponsive worker is skipped, unless it restarts.
const UNRESPONSIVE_BACKOFF: Duration = Duration::from_secs(10);

/// A worker as the masters list it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerPlace {
    pub node: NodeId,
    /// The number of times that the worker was started with its data folder.
    pub incarnation: Incarnation,
    pub address: String,
}

/// The tasks that the workers are running.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activities {
    /// The tasks with their workers, in no particular order.
    pub tasks: Vec<(WorkerPlace, Activity)>,
    /// The workers that did not reply. Their tasks are missing from `tasks`.
    pub silent: Vec<WorkerPlace>,
}

/// Direct connections to the workers of a cluster.
#[derive(Debug)]
pub struct Workers<'a> {
    client: &'a Client,
    direct: DirectConnections,
    roster: Vec<WorkerPlace>,
    roster_due: Instant,
    /// The unresponsive workers, each with the time until which it is skipped.
    silent: BTreeMap<(NodeId, Incarnation), Instant>,
}

impl Client {
    /// Returns a handle for querying the workers.
    ///
    /// # Errors
    /// [`ClientError::Network`] or [`ClientError::Start`] if the process cannot get a socket or
    /// random numbers.
    pub fn workers(&self) -> Result<Workers<'_>, ClientError> {
        Ok(Workers {
            client: self,
            direct: self.connect_directly()?,
            roster: Vec::new(),
            roster_due: Instant(0),
            silent: BTreeMap::new(),
        })
    }
}

impl Workers<'_> {
    /// Returns the running tasks of all workers, for one job or for all jobs.
    ///
    /// # Errors
    /// [`ClientError`] if the masters do not provide the list of workers.
    pub fn activities(&mut self, job: Option<JobId>) -> Result<Activities, ClientError> {
        self.read_roster()?;
        let roster = self.roster.clone();
        let questions = roster.iter().map(|place| (place, activity_query(job))).collect();
        let mut answers: Vec<Option<Vec<Activity>>> = vec![None; roster.len()];
        self.ask(questions, &mut |at, record| {
            // Treat an unreadable reply as a missing reply.
            if let (Ok(read), Some(answer)) = (read_activities(record), answers.get_mut(at)) {
                *answer = Some(read);
            }
            ReadProgress::<()>::All
        });
        let mut all = Activities::default();
        for (place, answer) in roster.into_iter().zip(answers) {
            match answer {
                Some(tasks) => {
                    let wanted = tasks.into_iter().filter(|it| job.is_none_or(|job| job == it.job));
                    all.tasks.extend(wanted.map(|activity| (place.clone(), activity)));
                }
                None => all.silent.push(place),
            }
        }
        Ok(all)
    }

    /// Finds the worker that runs a task in attempt `from_attempt` or later.
    ///
    /// # Errors
    /// [`ClientError`] if the masters do not provide the list of workers.
    pub fn find(
        &mut self,
        job: JobId,
        task: TaskIndex,
        from_attempt: u64,
    ) -> Result<Option<WorkerPlace>, ClientError> {
        self.read_roster()?;
        let now = self.direct.now();
        self.silent.retain(|_, until| now < *until);
        let is_spoken_to =
            |place: &&WorkerPlace| !self.silent.contains_key(&(place.node, place.incarnation));
        let asked: Vec<WorkerPlace> = self.roster.iter().filter(is_spoken_to).cloned().collect();
        let questions = asked.iter().map(|place| (place, activity_query(Some(job)))).collect();
        let is_it = |it: &Activity| (it.job, it.task) == (job, task) && it.attempt >= from_attempt;
        let found = self.ask(questions, &mut |at, record| match read_activities(record) {
            Ok(tasks) if tasks.iter().any(is_it) => ReadProgress::Enough(at),
            _ => ReadProgress::All,
        });
        Ok(found.and_then(|at| asked.get(at).cloned()))
    }

    /// Fetches a task's standard output and standard error from its worker, starting at the given
    /// offsets, and passes the chunks to `take`. Does not call `take` if the worker is not running
    /// the task or does not reply.
    pub fn pull(
        &mut self,
        worker: &WorkerPlace,
        job: JobId,
        task: TaskIndex,
        offsets: [(OutputKind, u64); 2],
        take: &mut dyn FnMut(Chunk<'_>),
    ) {
        let question = |(kind, offset)| (worker, output_pull(job, task, kind, offset));
        self.ask(offsets.into_iter().map(question).collect(), &mut |_, record| {
            if let Ok(chunk) = read_chunk(record, job, task) {
                take(chunk);
            }
            ReadProgress::<()>::All
        });
    }

    /// Returns the last chunk of a running task's stream with its offset, or `None` if the worker
    /// does not run the task.
    pub fn tail(
        &mut self,
        worker: &WorkerPlace,
        job: JobId,
        task: TaskIndex,
        kind: OutputKind,
    ) -> Option<(u64, Vec<u8>)> {
        const CHUNK: u64 = proto::limits::OUTPUT_CHUNK_BYTES as u64;
        let mut read = |offset: u64| {
            self.ask(vec![(worker, output_pull(job, task, kind, offset))], &mut |_, record| {
                let chunk = read_chunk(record, job, task);
                chunk.map_or(ReadProgress::All, |it| ReadProgress::Enough(it.content.to_vec()))
            })
        };
        // Workers do not report the length, so a galloping search finds the last chunk.
        let mut last = 0;
        let mut step = CHUNK;
        while step >= CHUNK {
            let is_longer = !read(last + step)?.is_empty();
            (last, step) = if is_longer { (last + step, step * 2) } else { (last, step / 2) };
        }
        let offset = (last + read(last)?.len() as u64).saturating_sub(CHUNK);
        Some((offset, read(offset)?))
    }

    /// Waits for `span` and meanwhile answers requests from the workers.
    pub fn wait(&mut self, span: Duration) {
        self.direct.wait(span);
    }

    fn now(&self) -> Instant {
        self.direct.now()
    }

    /// Returns `each` times the number of known workers.
    fn pause(&self, each: Duration) -> Duration {
        each.times(self.roster.len() as u64)
    }

    fn read_roster(&mut self) -> Result<(), ClientError> {
        if self.now() < self.roster_due {
            return Ok(());
        }
        let nodes = self.client.nodes()?;
        let workers = nodes.into_iter().filter(|it| it.role == Role::Worker);
        let reachable = workers.filter(|it| !it.address.is_empty());
        self.roster = reachable
            .map(|it| WorkerPlace {
                node: it.node,
                incarnation: it.incarnation,
                address: it.address,
            })
            .collect();
        self.roster_due = self.now() + ROSTER;
        Ok(())
    }

    /// Queries workers, several at a time. Passes every reply to `each` with the index of its
    /// request, until `each` returns [`ReadProgress::Enough`]. Refusals are not passed on.
    fn ask<T>(
        &mut self,
        questions: Vec<(&WorkerPlace, Vec<u8>)>,
        each: &mut dyn FnMut(usize, &Record<'_>) -> ReadProgress<T>,
    ) -> Option<T> {
        let until = self.now() + UNRESPONSIVE_BACKOFF;
        let places: Vec<&WorkerPlace> = questions.iter().map(|(place, _)| *place).collect();
        let questions = questions.into_iter().map(|(place, record)| (&*place.address, record));
        let silent = &mut self.silent;
        self.direct.ask(questions.collect(), &mut |at, heard| match heard {
            NodeReply::Record(record) => each(at, record),
            NodeReply::Refused(_) => ReadProgress::All,
            NodeReply::Silence => {
                if let Some(place) = places.get(at) {
                    silent.insert((place.node, place.incarnation), until);
                }
                ReadProgress::All
            }
        })
    }
}
