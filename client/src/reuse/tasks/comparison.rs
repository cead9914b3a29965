//! Finds for each task of a new job an equal one that is done, or the reason why there is none.

use std::collections::BTreeMap;

use proto::description::{FullDescription, IN_START_FOLDER, Program, ResultsInput, Runtime};
use proto::messages::part::ReusedRun;

use super::copy::drop_shortest;
use super::origins::{Decision, EarlierJobs, OldOutcomes, Origins, Reason, ReuseBy};
use super::version::{Fingerprint, Trees, Version, fingerprint_of};
use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::jobs::Submission;
use crate::logic::whole::Lineage;
use crate::reuse::usable::has_missed_results;
use crate::upload::JobTasks;
use crate::upload::TOO_LONG;

pub(super) const NOT_COMPARED: &str = "programs on the workers are not compared";
const NUMBER_USED: &str =
    "they count as new, because the job seems to use {index}, $REMUDA_INDEX or $REMUDA_TASK";
const NUMBER_COMPARED: &str = "if the program ignores $REMUDA_INDEX, reuse by rows takes them too";
const MORE_REPLICAS: &str = "the storage nodes make the further replicas of large reused outputs afterwards; until then `remuda check` lists them";

/// A task of the new job, and the one of an old job that has its row.
type Pair = (u32, u32);

/// The outcome of a comparison.
pub(super) struct Comparison {
    pub(super) origins: Origins,
    /// The first example of a reason.
    examples: BTreeMap<Reason, String>,
    /// The remark on rows that run because the newest job has them in other places.
    moved: Option<String>,
    /// True if a row may take the result of one with another number.
    rows_may_move: bool,
    /// Remarks that follow the counts.
    remarks: Vec<String>,
    /// True if the program is one of the workers.
    is_installed: bool,
}

/// The new job during a comparison.
struct New<'a> {
    client: &'a Client,
    version: Version<'a>,
    earlier: &'a EarlierJobs,
    trees: Trees<'a>,
}

impl Comparison {
    /// Compares a job with the `old` ones, of which the first that has an equal task counts.
    pub(super) fn of(
        client: &Client,
        submission: &Submission,
        by: ReuseBy,
        old: &[Lineage],
        earlier: &EarlierJobs,
    ) -> Result<Comparison, ClientError> {
        let full = FullDescription::decode(&submission.description).map_err(|_| TOO_LONG)?;
        let job = client.whole_description(full.description.clone())?;
        let list = job.lines.map(|it| client.task_list(it)).transpose()?;
        let tasks = JobTasks::of(&job, submission.task_count, list);
        let is_installed =
            is_installed(&FullDescription { description: job.clone(), ..full.clone() });
        let version = Version::of(client, (full, &submission.program), &tasks)?;
        let mut trees = Trees { client, read: BTreeMap::new() };
        let with_index = by == ReuseBy::Tasks
            || tasks.list.is_none()
            || version.uses_index(&submission.program, &mut trees)?;
        let mut all = Comparison {
            origins: Origins {
                decisions: vec![Decision::Run(Reason::New); submission.task_count as usize],
                sources: old.to_vec(),
            },
            examples: BTreeMap::new(),
            moved: None,
            rows_may_move: !with_index,
            remarks: Vec::new(),
            is_installed,
        };
        let mut new = New { client, version, earlier, trees };
        let rows = sorted_rows(&tasks, with_index);
        for (source, whole) in (0..).zip(old).filter(|it| it.1.task_count() <= ReuseBy::TASKS) {
            if all.origins.reused().count() == all.origins.decisions.len() {
                break;
            }
            let old_tasks = match client.tasks_of(whole) {
                Err(error) if error.is_of_gone_data() => continue,
                tasks => tasks?,
            };
            let mut pairs = paired(&rows, &sorted_rows(&old_tasks, with_index));
            if source == 0 && with_index && tasks.list.is_some() {
                let anywhere = paired(&sorted_rows(&tasks, false), &sorted_rows(&old_tasks, false));
                if let count @ 1.. = anywhere.len().saturating_sub(pairs.len()) {
                    let is_used = by == ReuseBy::Rows
                        || new.version.uses_index(&submission.program, &mut new.trees)?;
                    let why = if is_used { NUMBER_USED } else { NUMBER_COMPARED };
                    all.moved = Some(format!("{count} rows have moved; {why}"));
                }
            }
            pairs.retain(|it| matches!(all.origins.decisions[it.0 as usize], Decision::Run(_)));
            all.compare_whole(&mut new, (source, whole, &old_tasks), pairs)?;
        }
        let runs = all.origins.runs();
        // The segments and the notices split some runs.
        drop_shortest(runs, Clone::clone, ReusedRun::PER_JOB * 7 / 8, &mut all.origins);
        Ok(all)
    }

