//! Implements `--reuse`. A job's UUID is derived from its content and a counter, so an equal job
//! can be found by UUID.

use proto::description::{
    FOR_GET_VARIABLE, FullDescription, InputSource, JobDescription, Options, Start, UMASK_VARIABLE,
};
use proto::digest::Digest;
use proto::ids::JobId;
use proto::segment::CHANGED_PROGRAM;
use proto::status::{BlockKind, ErrorCode, JobState};

use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::JobSummary;
use crate::logic::jobs::Submission;
use crate::logic::whole::{Lineage, Part, end_or_now};
use crate::upload::{TOO_LONG, of_pointer};
use crate::whole::program_in_place;

impl Client {
    /// Submits a job unless an equal one is done, running or queued. Returns the UUID, and the
    /// state of the equal job if there is one. It counts with its retries, and takes the new name.
    ///
    /// Jobs are equal if they have the same program, arguments, variables, secrets, inputs, tasks, outputs
    /// and awaited jobs. A later run without reuse ends the results of an equal job.
    pub fn submit_once(
        &self,
        submission: &Submission,
    ) -> Result<(JobId, Option<JobSummary>), ClientError> {
        self.submit_once_with(submission, &mut Vec::new())
    }

    /// Works like [`Client::submit_once`]. Adds to `notes` why it has not taken an equal job.
    pub fn submit_once_with(
        &self,
        submission: &Submission,
        notes: &mut Vec<String>,
    ) -> Result<(JobId, Option<JobSummary>), ClientError> {
        self.submit_unless_equal(submission, "", notes, &mut |job| match self.rehearsal {
            Some(_) => Ok(()),
            None => self.submit(Submission { job, ..submission.clone() }).map(drop),
        })
    }

    /// Calls `submit` with the UUID of a new job, unless an equal one of the same `series` exists.
    pub(super) fn submit_unless_equal(
        &self,
        submission: &Submission,
        series: &str,
        notes: &mut Vec<String>,
        submit: &mut dyn FnMut(JobId) -> Result<(), ClientError>,
    ) -> Result<(JobId, Option<JobSummary>), ClientError> {
        let full = FullDescription::decode(&submission.description).map_err(|_| TOO_LONG)?;
        let content = self.content_of(submission.task_count, &submission.program, full.clone())?;
        let content = Digest::of(BlockKind::Content, &content).file_id();
        let mut note = None;
        let job_of = |counter: u64| {
            let text = format!("remuda: job {content}, number {counter}{series}");
            JobId(Digest::of(BlockKind::Content, text.as_bytes()).file_id().0)
        };
        let mut counter = 0;
        let mut fresh_run = None;
        loop {
            let job = job_of(counter);
            match self.whole(job) {
                Ok(equal) => {
                    fresh_run = self.fresh_run_after(&equal, &full)?;
                    let verdict = match fresh_run {
                        Some(_) => Err("a later run without reuse has ended its results"),
                        None => self.reuse(&equal, &full)?,
                    };
                    let Err(why) = verdict else { return Ok((job, Some(equal.summary()))) };
                    note = Some(format!("all tasks run: job {job} is the same, but {why}"));
                }
                Err(error) if error.code() == Some(ErrorCode::Forgotten) => {}
                Err(error) if error.code() == Some(ErrorCode::NotFound) => {
                    let later = (1..=Client::LOOKED_AHEAD).map(|it| job_of(counter + it));
                    if let Some(at) = self.first_listed(&Vec::from_iter(later))? {
                        counter += at as u64 + 1;
                        continue;
                    }
                    if counter == 0 && series.is_empty() {
                        fresh_run = self.fresh_run_of_step(&full)?;
                    }
                    if let Some(fresh) = &fresh_run
                        && self.reuse_if_equal(fresh, submission, &full)?
                    {
                        return Ok((fresh.id(), Some(fresh.summary())));
                    }
                    match submit(job) {
                        // Another client submitted the job first.
                        Err(it)
                            if matches!(
                                it.code(),
                                Some(ErrorCode::JobDiffers | ErrorCode::Forgotten)
                            ) =>
                        {
                            continue;
                        }
                        accepted => {
                            accepted?;
                            notes.extend(note);
                            return Ok((job, None));
                        }
                    }
                }
                Err(error) => return Err(error),
            }
            counter += 1;
        }
    }

