//! Brings the facts about a flow's tasks to the decision in `client/src/reuse/steps.rs`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use client::internal::{EarlierState, EarlierTasks, StepDecision, StepTask};
use node::logic::range_set::RangeSet;
use node::placeholders::Values;
use proto::digest::Digest;
use proto::flow::{self, Part, StepRules, TaskAddress};
use proto::ids::JobId;
use proto::status::{BlockKind, TaskState};

use super::files::StoredFiles;
use super::graph::{Graph, ROWS_INPUT};
use super::history::{History, RunStep, each_result, find_job};
use super::parts::{Parts, TaskRef};
use super::step::Step;
use super::table::{Role, Table};
use crate::blocking::Cluster;
use crate::error::Result;

/// The tasks of one job of an earlier run.
#[derive(Default)]
struct EarlierJob {
    usable: RangeSet,
    unfinished: RangeSet,
    running: RangeSet,
}

impl EarlierJob {
    fn read(cluster: &Cluster, job: JobId, step: &RunStep) -> Result<Option<EarlierJob>> {
        let client = cluster.client();
        let Some(mut whole) = find_job(client, job)? else { return Ok(None) };
        let mut found = EarlierJob::default();
        // In this order, a task that ends meanwhile is in one of the sets.
        if !whole.summary().state.is_final() {
            let running = cluster.job_with_id(job.to_uuid()).running()?.tasks;
            found.running = running.iter().map(|running| running.task..running.task + 1).collect();
            let is_repaired = client.versions(&whole)?.iter().any(|version| *version > 1);
            found.unfinished = client
                .tasks_in(&whole, &|run| run.state == TaskState::Queued && !is_repaired)?
                .into_iter()
                .collect();
            whole = client.whole(job)?;
        }
        found.usable = client.usable_tasks(&whole)?;
        if step.may_skip && !found.usable.is_empty() {
            each_result(client, &whole, |task, result| {
                if result.report.lacks_failed {
                    found.usable.remove(task..task + 1);
                    found.unfinished.remove(task..task + 1);
                }
                Ok(())
            })?;
        }
        Ok(Some(found))
    }

    fn state(&self, address: TaskAddress, history: &History) -> EarlierState {
        if self.usable.contains(address.task) {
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
        }
    }
}

pub(super) fn read_earlier(
    cluster: &Cluster,
    history: &History,
    lost: BTreeSet<u128>,
) -> Result<EarlierTasks> {
    let mut earlier = EarlierTasks::new(client::new_job_id()?.0, lost);
    let mut jobs = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for step in
        history.runs.iter().flat_map(|run| &run.steps).filter(|step| seen.insert(step.tasks))
    {
        for job in &step.jobs {
            if let Entry::Vacant(entry) = jobs.entry(*job) {
                entry.insert(EarlierJob::read(cluster, *job, step)?);
            }
        }
        for task in step.read_tasks(cluster.client())? {
            let state = task
                .address
                .and_then(|address| Some(jobs[&address.job].as_ref()?.state(address, history)));
            earlier.add(
                task.key,
                task.token,
                state.unwrap_or(EarlierState::Gone { was_temporary: step.is_temporary }),
            );
        }
    }
    Ok(earlier)
}

/// A flow whose files all have their UUIDs.
pub(super) struct Planner<'a> {
    pub(super) graph: &'a Graph,
    pub(super) parts: Parts<'a>,
    pub(super) files: StoredFiles,
    /// The hash of the template of each step that is on, by its position.
    pub(super) fingerprints: BTreeMap<usize, u128>,
    pub(super) fresh: &'a [String],
}

impl Step {
    pub(super) fn rules(&self) -> StepRules {
        StepRules {
            inputs: self.inputs.iter().map(|input| input.rule.clone()).collect(),
            skip_codes: self.spec.skip_codes.clone(),
            optional_outputs: self.spec.optional_outputs.clone(),
        }
    }

    pub(super) fn limits(&self) -> u128 {
        Digest::of(BlockKind::Content, &flow::encode(&self.spec.template.settings.words()))
            .file_id()
            .0
    }

    pub(super) fn piece(&self, row: usize) -> Option<u32> {
        self.table.rows[row][self.table.positions(Role::Piece).last()?].parse().ok()
    }

    /// Returns the values of a row's parameters. Even an unused one counts, since it tells replicates apart.
    fn parameters(&self, row: usize) -> BTreeMap<&str, &str> {
        let Table { columns, rows } = &*self.table;
        let positions =
            self.table.positions(Role::Key).filter(|column| columns[*column].origin.is_empty());
        positions.map(|column| (&*columns[column].name, &*rows[row][column])).collect()
    }

