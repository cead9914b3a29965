//! The second step of a submission: finds the jobs that a command names.

use std::path::{Path, PathBuf};

use client::{Code, JobTasks, Notes};
use proto::description::STDIN_INPUT;
use proto::ids::JobId;
use uuid::Uuid;

use super::dependencies::{Awaited, Dependencies, Needed, ReadResults};
use super::inputs::{path_as_text, tidy_name};
use super::job_plan::JobPlan;
use super::read::ReadCommand;
use crate::blocking::Cluster;
use crate::command::{Command, Input};
use crate::error::{Error, ErrorKind, Result};
use crate::requests::source::{Root, Source};

/// Returns the cluster. The command line looks for it only when a job needs it.
pub(super) type Connect<'a> = &'a dyn Fn() -> Result<Cluster>;

/// A command that has its tasks, and knows the jobs that it needs.
pub(super) struct ResolvedCommand {
    pub(super) command: Command,
    pub(super) dependencies: Dependencies,
    /// The local file of its tasks, also if it has them from the job that it follows.
    pub(super) list: Option<PathBuf>,
    /// The jobs of `--after-each` whose tasks are yet to be compared with its own.
    pub(super) followed: Vec<Followed>,
}

pub(super) struct Followed {
    pub(super) name: String,
    pub(super) tasks: JobTasks,
}

/// An earlier command of the same flow.
pub(super) struct EarlierStep<'a> {
    pub(super) job: &'a JobPlan,
    pub(super) list: Option<&'a Path>,
}

/// The places where a name is looked up. The default knows only UUIDs.
#[derive(Default)]
pub(super) struct Resolver<'a> {
    /// The names of all commands of the flow.
    pub(super) names: &'a [String],
    pub(super) earlier: Vec<EarlierStep<'a>>,
    pub(super) connect: Option<Connect<'a>>,
}

/// A job that a text selects.
struct Found {
    /// The job itself. For a name, this is the first job of the whole.
    job: Needed,
    /// The job that `job` retries, or `job` itself.
    original: Needed,
    newest_retry: Option<Needed>,
    /// True if a name has led to a retry whose first job is forgotten.
    is_orphan: bool,
}