    fn compare_whole(
        &mut self,
        new: &mut New<'_>,
        (source, whole, tasks): (u8, &Lineage, &JobTasks),
        pairs: Vec<Pair>,
    ) -> Result<(), ClientError> {
        let client = new.client;
        let outcomes = OldOutcomes::of(client, whole)?;
        let mut of_parts = vec![Vec::new(); whole.parts().len()];
        for (task, old) in pairs {
            match outcomes.lack_of(old) {
                None => of_parts[whole.part_of(old.into())].push((task, old)),
                Some(why) => self.refuse(task, why, String::new),
            }
        }
        if source == 0 && !whole.summary().state.is_final() {
            let job = whole.id();
            self.remarks
                .push(format!("the earlier job {job} goes on; to end it: remuda cancel {job}"));
        }
        let doubt = client.doubt(whole)?.map(|it| it.reason.to_owned());
        for (part, mut pairs) in whole.parts().iter().zip(of_parts).filter(|it| !it.1.is_empty()) {
            let (full, script) = client.describe_fully(part.id())?;
            let old = Version::of(client, (full, &script), tasks)?;
            let difference = new.version.difference(&old, &mut new.trees);
            if let Some(difference) = difference.or_else(|| doubt.clone()) {
                pairs
                    .iter()
                    .for_each(|it| self.refuse(it.0, Reason::OtherVersion, || difference.clone()));
                continue;
            }
            let mut is_early = false;
            for job in &old.unread {
                is_early |= has_missed_results(whole, &client.whole(*job)?, *job, &old.options);
            }
            if is_early {
                pairs
                    .iter()
                    .for_each(|it| self.refuse(it.0, Reason::StartedBeforeDependency, String::new));
                continue;
            } else if new.version.replica_count > old.replica_count
                && self.remarks.last().is_none_or(|it| it != MORE_REPLICAS)
            {
                self.remarks.push(MORE_REPLICAS.to_owned());
            }
            let compared = match client.has_lost_results(part.id())? {
                true => None,
                false => match self.compare_inputs(new, (whole, &old), &mut pairs) {
                    Err(error) if error.is_of_gone_data() => None,
                    compared => Some(compared?),
                },
            };
            for (task, old) in pairs {
                match compared {
                    Some(()) => {
                        self.origins.decisions[task as usize] =
                            Decision::Reused { source, task: old }
                    }
                    None => self.refuse(task, Reason::Lost, String::new),
                }
            }
        }
        new.trees.read.retain(|tree, _| new.version.job.files().iter().any(|it| it.file == *tree));
        Ok(())
    }

