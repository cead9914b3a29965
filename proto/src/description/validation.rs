//! Checks that a description is feasible, safe and within the limits.
//!
//! Each problem is reported as one sentence that a user can act on.

use std::collections::BTreeSet;
use std::fmt;

use crate::description::{
    CONDA_INPUT, Calls, FullDescription, IMAGE_INPUT, Input, InputSource, JobDescription, Lines,
    Options, Program, Runtime, Start,
};
use crate::ids::{FileId, TaskIndex};
use crate::sentence;
use crate::sentence::Sentence;
use crate::time::Duration;
use crate::{limits, secret};

/// The maximum number of arguments, variables, output patterns or resources. An estimate, far above
/// any real use.
const LIST_MAX: usize = 4096;

/// The maximum length of an environment variable or argument in a stored job. The limit for new
/// jobs is one byte less; see [`JobDescription::check_startable`].
const TEXT_BYTES_MAX: usize = 128 << 10;

/// Longest path of an input or an output pattern.
const PATH_BYTES_MAX: usize = 4095;

/// The maximum number of replicas in a stored job. See [`JobDescription::check_replicas`] for new
/// jobs.
const REPLICAS_MAX: u8 = 9;

/// Why a description cannot be accepted, as a sentence for its author.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid(Sentence, Option<String>);

impl Invalid {
    /// Creates an error with a hint on how to fix it.
    #[must_use]
    pub fn new(text: String, hint: impl Into<String>) -> Invalid {
        Invalid(text.into(), Some(hint.into()))
    }

    fn without_hint(text: impl Into<Sentence>) -> Invalid {
        Invalid(text.into(), None)
    }

    /// Returns what is wrong.
    #[must_use]
    pub fn sentence(&self) -> &Sentence {
        &self.0
    }

    /// Returns a hint on how to fix the problem, if the message does not include one.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        self.1.as_deref()
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Invalid {}

/// Returns an [`Invalid`] error with the formatted message unless the condition holds.
macro_rules! demand {
    ($condition:expr, [$($option:ident),+], $($sentence:tt)+) => {
        if !$condition {
            return Err(Invalid::without_hint(sentence!([$($option),+], $($sentence)+)));
        }
    };
    ($condition:expr, $($sentence:tt)+) => {
        if !$condition {
            return Err(Invalid::without_hint(format!($($sentence)+)));
        }
    };
}

fn unknown_setting(number: u16) -> Invalid {
    Invalid::without_hint(format!(
        "the job has setting {number}, which this version of Remuda does not know: upgrade the cluster"
    ))
}

impl FullDescription {
    /// Refuses the settings that came after a data format, as the release with that format does.
    pub fn check_format(&self, format: u32) -> Result<(), Invalid> {
        let later = self.settings.clone().since_format(format + 1);
        later.first().map_or(Ok(()), |number| Err(unknown_setting(number)))
    }