impl Resolver<'_> {
    pub(super) fn resolve(&self, ReadCommand { command }: ReadCommand) -> Result<ResolvedCommand> {
        let mut resolved = ResolvedCommand {
            list: command.local_list().map(Path::to_owned),
            command,
            dependencies: Dependencies::default(),
            followed: Vec::new(),
        };
        self.find_awaited(&mut resolved)
            .and_then(|partly_read| self.find_read(&mut resolved, &partly_read))
            .and_then(|()| self.find_followed(&mut resolved))
            .map_err(|error| resolved.command.own_error(error))?;
        Ok(resolved)
    }

    /// Returns the jobs that may be read although not all their tasks are done.
    fn find_awaited(&self, resolved: &mut ResolvedCommand) -> Result<Vec<Needed>> {
        let ResolvedCommand { command, dependencies, .. } = resolved;
        let mut partly_read = Vec::from_iter(command.partly_read.iter().copied().map(Needed::Job));
        for after in &command.after {
            dependencies
                .after
                .insert(Awaited { job: Needed::Job(after.job), is_any_end: after.is_any_end });
        }
        for (text, is_any_end) in &command.named_after {
            let found = self.find(text, &mut command.notes)?;
            if !is_any_end {
                let is_uuid = text.parse::<JobId>().is_ok();
                dependencies.wait_for_success(if is_uuid { found.job } else { found.original });
                continue;
            }
            partly_read.push(found.original);
            // Reuse hashes the awaited jobs, and stored ones name the newest retry too.
            for job in [found.job].into_iter().chain(found.newest_retry) {
                dependencies.after.insert(Awaited { job, is_any_end: true });
                partly_read.push(job);
            }
        }
        Ok(partly_read)
    }

    fn find_read(&self, resolved: &mut ResolvedCommand, partly_read: &[Needed]) -> Result<()> {
        let ResolvedCommand { command, dependencies, .. } = resolved;
        let inputs = command.inputs.iter().map(|(name, input)| (name.as_str(), input));
        for (name, input) in inputs.chain(command.stdin.iter().map(|input| (STDIN_INPUT, input))) {
            let (Input::Job { job: text, .. }
            | Input::Stored(Source { root: Root::Job(text), .. })) = input
            else {
                continue;
            };
            let name = tidy_name(name);
            let job = match text.parse() {
                // A `Source` means exactly its job, and needs no lookup.
                Ok(job) if matches!(input, Input::Stored(_)) || self.connect.is_none() => {
                    Needed::Job(job)
                }
                _ => self.find_with_results(text, &mut command.notes)?,
            };
            if !partly_read.contains(&job) {
                dependencies.wait_for_success(job);
            }
            let path = path_as_text(&name, input.path())?;
            let task = path.split('/').next().unwrap_or_default();
            let has_column =
                template::placeholders::names(task).any(|name| name != "task" && name != "index");
            if has_column && matches!(job, Needed::Step(_)) && command.local_list().is_some() {
                command.notes.push(Code::TaskByNumber, [format!("the input {name:?} takes a task of {text} by its number, which another order of the rows changes; a flow joins by name")]);
            }
            dependencies.results.push(ReadResults { path, name, job });
        }
        Ok(())
    }

    /// A command without tasks of its own gets those of the first job that it follows.
    fn find_followed(&self, resolved: &mut ResolvedCommand) -> Result<()> {
        let ResolvedCommand { command, dependencies, list, followed } = resolved;
        for name in std::mem::take(&mut command.named_after_each) {
            let job = self.find_with_results(&name, &mut command.notes)?;
            dependencies.wait_for_success(job);
            dependencies.after_each.insert(job);
            let tasks = match job {
                Needed::Step(position) => {
                    let step = &self.earlier[position];
                    *list = command.local_list().or(step.list).map(Path::to_owned);
                    step.job.tasks()?
                }
                Needed::Job(job) => {
                    let cluster = self.cluster(&name)?;
                    cluster.client().tasks_of(&cluster.client().whole(job)?)?
                }
            };
            if command.has_own_tasks() {
                followed.push(Followed { name, tasks });
            } else {
                command.take_tasks(&tasks);
            }
        }
        // Only now is it known if braces in a path name a column, or are a part of a local file's name.
        command.refuse_local()
    }

    fn find_with_results(&self, text: &str, notes: &mut Notes) -> Result<Needed> {
        let found = self.find(text, notes)?;
        if found.is_orphan {
            let text = format!(
                "job {text} is a retry whose first job was forgotten, so its other results are gone"
            );
            return Err(Error::new(ErrorKind::NotFound, text).with_hint("submit that job again"));
        }
        Ok(found.original)
    }

    fn find(&self, text: &str, notes: &mut Notes) -> Result<Found> {
        let text = text.strip_prefix("job:").unwrap_or(text);
        if text.is_empty() {
            return Err(Error::invalid("the name of the job to wait for is empty"));
        }
        let (above, below) = self.names.split_at(self.earlier.len());
        if let Some(position) = above.iter().rposition(|name| name == text || text == "last") {
            let job = Needed::Step(position);
            return Ok(Found { job, original: job, newest_retry: None, is_orphan: false });
        }
        // A single command may read the last job of its own name.
        if self.names.len() > 1 && below.iter().any(|name| name == text) {
            return Err(Error::invalid(format!(
                "job {text} must stand above the job that needs it"
            )));
        }
        let job = self.cluster(text)?.job_to_use(text)?;
        let status = job.status()?;
        let original = job.whole_job()?.id();
        if self.names.len() > 1 && text.parse::<JobId>().is_err() {
            notes.push(
                Code::OutsideJob,
                [format!(
                    "{text} is none of these jobs, but the earlier job {original} of the cluster"
                )],
            );
        }
        notes.push(Code::OtherOwner, job.owner_note()?);
        let needed = |job: Uuid| Needed::Job(JobId(job.as_u128()));
        Ok(Found {
            job: needed(status.job),
            original: needed(original),
            newest_retry: status.retries.last().copied().map(needed),
            is_orphan: status.name == text && status.retry_of.is_some() && original == status.job,
        })
    }

    fn cluster(&self, job: &str) -> Result<Cluster> {
        match self.connect {
            Some(connect) => connect(),
            None => {
                Err(Error::invalid(format!("the job needs {job:?}, which it names without a UUID"))
                    .with_hint("Cluster::submit finds such a job"))
            }
        }
    }
}