    /// Keeps the pairs whose tasks read the same.
    fn compare_inputs(
        &mut self,
        new: &mut New<'_>,
        (whole, old): (&Lineage, &Version<'_>),
        pairs: &mut Vec<Pair>,
    ) -> Result<(), ClientError> {
        let New { client, version, earlier, trees } = new;
        let inputs = version.job.inputs.iter().zip(&old.job.inputs);
        for (input, before) in inputs.filter(|it| !it.0.entry.is_empty()) {
            let mut equal = Vec::new();
            for &(task, old_task) in &*pairs {
                let now = version.entry(input, task, trees)?;
                if now.is_some() && now == old.entry(before, old_task, trees)? {
                    equal.push((task, old_task));
                    continue;
                }
                let name = now.map(|it| String::from_utf8_lossy(&it.0).into_owned());
                let name = name.filter(|it| !it.is_empty());
                self.refuse(task, Reason::Changed, || name.unwrap_or_else(|| input.name.clone()));
            }
            *pairs = equal;
        }
        for (input, before) in version.options.results.iter().zip(&old.options.results) {
            let (tasks, old_tasks): (Vec<u32>, Vec<u32>) = pairs.iter().copied().unzip();
            let now = match earlier.0.get(&input.job) {
                Some(origins) => version.results(client, (input, origins), &tasks)?,
                None => {
                    let origins = Origins::of(client, client.lineage(input.job)?)?;
                    version.results(client, (input, &origins), &tasks)?
                }
            };
            let then =
                old.results(client, (before, &as_read(client, whole, old, before)?), &old_tasks)?;
            let mut prints = now.into_iter().zip(then);
            pairs.retain(|(task, _)| {
                let why = match prints.next() {
                    Some((Some(now), Some(then))) if now == then => return true,
                    Some((Some(_), Some(_))) => Reason::Changed,
                    Some((Some(_), None)) => Reason::InputUnknown,
                    _ => Reason::InputToCome,
                };
                self.refuse(*task, why, || input.name.clone());
                false
            });
        }
        Ok(())
    }

    /// Notes why a task runs, unless a newer job has told that.
    fn refuse(&mut self, task: u32, why: Reason, example: impl FnOnce() -> String) {
        let decision = &mut self.origins.decisions[task as usize];
        if *decision == Decision::Run(Reason::New) {
            *decision = Decision::Run(why);
            self.examples.entry(why).or_insert_with(example);
        }
    }

    /// Returns a line with the counts, and further remarks.
    pub(super) fn notes(&self, name: &str) -> Vec<String> {
        let mut counts = BTreeMap::<Reason, u64>::new();
        for decision in &self.origins.decisions {
            if let Decision::Run(why) = decision {
                *counts.entry(*why).or_default() += 1;
            }
        }
        let all = self.origins.decisions.len() as u64;
        let reused = all - counts.values().sum::<u64>();
        let reason = |(why, count): (&Reason, &u64)| {
            let example = self.examples.get(why).cloned().unwrap_or_default();
            let words = match why {
                Reason::New => "new".to_owned(),
                Reason::Failed => "failed before".into(),
                Reason::Unfinished => "not finished before".into(),
                Reason::OtherVersion => format!("again because {example}"),
                Reason::Changed => format!("changed ({example})"),
                Reason::InputToCome => {
                    format!("with an input that is yet to be computed ({example})")
                }
                Reason::InputUnknown => format!("whose old input is no longer known ({example})"),
                Reason::StartedBeforeDependency => {
                    "that started before a job that they wait for was done".into()
                }
                Reason::Lost => "whose old results are lost or cut".into(),
                Reason::Scattered => "too scattered to be reused".into(),
            };
            format!("{count} {words}")
        };
        let mut line = format!("{name}: {reused} of {all} tasks reused");
        if !counts.is_empty() {
            line += &format!("; {}", Vec::from_iter(counts.iter().map(reason)).join(", "));
        }
        // No search finds every use of the number, such as one inside an archive.
        let has_moved =
            |it: &(u32, &Decision)| matches!(*it.1, Decision::Reused { task, .. } if task != it.0);
        let moved_count = (0..).zip(&self.origins.decisions).filter(has_moved).count();
        if self.rows_may_move && moved_count > 0 {
            line += &format!("; {moved_count} results are from another $REMUDA_INDEX");
        }
        if reused > 0 && self.is_installed {
            line += &format!("; {NOT_COMPARED}");
        }
        let moved = self.moved.clone().filter(|_| counts.contains_key(&Reason::New));
        [line].into_iter().chain(moved).chain(self.remarks.iter().cloned()).collect()
    }
}

/// Returns the results of another job as an old job has read them. It has none in doubt.
fn as_read(
    client: &Client,
    reader: &Lineage,
    version: &Version<'_>,
    input: &ResultsInput,
) -> Result<Origins, ClientError> {
    let read = match client.lineage(input.job) {
        Err(error) if error.is_of_missing_job() => return Ok(Origins::default()),
        read => read?,
    };
    let first = &read.parts()[0].entry;
    let submitted = reader.parts()[0].entry.index;
    // The UUID of a forgotten job may have come back, and a forgotten retry takes its results along.
    let is_other = first.index > submitted || first.shrunk_index >= submitted.max(1);
    let was_incomplete =
        input.path.is_empty() && has_missed_results(reader, &read, input.job, &version.options);
    if is_other || was_incomplete { Ok(Origins::default()) } else { Origins::of(client, read) }
}

/// Returns true if the program is one of the workers, which counts only by its name.
pub(super) fn is_installed(full: &FullDescription) -> bool {
    let options = full.options();
    !(options.has_image || options.has_conda)
        && matches!(&full.description.runtime, Runtime::Command { program: Program::Path(path), .. }
            if !path.starts_with(IN_START_FOLDER))
}

/// Returns the fingerprint of each task's row with the task, in the order of these.
fn sorted_rows(tasks: &JobTasks, with_index: bool) -> Vec<(Fingerprint, u32)> {
    let print = |(index, line): (u64, Option<&[u8]>)| {
        let index = if with_index { index } else { 0 };
        fingerprint_of(&[&index.to_le_bytes(), &[line.is_some().into()], line.unwrap_or_default()])
    };
    let mut rows = Vec::from_iter(tasks.iter().map(print).zip(0..));
    rows.sort_unstable();
    rows
}

/// Pairs equal rows. The second of several gets only the second, so that replicates stay distinct.
pub(super) fn paired(new: &[(Fingerprint, u32)], old: &[(Fingerprint, u32)]) -> Vec<Pair> {
    let mut old = old.iter().peekable();
    let mut pairs = Vec::new();
    for (print, task) in new {
        while old.next_if(|it| it.0 < *print).is_some() {}
        pairs.extend(old.next_if(|it| it.0 == *print).map(|it| (*task, it.1)));
    }
    pairs.sort_unstable();
    pairs
}
