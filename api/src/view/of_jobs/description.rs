//! The program of a job, and the resources that it requests.

use std::collections::BTreeMap;
use std::time::Duration;

use client::{Outline, WholeJob};
use node::text::quoted;
use proto::description::{
    ALL_CPUS, Array, CONDA_INPUT, IMAGE_INPUT, IN_START_FOLDER, InputSource, JobDescription,
    Labels, Options, Program, Runtime,
};
use proto::ids::JobId;
use proto::status::Cause;
use schemars::JsonSchema;
use serde::Serialize;

use super::jobs::JobStatus;
use crate::blocking::{Cluster, Job};
use crate::error::Result;
use crate::options::Settings;
use crate::rows::{has_file_columns, with_file_placeholder};
use crate::view::numbers::seconds;
use crate::view::text::short_line;

/// The most characters of a command that a view shows.
const SHOWN: usize = 1_000;

/// The program of a job and its requests. It leaves out the variables, which may be confidential.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Description {
    /// The command, or the kind of work in words; cut after 1,000 characters.
    pub command: String,
    /// True if the job is another person's. Only its resources and limits are given then.
    pub is_private: bool,
    /// True if the tasks are calls of a Python function.
    pub is_python: bool,
    /// The CPUs of each task, unless it takes a whole worker.
    pub cpus: Option<f64>,
    /// The memory limit of each task.
    pub memory_bytes: Option<u64>,
    /// The limit with which a task runs again after it has exceeded that one.
    pub second_memory_bytes: Option<u64>,
    /// The time limit of each attempt.
    #[serde(rename = "time_limit_seconds", serialize_with = "seconds")]
    #[schemars(with = "Option<f64>")]
    pub time_limit: Option<Duration>,
    /// The named resources of each task.
    pub resources: BTreeMap<String, u64>,
    /// The number of times that a failed task runs again.
    pub retries: u32,
    /// The plain options that differ from their defaults.
    pub options: Settings,
    /// The address of each input, by its name.
    pub inputs: BTreeMap<String, String>,
    /// The address of the container image.
    pub image: Option<String>,
    /// The address of the conda environment.
    pub conda: Option<String>,
    /// The numbers of the tasks, if the job runs a program for a whole array.
    #[serde(skip)]
    pub(crate) array: Option<Array>,
    /// True if the accounting of a task may cover only the last part of its work.
    #[serde(skip)]
    pub(crate) has_checkpoints: bool,
}

/// # The description
impl Job {
    /// Returns the job's program and requests. After retries, they are those of the newest.
    pub fn description(&self) -> Result<Description> {
        let client = self.client();
        let newest = self.whole()?.newest().id();
        let Outline { full, is_private, .. } = client.outline(newest)?;
        let options = full.options();
        if is_private {
            let outline = Description::of(&full.description, &options, &Labels::default());
            return Ok(Description { command: "(private)".to_owned(), is_private, ..outline });
        }
        let job = client.whole_description(full.description)?;
        Ok(Description::of(&job, &options, &client.labels(newest)?))
    }

    /// Returns the description that advice refers to. A limit is the highest that a task has reached,
    /// or else that of all parts. A request is missing if the parts differ in it.
    pub(crate) fn advised(&self, whole: &WholeJob, newest: &Description) -> Result<Description> {
        let mut parts = Vec::new();
        if whole.has_retries() {
            for part in whole.parts() {
                let full = self.client().outline(part.id())?.full;
                parts.push(Description::of(&full.description, &full.options(), &Labels::default()));
            }
        }
        let reached = |cause| {
            whole.outcomes(0..u64::MAX).filter(move |it| it.0.cause == cause).map(|it| &parts[it.1])
        };
        let memory = if parts.iter().all(|it| it.memory_bytes == newest.memory_bytes) {
            newest.memory_bytes
        } else {
            None
        };
        Ok(Description {
            memory_bytes: reached(Cause::MemoryLimit)
                .filter_map(|it| it.second_memory_bytes.or(it.memory_bytes))
                .max()
                .or(memory),
            time_limit: reached(Cause::TimeLimit)
                .filter_map(|it| it.time_limit)
                .max()
                .or(newest.time_limit),
            cpus: if parts.iter().all(|it| it.cpus == newest.cpus) { newest.cpus } else { None },
            ..newest.clone()
        })
    }
}