    /// Returns true if a text of `--fresh` means this task.
    pub(super) fn is_named_by(&self, graph: &Graph, row: usize, text: &str) -> bool {
        if graph.steps.iter().any(|step| step.spec.name == text) {
            return self.spec.name == text;
        }
        let by_column = text.split_once('=').is_some_and(|(name, wanted)| {
            self.table.value(row, name).is_some_and(|value| value == wanted)
        });
        by_column
            || self.table.positions(Role::Key).any(|column| *self.table.rows[row][column] == *text)
    }
}

impl Planner<'_> {
    /// Returns the values that reach a task.
    pub(super) fn values(&self, step: &Step, row: usize) -> Values {
        let value = |name: &String| {
            self.graph.flow.variables.get(name).cloned().or_else(|| step.value(row, name))
        };
        step.used.iter().filter_map(|name| Some((name.clone(), value(name)?))).collect()
    }

    /// Returns the inputs of a task, with the tasks that it reads named by `name_of`.
    pub(super) fn inputs<T>(
        &self,
        step: &Step,
        row: usize,
        mut name_of: impl FnMut(TaskRef) -> T,
    ) -> Result<Vec<Vec<Part<T>>>> {
        let inputs = self.parts.of_task(step, row, &mut |text, _| {
            Ok(self.files.get(text).cloned().unwrap_or_default())
        })?;
        let convert = |parts: Vec<Part<TaskRef>>| {
            parts.into_iter().map(|part| part.with_task(&mut name_of)).collect()
        };
        Ok(inputs.into_iter().map(convert).collect())
    }

    /// Returns the tasks of each step. One that is off has none.
    pub(super) fn decide(&self, mut earlier: EarlierTasks) -> Result<Vec<Vec<StepTask>>> {
        loop {
            let tasks = self.decide_each(earlier.clone())?;
            let lacking = self.lacking_outputs(&tasks)?;
            if lacking.is_empty() {
                return Ok(tasks);
            }
            earlier.require(lacking);
        }
    }

    fn decide_each(&self, mut earlier: EarlierTasks) -> Result<Vec<Vec<StepTask>>> {
        let mut tasks = vec![Vec::<StepTask>::new(); self.graph.steps.len()];
        for (&position, template) in &self.fingerprints {
            let step = &self.graph.steps[position];
            let mut rules = step.rules();
            let has_gate = rules.inputs.extract_if(.., |rule| rule.name == ROWS_INPUT).count() > 0;
            let shared = flow::encode(&(template, rules));
            let limits = step.limits();
            for row in 0..step.table.rows.len() {
                let mut inputs = self.inputs(step, row, |read| tasks[read.step][read.row].token)?;
                // A later `skip-on = "failure"` must not cost the results of the samples that have succeeded.
                inputs.iter_mut().flatten().for_each(|part| part.skips_failure = false);
                if has_gate && repeats_gate(step, &inputs) {
                    inputs.remove(0);
                }
                let own = flow::encode(&(
                    self.values(step, row),
                    step.parameters(row),
                    step.piece(row),
                    inputs,
                ));
                let is_fresh = !step.spec.reuses
                    || self.fresh.iter().any(|text| step.is_named_by(self.graph, row, text));
                tasks[position].push(earlier.decide(&[&shared, &own], limits, is_fresh));
            }
        }
        Ok(tasks)
    }

    /// Returns the keys of the tasks whose outputs were dropped, and which a reader or the user now needs.
    fn lacking_outputs(&self, tasks: &[Vec<StepTask>]) -> Result<BTreeSet<u128>> {
        let mut lacking = BTreeSet::new();
        let is_omitted = |task: &StepTask| task.decision == StepDecision::Omit;
        if !tasks.iter().flatten().any(is_omitted) {
            return Ok(lacking);
        }
        let mut need = |task: &StepTask| lacking.extend(is_omitted(task).then_some(task.key));
        for (step, own_tasks) in self.graph.steps.iter().zip(tasks) {
            for (row, task) in own_tasks.iter().enumerate() {
                if task.decision == StepDecision::Run {
                    self.inputs(step, row, |read| need(&tasks[read.step][read.row]))?;
                } else if !step.spec.is_temporary {
                    need(task);
                }
            }
        }
        Ok(lacking)
    }
}

/// Returns true if a required input reads the same tasks as the first, so that this decides nothing.
fn repeats_gate(step: &Step, inputs: &[Vec<Part<u128>>]) -> bool {
    let tokens = |position: usize| inputs[position].iter().map(|part| part.task);
    (1..inputs.len())
        .any(|position| !step.inputs[position].rule.is_optional && tokens(position).eq(tokens(0)))
}