    /// Checks that this version knows every setting and that the description is valid.
    pub fn validate(&self) -> Result<(), Invalid> {
        self.settings.unknown().map_or(Ok(()), |number| Err(unknown_setting(number)))?;
        let options = self.settings.options();
        let options =
            options.ok_or_else(|| Invalid::without_hint("a setting of the job is damaged"))?;
        self.description.validate()?;
        options.validate(&self.description)
    }
}

impl Options {
    /// Checks the options of a description, or of the stored file that holds the rest of it.
    pub fn validate(&self, description: &JobDescription) -> Result<(), Invalid> {
        demand!(
            self.planned_jobs.len() <= limits::PLANNED_JOBS,
            "a flow has at most {} steps that wait for others",
            limits::PLANNED_JOBS
        );
        let count = self.after.len().max(self.results.len()).max(self.read_jobs.len());
        demand!(
            count <= limits::AWAITED_JOBS,
            "a job can wait for at most {} jobs, not {count}: put a job in between",
            limits::AWAITED_JOBS
        );
        for (name, most) in &self.at_most {
            demand!(*most > 0, [at_most, hold], "{at_most} 0 would let no task run: use {hold}");
            demand!(
                name.is_empty() || is_resource_name(name),
                "{name:?} is not a valid name for a limit: use letters, digits and - _ . /"
            );
        }
        let names = self.at_most.iter().map(|(name, _)| name).collect::<BTreeSet<_>>();
        demand!(names.len() == self.at_most.len(), [at_most], "{at_most} sets one limit twice");
        demand!(
            self.second_memory_bytes == 0
                || (1..self.second_memory_bytes).contains(&description.memory_bytes),
            [mem],
            "the second size of {mem} must be above the first, as in 4G,32G"
        );
        if let Some(path) = &self.sent_folder {
            let is_inside = !path.starts_with(b"/")
                && path.split(|byte| *byte == b'/').all(|part| part != b"..");
            demand!(
                is_inside && self.start == Start::Workdir && !description.writable_inputs,
                "tasks must start inside the mirrored folder"
            );
            demand!(
                self.checkpoint.is_none(),
                [checkpoint],
                "{checkpoint} needs a job of `remuda submit`"
            );
        }
        if let Some(plan) = &self.mirror {
            demand!(
                plan.is_valid()
                    && self.start == Start::Scratch
                    && self.checkpoint.is_none()
                    && self.step_plan_of_format_5.is_none()
                    && self.step_plan.is_none(),
                "the job's mirror does not fit its other settings"
            );
        }
        if self.checkpoint.is_some() {
            demand!(
                !matches!(self.start, Start::InPlace(_)),
                [checkpoint, in_place, workdir],
                "{checkpoint} cannot save the folder of {in_place}, which tasks share: use {workdir}"
            );
            demand!(
                !description.writable_inputs,
                [checkpoint, writable_inputs],
                "{checkpoint} does not save {writable_inputs}: copy them into the working folder"
            );
        }
        demand!(
            self.batch_size == 0 || self.duplicate_after == 0 && self.checkpoint.is_none(),
            [duplicate_after, checkpoint],
            "{duplicate_after} and {checkpoint} are for single tasks, and not for batches"
        );
        demand!(
            !self.autosaves || self.checkpoint.is_some_and(|interval| interval.as_micros() > 0),
            [autosave, checkpoint],
            "{autosave} needs an interval, such as {checkpoint} 10m"
        );
        demand!(
            !self.is_preemptible || self.batch_size == 0,
            [preemptible],
            "{preemptible} is for single tasks, and not for batches"
        );
        demand!(
            self.retry_delay.is_none() || description.retries > 0,
            [retry_delay, retries],
            "{retry_delay} needs {retries}"
        );
        if self.duplicate_after > 0 {
            demand!(
                self.duplicate_after > 1,
                [duplicate_after],
                "{duplicate_after} 1 would run half of all tasks twice"
            );
            demand!(
                self.at_most.is_empty(),
                [duplicate_after, at_most],
                "{duplicate_after} starts more tasks than {at_most} allows: leave one of them out"
            );
            demand!(
                !matches!(self.start, Start::InPlace(_)),
                [duplicate_after, in_place, workdir],
                "with {duplicate_after}, two attempts would write into the folder of {in_place}: use {workdir}"
            );
        }
        demand!(
            self.secrets.len() <= secret::PER_JOB,
            "a job has at most {} secrets",
            secret::PER_JOB
        );
        let is_calls = matches!(description.runtime, Runtime::Calls(_));
        demand!(
            !is_calls || description.inputs.iter().all(|it| self.is_software(&it.name)),
            "calls take files as arguments, and have no inputs"
        );
        for name in &self.secrets {
            secret::check_name(name).map_err(Invalid::without_hint)?;
            demand!(
                self.is_transfer || !name.contains("://"),
                "the secret {name} is for transfers, which find it themselves: leave it out"
            );
            let variables = description.environment.iter().map(|it| &it.0);
            let mut variables = variables.chain(self.byte_variables.iter().map(|it| &it.0));
            demand!(
                variables.all(|it| it != name),
                "{name} is a secret and also a variable of the job: leave the variable out"
            );
        }
        if let Start::InPlace(path) = &self.start {
            demand!(
                path.starts_with(b"/") && !path.contains(&0),
                [in_place],
                "the folder of {in_place} is not an absolute path"
            );
        }
        demand!(
            self.after_each.iter().all(|job| self.after.iter().any(|it| it.job == *job)),
            "the tasks wait for those of a job for which the job itself does not wait"
        );
        for (name, value) in &self.byte_variables {
            demand!(!value.contains(&0), "the environment variable {name:.80} contains NUL");
        }
        // Byte variables and result inputs must pass the same checks as ordinary variables and
        // inputs.
        let mut whole = JobDescription::new(Runtime::Noop(Default::default()));
        let variables = self.byte_variables.iter().map(|(name, _)| (name.clone(), String::new()));
        whole.environment = variables.collect();
        whole.validate_environment()?;
        if !self.results.is_empty() {
            whole.inputs = description.inputs.clone();
            whole.inputs.extend(self.results.iter().map(|input| Input {
                name: input.name.clone(),
                source: InputSource::Tree { tree: FileId(1), length: 0 },
                entry: input.path.clone(),
            }));
        }
        whole.validate_inputs()
    }
}

impl JobDescription {
    /// Checks that the description is valid. The client, the masters and the worker each call this.
    ///
    /// # Errors
    /// [`Invalid`] with the first problem found.
    pub fn validate(&self) -> Result<(), Invalid> {
        demand!(
            self.name.len() <= limits::NAME_BYTES && !self.name.contains(char::is_control),
            "the job's name is longer than {} bytes or contains control characters",
            limits::NAME_BYTES
        );
        demand!(
            self.owner.len() <= limits::NAME_BYTES && !self.owner.contains(char::is_control),
            "the job's owner is longer than {} bytes or contains control characters",
            limits::NAME_BYTES
        );
        self.validate_runtime()?;
        self.validate_environment()?;
        self.validate_inputs()?;
        self.validate_outputs()?;
        self.validate_resources()?;
        demand!(self.array.step != 0, "the step of an array must be at least 1");
        if let Some(Lines { text_length, .. }) = self.lines {
            demand!(
                text_length <= limits::FILE_BYTES,
                [each_line],
                "the file of {each_line} is longer than a file may be"
            );
        }
        if let Some(retry) = &self.retry {
            let mut end = 0;
            for range in &retry.tasks {
                demand!(
                    range.start >= end
                        && range.start < range.end
                        && range.end <= limits::TASKS_PER_JOB,
                    "the tasks to try again are not in ascending order, or no tasks of a job"
                );
                end = range.end;
            }
        }
        demand!(
            self.replica_count <= REPLICAS_MAX,
            "{} replicas are more than {REPLICAS_MAX}",
            self.replica_count
        );
        Ok(())
    }

