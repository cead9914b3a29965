//! Decides, as results arrive, which rows the steps have, and which of them run. It is pure.
//!
//! A row is decided once all that it reads is known. Its key then has the contents of its inputs, so equal bytes
//! stop a rerun. Given the record of earlier rounds, a new planner comes to the same decisions, and makes none twice.
//!
//! - `rows` keeps the tables current, `inputs` finds what a row reads, and `earlier` has the results of other runs.
//! - `round` turns the decisions into tasks, and `summary` into words.

pub(super) mod earlier;
mod inputs;
mod resolution;
pub(super) mod round;
mod rows;
pub(super) mod summary;
#[cfg(test)]
mod tests;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::RunReason;
use client::planning::{AwaitedTask, News, TaskEnd, WantedFile};
use proto::flow::TaskAddress;
use proto::ids::{FileId, JobId};
use serde::{Deserialize, Serialize};
use template::placeholders::names;

use self::earlier::{Decided, Decision, EarlierTasks, NewTask, Reason, StepTerms, hash_of};
use self::resolution::{Inputs, Resolution, Wait};
use super::files::StoredFiles;
use super::parts::Naming;
use super::recipe::Fate;
use super::record::{Absence, Entry, RowRecord, RowState, StepEntry};
use super::step::Step;
use super::table::Cells;
use crate::error::Result;

/// A flow whose files all have their UUIDs.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Flow {
    pub(super) steps: Vec<Step>,
    pub(super) naming: Arc<Naming>,
    pub(super) files: Arc<StoredFiles>,
    /// One for each step, as are the jobs. A step that needs no job leaves its UUID unused.
    pub(super) terms: Vec<StepTerms>,
    pub(super) jobs: Vec<JobId>,
    /// The texts of `--fresh`.
    pub(super) fresh: Vec<String>,
    /// It makes the tokens of this run differ from all others.
    pub(super) random: u128,
}

pub(super) struct Planner {
    pub(super) flow: Flow,
    pub(super) earlier: EarlierTasks,
    /// One for each step.
    progress: Vec<Progress>,
    /// One for each row that any table has had.
    tasks: Vec<Task>,
    /// The tasks whose ends it waits for.
    by_address: BTreeMap<TaskAddress, usize>,
    /// Those of them that no round has named yet.
    awaited: Vec<AwaitedTask>,
    files: BTreeMap<FileId, Vec<u8>>,
    wanted: BTreeMap<FileId, WantedFile>,
    /// The rows that outputs give, by the step that takes them, and a hash of the expansion and of those outputs.
    expanded: BTreeMap<(usize, u128), Result<Cells, Absence>>,
    is_first_round: bool,
    /// True if a row has asked for the dropped outputs of an earlier step.
    must_look_again: bool,
}

/// How far a step is.
#[derive(Default)]
struct Progress {
    /// The task of each row.
    tasks: Vec<usize>,
    by_id: BTreeMap<u128, usize>,
    /// The rows that need a decision.
    open_rows: Vec<usize>,
    titles: OnceCell<BTreeSet<String>>,
    /// The tasks whose records have changed since the last round, and the rows that have gone.
    changed: BTreeSet<usize>,
    withdrawn: Vec<u128>,
    recorded_traces: BTreeSet<FileId>,
    /// The tasks of its job.
    task_count: u64,
    running_count: u64,
    is_read: bool,
    has_dropped_outputs: bool,
    is_closed: bool,
    has_ended_job: bool,
    /// It counts the tables that the step has had.
    table_version: u64,
    /// It counts what its readers may learn of.
    change_count: u64,
    /// The version of its parent's table and the changes of its sources, when its table was made.
    built_from: Option<(u64, u64)>,
}

/// A row, with what has become of it.
#[derive(Default)]
struct Task {
    step: usize,
    id: u128,
    /// Its place in the present table.
    row: Option<usize>,
    record: Option<RowRecord>,
    /// True if the record fits what its inputs are now.
    is_current: bool,
    /// While dropped outputs are made again, this has the old ones.
    end: Option<TaskEnd>,
    is_running: bool,
    /// True if it is dropped, and a reader must run.
    is_needed: bool,
    /// It counts the changes that its readers may wait for.
    version: u64,
    wait: Option<Wait>,
    /// Its row's key and its key, once it has taken one.
    keys: Option<(u128, u128)>,
    /// Why it runs.
    reason: Option<Reason>,
    /// Its decision in this round, with the inputs if it runs.
    pending: Option<(Decision, Inputs)>,
}

