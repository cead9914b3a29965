//! Builds a retry: a new job with selected tasks of another job and the same settings.
//!
//! The values of `{index}` and `{line}` come from the original job, so a retry of a retry refers to
//! that original.

use node::logic::numbering::Numbering;
use node::logic::ranges::joined;
use proto::description::{
    After, FullDescription, JobDescription, Labels, Options, PROGRAM_VARIABLE, Retry, Runtime,
    SCRIPTS_VARIABLE, Start,
};
use proto::ids::{FileId, JobId};
use proto::limits;
use proto::messages::job::JobDescribe;
use proto::messages::part::RetryTasks;
use proto::sentence;
use proto::sentence::Sentence;
use proto::status::{ErrorCode, TaskState};

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::named_files::program_in_place;
use crate::files::named_files::{NamedFiles, local_start};
use crate::logic::answers::OutcomeRange;
use crate::logic::jobs::Submission;
use crate::logic::whole::WholeJob;

/// The maximum number of ranges in a retry. At up to ten bytes each, they fit into a description
/// file.
const RANGES: usize = 400_000;

const _: () = assert!(10 * RANGES < limits::DESCRIPTION_FILE_BYTES);

/// Returns the warning for `--in-place --only-changed`.
#[must_use]
pub fn note_of_earlier_files() -> Sentence {
    sentence!(
        [in_place, only_changed],
        "with {in_place}, {only_changed} leaves out the files of an earlier attempt, unless the task writes them again"
    )
}

fn note_of_open_retry() -> Sentence {
    sentence!(
        [in_place],
        "an earlier retry goes on, so two attempts may write into the folder of {in_place} at once: cancel one of the retries"
    )
}

/// A job that retries tasks of another job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retried {
    /// The original job of the tasks.
    pub of: JobId,
    /// The submission of the retry.
    pub submission: Submission,
}

/// A retry that may still be changed. It begins with the settings of the newest part.
#[derive(Clone, Debug)]
pub struct RetryDraft {
    /// The program, the tasks and the limits.
    pub description: JobDescription,
    /// The further settings.
    pub options: Options,
    /// Remarks for the user.
    pub notes: Vec<Sentence>,
    pub script: Vec<u8>,
    pub labels: Labels,
    first: JobId,
    task_count: u64,
    stored_round: u64,
}

impl RetryDraft {
    /// Returns the version that checkpoints of this program have, unless a retry has kept others.
    pub fn own_checkpoint_version(&self) -> Result<FileId, ClientError> {
        let mut options = self.options.clone();
        options.checkpoint_version = None;
        crate::reuse::checkpoint_version(&self.description, &options, &self.script)
    }

    /// Reads the program of `--in-place`, and the scripts that `--reuse` has counted, on this machine.
    /// Without that, the retry expects the program of the newest part, and workers give a notice if they
    /// find another.
    pub fn look_in_place(&mut self) {
        let job = &mut self.description;
        if job.environment.extract_if(.., |it| it.0 == SCRIPTS_VARIABLE).count() > 0 {
            let start = local_start(&self.options, &self.labels);
            job.environment.extend(NamedFiles::of(job, &self.script, start).variable());
        }
        self.labels.program_in_place =
            program_in_place(&self.description.runtime, &self.options.start);
    }
}

impl Client {
    /// Builds a submission with the UUID `job` from the tasks of `other` that are in one of these
    /// states. Returns `None` if there are no such tasks.
    ///
    /// `change` may modify any setting. Nothing is uploaded, because the job's files are already on
    /// storage.
    pub fn retry(
        &self,
        other: JobId,
        states: &[TaskState],
        job: JobId,
        change: impl FnOnce(&mut JobDescription),
    ) -> Result<Option<Retried>, ClientError> {
        self.retry_with(other, states, job, |description, _| change(description))
    }

    /// Works like [`Client::retry`], but `change` may also modify the options.
    pub fn retry_with(
        &self,
        other: JobId,
        states: &[TaskState],
        job: JobId,
        change: impl FnOnce(&mut JobDescription, &mut Options),
    ) -> Result<Option<Retried>, ClientError> {
        self.retry_chosen(other, &|range| states.contains(&range.state), job, change)
    }