    /// Checks that storage can keep the number of replicas that a new job asks for.
    pub fn check_replicas(&self) -> Result<(), Invalid> {
        let count = self.replica_count;
        let most = limits::REPLICAS;
        demand!(usize::from(count) <= most, "{count} replicas are more than {most}");
        Ok(())
    }

    /// Checks that Linux can start every task of a new job.
    ///
    /// If the job has lines, `longest_line` is the 1-based number and the length in bytes of the
    /// longest one. This check is separate from [`JobDescription::validate`], which stored jobs
    /// must continue to pass.
    pub fn check_startable(
        &self,
        task_count: u64,
        longest_line: Option<(u64, usize)>,
    ) -> Result<(), Invalid> {
        const MOST: usize = limits::ARGUMENT_BYTES;
        let Runtime::Command { arguments, .. } = &self.runtime else { return Ok(()) };
        let digits = |task| self.array.number(TaskIndex(task)).to_string().len();
        let index_bytes =
            digits(longest_line.map_or(task_count, |(line, _)| line).saturating_sub(1));
        for (number, argument) in (1..).zip(arguments) {
            let count =
                |place: &[u8]| argument.windows(place.len()).filter(|it| *it == place).count();
            let indexes = count(b"{index}");
            let lines = count(b"{line}");
            let mut bytes = argument.len() - indexes * "{index}".len() + indexes * index_bytes;
            let mut with = String::new();
            if lines > 0
                && let Some((line, line_bytes)) = longest_line
            {
                bytes = (bytes - lines * "{line}".len())
                    .saturating_add(lines.saturating_mul(line_bytes));
                with = format!(" with line {line} filled in");
            }
            demand!(
                bytes <= MOST,
                [input],
                "argument {number} has {bytes} bytes{with}, and Linux takes {MOST}: pass it as a \
                 file with {input}"
            );
        }
        for (name, value) in &self.environment {
            demand!(
                name.len() + "=".len() + value.len() <= MOST,
                [input],
                "the environment variable {name:.80} is longer than the {MOST} bytes that Linux \
                 takes: pass it as a file with {input}"
            );
        }
        Ok(())
    }