impl Planner {
    pub(super) fn new(flow: Flow, earlier: EarlierTasks) -> Planner {
        let mut progress = Vec::from_iter(flow.steps.iter().map(|_| Progress::default()));
        for source in flow.steps.iter().filter(|step| step.is_wanted).flat_map(Step::sources) {
            progress[source].is_read = true;
        }
        Planner {
            flow,
            earlier,
            progress,
            tasks: Vec::new(),
            by_address: BTreeMap::new(),
            awaited: Vec::new(),
            files: BTreeMap::new(),
            wanted: BTreeMap::new(),
            expanded: BTreeMap::new(),
            is_first_round: true,
            must_look_again: false,
        }
    }

    /// Takes the record of all rounds so far, before any news.
    pub(super) fn replay(&mut self, entries: impl Iterator<Item = StepEntry>) {
        self.is_first_round = false;
        for (position, entry) in entries {
            match entry {
                Entry::Row(record) => {
                    let progress = &mut self.progress[position];
                    progress.has_dropped_outputs |= record.state == RowState::Dropped;
                    if let Some(own) =
                        record.address().filter(|it| it.job == self.flow.jobs[position])
                    {
                        progress.task_count = progress.task_count.max(own.task + 1);
                    }
                    self.earlier.mark_taken(record.key);
                    let task = self.task_with_id(position, record.id);
                    self.tasks[task].end = record.made.clone().map(TaskEnd::Done);
                    self.tasks[task].record = Some(*record);
                }
                Entry::Withdrawn(id) => {
                    let task = self.task_with_id(position, id);
                    (self.tasks[task].record, self.tasks[task].end) = (None, None);
                }
                Entry::Trace(part, _) => _ = self.progress[position].recorded_traces.insert(part),
                Entry::Closed => self.progress[position].is_closed = true,
            }
        }
        // Only an output that is made again can change the inputs of a row that is decided.
        let mut may_change = Vec::new();
        for step in &self.flow.steps {
            let is_temporary = |source: usize| self.flow.terms[source].is_temporary;
            may_change
                .push(step.sources().any(|source| is_temporary(source) || may_change[source]));
        }
        for index in 0..self.tasks.len() {
            let task = &mut self.tasks[index];
            let Some(record) = &task.record else { continue };
            task.is_current = !may_change[task.step];
            // A result that was reused is read only if an undecided row needs it.
            if record.follows_execution || !task.is_current {
                self.read_end(index);
            }
        }
    }

    /// Returns true if it neither knows nor awaits the end of a task, which an earlier round has added.
    fn is_unread(&self, index: usize) -> bool {
        let task = &self.tasks[index];
        task.end.is_none() && !task.is_running && self.address_of(index).is_some()
    }

    fn read_end(&mut self, index: usize) {
        if self.is_unread(index) {
            self.set_running(index, true);
            self.await_end(index);
        }
    }

    /// Decides all that it can. Returns the files that it needs before it makes a round.
    pub(super) fn advance(&mut self, news: News) -> Result<Vec<WantedFile>> {
        self.take(news);
        self.must_look_again = true;
        while std::mem::take(&mut self.must_look_again) {
            for position in 0..self.flow.steps.len() {
                if self.flow.steps[position].is_wanted {
                    self.refresh_rows(position)?;
                    let mut rows = std::mem::take(&mut self.progress[position].open_rows);
                    rows.retain(|row| !self.decide(position, *row));
                    self.progress[position].open_rows = rows;
                }
            }
        }
        Ok(std::mem::take(&mut self.wanted).into_values().collect())
    }

    fn take(&mut self, news: News) {
        if !news.files.is_empty() {
            self.progress.iter_mut().for_each(|progress| progress.change_count += 1);
            self.files.extend(news.files);
        }
        for (job, progress) in self.flow.jobs.iter().zip(&mut self.progress) {
            progress.has_ended_job |= news.ended_jobs.contains(job);
        }
        let mut first_remade = None;
        for (address, end) in news.ended_tasks {
            let Some(index) = self.by_address.remove(&address) else { continue };
            if self.address_of(index) != Some(address) {
                continue;
            }
            self.set_running(index, false);
            self.touch(index);
            let task = &mut self.tasks[index];
            if let (TaskEnd::Done(made), Some(record)) = (&end, &mut task.record) {
                if task.end.is_some() {
                    first_remade = Some(first_remade.unwrap_or(task.step).min(task.step));
                }
                if self.flow.terms[task.step].is_temporary {
                    record.made = Some(made.clone());
                    record.lacks_digests = false;
                    self.progress[task.step].changed.insert(index);
                }
            }
            task.end = Some(end);
        }
        // What was dropped may have come out otherwise, so all that builds on it is compared again.
        for progress in
            self.progress.iter_mut().skip(first_remade.map_or(usize::MAX, |step| step + 1))
        {
            progress.built_from = None;
            progress.by_id.values().for_each(|task| self.tasks[*task].is_current = false);
        }
    }

