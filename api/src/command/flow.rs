//! Submits commands in order. A later one may wait for an earlier one, or read it, by its name.

use std::collections::VecDeque;

use client::internal::Code;
use client::{Client, EarlierJobs, InputFrom, JobTasks, NoteKind, Notes};
use proto::ids::JobId;
use uuid::Uuid;

use super::builder::{Command, Identity};
use super::check::CheckedCommand;
use super::imports::Imported;
use super::input::Input;
use super::rows::check_same_tasks;
use crate::blocking::{Cluster, Job};
use crate::error::{Error, ErrorKind, Result};
use crate::remote::Watcher;
use crate::source::{Root, Source};
use crate::view::Plan;

/// Returns the cluster. The command line looks for it only when a job needs it.
type Connect<'a> = &'a dyn Fn() -> Result<Cluster>;

/// Commands that have passed their checks, and are yet to be submitted.
#[derive(Debug)]
pub struct Flow {
    waiting: VecDeque<CheckedCommand>,
    names: Vec<String>,
    submitted: Vec<JobId>,
    earlier: EarlierJobs,
}

/// A job that a text selects.
struct Needed {
    /// The job itself. For a name, this is the first job of the whole.
    job: Uuid,
    /// The job that `job` retries, or `job` itself.
    original: Uuid,
    newest_retry: Option<Uuid>,
    /// True if a name has led to a retry whose first job is forgotten.
    is_orphan: bool,
    owner_note: Option<String>,
}

impl Needed {
    fn refuse_orphan(&self, text: &str) -> Result<()> {
        let text = format!(
            "job {text} is a retry whose first job was forgotten, so its other results are gone"
        );
        let error = Error::new(ErrorKind::NotFound, text).with_hint("submit that job again");
        if self.is_orphan { Err(error) } else { Ok(()) }
    }
}

/// Returns what stands for an earlier job until that has a UUID, which with `reuse` follows from its
/// uploads. A description lists the jobs that it needs in order, and released ones have these last.
fn stand_in(position: usize) -> JobId {
    JobId((u128::MAX << 32) + position as u128)
}

impl Flow {
    /// Finds the jobs that the commands name, and checks all commands.
    pub fn check(commands: &[Command], connect: Connect<'_>) -> Result<Flow> {
        let complete = |it: &Command| it.with_directives().map_err(|error| it.own_error(error));
        let commands = commands.iter().map(complete).collect::<Result<Vec<_>>>()?;
        let names = commands.iter().map(|it| it.name.clone().unwrap_or_default()).collect();
        let (submitted, earlier) = Default::default();
        let mut flow = Flow { waiting: VecDeque::new(), names, submitted, earlier };
        for mut command in commands {
            let found = flow.find_jobs(&mut command, connect);
            let followed = found.and_then(|()| flow.follow(&mut command, connect));
            let followed = followed.map_err(|error| command.own_error(error))?;
            let origin = command.origin.clone();
            let front_end = command.front_end;
            let checked = command.check_complete()?;
            for (name, tasks) in followed {
                let same = check_same_tasks(&checked.draft.tasks()?, &tasks, &name);
                same.map_err(|error| error.spelled(front_end).within(&origin))?;
            }
            flow.waiting.push_back(checked);
        }
        Ok(flow)
    }

    /// Gives a command the tasks of the first job that it follows, unless it has some. Returns the names
    /// and the tasks of the jobs with which those are yet to be compared.
    fn follow(
        &self,
        command: &mut Command,
        connect: Connect<'_>,
    ) -> Result<Vec<(String, JobTasks)>> {
        let mut others = Vec::new();
        for text in std::mem::take(&mut command.named_after_each) {
            let needed = self.find(&text, connect)?;
            needed.refuse_orphan(&text)?;
            command.notes.push(Code::OtherOwner, needed.owner_note);
            let job = JobId(needed.original.as_u128());
            let mut waiting = self.waiting.iter().enumerate();
            let tasks = match waiting.find(|it| stand_in(it.0) == job) {
                Some((_, earlier)) => {
                    command.followed_list.clone_from(&earlier.list);
                    earlier.draft.tasks()?
                }
                None => {
                    let cluster = connect()?;
                    cluster.client().tasks_of(&cluster.client().whole(job)?)?
                }
            };
            command.after(needed.original).after_each.push(job);
            match command.has_own_tasks() {
                true => others.push((text, tasks)),
                false => command.take_tasks(&tasks),
            }
        }
        command.after_each.sort();
        command.after_each.dedup();
        Ok(others)
    }

