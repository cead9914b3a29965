//! Divides the tasks of a planned run among jobs, and stores what those need.

use std::collections::btree_map::Entry::Vacant;
use std::collections::{BTreeMap, BTreeSet};

use client::logic::jobs::Submission;
use client::{Client, ClientError, PreparedStep, StepDecision, StepJob, StepTask, TaskList};
use proto::flow::{self, Content, InputKind, StepPlan, TaskAddress, TaskPlan};
use proto::ids::FileId;
use proto::ids::JobId;
use proto::name::Pointer;
use proto::tree::{Entry, Folder, Node};
use template::placeholders::{fill, names};

use super::history::{History, RunStep, RunTask, StepDetails, TaskDetails, file_entry};
use super::plan::Planner;
use super::step::Step;
use super::table::Role;
use crate::error::Result;

/// A run before its submission.
pub(super) struct NewRun<'a> {
    pub(super) client: &'a Client,
    planner: &'a Planner<'a>,
    pub(super) tasks: Vec<Vec<StepTask>>,
    /// The new job of each step that needs one, by its position.
    pub(super) jobs: BTreeMap<usize, JobId>,
    addresses: Vec<Vec<Option<TaskAddress>>>,
}

impl<'a> NewRun<'a> {
    pub(super) fn of(
        client: &'a Client,
        planner: &'a Planner<'a>,
        tasks: Vec<Vec<StepTask>>,
        history: &History,
    ) -> Result<NewRun<'a>> {
        let mut jobs = BTreeMap::new();
        let mut all_addresses = Vec::new();
        let last_with_work = tasks
            .iter()
            .rposition(|tasks| tasks.iter().any(|task| task.decision == StepDecision::Run));
        for (position, (step, tasks)) in planner.graph.steps.iter().zip(&tasks).enumerate() {
            let mut addresses = Vec::from_iter(tasks.iter().map(|task| match task.decision {
                StepDecision::Reuse(address) | StepDecision::Keep(address) => Some(address),
                StepDecision::Run | StepDecision::Omit => None,
            }));
            // A reader that has once failed holds the old job, so new readers get a copy that can go.
            let needs_copy = step.spec.is_temporary && last_with_work > Some(position);
            let has_rows = own_rows(tasks).next().is_some();
            let has_renewals = tasks.iter().any(|task| task.renewed_trace.is_some());
            if has_rows
                && (needs_copy
                    || has_renewals
                    || has_changed(client, step, tasks, &addresses, history)?)
            {
                let job = client::new_job_id()?;
                jobs.insert(position, job);
                for (task, row) in (0..).zip(own_rows(tasks)) {
                    addresses[row] = Some(TaskAddress { job, task });
                }
            }
            all_addresses.push(addresses);
        }
        Ok(NewRun { client, planner, tasks, jobs, addresses: all_addresses })
    }

    /// Stores all that the jobs need. Returns `None` if it has added keys to `lost`.
    pub(super) fn prepare(
        &self,
        templates: &BTreeMap<usize, Submission>,
        lost: &mut BTreeSet<u128>,
    ) -> Result<Option<Vec<PreparedStep>>> {
        let mut all = Vec::new();
        let lost_count = lost.len();
        for (&position, &job) in &self.jobs {
            let rows = Vec::from_iter(own_rows(&self.tasks[position]));
            let prepared =
                self.client.prepare_step(&templates[&position], self.job(position, job, &rows)?)?;
            lost.extend(prepared.lost.iter().map(|task| self.tasks[position][rows[*task]].key));
            all.push(prepared);
        }
        Ok((lost.len() == lost_count).then_some(all))
    }

    fn job(&self, position: usize, job: JobId, rows: &[usize]) -> Result<StepJob> {
        let step = &self.planner.graph.steps[position];
        let titles = self.planner.parts.title_columns(step);
        let mut plan = StepPlan {
            name: step.spec.name.clone(),
            rules: step.rules(),
            search_path: step.search_path.clone(),
            tasks: Vec::new(),
        };
        let mut reused = Vec::new();
        let mut files = BTreeMap::new();
        // For each job that it reads: true while each task reads only the one with its own number.
        let mut read_jobs = BTreeMap::new();
        for (number, &row) in (0..).zip(rows) {
            if let StepDecision::Reuse(address) = self.tasks[position][row].decision {
                reused.push(Some(address));
                plan.tasks.push(Vec::new());
                continue;
            }
            let inputs = self.planner.inputs(step, row, |read| {
                let address =
                    self.addresses[read.step][read.row].expect("the plan has what a task reads");
                *read_jobs.entry(address.job).or_insert(true) &= address.task == number;
                address
            })?;
            for part in inputs.iter().flatten() {
                let Content::Files(stored) = &part.content else { continue };
                for &flow::StoredFile { file, length, is_tree, times, .. } in stored {
                    self.add_kept(Pointer { is_tree, file, length }, &mut files)?;
                    if let Some(flow::Times::OfFolder { file, length }) = times {
                        self.add_kept(Pointer { is_tree: false, file, length }, &mut files)?;
                    }
                }
            }
            let checkpoint = self.tasks[position][row].checkpoint;
            if let Some(tree) = checkpoint {
                self.keep_checkpoint(tree, &mut files)?;
            }
            let task = TaskPlan {
                title: step.table.title(row, &titles),
                values: self.planner.values(step, row),
                piece: step.piece(row),
                checkpoint,
                inputs,
            };
            reused.push(None);
            plan.tasks.push(flow::encode(&task));
        }
        let plan = flow::encode(&(plan, self.planner.project.plan_for(step)));
        let length = plan.len() as u64;
        if length > client::MEMORY_LIMIT {
            return Err(step
                .spec
                .keys
                .wrong("input", "the step's tasks have too many inputs in all")
                .with_hint("gather what they share in a step of its own"));
        }
        let plan = self.client.put_bytes(plan)?;
        let entries = files.into_iter().map(|(name, node)| Entry {
            name: name.into(),
            mode: 0o755,
            modified: None,
            node,
        });
        let folder = Folder::new(entries.chain([file_entry(b"plan", plan, length)]).collect());
        let line = |row: &usize| {
            Vec::from_iter(
                step.table.positions(Role::Key).map(|column| &*step.table.rows[*row][column]),
            )
            .join("\0")
        };
        // Once the last job is there, the masters know all readers.
        let is_last = self.jobs.keys().last() == Some(&position);
        Ok(StepJob {
            job,
            rows: TaskList::of(None, rows.iter().map(line)),
            reused,
            renewed_traces: (0..)
                .zip(rows)
                .filter_map(|(number, row)| {
                    Some((number, self.tasks[position][*row].renewed_trace.clone()?))
                })
                .collect(),
            needs_format_6: step.needs_format_6(),
            plan,
            files: self.client.put_folder(&folder.map_err(ClientError::from)?)?,
            followed_jobs: read_jobs
                .iter()
                .filter(|(_, is_followed)| **is_followed)
                .map(|(job, _)| *job)
                .collect(),
            read_jobs: read_jobs.into_keys().collect(),
            releases: if is_last { self.temporary_jobs() } else { Vec::new() },
        })
    }

    /// Adds a file or tree to the entries by which a job keeps it from garbage collection.
    fn add_kept(
        &self,
        pointer: Pointer,
        entries: &mut BTreeMap<String, Node>,
    ) -> Result<(), ClientError> {
        let Pointer { is_tree, file, length } = pointer;
        // A small tree cannot be named by its UUID inside another one, so its entries are copied.
        if is_tree && let Vacant(entry) = entries.entry(format!("{file}.tree")) {
            entry.insert(Node::Folder(self.client.read_tree(file)?));
        }
        entries.insert(file.to_string(), Node::File { file, length });
        Ok(())
    }

    fn keep_checkpoint(
        &self,
        tree: FileId,
        entries: &mut BTreeMap<String, Node>,
    ) -> Result<(), ClientError> {
        let kept = self.client.get_bytes(tree).and_then(|bytes| {
            let pointer = Pointer { is_tree: true, file: tree, length: bytes.len() as u64 };
            self.client.keep(&pointer.into())?;
            self.add_kept(pointer, entries)
        });
        match kept {
            // Its task starts fresh, and says so.
            Err(error) if error.is_of_gone_data() => Ok(()),
            kept => kept,
        }
    }

    fn jobs_of(&self, position: usize) -> BTreeSet<JobId> {
        self.addresses[position].iter().flatten().map(|address| address.job).collect()
    }

    fn temporary_jobs(&self) -> Vec<JobId> {
        let steps = &self.planner.graph.steps;
        // A step that `--until` leaves out will need its inputs.
        let waiting = steps.iter().filter(|step| !step.is_wanted).flat_map(Step::step_sources);
        let needed = BTreeSet::from_iter(waiting.map(|source| source.step));
        let may_go =
            |position: usize| steps[position].spec.is_temporary && !needed.contains(&position);
        let jobs = |is_temporary| {
            let positions = (0..steps.len()).filter(|position| may_go(*position) == is_temporary);
            BTreeSet::from_iter(positions.flat_map(|position| self.jobs_of(position)))
        };
        jobs(true).difference(&jobs(false)).copied().collect()
    }

    fn details(&self, position: usize) -> Result<Vec<TaskDetails>> {
        let Planner { graph, parts, .. } = self.planner;
        let step = &graph.steps[position];
        let mut titles = BTreeMap::new();
        let mut all = Vec::new();
        for (row, task) in self.tasks[position].iter().enumerate() {
            let mut details = TaskDetails { row_key: task.row_key, ..TaskDetails::default() };
            if !step.gets.is_empty() {
                details.values = self.planner.values(step, row);
                let mut paths = Vec::new();
                let inputs = parts.of_task(step, row, &mut |text, _| {
                    paths.push(text.to_owned());
                    Ok(Vec::new())
                })?;
                let mut paths = paths.into_iter();
                for (input, part) in step
                    .inputs
                    .iter()
                    .zip(&inputs)
                    .flat_map(|(input, parts)| parts.iter().map(move |it| (input, it)))
                {
                    let what = match (&part.content, part.task) {
                        (Content::Files(_), _) => paths.next().unwrap_or_default(),
                        (Content::Outputs { pattern, values, .. }, Some(read))
                            if step.piece(row).unwrap_or(0) == 0 =>
                        {
                            let source = &graph.steps[read.step];
                            if source.piece(read.row).unwrap_or(0) > 0 {
                                continue;
                            }
                            let columns = titles
                                .entry(read.step)
                                .or_insert_with(|| parts.title_columns(source));
                            let pattern = fill(pattern, |name| values.get(name).cloned());
                            format!(
                                "job:{}[{}]/{pattern}",
                                source.spec.name,
                                source.table.title(read.row, columns)
                            )
                        }
                        _ => continue,
                    };
                    if input.rule.kind != InputKind::Included {
                        details.inputs.push(format!("{}={what}", input.rule.name));
                    }
                }
            }
            all.push(details);
        }
        Ok(all)
    }

    pub(super) fn record(&self, position: usize) -> Result<RunStep> {
        let step = &self.planner.graph.steps[position];
        let titles = self.planner.parts.title_columns(step);
        let fetched = BTreeSet::from_iter(
            step.gets.iter().flat_map(|get| names(&get.pattern).chain(names(&get.path))),
        );
        let tasks = self.tasks[position].iter().enumerate().map(|(row, task)| RunTask {
            key: task.key,
            token: task.token,
            checkpoint: task.checkpoint.map(Box::new),
            address: self.addresses[position][row],
            title: step.table.title(row, &titles),
            values: fetched
                .iter()
                .filter_map(|name| Some((name.to_string(), step.value(row, name)?)))
                .collect(),
        });
        let (terms, _) = self.planner.terms(position);
        let details = StepDetails {
            command: step.spec.written_command(),
            needs: self.planner.graph.needs(step).map(|source| source.spec.name.clone()).collect(),
            step_key: terms.step_key,
            included: terms.included,
            tasks: self.details(position)?,
        };
        let tasks = flow::encode(&(Vec::from_iter(tasks), details));
        Ok(RunStep {
            name: step.spec.name.clone(),
            jobs: self.jobs_of(position).into_iter().collect(),
            is_temporary: step.spec.is_temporary,
            is_fresh: self.planner.fresh.contains(&step.spec.name),
            may_skip: step.may_skip,
            skip_codes: step.spec.skip_codes.clone(),
            has_pieces: step.has_pieces(),
            gets: step.gets.clone(),
            tasks_length: tasks.len() as u64,
            tasks: self.client.put_bytes(tasks)?,
        })
    }
}

/// Returns the rows that a step's new job has.
fn own_rows(tasks: &[StepTask]) -> impl Iterator<Item = usize> {
    (0..tasks.len())
        .filter(|row| matches!(tasks[*row].decision, StepDecision::Run | StepDecision::Reuse(_)))
}

/// Returns false if the step is as the last run has left it.
fn has_changed(
    client: &Client,
    step: &Step,
    tasks: &[StepTask],
    addresses: &[Option<TaskAddress>],
    history: &History,
) -> Result<bool> {
    let is_same =
        |old: &&RunStep| old.name == step.spec.name && old.is_temporary == step.spec.is_temporary;
    let last = history.runs.first().and_then(|run| run.steps.iter().find(is_same));
    if tasks.iter().any(|task| task.decision == StepDecision::Run) {
        return Ok(true);
    }
    let Some(last) = last else {
        return Ok(true);
    };
    Ok(last.read_tasks(client)?.iter().map(|task| &task.address).ne(addresses))
}
