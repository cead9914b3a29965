//! Submits commands in order. A later one may wait for an earlier one, or read it, by its name.

use std::collections::VecDeque;

use client::Notes;
use proto::ids::JobId;

use super::dry_run;
use super::plan::CheckedCommand;
use super::read::read;
use super::resolve::{Connect, EarlierStep, Resolver};
use super::send::SentSteps;
use crate::blocking::{Cluster, Job};
use crate::command::{Command, Identity};
use crate::error::Result;
use crate::remote::Watcher;
use crate::view::Plan;

/// Commands that have passed their checks, and are yet to be submitted.
#[derive(Debug)]
pub struct Flow {
    waiting: VecDeque<CheckedCommand>,
    /// The names of all commands, also of those that are sent.
    names: Vec<String>,
    sent: SentSteps,
}

impl Flow {
    /// Reads, resolves and plans all commands.
    pub fn check(commands: &[Command], connect: Connect<'_>) -> Result<Flow> {
        let commands = commands.iter().map(read).collect::<Result<Vec<_>>>()?;
        let names = Vec::from_iter(
            commands.iter().map(|read| read.command.name.clone().unwrap_or_default()),
        );
        let mut waiting = VecDeque::<CheckedCommand>::new();
        for command in commands {
            let earlier = waiting
                .iter()
                .map(|step| EarlierStep { job: &step.job, list: step.list.as_deref() });
            let resolver =
                Resolver { names: &names, earlier: earlier.collect(), connect: Some(connect) };
            let resolved = resolver.resolve(command)?;
            waiting.push_back(resolved.plan()?);
        }
        Ok(Flow { waiting, names, sent: SentSteps::default() })
    }

    /// Returns the tasks of the jobs that are yet to be submitted.
    #[must_use]
    pub fn task_count(&self) -> u64 {
        self.waiting.iter().map(CheckedCommand::task_count).sum()
    }

    /// Returns for each job whether it is certainly new, and so nobody else's.
    #[must_use]
    pub fn are_new(&self) -> Vec<bool> {
        self.waiting.iter().map(|command| command.identity == Identity::Random).collect()
    }

    /// Describes each job, and says which tasks it would reuse.
    pub fn plans(&self, connect: Connect<'_>) -> Result<Vec<Plan>> {
        let commands = Vec::from_iter(&self.waiting);
        let mut plans = dry_run::describe(&commands, &self.names, connect)?;
        dry_run::add_reuse(&commands, &mut plans, connect)?;
        Ok(plans)
    }

    /// Does all that may fail for a later job before the first is submitted: it looks at the inputs,
    /// and imports URLs and software.
    pub fn prepare(&mut self, cluster: &Cluster, watcher: &mut dyn Watcher) -> Result<()> {
        if self.waiting.len() > 1 {
            dry_run::describe(
                &Vec::from_iter(&self.waiting),
                &self.names,
                &|| Ok(cluster.clone()),
            )?;
        }
        let client = cluster.client().reading_once(&self.sent.read_files);
        let mut imported = Vec::new();
        self.waiting
            .iter_mut()
            .try_for_each(|command| command.store_pending(cluster, &client, watcher, &mut imported))
    }

    /// Uploads and submits the next job. Returns `None` after the last.
    pub fn submit_next(
        &mut self,
        cluster: &Cluster,
        watcher: &mut dyn Watcher,
    ) -> Result<Option<Job>> {
        let Some(command) = self.waiting.pop_front() else { return Ok(None) };
        cluster.store_and_send(command, &mut self.sent, watcher).map(Some)
    }

    /// Submits all jobs. An error names those that were submitted before it.
    pub fn submit(mut self, cluster: &Cluster, watcher: &mut dyn Watcher) -> Result<Vec<Job>> {
        self.prepare(cluster, watcher)?;
        self.submit_prepared(cluster)
    }

    /// Works like [`Flow::submit`], after [`Flow::prepare`].
    pub fn submit_prepared(mut self, cluster: &Cluster) -> Result<Vec<Job>> {
        let jobs: Result<_> =
            std::iter::from_fn(|| self.submit_next(cluster, &mut Notes::default()).transpose())
                .collect();
        jobs.map_err(|error| match Vec::from_iter(self.sent.jobs.iter().map(JobId::to_string)) {
            earlier if earlier.is_empty() => error,
            earlier => error.within(&format!("after submitting {}", earlier.join(", "))),
        })
    }
}

/// # Submitting
impl Cluster {
    /// Uploads the local files of a job, imports its URLs, and submits it.
    pub fn submit(&self, command: &Command) -> Result<Job> {
        self.submit_all(std::slice::from_ref(command)).map(|mut jobs| jobs.remove(0))
    }

    /// Checks several jobs, and then submits them in order.
    pub fn submit_all(&self, commands: &[Command]) -> Result<Vec<Job>> {
        let flow = Flow::check(commands, &|| Ok(self.clone()))?;
        let mut notes = Notes::default();
        let mut jobs = flow.submit(self, &mut notes)?;
        jobs.iter_mut().take(1).for_each(|first| first.add_notes(&notes));
        Ok(jobs)
    }

    /// Describes the jobs that [`Cluster::submit_all`] would submit. It stores nothing.
    pub fn plan(&self, commands: &[Command]) -> Result<Vec<Plan>> {
        let connect = &|| Ok(self.clone());
        Flow::check(commands, connect)?.plans(connect)
    }
}
