//! Reads what has become of the tasks of a flow's earlier runs.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::planning::Made;
use client::reads::ReadCheck;
use node::logic::range_set::RangeSet;
use proto::flow::TaskAddress;
use proto::ids::{FileId, JobId};
use proto::status::TaskState;

use super::history::{History, find_job};
use super::planner::earlier::{EarlierState, EarlierTask, EarlierTasks, StepTerms, place_of};
use super::record::{RowRecord, RowState};
use super::run_record::{RunRecord, StepRecord};
use crate::blocking::Cluster;
use crate::error::Result;

/// The tasks of one job of an earlier run.
#[derive(Default)]
struct EarlierJob {
    /// Those whose results can be used.
    made: BTreeMap<u64, Arc<Made>>,
    unfinished: RangeSet,
    running: RangeSet,
    checkpoints: BTreeMap<u64, FileId>,
}

impl EarlierJob {
    fn read(
        cluster: &Cluster,
        job: JobId,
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
        let usable = Vec::from_iter(client.usable_tasks(&whole)?.iter());
        // A task without outputs is in no section.
        found.made.extend(usable.iter().cloned().flatten().map(|task| (task, Arc::default())));
        let mut sections = client.sections_in(&whole, &usable);
        while let Some(section) = sections.next_section()? {
            for task in section.outputs_with_notices()? {
                match Made::of(client, task.outputs) {
                    Err(error) if error.is_of_gone_data() => {
                        _ = found.made.remove(&task.task_index)
                    }
                    made => {
                        let (made, trace) = made?;
                        trace.iter().try_for_each(|part| reads.add_trace(part).map(drop))?;
                        found.made.insert(task.task_index, made.into());
                    }
                }
            }
        }
        Ok(Some(found))
    }

    fn describe(&self, address: TaskAddress, history: &History, task: &mut EarlierTask) {
        task.checkpoint = self.checkpoints.get(&address.task).copied().or(task.checkpoint);
        task.made = self.made.get(&address.task).cloned();
        task.lacks_digests = false;
        task.state = if task.made.is_some() {
            task.checkpoint = None;
            EarlierState::Done(address)
        } else if !self.unfinished.contains(address.task) {
            EarlierState::Failed
        } else if task.row_key.is_none() {
            // No worker starts a task of format 5.
            EarlierState::Stopped
        } else {
            let limits = history.jobs.get(&address.job).map_or(0, |known| known.limits);
            EarlierState::Unfinished {
                address,
                limits,
                is_running: self.running.contains(address.task),
            }
        };
    }
}

/// Returns a task as it is if its job is gone.
fn without_job(
    record: &StepRecord,
    step: &Arc<(String, StepTerms)>,
    row: &RowRecord,
) -> EarlierTask {
    let lacks_digests = record.is_of_format_5 && record.step.is_temporary;
    let made = if lacks_digests { Some(Arc::default()) } else { row.made.clone() };
    EarlierTask {
        token: row.token,
        row_key: (!record.is_of_format_5).then_some(row.row_key),
        state: if made.is_some() { EarlierState::Dropped } else { EarlierState::Stopped },
        title: row.title.clone(),
        step: step.clone(),
        made,
        lacks_digests: lacks_digests || row.lacks_digests,
        checkpoint: row.checkpoint,
        verdicts: Vec::new(),
    }
}

/// The traces of the tasks go to `reads`.
pub(super) fn read_earlier(
    cluster: &Cluster,
    history: &History,
    reads: &mut ReadCheck<'_>,
) -> Result<EarlierTasks> {
    let mut seen = BTreeSet::new();
    let mut renewed = BTreeSet::new();
    let mut steps = Vec::new();
    for step in history.runs.iter().flat_map(|run| run.all_steps()) {
        if !renewed.contains(&step.name) && seen.insert(step.tasks) {
            steps.push(step);
        }
        renewed.extend(step.is_fresh.then_some(&step.name));
    }
    let mut earlier = EarlierTasks::default();
    let mut jobs = BTreeMap::new();
    for record in RunRecord::read(cluster.client(), steps)?.steps {
        record.traces.iter().for_each(|(part, bytes)| reads.add_encoded(*part, bytes));
        let terms = StepTerms {
            is_temporary: record.step.is_temporary,
            skip_codes: record.step.skip_codes.clone(),
            step_key: record.details.step_key,
            included: record.details.included,
            ..StepTerms::default()
        };
        let step = Arc::new((record.step.name.clone(), terms));
        for row in record.rows().filter(|row| !matches!(row.state, RowState::Absent(_))) {
            // In format 5, such a task has a key that does not show what it has left out.
            if record.is_of_format_5 && row.lacks_failed {
                continue;
            }
            let is_at_same_place = earlier
                .by_key
                .get(&row.key)
                .is_some_and(|newer| newer.title == row.title && newer.step.0 == record.step.name);
            if earlier.wants(row.key, row.token) {
                let mut task = without_job(&record, &step, row);
                if let Some(address) = row.address() {
                    let job = match jobs.entry(address.job) {
                        Entry::Occupied(known) => known.into_mut(),
                        Entry::Vacant(entry) => {
                            entry.insert(EarlierJob::read(cluster, address.job, reads)?)
                        }
                    };
                    job.iter().for_each(|job| job.describe(address, history, &mut task));
                }
                earlier.add(row.key, task);
            } else if is_at_same_place {
                continue;
            }
            earlier.add_place(place_of(&record.step.name, &row.title), row.key);
        }
    }
    Ok(earlier)
}
