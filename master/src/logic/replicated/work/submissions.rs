//! Validates `job_submit` records and resolves the names in them.
//!
//! Pure, and part of `apply`. An input that is given by name is resolved when the entry is applied,
//! so every master finds the same file. Balancers and workers never see names.

use std::sync::Arc;

use proto::description::{
    FullDescription, Input, InputSource, JobDescription, Options, Program, Runtime,
};
use proto::ids::{FileId, JobId};
use proto::messages::job::JobSubmit;
use proto::name::Pointer;
use proto::record::{Record, RecordError, Records, encode};
use proto::status::ErrorCode;
use proto::wire::{WireUuid, bytes_of, items_of};
use proto::{limits, name};

use crate::logic::replicated::applying::commands::Digest;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::coordination::keyspace::Keyspace;

/// Computes the digest of a `job_submit` record whose stamps are cleared. Equal submissions have
/// equal digests.
#[must_use]
pub fn digest(record: &[u8]) -> Digest {
    *blake3::hash(record).as_bytes()
}

/// Returns a `job_submit`, and its record without the fields that vary with the client or the time, so
/// that equal submissions have equal bytes.
pub(crate) fn canonical(record: &Record<'_>) -> Result<(JobSubmit, Vec<u8>), RecordError> {
    let (submit, parts) = record.open::<JobSubmit, 3>()?;
    let JobSubmit { job_uuid, task_count, program_kind, .. } = submit;
    let cleared = JobSubmit { job_uuid, task_count, program_kind, ..JobSubmit::default() };
    Ok((submit, encode(&cleared, &parts)))
}

/// A validated `job_submit` record.
#[derive(Clone, Debug)]
pub struct Submission<'a> {
    record: &'a [u8],
    submit: JobSubmit,
    program: &'a [u8],
    input_files: &'a [u8],
    full: FullDescription,
    /// True if `full` differs from the description in `record`.
    is_changed: bool,
}

/// A submission whose names are resolved.
#[derive(Clone, Debug)]
pub struct Resolved {
    /// The `job_submit` record, with its stamps cleared.
    pub record: Arc<[u8]>,
    /// The number of tasks.
    pub task_count: u64,
    /// The decoded description from the record.
    pub description: JobDescription,
}

fn invalid(text: String) -> Output {
    Output::refused(ErrorCode::Invalid, text)
}

fn too_large(text: String) -> Output {
    Output::refused(ErrorCode::TooLarge, text)
}