    /// Replaces the texts by which a command names jobs by their UUIDs.
    fn find_jobs(&self, command: &mut Command, connect: Connect<'_>) -> Result<()> {
        for (text, is_any_end) in std::mem::take(&mut command.named_after) {
            let Needed { job, original, newest_retry, owner_note, .. } =
                self.find(&text, connect)?;
            command.notes.push(Code::OtherOwner, owner_note);
            if is_any_end {
                command.read_partly(original);
                // Masters before 0.4.0 do not wait for retries by themselves.
                [job].into_iter().chain(newest_retry).fold(&mut *command, Command::after_any);
            } else {
                command.after(if text.parse::<JobId>().is_ok() { job } else { original });
            }
        }
        for input in command.inputs.iter_mut().map(|it| &mut it.1).chain(&mut command.stdin) {
            let (text, path) = match &*input {
                Input::Job { job, path } => (job, path.as_bytes()),
                Input::Stored(Source { root: Root::Job(job), path })
                    if job.parse::<JobId>().is_err() =>
                {
                    (job, &path[..])
                }
                _ => continue,
            };
            let needed = self.find(text, connect)?;
            needed.refuse_orphan(text)?;
            command.notes.push(Code::OtherOwner, needed.owner_note);
            let job = Source::job(needed.original);
            *input = Source { path: path.to_vec(), ..job }.into();
        }
        Ok(())
    }

    fn find(&self, text: &str, connect: Connect<'_>) -> Result<Needed> {
        let text = text.strip_prefix("job:").unwrap_or(text);
        if text.is_empty() {
            return Err(Error::invalid("the name of the job to wait for is empty"));
        }
        let (above, below) = self.names.split_at(self.waiting.len());
        if let Some(at) = above.iter().rposition(|name| name == text || text == "last") {
            let job = stand_in(at).to_uuid();
            return Ok(Needed {
                job,
                original: job,
                newest_retry: None,
                is_orphan: false,
                owner_note: None,
            });
        }
        // A single command may read the last job of its own name.
        if self.is_written_in_order() && below.iter().any(|name| name == text) {
            return Err(Error::invalid(format!(
                "job {text} must stand above the job that needs it"
            )));
        }
        let cluster = connect()?;
        let job = cluster.job_to_use(text)?;
        let found = job.status()?;
        let original = job.whole_job()?.id();
        Ok(Needed {
            job: found.job,
            original,
            newest_retry: found.retries.last().copied(),
            is_orphan: found.name == text && found.retry_of.is_some() && original == found.job,
            owner_note: job.owner_note()?,
        })
    }

    fn is_written_in_order(&self) -> bool {
        self.names.len() > 1
    }

    /// Returns the tasks of the jobs that are yet to be submitted.
    #[must_use]
    pub fn task_count(&self) -> u64 {
        self.waiting.iter().map(CheckedCommand::task_count).sum()
    }

    /// Returns for each job whether it is certainly new, and so nobody else's.
    #[must_use]
    pub fn are_new(&self) -> Vec<bool> {
        self.waiting.iter().map(|it| it.identity == Identity::Random).collect()
    }

