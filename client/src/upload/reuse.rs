//! Implements `--reuse`. A job's UUID is derived from its content and a counter, so an equal job
//! can be found by UUID.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use proto::description::{
    FullDescription, IN_START_FOLDER, InputSource, JobDescription, Options, Program, Runtime,
    Start, UMASK_VARIABLE,
};
use proto::digest::Digest;
use proto::ids::JobId;
use proto::status::{BlockKind, ErrorCode, JobState};

use super::{TOO_LONG, of_pointer};
use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::JobSummary;
use crate::logic::jobs::{JobSelector, Submission};

impl Client {
    /// Submits a job unless an equal one is done, running or queued. Returns the UUID, and the
    /// state of the equal job if there is one. A job with lost or cut results does not count.
    ///
    /// Jobs are equal if they have the same program, arguments, variables, secrets, inputs, tasks, outputs
    /// and awaited jobs.
    pub fn submit_once(
        &self,
        submission: &Submission,
    ) -> Result<(JobId, Option<JobSummary>), ClientError> {
        let content = Digest::of(BlockKind::Content, &self.content_of(submission)?).file_id();
        let mut counter = 0u64;
        loop {
            let text = format!("remuda: job {content}, number {counter}");
            let job = JobId(Digest::of(BlockKind::Content, text.as_bytes()).file_id().0);
            let error = match self.status(JobSelector::Id(job)) {
                Ok(known) if matches!(known.state, JobState::Failed | JobState::Cancelled) => None,
                Ok(_) if self.has_lost_results(job)? || self.has_cut_stdout(job)? => None,
                Ok(known) => return Ok((job, Some(known))),
                Err(error) if error.code() == Some(ErrorCode::NotFound) => {
                    match self.submit(Submission { job, ..submission.clone() }) {
                        Ok(_) => return Ok((job, None)),
                        // Another client submitted the job first.
                        Err(error) if error.code() == Some(ErrorCode::JobDiffers) => continue,
                        Err(error) => Some(error),
                    }
                }
                Err(error) => Some(error),
            };
            match error {
                Some(error) if error.code() != Some(ErrorCode::Forgotten) => return Err(error),
                _ => counter += 1,
            }
        }
    }

    fn content_of(&self, submission: &Submission) -> Result<Vec<u8>, ClientError> {
        let full = FullDescription::decode(&submission.description).map_err(|_| TOO_LONG)?;
        let (given, all) = (full.options(), self.whole_description(full.description)?);
        let JobDescription {
            runtime,
            mut environment,
            mut inputs,
            outputs,
            lines,
            array,
            retry,
            owner,
            ..
        } = all;
        let program = program_in_place(&runtime, &given.start);
        let program = program.as_ref().unwrap_or(&submission.program);
        environment.retain(|(name, _)| name != UMASK_VARIABLE);
        environment.sort();
        inputs.sort_by(|a, b| a.name.cmp(&b.name));
        for input in &mut inputs {
            if let InputSource::Name(name) = &input.source {
                input.source = of_pointer(self.name(name)?.pointer);
            }
        }
        let description = JobDescription {
            environment,
            inputs,
            outputs,
            lines,
            array,
            retry,
            // Another person has other values.
            owner: given.secret_names().next().map(|_| owner).unwrap_or_default(),
            ..JobDescription::new(runtime)
        };
        let mut options = Options::default();
        (options.columns, options.start, options.has_stdin) =
            (given.columns, given.start, given.has_stdin);
        (options.byte_variables, options.after, options.results) =
            (given.byte_variables, given.after, given.results);
        (options.secrets, options.has_access) = (given.secrets, given.has_access);
        (options.has_image, options.has_conda) = (given.has_image, given.has_conda);
        options.fills_outputs = given.fills_outputs;
        let encoded = FullDescription::new(description, &options).encode().map_err(|_| TOO_LONG)?;
        Ok([&submission.task_count.to_le_bytes()[..], &encoded, program].concat())
    }
}

/// Reads the program of a job that runs in a local folder. An earlier job may still have to make it.
fn program_in_place(runtime: &Runtime, start: &Start) -> Option<Vec<u8>> {
    let (Runtime::Command { program: Program::Path(path), .. }, Start::InPlace(folder)) =
        (runtime, start)
    else {
        return None;
    };
    let file = OsStr::from_bytes(path.strip_prefix(IN_START_FOLDER).unwrap_or(path));
    let file = Path::new(OsStr::from_bytes(folder)).join(file);
    (path.contains(&b'/') && file.is_file()).then(|| std::fs::read(file).ok()).flatten()
}