impl<'a> Submission<'a> {
    /// Validates a `job_submit` record when the request arrives, with the limits for new jobs.
    ///
    /// # Errors
    /// Returns the refusal to send to the client.
    pub fn check_new(record: &'a [u8]) -> Result<Submission<'a>, Output> {
        Submission::check_new_in(record, proto::FORMAT)
    }

    /// Works like [`Submission::check_new`] in the release with this data format.
    pub(crate) fn check_new_in(record: &'a [u8], format: u32) -> Result<Submission<'a>, Output> {
        let submission = Submission::check_in(record, format)?;
        submission.full.description.check_replicas().map_err(|error| invalid(error.to_string()))?;
        Ok(submission)
    }

    /// Validates a `job_submit` record by the rules of `apply`, which never change.
    ///
    /// # Errors
    /// Returns the refusal to send to the client.
    pub fn check(record: &'a [u8]) -> Result<Submission<'a>, Output> {
        Submission::check_in(record, proto::FORMAT)
    }

    fn check_in(record: &'a [u8], format: u32) -> Result<Submission<'a>, Output> {
        let malformed = |text: String| Output::refused(ErrorCode::Malformed, text);
        let mut records = Records::of(record);
        let parsed = match (records.next(), records.next()) {
            (Some(Ok(parsed)), None) => parsed,
            (Some(Err(error)), _) => return Err(malformed(error.to_string())),
            _ => return Err(malformed("one job_submit record is expected".into())),
        };
        let opened = parsed.open::<JobSubmit, 3>();
        let (submit, [program, input_files, description]) =
            opened.map_err(|error| malformed(error.to_string()))?;
        if record.len() > limits::JOB_RECORD_BYTES {
            return Err(too_large(format!(
                "the job's record has {} bytes, the limit is {}: \
                 store the program or the description as a file",
                record.len(),
                limits::JOB_RECORD_BYTES
            )));
        }
        let task_count = submit.task_count;
        if task_count == 0 || task_count > limits::TASKS_PER_JOB {
            return Err(invalid(format!(
                "a job has 1 to {} tasks, not {task_count}",
                limits::TASKS_PER_JOB
            )));
        }
        if input_files.len() / size_of::<WireUuid>() > limits::INPUTS_PER_JOB {
            return Err(too_large(format!(
                "a job has at most {} inputs: put them into a tree",
                limits::INPUTS_PER_JOB
            )));
        }
        let full =
            FullDescription::decode(description).map_err(|error| invalid(error.to_string()))?;
        full.check_format(format)
            .and_then(|()| full.validate())
            .map_err(|error| invalid(error.to_string()))?;
        let description = &full.description;
        if matches!(description.runtime, Runtime::Merge { .. } | Runtime::LiveSet { .. }) {
            return Err(invalid("only the masters' own jobs fold segments and mark blocks".into()));
        }
        let is_stored = matches!(description.runtime, Runtime::Stored { .. });
        if !is_stored && let Some(retry) = description.retry.as_ref() {
            let retried: u64 = retry.tasks.iter().map(|range| range.end - range.start).sum();
            if retried != task_count {
                return Err(invalid(format!(
                    "the job has {task_count} tasks and names {retried} to try again"
                )));
            }
        }
        let is_inline =
            matches!(&description.runtime, Runtime::Command { program: Program::Inline, .. });
        if is_inline && program.is_empty() {
            return Err(invalid("the job has no program: send a script or name one".into()));
        }
        let submission =
            Submission { record, submit, program, input_files, full, is_changed: false };
        submission.check_input_files()?;
        Ok(submission)
    }

    /// Returns the data format that every master must support before this submission is proposed.
    #[must_use]
    pub fn format(&self) -> u32 {
        let is_calls = matches!(self.full.description.runtime, Runtime::Calls(_));
        self.full.settings.format().max(if is_calls { 2 } else { 0 })
    }

    /// Returns the job's options.
    #[must_use]
    pub fn options(&self) -> Options {
        self.full.options()
    }

    /// Returns the original job, if this one is a retry.
    pub(crate) fn retried(&self) -> Option<JobId> {
        self.full.description.retry.as_ref().map(|it| it.job).filter(|it| !it.is_nil())
    }

    /// Sets the owner, if one is given, and the system user. The client's values do not count.
    pub(crate) fn assign(&mut self, owner: Option<&str>, system_user: &str) {
        let mut options = self.options();
        if options.system_user != system_user {
            system_user.clone_into(&mut options.system_user);
            (self.full.settings, self.is_changed) = ((&options).into(), true);
        }
        if let Some(owner) = owner.filter(|owner| *owner != self.full.description.owner) {
            (self.full.description.owner, self.is_changed) = (owner.to_owned(), true);
        }
    }

    /// Returns the names that the job's inputs have to be resolved from.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.full.description.inputs.iter().filter_map(|input| match &input.source {
            InputSource::Name(name) => Some(name.as_str()),
            InputSource::File { .. } | InputSource::Tree { .. } => None,
        })
    }

    fn has_names(&self) -> bool {
        self.names().next().is_some()
    }

    /// Checks that a job with named inputs lists one file per input. `resolve` replaces the nil
    /// placeholder of each name.
    fn check_input_files(&self) -> Result<(), Output> {
        let listed = self.input_files.len() / size_of::<WireUuid>();
        let inputs = self.full.description.inputs.len();
        if self.has_names() && listed != inputs {
            return Err(invalid(format!(
                "the job lists {listed} input files for {inputs} inputs: list one for each input, \
                 nil where it is given by name"
            )));
        }
        Ok(())
    }

    /// Replaces every name with its current target.
    ///
    /// # Errors
    /// Returns the refusal to send to the client if a name does not exist or the resolved record is
    /// too long.
    pub fn resolve(self, names: &Keyspace) -> Result<Resolved, Output> {
        let task_count = self.submit.task_count;
        if !self.has_names() && !self.is_changed {
            let record = self.record;
            let description = self.full.description;
            return Ok(Resolved { record: record.into(), task_count, description });
        }
        let Submission { submit, program, input_files, mut full, .. } = self;
        let files = items_of::<WireUuid>(input_files).unwrap_or_default();
        let mut files: Vec<WireUuid> = files.to_vec();
        for (input, file) in full.description.inputs.iter_mut().zip(&mut files) {
            if let Some((source, found)) = follow(input, names)? {
                input.source = source;
                *file = found.to_wire();
            }
        }
        let too_long = |what: &str, length: usize, limit: usize| {
            too_large(format!(
                "the job's {what} has {length} bytes once its names are resolved, the limit is \
                 {limit}: put the inputs into a folder and name that"
            ))
        };
        let encoded = full.encode().map_err(|error| invalid(error.to_string()))?;
        if encoded.len() > limits::DESCRIPTION_BYTES {
            return Err(too_long("description", encoded.len(), limits::DESCRIPTION_BYTES));
        }
        let submit = JobSubmit {
            job_uuid: submit.job_uuid,
            task_count,
            program_kind: submit.program_kind,
            ..JobSubmit::default()
        };
        let record = encode(&submit, &[program, bytes_of(&files), &encoded]);
        if record.len() > limits::JOB_RECORD_BYTES {
            return Err(too_long("record", record.len(), limits::JOB_RECORD_BYTES));
        }
        Ok(Resolved { record: record.into(), task_count, description: full.description })
    }
}

/// Resolves an input that is given by name. Returns `None` for any other input.
fn follow(input: &Input, names: &Keyspace) -> Result<Option<(InputSource, FileId)>, Output> {
    let InputSource::Name(name) = &input.source else { return Ok(None) };
    let key = name::key(name).map_err(|error| invalid(error.to_string()))?;
    let Some(value) = names.get(&key) else {
        return Err(Output::refused(
            ErrorCode::NotFound,
            format!(
                "there is no name {name:?}, which is to be the input {:?}: set it with \
                 `remuda put PATH {name}`, or see with `remuda ls` which names there are",
                input.name
            ),
        ));
    };
    let Pointer { is_tree, file, length } = Pointer::decode(&value.bytes)
        .map_err(|error| invalid(format!("the name {name:?}: {error}")))?;
    let source = if is_tree {
        InputSource::Tree { tree: file, length }
    } else if !input.entry.is_empty() {
        return Err(invalid(format!(
            "the name {name:?} is a file, and the tasks are to see {:?} of a folder as the input {:?}",
            input.entry, input.name
        )));
    } else {
        InputSource::File { file, length, is_executable: false }
    };
    Ok(Some((source, file)))
}
