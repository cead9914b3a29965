//! Finds out if an earlier job has kept the files for which the `--get` of a new job asks.

use node::logic::range_set::RangeSet;
use proto::description::{ALL_VISIBLE, FOR_GET_VARIABLE, FullDescription, JobDescription};
use proto::segment::Output;
use proto::status::TaskState;
use template::pattern::Pattern;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::WholeJob;

impl Client {
    /// Returns the tasks of an earlier job that have not kept what the `--get` of a new one asks for.
    pub(super) fn tasks_without_wanted_files(
        &self,
        earlier: &WholeJob,
        new: &FullDescription,
    ) -> Result<RangeSet, ClientError> {
        let mut wanted = patterns_for_get(&new.description);
        wanted.retain(|text| *text != ALL_VISIBLE);
        if wanted.is_empty() {
            return Ok(RangeSet::default());
        }
        let old = self.whole_description(self.describe_fully(earlier.id())?.0.description)?;
        let asked = patterns_for_get(&old);
        if asked.contains(&ALL_VISIBLE) || asked.contains(&"*") {
            return Ok(RangeSet::default());
        }
        wanted.retain(|text| !asked.contains(text));
        let mut unmet = Vec::from_iter(wanted.into_iter().map(Pattern::new));
        let done = self.tasks_in(earlier, &|range| range.state == TaskState::Done)?;
        if done.is_empty() {
            // Without any pattern, it keeps all or its program chooses.
            let will_keep = asked.is_empty() || unmet.is_empty();
            return Ok(RangeSet::from_iter((!will_keep).then_some(0..earlier.task_count())));
        }
        let mut tasks = self.outputs_in(earlier, &done);
        while !unmet.is_empty()
            && let Some((_, files)) = tasks.next_files()?
        {
            // Other patterns may have kept only some of the matches.
            let left = if asked.is_empty() { &files.left[..] } else { &[] };
            let is_met = |pattern: &Pattern| {
                let is_match = |it: &Output| !it.name.is_empty() && pattern.selects(&it.name);
                files.declared.iter().chain(left).any(is_match)
            };
            unmet.retain(|pattern| !is_met(pattern));
        }
        Ok(if unmet.is_empty() { RangeSet::default() } else { RangeSet::from_iter(done) })
    }
}

fn patterns_for_get(job: &JobDescription) -> Vec<&str> {
    let variable = job.environment.iter().find(|(name, _)| name == FOR_GET_VARIABLE);
    variable.map(|(_, text)| text.lines().collect()).unwrap_or_default()
}
