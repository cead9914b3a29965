//! Finds what `remuda debug` and Python's `Job.debug` need to rebuild a task.

use proto::description::{JobDescription, Options, Runtime, Start};
use proto::ids::{JobId, TaskIndex};

use super::job::Job;
use crate::error::{Error, ErrorKind, Result};

/// A task that may run on this machine.
#[doc(hidden)]
#[derive(Debug)]
pub struct Debugged {
    /// The part of the job that has run it last, and its position there.
    pub part: JobId,
    pub position: TaskIndex,
    /// The whole description of that part, with the memory of the task's last attempt.
    pub description: JobDescription,
    pub options: Options,
    pub script: Vec<u8>,
    /// What cannot be rebuilt.
    pub notes: Vec<String>,
}

impl Job {
    /// Describes a task. Refuses code of another owner, unless the user trusts that owner by `flag`.
    #[doc(hidden)]
    pub fn debugged(&self, task: u64, (flag, is_trusted): (&str, bool)) -> Result<Debugged> {
        let client = self.client();
        let whole = self.whole()?;
        if task >= whole.task_count() {
            return Err(client::ClientError::NoTask { job: self.id, task: TaskIndex(task) }.into());
        }
        let (part, position) = whole.locate(task);
        client.refuse_private(part)?;
        if !is_trusted {
            // A retry has the code of the parts before it.
            let own = self.cluster.own_name()?;
            let all = client.whole_of_original(part)?;
            let mut owners = all
                .parts()
                .iter()
                .rev()
                .skip_while(|it| it.id() != part)
                .map(|it| &it.summary.owner);
            if let Some(owner) = owners.find(|it| client.user_of(it) != client.user_of(&own)) {
                let text = format!(
                    "this job has code of {owner:?}, which would run as you, beside your key and your files: allow that with {flag}"
                );
                return Err(Error::new(ErrorKind::NotAllowed, text));
            }
        }
        let (full, script) = client.describe_fully(part)?;
        let options = full.options();
        let mut description = client.whole_description(full.description)?;
        if options.second_memory_bytes > 0 {
            let last = self.task(task)?.used.and_then(|it| it.memory_limit_bytes);
            description.memory_bytes = last.unwrap_or(description.memory_bytes);
        }
        let mut notes = differences(&description, &options);
        if matches!(options.start, Start::InPlace(_)) {
            let running = client.workers()?.activities(Some(part))?.tasks;
            if running.iter().any(|(_, activity)| activity.task == position) {
                notes.push(
                    "the task is running now: if you run it too, both write into that folder"
                        .into(),
                );
            }
        }
        let end =
            whole.parts().iter().find(|it| it.id() == part).and_then(|it| it.summary.finished);
        for input in &options.results {
            let source = client.whole_of_original(input.job)?;
            if end.is_some_and(|end| source.parts().iter().any(|it| it.summary.submitted > end)) {
                notes.push(format!("the input {:?} may have more results than the task saw: its job was retried since", input.name));
            }
        }
        Ok(Debugged { part, position, notes, description, options, script })
    }

    /// Returns a function that gives the line which debugs a task.
    #[doc(hidden)]
    pub fn debug_lines(&self) -> Result<impl Fn(u64) -> String + use<>> {
        let (job, (full, script)) = (self.id, self.client().describe_fully(self.id)?);
        let is_python = match full.description.runtime {
            // Only calls keep their inline program beside a stored description.
            Runtime::Stored { .. } => !script.is_empty(),
            runtime => matches!(runtime, Runtime::Calls(_)),
        };
        Ok(move |task| match is_python {
            true => format!("remuda.Client().job(\"{job}\").debug({task})"),
            false => format!("remuda debug {job}/{task}"),
        })
    }
}

fn differences(job: &JobDescription, options: &Options) -> Vec<String> {
    let secret = |name: &String| match std::env::var_os(name) {
        Some(_) => {
            format!("the secret {name:?} is not rebuilt: it has the value of your own variable")
        }
        None => format!("the secret {name:?} is not rebuilt: set a variable of that name"),
    };
    let resource =
        |name| format!("the resource {name:?} is not rebuilt: the task sees what this machine has");
    let has_software = options.has_image || options.has_conda;
    let others = [
        (
            options.has_access,
            "the task's key is not rebuilt: what it asks of the cluster, it asks with yours",
        ),
        (
            job.memory_bytes > 0 || job.time_limit.is_some(),
            "the limits on memory and time are not enforced",
        ),
        (
            matches!(options.start, Start::InPlace(_)),
            "the task starts in the job's own folder, and its changes there are real",
        ),
        (
            has_software && matches!(job.runtime, Runtime::Calls(_)),
            "the image or conda environment is not rebuilt: the call has the packages of this process",
        ),
    ];
    let others = others.into_iter().filter(|it| it.0).map(|it| it.1.to_owned());
    options
        .secrets
        .iter()
        .map(secret)
        .chain(job.resources.keys().map(resource))
        .chain(others)
        .collect()
}
