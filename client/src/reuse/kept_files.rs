//! Finds the earlier tasks that lack files for which the `--get` of a new job asks.

use node::logic::range_set::RangeSet;
use proto::description::{FOR_GET_VARIABLE, FullDescription, JobDescription, Start, name_for_get};
use proto::segment::Output;
use proto::status::TaskState;
use template::pattern::Pattern;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::Lineage;

/// A pattern of the new job's `--get`.
struct Wanted {
    pattern: Pattern,
    /// True if the earlier job told its workers to keep all matches.
    was_asked: bool,
    /// True once it is plain that the earlier job keeps such files.
    is_met: bool,
}

impl Client {
    /// Returns the done tasks of an earlier job that have not kept what the `--get` of a new one asks for.
    pub(super) fn tasks_without_wanted_files(
        &self,
        earlier: &Lineage,
        new: &FullDescription,
    ) -> Result<RangeSet, ClientError> {
        let texts = patterns_for_get(&new.description);
        if texts.is_empty() {
            return Ok(RangeSet::default());
        }
        let (old, _) = self.describe_fully(earlier.id())?;
        // No worker searches a folder of the user's.
        let is_searched = !matches!(old.options().start, Start::InPlace(_));
        let old = self.whole_description(old.description)?;
        let asked = if is_searched { patterns_for_get(&old) } else { Vec::new() };
        let done = self.tasks_in(earlier, &|run| run.state == TaskState::Done)?;
        if done.is_empty() {
            // Without any pattern, its program may yet keep the files by itself, as it had to in 0.4.0.
            let will_keep = asked.is_empty() || texts.iter().all(|text| is_among(text, &asked));
            let all = 0..earlier.task_count();
            return Ok(RangeSet::from_iter((!will_keep).then_some(all)));
        }
        let mut wanted = Vec::from_iter(texts.into_iter().map(|text| Wanted {
            pattern: Pattern::new(text),
            was_asked: is_among(text, &asked),
            is_met: asked.contains(&text),
        }));
        let is_any_asked = wanted.iter().any(|it| it.was_asked);
        let mut lacking = RangeSet::from_iter(done.iter().filter(|_| is_any_asked).cloned());
        let mut tasks = self.outputs_in(earlier, &done);
        while (is_any_asked || wanted.iter().any(|it| !it.is_met))
            && let Some(task) = tasks.next_task()?
        {
            // A worker before 0.5.0 was asked in vain, and has left no such output.
            let was_searched = task.outputs.iter().any(|it| name_for_get(&it.name).is_some());
            let mut is_whole = true;
            for wanted in &mut wanted {
                let has_match = task.outputs.iter().any(|output| wanted.is_met_by(output));
                wanted.is_met |= has_match;
                is_whole &= has_match || was_searched || !wanted.was_asked;
            }
            if is_whole {
                lacking.remove(task.task_index..task.task_index + 1);
            }
        }
        Ok(if wanted.iter().all(|it| it.is_met) { lacking } else { RangeSet::from_iter(done) })
    }
}

impl Wanted {
    fn is_met_by(&self, output: &Output) -> bool {
        let name = match name_for_get(&output.name) {
            // Another pattern may have kept only some of the matches.
            Some(_) if !self.was_asked => return false,
            for_get => for_get.unwrap_or(&output.name),
        };
        !name.is_empty() && self.pattern.selects(name)
    }
}

fn is_among(pattern: &str, asked: &[&str]) -> bool {
    asked.contains(&pattern) || asked.contains(&"*")
}

fn patterns_for_get(job: &JobDescription) -> Vec<&str> {
    let variable = job.environment.iter().find(|(name, _)| name == FOR_GET_VARIABLE);
    variable.map(|(_, text)| text.lines().collect()).unwrap_or_default()
}