    /// Works like [`Client::retry_with`], for the tasks whose outcomes `is_chosen` accepts.
    pub fn retry_chosen(
        &self,
        other: JobId,
        is_chosen: &dyn Fn(&OutcomeRange) -> bool,
        job: JobId,
        change: impl FnOnce(&mut JobDescription, &mut Options),
    ) -> Result<Option<Retried>, ClientError> {
        let alone = self.whole(other)?.first_alone();
        let Some(mut draft) = self.draft_retry(&alone, is_chosen, job)? else { return Ok(None) };
        change(&mut draft.description, &mut draft.options);
        self.retried(draft, job).map(Some)
    }

    /// Begins the retry `job` of the tasks of a whole job whose outcomes `is_chosen` accepts. Returns `None`
    /// if there are no such tasks.
    pub fn draft_retry(
        &self,
        whole: &WholeJob,
        is_chosen: &dyn Fn(&OutcomeRange) -> bool,
        job: JobId,
    ) -> Result<Option<RetryDraft>, ClientError> {
        let before = whole.summary();
        let all = self.whole(self.first_job(&before)?)?.before(job);
        let (tasks, is_repeated) = all.repeatable(whole.id(), self.tasks_in(whole, is_chosen)?);
        let task_count: u64 = tasks.iter().map(|range| range.end - range.start).sum();
        if task_count == 0 {
            return Ok(None);
        }
        let (full, script) = self.describe_fully(whole.newest().id())?;
        let mut options = full.options();
        let mut description = self.whole_description(full.description)?;
        // The other job may be forgotten before this one is accepted.
        let stored_round = self.ring()?.sweep_round;
        description.files().iter().try_for_each(|named| self.keep(named))?;
        let first = before.retry_of.unwrap_or(before.job);
        let sources = whole.parts().iter().zip(whole.counted(&tasks)).filter(|it| !it.1.is_empty());
        options.made_from = match sources.collect::<Vec<_>>()[..] {
            [(only, _)] => Some(only.id()).filter(|it| *it != first),
            _ => None,
        };
        if before.done_count + before.failed_count > 0 {
            options.after = self.still_running(&options)?;
        }
        let numbering = Numbering::or_same(self.retried_tasks(whole.id())?.map(|it| it.tasks));
        let tasks = joined(tasks.into_iter().flat_map(|range| numbering.numbers(range)));
        if tasks.len() > RANGES {
            return Err(ClientError::TooScattered { ranges: tasks.len() });
        }
        description.retry = Some(Retry { job: first, tasks });
        description.is_held = false;
        // A job of an earlier release may ask for more replicas than a new job can.
        description.replica_count = description.replica_count.min(limits::REPLICAS as u8);
        let mut labels = self.labels(whole.newest().id())?;
        labels.version = 0;
        let mut notes = Vec::from_iter(self.moved_inputs(&options).into_iter().map(Sentence::from));
        notes.extend(is_repeated.then(|| {
            "some of these tasks were retried before; the first done outcome of each counts".into()
        }));
        if matches!(options.start, Start::InPlace(_)) {
            let has_open_retry = all.parts()[1..].iter().any(|part| !part.summary.state.is_final());
            notes.extend((is_repeated && has_open_retry).then(note_of_open_retry));
            notes.extend(options.keeps_only_changed.then(note_of_earlier_files));
        }
        Ok(Some(RetryDraft {
            notes,
            description,
            options,
            script,
            labels,
            first,
            task_count,
            stored_round,
        }))
    }

    /// Names the inputs whose jobs have lost their names to newer ones.
    fn moved_inputs(&self, options: &Options) -> Vec<String> {
        let notes = options.results.iter().filter_map(|input| {
            let read = self.whole_of_original(input.job).ok()?.summary();
            let (now, _) = self.find_job(&read.name).ok().filter(|it| it.1 && it.0 != read.job)?;
            Some(format!(
                "the input {:?} is still job {}, although {:?} now means job {now}; submit again \
                 to read that",
                input.name, read.job, read.name
            ))
        });
        notes.collect()
    }