    /// Describes each job, and says which tasks it would reuse.
    pub fn plans(&self, connect: Connect<'_>) -> Result<Vec<Plan>> {
        let mut plans = self.descriptions(connect)?;
        if self.waiting.iter().any(|it| matches!(it.identity, Identity::OfTasks(_))) {
            let cluster = connect()?;
            let (submitted, earlier) = Default::default();
            let mut flow =
                Flow { waiting: self.waiting.clone(), names: Vec::new(), submitted, earlier };
            let client = cluster.client().rehearsing();
            for plan in &mut plans {
                plan.notes.extend(flow.rehearse_next(&cluster, &client)?);
                plan.note_codes.resize(plan.notes.len(), Code::Reused.name());
            }
        }
        Ok(plans)
    }

    /// Acts as if it submitted the next job. Returns the notes on its reuse.
    fn rehearse_next(&mut self, cluster: &Cluster, client: &Client) -> Result<Vec<String>> {
        let Some(mut command) = self.next_command() else { return Ok(Vec::new()) };
        let mut job = stand_in(self.submitted.len());
        let mut notes = Notes::default();
        if command.needs_workers() {
            let text = "a dry run imports nothing, so it cannot tell which tasks would be reused";
            let is_compared = matches!(command.identity, Identity::OfTasks(_));
            notes.push(Code::NotCompared, is_compared.then(|| text.to_owned()));
            self.earlier.add_new(job);
        } else if let Identity::Random | Identity::Given(_) = command.identity {
            self.earlier.add_new(job);
        } else {
            command.store_rows(cluster, client, &mut Notes::default())?;
            job =
                cluster.accept(client, &mut command, &mut self.earlier, &mut |_| {}, &mut notes)?;
        }
        self.submitted.push(job);
        let of_reuse = notes.iter().filter(|it| it.0 == NoteKind::Reuse);
        Ok(of_reuse.map(|it| command.front_end.spell(it.1)).collect())
    }

    /// Describes each job, and finds the errors that would otherwise appear only during an upload.
    fn descriptions(&self, connect: Connect<'_>) -> Result<Vec<Plan>> {
        let name_of = |job: JobId| {
            let mut names = self.names.iter().enumerate();
            names.find(|it| stand_in(it.0) == job).map_or(job.to_string(), |it| it.1.clone())
        };
        let plan = |command: &CheckedCommand| {
            let plan = command.plan_with(&name_of)?;
            let mut draft = command.draft.clone();
            let is_to_come = |it| command.import_of(it).is_some() || command.rows_of(it).is_some();
            draft.rename_files(|file| (!is_to_come(file)).then_some(file));
            if draft.draft().inputs.iter().any(|it| !matches!(it.from, InputFrom::Local(_))) {
                connect()?.client().look_up_inputs(&draft)?;
            }
            Ok(plan)
        };
        self.waiting.iter().map(plan).collect()
    }

    /// Does all that may fail for a later job before the first is submitted: it looks at the inputs,
    /// and imports URLs and software.
    pub fn prepare(&mut self, cluster: &Cluster, watcher: &mut dyn Watcher) -> Result<()> {
        if self.waiting.len() > 1 {
            self.descriptions(&|| Ok(cluster.clone()))?;
        }
        let mut imported = Imported::default();
        self.waiting.iter_mut().try_for_each(|it| it.import(cluster, watcher, &mut imported))
    }

    /// Uploads and submits the next job. Returns `None` after the last.
    pub fn submit_next(
        &mut self,
        cluster: &Cluster,
        watcher: &mut dyn Watcher,
    ) -> Result<Option<Job>> {
        let Some(command) = self.next_command() else { return Ok(None) };
        let job =
            cluster.submit_imported(command, &mut self.earlier, |so_far| watcher.stored(so_far))?;
        self.submitted.push(job.id);
        Ok(Some(job))
    }

    /// Takes the next command, with the UUIDs of the earlier jobs that it needs.
    fn next_command(&mut self) -> Option<CheckedCommand> {
        let mut command = self.waiting.pop_front()?;
        command.draft.rename_jobs(|job| {
            let mut earlier = self.submitted.iter().enumerate();
            earlier.find(|it| stand_in(it.0) == job).map_or(job, |it| *it.1)
        });
        Some(command)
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
        jobs.map_err(|error| match Vec::from_iter(self.submitted.iter().map(JobId::to_string)) {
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