impl Cluster {
    /// Sets the commands of some jobs. It asks the masters for each, and needs no storage.
    #[doc(hidden)]
    pub fn add_commands(&self, jobs: &mut [JobStatus]) -> Result<()> {
        for status in jobs {
            let job = JobId(status.retries.last().unwrap_or(&status.job).as_u128());
            let client = self.client();
            let read = client
                .describe_fully(job)
                .and_then(|(full, _)| Ok(command_of(&full.description, &client.labels(job)?)));
            status.command = match read {
                // It was forgotten meanwhile, or the masters keep its description from this client.
                Err(error)
                    if error.code().is_some()
                        || matches!(error, client::ClientError::OtherAnswer) =>
                {
                    None
                }
                read => Some(read?),
            };
        }
        Ok(())
    }
}

/// Returns words as they are typed. A placeholder needs no quotes.
#[must_use]
pub fn command_line(words: &[Vec<u8>]) -> String {
    let typed = |word: &Vec<u8>| match String::from_utf8_lossy(word) {
        word if !quoted(&word.replace(['{', '}'], "x")).starts_with('\'') => word.into_owned(),
        word => quoted(&word),
    };
    Vec::from_iter(words.iter().map(typed)).join(" ")
}

fn command_of(job: &JobDescription, labels: &Labels) -> String {
    let has_label = !labels.program.is_empty();
    let mut command = match &job.runtime {
        // `remuda run` gives its whole command as the label.
        Runtime::Command { program: Program::Path(_), .. } | Runtime::Stored { .. }
            if has_label =>
        {
            labels.program.clone()
        }
        Runtime::Command { program, arguments } => {
            let program = match program {
                Program::Path(path) => match path.strip_prefix(IN_START_FOLDER) {
                    Some(inside) => command_line(&[[b"./", inside].concat()]),
                    None => command_line(std::slice::from_ref(path)),
                },
                _ if has_label => quoted(&labels.program),
                Program::File(_) => "(uploaded program)".to_owned(),
                Program::Inline => "(script)".to_owned(),
            };
            format!("{program} {}", command_line(arguments)).trim_end().to_owned()
        }
        Runtime::Calls(calls) => format!("(calls in Python {})", calls.version),
        Runtime::Stored { .. } => "(too long for a list)".to_owned(),
        _ => "(no program)".to_owned(),
    };
    if has_file_columns(&labels.header) {
        command = with_file_placeholder(&command);
    }
    short_line(command.as_bytes(), SHOWN)
}

impl Description {
    pub(crate) fn of(job: &JobDescription, options: &Options, labels: &Labels) -> Description {
        let mut inputs = inputs(job, options);
        let mut software = |name| options.is_software(name).then(|| inputs.remove(name)).flatten();
        let image = software(IMAGE_INPUT);
        let conda = software(CONDA_INPUT);
        Description {
            options: Settings::of(job, options),
            inputs,
            image,
            conda,
            command: command_of(job, labels),
            is_private: false,
            is_python: matches!(job.runtime, Runtime::Calls(_)),
            cpus: (job.cpu_milli != ALL_CPUS).then(|| f64::from(job.cpu_milli) / 1_000.0),
            memory_bytes: Some(job.memory_bytes).filter(|it| *it > 0),
            second_memory_bytes: Some(options.second_memory_bytes).filter(|it| *it > 0),
            time_limit: job.time_limit.map(|it| it.to_std()),
            resources: job.resources.clone(),
            has_checkpoints: options.checkpoint.is_some(),
            retries: job.retries,
            array: if matches!(job.runtime, Runtime::Command { .. })
                && job.lines.is_none()
                && job.retry.is_none()
            {
                Some(job.array)
            } else {
                None
            },
        }
    }
}

fn inputs(job: &JobDescription, options: &Options) -> BTreeMap<String, String> {
    let address =
        |root: String, path: &str| if path.is_empty() { root } else { format!("{root}/{path}") };
    let files = job.inputs.iter().map(|it| {
        let root = match &it.source {
            InputSource::Name(name) => format!("name:{name}"),
            InputSource::File { file, .. } | InputSource::Tree { tree: file, .. } => {
                format!("file:{file}")
            }
        };
        (it.name.clone(), address(root, &it.entry))
    });
    let results = options.results.iter();
    files
        .chain(results.map(|it| (it.name.clone(), address(format!("job:{}", it.job), &it.path))))
        .collect()
}