    fn task_with_id(&mut self, step: usize, id: u128) -> usize {
        *self.progress[step].by_id.entry(id).or_insert_with(|| {
            self.tasks.push(Task { step, id, ..Task::default() });
            self.tasks.len() - 1
        })
    }

    fn address_of(&self, task: usize) -> Option<TaskAddress> {
        self.tasks[task].record.as_ref()?.address()
    }

    /// Wakes the rows that wait for a task.
    fn touch(&mut self, task: usize) {
        self.tasks[task].version += 1;
        self.progress[self.tasks[task].step].change_count += 1;
    }

    /// Nobody waits for the tasks of a last step.
    fn set_running(&mut self, task: usize, is_running: bool) {
        let task = &mut self.tasks[task];
        let progress = &mut self.progress[task.step];
        progress.running_count -= u64::from(task.is_running);
        task.is_running =
            is_running && (progress.is_read || self.flow.terms[task.step].is_temporary);
        progress.running_count += u64::from(task.is_running);
    }

    fn await_end(&mut self, task: usize) {
        if let Some(address) = self.address_of(task)
            && self.tasks[task].is_running
        {
            self.by_address.insert(address, task);
            let is_temporary = self.flow.terms[self.tasks[task].step].is_temporary;
            self.awaited.push(AwaitedTask { task: address, is_temporary });
        }
    }

    /// Asks for the dropped outputs of a task.
    fn need(&mut self, index: usize) {
        let task = &mut self.tasks[index];
        if !task.is_running && !std::mem::replace(&mut task.is_needed, true) {
            self.progress[task.step].open_rows.extend(task.row);
            self.must_look_again = true;
        }
    }

    fn wait_for(&self, step: usize, task: Option<usize>) -> Wait {
        let version =
            task.map_or(self.progress[step].table_version, |task| self.tasks[task].version);
        Wait { step, task, version }
    }

    /// Returns false if the row must wait.
    fn decide(&mut self, position: usize, row: usize) -> bool {
        let index = self.progress[position].tasks[row];
        if self.tasks[index]
            .wait
            .is_some_and(|it| self.wait_for(it.step, it.task).version == it.version)
        {
            return false;
        }
        let resolution = match self.flow.steps[position].fates.get(&row) {
            Some(Fate::Waits(_)) => Resolution::Waits(self.wait_for(position, None)),
            Some(Fate::Absent(absence)) => Resolution::Absent(absence.clone()),
            None => self.resolve(position, row),
        };
        let wait = match resolution {
            Resolution::Waits(wait) => Some(wait),
            Resolution::Unread(sources) => {
                sources.iter().for_each(|source| self.read_end(*source));
                sources.last().map(|last| self.wait_for(self.tasks[*last].step, Some(*last)))
            }
            Resolution::Ready(inputs) => self.decide_with(index, row, inputs),
            Resolution::Absent(absence) => {
                self.set_absent(index, row, absence);
                None
            }
        };
        self.tasks[index].wait = wait;
        if wait.is_none() {
            (self.tasks[index].is_current, self.tasks[index].is_needed) = (true, false);
            self.touch(index);
        }
        wait.is_none()
    }