    /// Lets an equal job take the place of a new one, or says why it cannot.
    pub(super) fn reuse(
        &self,
        equal: &Lineage,
        new: &FullDescription,
    ) -> Result<Result<(), &'static str>, ClientError> {
        if equal.summary().state == JobState::Failed || equal.cancelled_count() > 0 {
            return Ok(Err(match new.options().checkpoint {
                Some(_) => {
                    "it has failed or was cancelled; `remuda retry` keeps done tasks and checkpoints"
                }
                None => "it has failed or was cancelled; `remuda retry` keeps done tasks",
            }));
        }
        let versions = self.versions(equal)?;
        for (at, part) in equal.counted_parts() {
            if versions[at] > 1 {
                return Ok(Err("a retry has run another version"));
            } else if self.has_lost_results(part.id())? {
                return Ok(Err("some of its results are lost"));
            }
        }
        let options = new.options();
        if matches!(options.start, Start::InPlace(_)) && self.has_notice(equal, CHANGED_PROGRAM)? {
            return Ok(Err("its program was changed before all tasks had run"));
        }
        for job in options.needed_jobs().collect::<std::collections::BTreeSet<_>>() {
            let is_read = options.results.iter().any(|it| it.job == job);
            let input = if is_read { self.lineage(job)? } else { self.whole(job)? };
            if input.parts()[0].entry.shrunk_index >= equal.parts()[0].entry.index.max(1) {
                return Ok(Err("a retry of a job that it needs has been forgotten since"));
            }
            if has_missed_results(equal, &input, job, &options) {
                return Ok(Err(match equal.parts()[0].entry.ready_us {
                    0 => {
                        "masters before 0.4.0 did not record if it waited for all tasks that it needs"
                    }
                    _ => "it started before all tasks that it needs were done",
                }));
            }
        }
        if self.has_cut_stdout(equal, Lineage::ALL)? {
            return Ok(Err("the middle of a standard output is missing"));
        } else if let Some(doubt) = self.doubt(equal)? {
            return Ok(Err(doubt.reason));
        }
        let is_recorded =
            self.rehearsal.is_some() || self.record_reuse(equal.id(), &new.description.name)?;
        Ok(if is_recorded { Ok(()) } else { Err("the masters cannot give it this name") })
    }

    pub(super) fn content_of(
        &self,
        task_count: u64,
        script: &[u8],
        full: FullDescription,
    ) -> Result<Vec<u8>, ClientError> {
        let given = full.options();
        let all = self.whole_description(full.description)?;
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
        let program =
            program_in_place(&runtime, &given.start).map(|it| it.0.to_le_bytes().to_vec());
        let program = program.as_deref().unwrap_or(script);
        environment.retain(|(name, _)| name != UMASK_VARIABLE && name != FOR_GET_VARIABLE);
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
        (options.fills_outputs, options.reads_parts) = (given.fills_outputs, given.reads_parts);
        options.keeps_only_changed = given.keeps_only_changed;
        (options.after_each, options.row_inputs, options.fills_inputs) =
            (given.after_each, given.row_inputs, given.fills_inputs);
        let encoded = FullDescription::new(description, &options).encode().map_err(|_| TOO_LONG)?;
        Ok([&task_count.to_le_bytes()[..], &encoded, program].concat())
    }
}

/// Returns true if `reader` has seen less of `input` than a new job would. Its options name that as
/// `job`.
pub(super) fn has_missed_results(
    reader: &Lineage,
    input: &Lineage,
    job: JobId,
    options: &Options,
) -> bool {
    if options.after_each.contains(&job) {
        // A task that overtakes its own input fails.
        let is_read = options.results.iter().any(|it| it.job == job);
        return !is_read && reader.parts().iter().any(|it| it.entry.has_overtaken == 1);
    }
    let paths: Vec<_> =
        options.results.iter().filter(|it| it.job == job).map(|it| &it.path).collect();
    // A task that lacks its own input fails, so only the last retry must have had all inputs.
    let part = match !paths.is_empty() && paths.iter().all(|it| !it.is_empty()) {
        true => reader.newest(),
        false => reader.counted_parts().next().map_or(reader.newest(), |(_, part)| part),
    };
    let Some(mut start) = part.ready() else { return false };
    if reader.parts()[0].entry.ready_us == 0 && !input.has_retries() {
        // Masters before 0.4.0 did not record the start.
        start = end_or_now(&part.summary);
    }
    let is_done = input.summary().state == JobState::Done;
    let is_later = |it: &Part| {
        let end = if is_done { it.last_result() } else { it.summary.finished };
        end.is_none_or(|end| end > start && it.summary.done_count > 0)
    };
    let needs_all = options.after.iter().any(|it| it.job == job && !it.is_any_end);
    input.counted_parts().any(|(_, part)| is_later(part)) || needs_all && !is_done
}
