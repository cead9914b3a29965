//! Checks that earlier results are whole, and are those that a new job would have.

use std::collections::BTreeSet;

use proto::description::{FullDescription, Options, Start};
use proto::ids::JobId;
use proto::status::JobState;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::{Part, WholeJob, end_or_now};
use crate::notes::Code;

/// Why the results of an equal job are not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    Lost,
    /// What a worker before 0.4.0 may have done wrong.
    OldWorker(&'static str),
    Unsuccessful {
        has_checkpoints: bool,
    },
    Repaired,
    ProgramChanged,
    DroppedFiles,
    InputForgotten,
    StartUnknown,
    StartedBeforeDependency,
    CutOutput,
    FullDisk,
    EndedByFreshRun,
    NameRefused,
}

impl Defect {
    /// Returns the words after "the job is the same, but".
    #[must_use]
    pub fn clause(self) -> &'static str {
        match self {
            Defect::Lost => "some of its results are lost",
            Defect::OldWorker(clause) => clause,
            Defect::Unsuccessful { has_checkpoints: true } => {
                "it has failed or was cancelled; `remuda retry` keeps done tasks and checkpoints"
            }
            Defect::Unsuccessful { .. } => {
                "it has failed or was cancelled; `remuda retry` keeps done tasks"
            }
            Defect::Repaired => "a retry has run another version",
            Defect::ProgramChanged => "its program was changed before all tasks had run",
            Defect::DroppedFiles => "it has not kept the files for --get",
            Defect::InputForgotten => "a retry of a job that it needs has been forgotten since",
            Defect::StartUnknown => {
                "masters before 0.4.0 did not record if it waited for all tasks that it needs"
            }
            Defect::StartedBeforeDependency => {
                "it started before all tasks that it needs were done"
            }
            Defect::CutOutput => "the middle of a standard output is missing",
            Defect::FullDisk => "a task has written to a full disk",
            Defect::EndedByFreshRun => "a later run without reuse has ended its results",
            Defect::NameRefused => "the masters cannot give it this name",
        }
    }
}

/// What is wrong with the results that a job has, whoever wants them.
#[derive(Debug)]
pub struct ResultCheck {
    lost_parts: Vec<JobId>,
    of_all_parts: Option<Defect>,
}

impl ResultCheck {
    #[must_use]
    pub fn defect(&self) -> Option<Defect> {
        if self.lost_parts.is_empty() { self.of_all_parts } else { Some(Defect::Lost) }
    }

    pub(super) fn defect_of_part(&self, part: JobId) -> Option<Defect> {
        if self.lost_parts.contains(&part) { Some(Defect::Lost) } else { self.of_all_parts }
    }
}

impl Client {
    /// Commands, calls and imports all ask this before they take a result of a job.
    pub fn check_results(&self, job: &WholeJob) -> Result<ResultCheck, ClientError> {
        let mut lost_parts = Vec::new();
        for (_, part) in job.counted_parts() {
            if self.has_lost_results(part.id())? {
                lost_parts.push(part.id());
            }
        }
        let of_all_parts = self.doubt(job)?.map(|doubt| Defect::OldWorker(doubt.reason));
        Ok(ResultCheck { lost_parts, of_all_parts })
    }

    /// Says why an equal job cannot take the place of a new one as a whole. `new` has its stored part too.
    pub(super) fn defect_as_whole(
        &self,
        equal: &WholeJob,
        new: &FullDescription,
    ) -> Result<Option<Defect>, ClientError> {
        let options = new.options();
        if equal.summary().state == JobState::Failed || equal.cancelled_count() > 0 {
            return Ok(Some(Defect::Unsuccessful {
                has_checkpoints: options.checkpoint.is_some(),
            }));
        }
        let versions = self.versions(equal)?;
        if equal.counted_parts().any(|(position, _)| versions[position] > 1) {
            return Ok(Some(Defect::Repaired));
        }
        // The checks below read results, so a loss must be known first.
        let of_results = self.check_results(equal)?.defect();
        if of_results == Some(Defect::Lost) {
            return Ok(of_results);
        }
        let notices = self.notice_codes_of_job(equal)?;
        if matches!(options.start, Start::InPlace(_)) && notices.contains(&Code::ChangedProgram) {
            return Ok(Some(Defect::ProgramChanged));
        }
        if !self.tasks_without_wanted_files(equal, new)?.is_empty() {
            return Ok(Some(Defect::DroppedFiles));
        }
        for needed in BTreeSet::from_iter(options.needed_jobs()) {
            let is_read = options.results.iter().any(|input| input.job == needed);
            // An input shows the first job with all retries, also if it names one of these.
            let input = if is_read { self.whole_of_original(needed)? } else { self.whole(needed)? };
            if has_shrunk_since(&input, equal) {
                return Ok(Some(Defect::InputForgotten));
            }
            if has_missed_results(equal, &input, needed, &options) {
                let is_recorded = equal.may_need_others();
                return Ok(Some(if is_recorded {
                    Defect::StartedBeforeDependency
                } else {
                    Defect::StartUnknown
                }));
            }
        }
        if self.has_cut_stdout(equal, WholeJob::ALL)? {
            return Ok(Some(Defect::CutOutput));
        }
        if notices.contains(&Code::FullDisk) {
            return Ok(Some(Defect::FullDisk));
        }
        Ok(of_results)
    }
}

/// Returns true if a retry of `input` was forgotten after the submission of `reader`, with its results.
pub(super) fn has_shrunk_since(input: &WholeJob, reader: &WholeJob) -> bool {
    // Masters before 0.4.0 give 0 for both.
    input.first().entry.shrunk_index >= reader.log_index().max(1)
}

/// Returns true if `reader` has seen less of `input` than a new job would. Its `options` name that as `job`.
pub(super) fn has_missed_results(
    reader: &WholeJob,
    input: &WholeJob,
    job: JobId,
    options: &Options,
) -> bool {
    let reads = Vec::from_iter(options.results.iter().filter(|read| read.job == job));
    if options.after_each.contains(&job) {
        // A task that overtakes its own input fails.
        return reads.is_empty() && reader.parts().iter().any(|part| part.entry.has_overtaken == 1);
    }
    let reads_single_tasks = !reads.is_empty() && reads.iter().all(|read| !read.path.is_empty());
    let decisive_part = match reader.counted_parts().next() {
        Some((_, oldest)) if !reads_single_tasks => oldest,
        // A task that lacks its own input fails, so only the last retry must have had all inputs.
        _ => reader.newest(),
    };
    let Some(mut start) = decisive_part.ready() else { return false };
    if !reader.may_need_others() && !input.has_retries() {
        // Masters before 0.4.0 did not record the start.
        start = end_or_now(&decisive_part.summary);
    }
    let is_done = input.summary().state == JobState::Done;
    let has_later_results = |part: &Part| {
        let end = if is_done { part.last_result() } else { part.summary.finished };
        end.is_none_or(|end| end > start && part.summary.done_count > 0)
    };
    let needs_success = options.after.iter().any(|after| after.job == job && !after.is_any_end);
    input.counted_parts().any(|(_, part)| has_later_results(part)) || needs_success && !is_done
}
