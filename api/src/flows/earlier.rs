//! Reads what has become of the tasks of a flow's earlier runs.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::reads::ReadCheck;
use client::{EarlierState, EarlierTask, EarlierTasks, StepTerms, place_of_task};
use node::logic::range_set::RangeSet;
use proto::flow::{Outcome, TaskAddress};
use proto::ids::{FileId, JobId};
use proto::status::TaskState;

use super::history::{History, Run, RunStep, each_result, find_job};
use crate::blocking::Cluster;
use crate::error::Result;

/// The tasks of one job of an earlier run.
#[derive(Default)]
struct EarlierJob {
    usable: RangeSet,
    unfinished: RangeSet,
    running: RangeSet,
    skipped: RangeSet,
    checkpoints: BTreeMap<u64, FileId>,
}

impl EarlierJob {
    fn read(
        cluster: &Cluster,
        job: JobId,
        step: &RunStep,
        reads: &mut ReadCheck<'_>,
    ) -> Result<Option<EarlierJob>> {
        let client = cluster.client();
        let Some(mut whole) = find_job(client, job)? else { return Ok(None) };
        let mut found = EarlierJob::default();
        let is_repaired = client.versions(&whole)?.iter().any(|version| *version > 1);
        if !is_repaired && whole.summary().done_count < whole.task_count() {
            let mut saves = client.checkpoints(job, 0..u64::MAX)?;
            saves.retain(|save| save.is_foreign == 0);
            // After `retry --fresh` a task has two, and the younger one counts.
            saves.sort_by_key(|save| std::cmp::Reverse(save.age_us));
            found
                .checkpoints
                .extend(saves.iter().map(|save| (save.origin, FileId::from(save.tree_uuid))));
        }
        // In this order, a task that ends meanwhile is in one of the sets.
        if !whole.summary().state.is_final() {
            let running = cluster.job_with_id(job.to_uuid()).running()?.tasks;
            found.running = running.iter().map(|running| running.task..running.task + 1).collect();

            found.unfinished = client
                .tasks_in(&whole, &|run| run.state == TaskState::Queued && !is_repaired)?
                .into_iter()
                .collect();
            whole = client.whole(job)?;
        }
        found.usable = client.usable_tasks(&whole)?;
        if !found.usable.is_empty() {
            reads.add_job(&whole)?;
        }
        if step.may_skip && !found.usable.is_empty() {
            each_result(client, &whole, |task, result| {
                if matches!(result.report.outcome, Outcome::Skipped { .. }) {
                    found.skipped.insert(task..task + 1);
                }
                if result.report.lacks_failed {
                    found.usable.remove(task..task + 1);
                    found.unfinished.remove(task..task + 1);
                }
                Ok(())
            })?;
        }
        Ok(Some(found))
    }

    fn describe(&self, address: TaskAddress, history: &History, task: &mut EarlierTask) {
        if let Some(tree) = self.checkpoints.get(&address.task) {
            task.checkpoint = Some(Box::new(*tree));
        }
        task.state = if self.usable.contains(address.task) {
            task.may_skip = self.skipped.contains(address.task);
            task.checkpoint = None;
            EarlierState::Done(address)
        } else if self.unfinished.contains(address.task) {
            let limits = history.jobs.get(&address.job).map_or(0, |known| known.limits);
            EarlierState::Unfinished {
                address,
                limits,
                is_running: self.running.contains(address.task),
            }
        } else {
            EarlierState::Unusable
        };
    }
}

pub(super) fn read_earlier(
    cluster: &Cluster,
    history: &History,
    lost: BTreeSet<u128>,
    reads: &mut ReadCheck<'_>,
) -> Result<EarlierTasks> {
    let mut earlier = EarlierTasks::new(client::new_job_id()?.0, lost);
    let mut jobs = BTreeMap::new();
    let mut seen = BTreeSet::new();
    let mut renewed = BTreeSet::new();
    for step in history.runs.iter().flat_map(Run::all_steps) {
        if renewed.contains(&step.name) {
            continue;
        }
        renewed.extend(step.is_fresh.then_some(&step.name));
        if !seen.insert(step.tasks) {
            continue;
        }
        let (tasks, details) = step.read_with_details(cluster.client())?;
        let details = details.unwrap_or_default();
        let terms = Arc::new(StepTerms {
            is_temporary: step.is_temporary,
            skip_codes: step.skip_codes.clone(),
            step_key: details.step_key,
            included: details.included,
            accepts: false,
        });
        let places = places_of(&step.name, tasks.iter().map(|task| &*task.title));
        for (row, (task, place)) in tasks.into_iter().zip(places).enumerate() {
            if !earlier.wants(task.key, task.token) {
                earlier.add_place(place, task.key);
                continue;
            }
            let mut found = EarlierTask {
                token: task.token,
                row_key: details.tasks.get(row).map(|task| task.row_key),
                state: EarlierState::Gone,
                title: task.title.into(),
                terms: terms.clone(),
                may_skip: true,
                checkpoint: task.checkpoint,
            };
            if let Some(address) = task.address {
                let job = match jobs.entry(address.job) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(entry) => {
                        entry.insert(EarlierJob::read(cluster, address.job, step, reads)?)
                    }
                };
                job.iter().for_each(|job| job.describe(address, history, &mut found));
            }
            earlier.add(task.key, found);
            earlier.add_place(place, task.key);
        }
    }
    Ok(earlier)
}

/// Returns the [`place_of_task`] for each title of a step's rows.
pub(super) fn places_of<'a>(step: &str, titles: impl Iterator<Item = &'a str>) -> Vec<u128> {
    let mut counts = BTreeMap::<&str, usize>::new();
    let place = |title| {
        place_of_task(
            step,
            title,
            *counts.entry(title).and_modify(|count| *count += 1).or_default(),
        )
    };
    titles.map(place).collect()
}