    fn validate_runtime(&self) -> Result<(), Invalid> {
        let (program, arguments) = match &self.runtime {
            Runtime::Command { program, arguments } => (program, arguments),
            Runtime::Noop(noop) => {
                demand!(
                    noop.shortest <= noop.longest,
                    "the shortest noop task takes longer than the longest"
                );
                demand!(
                    noop.failed_per_million <= 1_000_000,
                    "of a million noop tasks more than a million are to fail"
                );
                demand!(
                    noop.output_bytes as usize <= limits::PACKED_OUTPUT_BYTES,
                    "a noop task prints at most {} bytes",
                    limits::PACKED_OUTPUT_BYTES
                );
                return Ok(());
            }
            Runtime::Stored { file, length } => {
                demand!(!file.is_nil(), "the file of the job's description is not named");
                demand!(
                    *length <= limits::DESCRIPTION_FILE_BYTES as u64,
                    "the job's description has {length} bytes, more than {}",
                    limits::DESCRIPTION_FILE_BYTES
                );
                return Ok(());
            }
            Runtime::Merge { .. } | Runtime::LiveSet { .. } => return Ok(()),
            Runtime::Calls(calls) => return self.validate_calls(calls),
        };
        match program {
            Program::Path(path) => {
                demand!(!path.is_empty(), "the program is empty");
                demand!(
                    path.len() <= PATH_BYTES_MAX && !path.contains(&0),
                    "the program's path is longer than {PATH_BYTES_MAX} bytes or contains NUL"
                );
                demand!(
                    path.starts_with(b"/") || !path.contains(&b'/'),
                    "the program {:?} is neither an absolute path of the worker nor a name; \
                     a program of your own is uploaded",
                    String::from_utf8_lossy(path)
                );
            }
            Program::File(file) => demand!(!file.is_nil(), "the program's file is not named"),
            Program::Inline => {}
        }
        demand!(
            arguments.len() <= LIST_MAX,
            "{} arguments are more than {LIST_MAX}",
            arguments.len()
        );
        for (at, argument) in arguments.iter().enumerate() {
            demand!(
                argument.len() <= TEXT_BYTES_MAX && !argument.contains(&0),
                "argument {} is longer than {TEXT_BYTES_MAX} bytes or contains NUL",
                at + 1
            );
        }
        Ok(())
    }

    fn validate_calls(&self, calls: &Calls) -> Result<(), Invalid> {
        let is_version = |it: char| it.is_ascii_digit() || it == '.';
        demand!(
            (1..=16).contains(&calls.version.len()) && calls.version.chars().all(is_version),
            "{:.20?} is not a version such as 3.11",
            calls.version
        );
        for path in [&calls.language, &calls.interpreter, &calls.client_interpreter] {
            demand!(
                path.len() <= PATH_BYTES_MAX && !path.contains('\0'),
                "the interpreter's path is longer than {PATH_BYTES_MAX} bytes or contains NUL"
            );
        }
        demand!(
            calls.interpreter.starts_with('/') || !calls.interpreter.contains('/'),
            "the interpreter {:?} must be a name or an absolute path on the workers",
            calls.interpreter
        );
        demand!(calls.code.iter().all(|it| it.is_tree), "the code of calls must be folders");
        let mut pointers = calls.code.iter().chain(&calls.files);
        demand!(
            calls.code.len() + calls.files.len() <= limits::INPUTS_PER_JOB
                && pointers.all(|it| !it.file.is_nil() && it.length <= limits::FILE_BYTES),
            "calls name at most {} files, and each must be a stored one",
            limits::INPUTS_PER_JOB
        );
        demand!(
            self.inputs.iter().all(|it| [IMAGE_INPUT, CONDA_INPUT].contains(&&*it.name))
                && self.outputs.is_empty(),
            "calls take files as arguments, and have neither inputs nor output patterns"
        );
        Ok(())
    }