    fn decide_with(&mut self, index: usize, row: usize, inputs: Inputs) -> Option<Wait> {
        let task = &self.tasks[index];
        let position = task.step;
        let same = task.record.as_ref().filter(|record| {
            record.row_key == inputs.row_key && !matches!(record.state, RowState::Absent(_))
        });
        let is_remade = same.is_some();
        let (key, decided) = match same {
            Some(record) if record.state != RowState::Dropped || !task.is_needed => return None,
            Some(record) => {
                let reason =
                    (RunReason::OtherVersion, "a reader needs its dropped outputs".to_owned());
                (record.key, Decided::run(reason))
            }
            None => self.look_up(index, row, &inputs),
        };
        let runs = matches!(decided.decision, Decision::Run);
        self.tasks[index].reason = decided.reason;
        let progress = &self.progress[position];
        if (progress.is_closed || progress.has_ended_job)
            && !matches!(decided.decision, Decision::Omit)
        {
            self.set_absent(index, row, Absence::Cancelled);
            return None;
        } else if runs && let Some(&last) = inputs.dropped.last() {
            inputs.dropped.iter().for_each(|source| self.need(*source));
            return Some(self.wait_for(self.tasks[last].step, Some(last)));
        }
        let is_executed = runs || matches!(decided.decision, Decision::Keep(_));
        let state = match &decided.decision {
            // The round gives it its number.
            Decision::Run => {
                RowState::Task(TaskAddress { job: self.flow.jobs[position], task: u64::MAX })
            }
            Decision::Reuse { from, .. } | Decision::Keep(from) => RowState::Task(*from),
            Decision::Omit => RowState::Dropped,
        };
        self.progress[position].has_dropped_outputs |= state == RowState::Dropped;
        let old = self.tasks[index].record.as_ref();
        let record = RowRecord {
            key,
            row_key: inputs.row_key,
            token: decided.token.unwrap_or(key ^ self.flow.random),
            checkpoint: decided.checkpoint,
            made: if self.flow.terms[position].is_temporary { decided.made.clone() } else { None },
            lacks_digests: decided.lacks_digests
                || is_remade && old.is_some_and(|it| it.lacks_digests),
            is_of_format_5: decided.is_of_format_5,
            follows_execution: is_executed || inputs.follows_execution,
            lacks_failed: inputs.lacks_failed,
            skips: inputs.skips.clone(),
            inputs: inputs.descriptions.clone(),
            ..self.new_record(index, row, state)
        };
        let task = &mut self.tasks[index];
        task.record = Some(record);
        if !is_remade {
            task.end = decided.made.map(TaskEnd::Done);
        }
        task.pending = Some((decided.decision, if runs { inputs } else { Inputs::default() }));
        self.progress[position].changed.insert(index);
        self.set_running(index, is_executed);
        None
    }

    /// Gives a row its key, and looks for an earlier result.
    fn look_up(&mut self, index: usize, row: usize, inputs: &Inputs) -> (u128, Decided) {
        let position = self.tasks[index].step;
        let Flow { steps, naming, terms, .. } = &self.flow;
        let step = &steps[position];
        let title = naming.title(step, row);
        let key = match self.tasks[index].keys {
            Some((row_key, key)) if row_key == inputs.row_key => key,
            _ => {
                let all =
                    || (0..step.table.rows.len()).map(|row| naming.title(step, row)).collect();
                let has_row =
                    |title: &str| self.progress[position].titles.get_or_init(all).contains(title);
                self.earlier.take_key(
                    hash_of(&(terms[position].step_key, inputs.row_key)),
                    &title,
                    &has_row,
                )
            }
        };
        self.tasks[index].keys = Some((inputs.row_key, key));
        let task = NewTask {
            step: position,
            key,
            row_key: inputs.row_key,
            place: earlier::place_of(&step.spec.name, &title),
            follows_execution: inputs.follows_execution,
            has_inputs_of_format_5: inputs.are_of_format_5,
        };
        let decided = match self.fresh_because(position, row) {
            Some(reason) => Decided::run(reason),
            None => self.earlier.decide(&task, &terms[position]),
        };
        (key, decided)
    }

    /// Says why a row takes no result, if the user wants that.
    fn fresh_because(&self, position: usize, row: usize) -> Option<Reason> {
        let step = &self.flow.steps[position];
        let words = if !step.spec.reuses {
            "reuse is false"
        } else if self.flow.fresh.iter().any(|text| step.is_named_by(row, text)) {
            "of --fresh"
        } else {
            return None;
        };
        Some((RunReason::OtherVersion, words.to_owned()))
    }

    fn set_absent(&mut self, index: usize, row: usize, absence: Absence) {
        let state = RowState::Absent(absence);
        if self.tasks[index].record.as_ref().is_some_and(|record| record.state == state) {
            return;
        }
        let record = self.new_record(index, row, state);
        self.set_running(index, false);
        let task = &mut self.tasks[index];
        (task.record, task.end, task.pending) = (Some(record), None, None);
        self.progress[task.step].changed.insert(index);
    }

    fn new_record(&self, index: usize, row: usize, state: RowState) -> RowRecord {
        let Task { step, id, .. } = self.tasks[index];
        let step = &self.flow.steps[step];
        let mut record = RowRecord {
            id,
            position: if step.row_count().is_some() { row } else { 0 },
            title: self.flow.naming.title(step, row),
            state,
            ..RowRecord::default()
        };
        if !step.gets.is_empty() {
            let fetched =
                step.gets.iter().flat_map(|get| names(&get.pattern).chain(names(&get.path)));
            record.values = step.values(row);
            record
                .values
                .extend(fetched.filter_map(|it| Some((it.to_owned(), step.table.value(row, it)?))));
        }
        record
    }
}