    /// Returns the conditions for the retry of a job that has started. It may have been released
    /// early, so it needs no success of other jobs, but it does not overtake them.
    fn still_running(&self, options: &Options) -> Result<Vec<After>, ClientError> {
        // Each task of a follower still needs its own.
        let is_followed = |job: &JobId| options.after_each.contains(job);
        let mut running = options.after.clone();
        running.retain(|it| is_followed(&it.job));
        // The task of a flow exists only once its inputs do.
        let may_lack = |job: &JobId| !is_followed(job) && !options.read_jobs.contains(job);
        for job in options.needed_jobs().filter(may_lack) {
            match self.whole(job) {
                Ok(whole) if whole.summary().state.is_final() => {}
                Ok(_) => running.push(After { job, is_any_end: true }),
                Err(error) if error.is_of_missing_job() => {}
                Err(error) => return Err(error),
            }
        }
        running.sort();
        running.dedup();
        Ok(running)
    }

    /// Submits a retry under the UUID `job`.
    pub fn submit_retry(&self, draft: RetryDraft, job: JobId) -> Result<(), ClientError> {
        let mut labels = draft.labels.clone();
        let first = draft.first;
        self.submit(self.retried(draft, job)?.submission)?;
        self.label(job, &labels);
        let whole = match self.whole(first) {
            Err(error) if error.is_of_missing_job() => return Ok(()),
            whole => whole?,
        };
        self.name_stored_tasks(&whole)?;
        // Readers then need no stored descriptions.
        labels.version = self.versions(&self.whole(job)?)?[0];
        self.label(job, &labels);
        Ok(())
    }

    /// Tells the masters the tasks of the parts whose descriptions they cannot read, so that those
    /// add up for the jobs that wait.
    pub fn name_stored_tasks(&self, whole: &WholeJob) -> Result<(), ClientError> {
        for part in whole.parts().iter().filter(|it| it.entry.lacks_tasks == 1) {
            let tasks = self.retried_tasks(part.id())?.map(|it| it.tasks).unwrap_or_default();
            let request = RetryTasks { job_uuid: part.id().to_wire(), ..RetryTasks::default() };
            match self.send_ranges(&request, &tasks) {
                Err(it) if it.code() == Some(ErrorCode::NotAllowed) => {}
                sent => sent?,
            }
        }
        Ok(())
    }

    fn retried(&self, draft: RetryDraft, job: JobId) -> Result<Retried, ClientError> {
        let RetryDraft {
            mut description, options, script, first, task_count, stored_round, ..
        } = draft;
        description.environment.retain(|it| it.0 != PROGRAM_VARIABLE);
        description.environment.extend(
            draft.labels.program_in_place.map(|it| (PROGRAM_VARIABLE.into(), it.to_string())),
        );
        // Only a job that runs a program can store its description as a file.
        if matches!(description.runtime, Runtime::Noop(_))
            && description.encode().is_ok_and(|it| it.len() > limits::DESCRIPTION_BYTES)
        {
            let ranges = description.retry.map_or(0, |retry| retry.tasks.len());
            return Err(ClientError::TooScattered { ranges });
        }
        let submission = self.submission_with(job, task_count, (description, &options), script)?;
        let submission = Submission { stored_round, ..submission };
        Ok(Retried { of: first, submission })
    }

    /// Returns the description of a job with its options, and its inline script.
    pub fn describe_fully(&self, job: JobId) -> Result<(FullDescription, Vec<u8>), ClientError> {
        let reply =
            self.ask(&JobDescribe { job_uuid: job.to_wire(), ..JobDescribe::default() }, &[b""])?;
        let (_, [program, _, description]) =
            reply.open().next().ok_or(ClientError::OtherAnswer)??;
        let full = FullDescription::decode(description).ok().filter(|it| it.validate().is_ok());
        Ok((full.ok_or(ClientError::OtherAnswer)?, program.to_vec()))
    }
}
