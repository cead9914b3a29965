//! Brings the facts about a flow's tasks to the decision in `client/src/reuse/steps.rs`.

use std::collections::{BTreeMap, BTreeSet};

use client::reads::ReadCheck;
use client::{EarlierTasks, NewTask, StepDecision, StepTask, StepTerms};
use proto::description::JobDescription;
use proto::digest::Digest;
use proto::flow::{self, Content, InputKind, Part, StepRules};
use proto::status::BlockKind;
use template::placeholders::Values;

use super::earlier::places_of;
use super::files::StoredFiles;
use super::graph::{Graph, RESOURCES, ROWS_INPUT};
use super::parts::{Parts, TaskRef};
use super::project_files::ProjectFiles;
use super::step::Step;
use super::table::{Role, Table};
use super::variables::Variable;
use crate::error::Result;

/// A flow whose files all have their UUIDs.
pub(super) struct Planner<'a> {
    pub(super) graph: &'a Graph,
    pub(super) parts: Parts<'a>,
    pub(super) files: StoredFiles,
    pub(super) project: ProjectFiles<'a>,
    /// The hash and the description of the template of each step that runs, by its position.
    pub(super) templates: BTreeMap<usize, (u128, JobDescription)>,
    pub(super) fresh: &'a [String],
    /// The positions of the steps of `--accept`.
    pub(super) accepted: &'a BTreeSet<usize>,
}

fn hash_of(value: &impl serde::Serialize) -> u128 {
    Digest::of(BlockKind::Content, &flow::encode(value)).file_id().0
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
        hash_of(&(self.spec.template.settings.words(), self.rules(), skipping))
    }

    /// See [`client::StepJob::needs_format_6`].
    pub(super) fn needs_format_6(&self) -> bool {
        let may_be_absent = |name: &str| {
            self.inputs
                .iter()
                .any(|it| it.rule.is_optional && name == format!("input:{}", it.rule.name))
        };
        self.program.is_some()
            || self.used.iter().any(|name| {
                matches!(self.spec.variables.get(name), Some(Variable::List(_)))
                    || RESOURCES.contains(&name.as_str()) && !self.has_column(name)
                    || may_be_absent(name)
            })
    }

    pub(super) fn has_pieces(&self) -> bool {
        self.table.positions(Role::Piece).next().is_some()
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
            step.spec
                .variables
                .get(name)
                .map(Variable::for_command)
                .or_else(|| step.value(row, name))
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

    /// Returns what the tasks of a step share, and the step's part of their keys.
    pub(super) fn terms(&self, position: usize) -> (StepTerms, Vec<u8>) {
        let step = &self.graph.steps[position];
        let mut rules = step.rules();
        rules.inputs.retain(|rule| rule.name != ROWS_INPUT && rule.kind != InputKind::Included);
        let skip_codes = std::mem::take(&mut rules.skip_codes);
        for rule in &mut rules.inputs {
            // Only the last piece checks the bound, so the others keep their results when it changes.
            if let InputKind::Piece { most } = &mut rule.kind {
                *most = 0;
            }
        }
        let part = flow::encode(&(self.templates[&position].0, rules));
        let stored = step.included().map(|path| {
            let files =
                self.files.by_text.get(path.to_str().unwrap_or_default()).into_iter().flatten();
            (path, Vec::from_iter(files.map(|file| (file.file, file.mode))))
        });
        let stored = Vec::from_iter(stored);
        let terms = StepTerms {
            is_temporary: step.spec.is_temporary,
            skip_codes,
            step_key: hash_of(&part),
            // Format 5 has recorded none.
            included: if stored.is_empty() { 0 } else { hash_of(&stored) },
            accepts: self.accepted.contains(&position),
        };
        (terms, part)
    }

    /// Returns the tasks of each step. One that does not run has none.
    pub(super) fn decide(
        &self,
        mut earlier: EarlierTasks,
        reads: &mut ReadCheck<'_>,
    ) -> Result<Vec<Vec<StepTask>>> {
        loop {
            reads.take_gaps();
            let tasks = self.decide_each(&mut earlier, reads)?;
            let lacking = self.lacking_outputs(&tasks)?;
            if lacking.is_empty() {
                return Ok(tasks);
            }
            earlier.require(lacking);
        }
    }

    fn decide_each(
        &self,
        earlier: &mut EarlierTasks,
        reads: &mut ReadCheck<'_>,
    ) -> Result<Vec<Vec<StepTask>>> {
        let mut tasks = vec![Vec::<StepTask>::new(); self.graph.steps.len()];
        for (&position, (_, description)) in &self.templates {
            let step = &self.graph.steps[position];
            let (terms, step_part) = self.terms(position);
            let columns = self.parts.title_columns(step);
            let titles = Vec::from_iter(
                (0..step.table.rows.len()).map(|row| step.table.title(row, &columns)),
            );
            let places = places_of(&step.spec.name, titles.iter().map(String::as_str));
            let mut new_tasks = Vec::new();
            for (row, (title, place)) in titles.into_iter().zip(places).enumerate() {
                let mut running_source = None;
                let row_part = self.row_part(step, row, |read| {
                    let task = &tasks[read.step][read.row];
                    if task.decision == StepDecision::Run {
                        running_source.get_or_insert(read.step);
                    }
                    task.token
                })?;
                let mut task = NewTask::new(&step_part, &row_part, title);
                task.place = place;
                task.running_source =
                    running_source.map(|source| self.graph.steps[source].spec.name.as_str().into());
                if !step.spec.reuses {
                    task.fresh_because = Some("reuse is false".into());
                } else if self.fresh.iter().any(|text| step.is_named_by(row, text)) {
                    task.fresh_because = Some("of --fresh".into());
                }
                new_tasks.push(task);
            }
            tasks[position] = earlier.decide(&new_tasks, &terms, step.limits(self.graph));
            for task in &mut tasks[position] {
                if let StepDecision::Reuse(old) = task.decision {
                    let in_project = |read: &_| self.project.state(read, step);
                    earlier
                        .follow(task, reads.judge(old, description, &in_project, terms.accepts)?);
                }
            }
        }
        Ok(tasks)
    }

    /// Returns the row's part of a task's key.
    fn row_part(
        &self,
        step: &Step,
        row: usize,
        token_of: impl FnMut(TaskRef) -> u128,
    ) -> Result<Vec<u8>> {
        let mut inputs = self.inputs(step, row, token_of)?;
        // A later `skip-on = "failure"` must not cost the results of the samples that have succeeded.
        inputs.iter_mut().flatten().for_each(|part| part.skips_failure = false);
        if !self.compares_times(step, row)? {
            // The included files are the last. They count through the task's trace.
            inputs.truncate(inputs.len() - step.included().count());
            for part in inputs.iter_mut().flatten() {
                if let Content::Files(files) = &mut part.content {
                    files.iter_mut().for_each(|file| file.times = None);
                }
            }
        }
        let first = step.inputs.first().map(|input| &input.rule);
        if first.is_some_and(|rule| rule.name == ROWS_INPUT) && repeats_gate(step, &inputs) {
            inputs.remove(0);
        }
        let last_piece = first.and_then(|rule| {
            if let InputKind::Piece { most } = rule.kind { Some(most - 1) } else { None }
        });
        Ok(flow::encode(&(
            self.values(step, row),
            step.parameters(row),
            step.piece(row),
            step.piece(row) == last_piece,
            inputs,
        )))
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
