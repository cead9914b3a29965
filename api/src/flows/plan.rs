//! Brings the facts about a flow's tasks to the decision in `client/src/reuse/steps.rs`.

use std::collections::{BTreeMap, BTreeSet};

use client::{EarlierTasks, NewTask, StepDecision, StepTask, StepTerms};
use proto::digest::Digest;
use proto::flow::{self, Content, InputKind, Part, StepRules};
use proto::status::BlockKind;
use template::placeholders::Values;

use super::files::StoredFiles;
use super::graph::{Graph, ROWS_INPUT};
use super::parts::{Parts, TaskRef};
use super::step::Step;
use super::table::{Role, Table};
use crate::error::Result;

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
            links_inputs: self.spec.links_inputs,
            needs_times: self.needs_times,
            is_temporary: self.spec.is_temporary,
        }
    }

    /// Returns a digest of what is in no key, but decides how a waiting task will run.
    pub(super) fn limits(&self, graph: &Graph) -> u128 {
        let skipping = graph.steps.iter().filter(|step| step.spec.skips_failures);
        let skipping = Vec::from_iter(skipping.map(|step| &step.spec.name));
        let limits = (self.spec.template.settings.words(), self.rules(), skipping);
        Digest::of(BlockKind::Content, &flow::encode(&limits)).file_id().0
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
    pub(super) fn is_named_by(&self, row: usize, text: &str) -> bool {
        let by_column = text.split_once('=').is_some_and(|(name, wanted)| {
            self.table.value(row, name).is_some_and(|value| value == wanted)
        });
        by_column
            || self.spec.name == text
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
            Ok(self.files.by_text.get(text).cloned().unwrap_or_default())
        })?;
        let convert = |parts: Vec<Part<TaskRef>>| {
            parts.into_iter().map(|part| part.with_task(&mut name_of)).collect()
        };
        Ok(inputs.into_iter().map(convert).collect())
    }

    /// Returns true if a new time of a file in the project runs this task again.
    fn compares_times(&self, step: &Step, row: usize) -> Result<bool> {
        let mut has_build_file = false;
        if !self.files.build_files.is_empty() {
            self.parts.of_task(step, row, &mut |text, _| {
                has_build_file |= self.files.build_files.contains(text);
                Ok(self.files.by_text.get(text).cloned().unwrap_or_default())
            })?;
        }
        Ok(step.needs_times || has_build_file)
    }

    /// Returns the tasks of each step. One that is off has none.
    pub(super) fn decide(&self, mut earlier: EarlierTasks) -> Result<Vec<Vec<StepTask>>> {
        loop {
            let tasks = self.decide_each(&mut earlier)?;
            let lacking = self.lacking_outputs(&tasks)?;
            if lacking.is_empty() {
                return Ok(tasks);
            }
            earlier.require(lacking);
        }
    }

    fn decide_each(&self, earlier: &mut EarlierTasks) -> Result<Vec<Vec<StepTask>>> {
        let mut tasks = vec![Vec::<StepTask>::new(); self.graph.steps.len()];
        for (&position, template) in &self.fingerprints {
            let step = &self.graph.steps[position];
            let mut rules = step.rules();
            let has_gate = rules.inputs.extract_if(.., |rule| rule.name == ROWS_INPUT).count() > 0;
            let terms = StepTerms {
                is_temporary: step.spec.is_temporary,
                skip_codes: std::mem::take(&mut rules.skip_codes),
            };
            // Only the last piece checks the bound, so the others keep their results when it changes.
            let last_piece = rules.inputs.iter_mut().find_map(|rule| match &mut rule.kind {
                InputKind::Piece { most } => Some(std::mem::take(most) - 1),
                _ => None,
            });
            let shared = flow::encode(&(template, rules));
            let titles = self.parts.title_columns(step);
            let mut new_tasks = Vec::new();
            for row in 0..step.table.rows.len() {
                let mut inputs = self.inputs(step, row, |read| tasks[read.step][read.row].token)?;
                // A later `skip-on = "failure"` must not cost the results of the samples that have succeeded.
                inputs.iter_mut().flatten().for_each(|part| part.skips_failure = false);
                if !self.compares_times(step, row)? {
                    for part in inputs.iter_mut().flatten() {
                        if let Content::Files(files) = &mut part.content {
                            files.iter_mut().for_each(|file| file.times = None);
                        }
                    }
                }
                if has_gate && repeats_gate(step, &inputs) {
                    inputs.remove(0);
                }
                let own = flow::encode(&(
                    self.values(step, row),
                    step.parameters(row),
                    step.piece(row),
                    step.piece(row) == last_piece,
                    inputs,
                ));
                let is_fresh =
                    !step.spec.reuses || self.fresh.iter().any(|text| step.is_named_by(row, text));
                new_tasks.push(NewTask::new(
                    &[&shared, &own],
                    step.table.title(row, &titles),
                    is_fresh,
                ));
            }
            tasks[position] = earlier.decide(&new_tasks, &terms, step.limits(self.graph));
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