    fn validate_environment(&self) -> Result<(), Invalid> {
        let count = self.environment.len();
        demand!(count <= LIST_MAX, "{count} environment variables are more than {LIST_MAX}");
        for (name, value) in &self.environment {
            demand!(
                !name.is_empty() && !name.contains(['=', '\0']),
                "{name:?} is no name for an environment variable"
            );
            demand!(
                !name.starts_with("REMUDA_"),
                "the environment variable {name} is Remuda's own: another name is needed"
            );
            demand!(
                name.len() + value.len() < TEXT_BYTES_MAX && !value.contains('\0'),
                "the environment variable {name:.80} is longer than {TEXT_BYTES_MAX} bytes or \
                 contains NUL"
            );
        }
        Ok(())
    }

    fn validate_inputs(&self) -> Result<(), Invalid> {
        let count = self.inputs.len();
        demand!(
            count <= limits::INPUTS_PER_JOB,
            "{count} inputs are more than {}: put them into a folder and name that",
            limits::INPUTS_PER_JOB
        );
        let count = self.registers.len();
        demand!(
            count <= limits::REGISTERS_PER_JOB,
            "{count} registers are more than {}: name those that are used most",
            limits::REGISTERS_PER_JOB
        );
        let mut names = BTreeSet::new();
        for input in &self.inputs {
            let name = &input.name;
            demand!(
                is_inside(name),
                "the input name {name:?} must be a path inside the inputs: without `..`, `.`, \
                 empty parts, and with parts up to {} bytes",
                limits::NAME_BYTES
            );
            demand!(names.insert(name.as_str()), "two inputs are named {name:?}");
            demand!(
                input.entry.is_empty() || is_inside(&input.entry),
                "{:?} must be a path inside the folder that is the input {name:?}: without `..`, `.` \
                 and empty parts",
                input.entry
            );
            demand!(
                input.entry.is_empty() || !matches!(input.source, InputSource::File { .. }),
                "the input {name:?} is a file, and only a folder has {:?} for its tasks",
                input.entry
            );
            let (file, length) = match &input.source {
                InputSource::File { file, length, .. } => (file, *length),
                InputSource::Tree { tree, length } => (tree, *length),
                InputSource::Name(pointer) => {
                    demand!(
                        (1..=limits::NAME_BYTES).contains(&pointer.len())
                            && !pointer.contains(char::is_control),
                        "{pointer:?} is no name of a file or tree"
                    );
                    continue;
                }
            };
            demand!(!file.is_nil(), "the input {name:?} names no file");
            demand!(
                length <= limits::FILE_BYTES,
                "the input {name:?} is longer than a file may be"
            );
        }
        for name in &names {
            let parents = name.match_indices('/').map(|(at, _)| &name[..at]);
            for parent in parents {
                demand!(
                    !names.contains(parent),
                    "the input {name:?} would lie inside the input {parent:?}"
                );
            }
        }
        Ok(())
    }

    fn validate_outputs(&self) -> Result<(), Invalid> {
        let count = self.outputs.len();
        demand!(count <= LIST_MAX, "{count} output patterns are more than {LIST_MAX}");
        for pattern in &self.outputs {
            demand!(
                is_inside(pattern),
                "the output pattern {pattern:?} must be a path inside the scratch folder: without \
                 `..`, `.` and empty parts"
            );
        }
        Ok(())
    }

    fn validate_resources(&self) -> Result<(), Invalid> {
        demand!(self.cpu_milli > 0, "a task must take at least a thousandth of a CPU");
        let count = self.resources.len();
        demand!(count <= LIST_MAX, "{count} named resources are more than {LIST_MAX}");
        for name in self.resources.keys() {
            demand!(
                is_resource_name(name),
                "{name:?} is no name for a resource: it takes letters, digits, and any of - _ . /"
            );
        }
        demand!(
            self.time_limit != Some(Duration::ZERO),
            "a time limit of 0 leaves no time for the task"
        );
        Ok(())
    }
}

/// Returns true if `name` is a valid resource name.
#[must_use]
pub fn is_resource_name(name: &str) -> bool {
    (1..=limits::NAME_BYTES).contains(&name.len())
        && name.chars().all(|it| it.is_alphanumeric() || "-_./".contains(it))
}

/// Returns true if `path` is a valid relative path that cannot escape its base folder.
fn is_inside(path: &str) -> bool {
    path.len() <= PATH_BYTES_MAX
        && !path.contains('\0')
        && path.split('/').all(|part| {
            (1..=limits::NAME_BYTES).contains(&part.len()) && part != "." && part != ".."
        })
}
