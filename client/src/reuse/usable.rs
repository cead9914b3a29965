//! Checks that the results of an equal job are whole, and are those that a new job would have.

use proto::description::{FOR_GET_VARIABLE, FullDescription, Options, Start};
use proto::ids::JobId;
use proto::status::JobState;

use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::{Lineage, Part, end_or_now};
use crate::notes::Code;

impl Client {
    /// Returns true if an earlier job has deleted files, and only the new one has a `--get` that may want them.
    pub(super) fn has_dropped_wanted_files(
        &self,
        earlier: &Lineage,
        new: &FullDescription,
    ) -> Result<bool, ClientError> {
        let patterns_of = |job: &FullDescription| -> Result<_, ClientError> {
            let variables = self.whole_description(job.description.clone())?.environment;
            Ok(variables.into_iter().find(|(name, _)| name == FOR_GET_VARIABLE))
        };
        let wanted = patterns_of(new)?;
        Ok(wanted.is_some()
            && self.has_notice(earlier, Code::DroppedFiles)?
            && patterns_of(&self.describe_fully(earlier.id())?.0)? != wanted)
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
        if matches!(options.start, Start::InPlace(_))
            && self.has_notice(equal, Code::ChangedProgram)?
        {
            return Ok(Err("its program was changed before all tasks had run"));
        }
        if self.has_dropped_wanted_files(equal, new)? {
            return Ok(Err("it has not kept the files for --get"));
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
