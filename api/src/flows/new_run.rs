//! Makes the jobs of a run from its first round, and stores what those need.

use std::collections::btree_map::Entry::Vacant;
use std::collections::{BTreeMap, BTreeSet};

use client::logic::jobs::{Change, Submission};
use client::planning::NewTasks;
use client::reads::Judgement;
use client::{Client, ClientError, CopiedResults, StepJob, of_pointer};
use proto::description::{Input, JobDescription, LOCAL_RUN_LABEL, Options, Program, Runtime};
use proto::flow::{self, KEEPING_INPUT, PLAN_ENTRY, StepPlan, TaskAddress};
use proto::ids::{FileId, JobId};
use proto::limits::AWAITED_JOBS;
use proto::messages::open::Closing;
use proto::mirror::RawPath;
use proto::name::Pointer;
use proto::segment::OutputContent;
use proto::tree::{Entry, Folder, Node};

use super::history::{History, RunStep, file_entry};
use super::plan::StoredFlow;
use super::planner::Planner;
use super::planner::earlier::EarlierState;
use super::planner::round::PlannedRound;
use super::planner_process::input_of;
use super::record::{self, RowRecord};
use super::run_record::{RunRecord, StepDetails};
use super::step::Step;
use crate::error::{Error, Result};

/// The name that a planner's job has in place of a step's.
pub(super) const PLANNER_NAME: &str = "_planner";

/// The crashes of its worker that end a planner. Each round forgives those before it.
const PLANNER_CRASHES: u32 = 20;

/// A run before its submission.
pub(super) struct NewRun<'a> {
    client: &'a Client,
    flow: &'a StoredFlow<'a>,
    planner: Planner,
    round: PlannedRound,
    /// The job of its planner, if it needs one.
    pub(super) planner_job: Option<JobId>,
    /// For each step, the jobs with its tasks.
    jobs_of_steps: Vec<BTreeSet<JobId>>,
}

/// The job of a step, with all its files stored.
pub(super) struct PreparedStep {
    pub(super) position: usize,
    pub(super) job: StepJob,
    pub(super) copied: CopiedResults,
}

impl<'a> NewRun<'a> {
    pub(super) fn of(
        client: &'a Client,
        flow: &'a StoredFlow<'a>,
        mut planner: Planner,
        history: &History,
    ) -> Result<NewRun<'a>> {
        let in_place = unchanged_steps(client, &planner, history)?;
        let round = planner.take_round(&in_place);
        let planner_job = if round.is_last { None } else { Some(client::new_job_id()?) };
        let mut run =
            NewRun { client, flow, planner, round, planner_job, jobs_of_steps: Vec::new() };
        let mut jobs = vec![BTreeSet::new(); flow.graph.steps.len()];
        run.rows()
            .for_each(|(position, row)| jobs[position].extend(row.address().map(|it| it.job)));
        run.round.jobs.iter().for_each(|(position, new)| _ = jobs[*position].insert(new.job));
        run.jobs_of_steps = jobs;
        Ok(run)
    }

    fn rows(&self) -> impl Iterator<Item = (usize, &RowRecord)> {
        self.round.entries.iter().filter_map(|(position, entry)| match entry {
            record::Entry::Row(row) => Some((*position, &**row)),
            _ => None,
        })
    }

    /// Returns all tasks of its first round. Those in the jobs of earlier runs go on.
    pub(super) fn tasks(&self) -> BTreeSet<TaskAddress> {
        self.rows().filter_map(|(_, row)| row.address()).collect()
    }

    /// Returns a hash of the resources and limits of a step.
    pub(super) fn limits(&self, position: usize) -> u128 {
        self.planner.flow.terms[position].limits
    }

    /// Stores all that the jobs need. `texts` name the files of each step. Returns `None` if it has added keys to `lost`.
    pub(super) fn prepare(
        &self,
        texts: &BTreeMap<usize, BTreeSet<String>>,
        lost: &mut BTreeSet<u128>,
    ) -> Result<Option<Vec<PreparedStep>>> {
        let mut all = Vec::new();
        let lost_count = lost.len();
        for (position, new) in &self.round.jobs {
            let copied = self.client.copy_reused(new)?;
            lost.extend(&copied.lost);
            let job = self.job(*position, new, &texts[position])?;
            all.push(PreparedStep { position: *position, job, copied });
        }
        // Once the last job is there, the masters know all readers.
        all.last_mut().into_iter().for_each(|last| last.job.releases = self.temporary_jobs());
        Ok((lost.len() == lost_count).then_some(all))
    }

    fn job(&self, position: usize, new: &NewTasks, texts: &BTreeSet<String>) -> Result<StepJob> {
        let graph = self.flow.graph;
        let step = &graph.steps[position];
        let plan = StepPlan {
            name: step.spec.name.clone(),
            rules: step.rules(),
            search_path: step.search_path.iter().map(RawPath::of).collect(),
            project: self.flow.project.plan_for(step).into(),
        };
        let plan = [&flow::encode(&plan)[..], &new.plans].concat();
        let length = plan.len() as u64;
        if length > client::MEMORY_LIMIT {
            return Err(step
                .spec
                .keys
                .wrong("input", "the step's tasks have too many inputs in all")
                .with_hint("gather what they share in a step of its own"));
        }
        let plan = self.client.put_bytes(plan)?;
        let mut files = BTreeMap::new();
        for &flow::StoredFile { file, length, is_tree, times, .. } in
            texts.iter().flat_map(|text| &self.flow.files.by_text[text])
        {
            self.add_kept(Pointer { is_tree, file, length }, &mut files)?;
            if let Some(flow::Times::OfFolder { file, length }) = times {
                self.add_kept(Pointer { is_tree: false, file, length }, &mut files)?;
            }
        }
        let is_open = new.closing == Closing::Open;
        for tree in self.checkpoints(position, is_open) {
            self.keep_checkpoint(tree, &mut files)?;
        }
        Ok(StepJob {
            job: new.job,
            task_count: new.reused.len() as u64,
            is_open,
            plan,
            files: self.put_kept(files, Some(file_entry(b"plan", plan, length)))?,
            read_jobs: graph
                .needs(step)
                .flat_map(|source| &self.jobs_of_steps[source])
                .copied()
                .collect(),
            releases: Vec::new(),
        })
    }

    /// Returns the trees from which the tasks of a step begin, or may.
    fn checkpoints(&self, position: usize, is_open: bool) -> BTreeSet<FileId> {
        let own =
            self.rows().filter(|(step, _)| *step == position).filter_map(|(_, row)| row.checkpoint);
        let mut trees = BTreeSet::from_iter(own);
        if is_open {
            let terms = &self.planner.flow.terms[position];
            let earlier = self.planner.earlier.by_key.values();
            let equal =
                earlier.filter(|task| terms.accepts || task.step.1.step_key == terms.step_key);
            trees.extend(equal.filter_map(|task| task.checkpoint));
        }
        trees
    }

    fn put_kept(&self, files: BTreeMap<String, Node>, further: Option<Entry>) -> Result<Pointer> {
        let entry = |(name, node): (String, Node)| Entry {
            name: name.into(),
            mode: 0o755,
            modified: None,
            node,
        };
        let folder = Folder::new(files.into_iter().map(entry).chain(further).collect());
        Ok(self.client.put_folder(&folder.map_err(ClientError::from)?)?)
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

    fn temporary_jobs(&self) -> Vec<JobId> {
        let steps = &self.flow.graph.steps;
        // A step that `--until` leaves out will need its inputs.
        let needed = BTreeSet::from_iter(
            steps.iter().filter(|step| !step.is_wanted).flat_map(Step::sources),
        );
        let may_go =
            |position: usize| steps[position].spec.is_temporary && !needed.contains(&position);
        let jobs = |is_temporary| {
            let positions = (0..steps.len()).filter(|position| may_go(*position) == is_temporary);
            BTreeSet::from_iter(
                positions.flat_map(|position| &self.jobs_of_steps[position]).copied(),
            )
        };
        jobs(true).difference(&jobs(false)).copied().collect()
    }

    /// Stores what its planner needs. That job begins held, until all others are there.
    pub(super) fn prepare_planner(&mut self, name: String) -> Result<Option<Submission>> {
        let Some(job) = self.planner_job else { return Ok(None) };
        let open = self.round.jobs.iter().filter(|(_, new)| new.closing == Closing::Open);
        let open = BTreeMap::from_iter(open.map(|(position, new)| (*position, new.job)));
        self.planner.earlier.keep_only_for(&open.keys().copied().collect());
        let mut description = JobDescription::new(Runtime::Command {
            program: Program::Path(b"remuda".to_vec()),
            arguments: vec![PLAN_ENTRY.into()],
        });
        description.name = name;
        description.is_held = true;
        description.max_crashes = PLANNER_CRASHES;
        description.priority = i32::MIN;
        description.mark_as_question();
        let mut options = Options::default();
        for template in open.keys().map(|position| &self.flow.templates[position]) {
            let step = &template.description;
            description.owner.clone_from(&step.owner);
            description.priority = description.priority.max(step.priority);
            description.replica_count = description.replica_count.max(step.replica_count);
            let labels =
                step.resources.iter().filter(|(name, _)| name.starts_with(LOCAL_RUN_LABEL));
            description.resources.extend(labels.map(|(name, amount)| (name.clone(), *amount)));
            options
                .secrets
                .extend(self.client.description_of(&template.submission)?.options().secrets);
        }
        options.planned_jobs = open.into_values().collect();
        let mut read_jobs = BTreeSet::new();
        let mut traces = BTreeMap::new();
        for task in self.planner.earlier.by_key.values() {
            if let EarlierState::Done(address) = task.state {
                read_jobs.insert(address.job);
            }
            for verdict in &task.verdicts {
                let Judgement::KeepWith(trace) = &verdict.judgement else { continue };
                for part in trace {
                    if let OutputContent::File { file, length } = part.content {
                        traces.insert(file.to_string(), Node::File { file, length });
                    }
                }
            }
        }
        // The results of a further job may be forgotten, and then run again.
        options.read_jobs = read_jobs.into_iter().take(AWAITED_JOBS).collect();
        let input = input_of(&self.planner, &self.round.entries);
        let length = input.len() as u64;
        if length > client::MEMORY_LIMIT {
            return Err(Error::invalid(
                "the flow and its earlier runs have too many rows for its planner",
            )
            .with_hint("divide it, or forget those runs"));
        }
        let input = Pointer { is_tree: false, file: self.client.put_bytes(input)?, length };
        description.inputs.push(Input::whole(KEEPING_INPUT, of_pointer(input)));
        if !traces.is_empty() {
            description
                .inputs
                .push(Input::whole("traces", of_pointer(self.put_kept(traces, None)?)));
        }
        Ok(Some(self.client.submission_with(job, 1, (description, &options), Vec::new())?))
    }

    pub(super) fn start_planner(&self) -> Result<()> {
        let release = |job| self.client.change(job, Change::Release).map(drop);
        Ok(self.planner_job.map_or(Ok(()), release)?)
    }

    pub(super) fn record(&self, position: usize) -> Result<RunStep> {
        let graph = self.flow.graph;
        let step = &graph.steps[position];
        let terms = &self.planner.flow.terms[position];
        let own = self.round.entries.iter().filter(|(step, _)| *step == position);
        let details = StepDetails {
            command: step.spec.written_command(),
            needs: graph.needs(step).map(|source| graph.steps[source].spec.name.clone()).collect(),
            step_key: terms.step_key,
            included: terms.included,
            row_count: step.row_count(),
            planner: self.planner_job.map(|job| (job, position)),
            entries: own.map(|(_, entry)| entry.clone()).collect(),
        };
        let tasks = details.encode();
        // The new job comes last.
        let mut jobs = Vec::from_iter(self.jobs_of_steps[position].iter().copied());
        jobs.sort_by_key(|job| *job == self.planner.flow.jobs[position]);
        Ok(RunStep {
            name: step.spec.name.clone(),
            jobs,
            is_temporary: step.spec.is_temporary,
            is_fresh: self.flow.fresh.contains(&step.spec.name),
            may_skip: step.may_skip,
            skip_codes: step.spec.skip_codes.clone(),
            has_late_rows: details.row_count.is_none(),
            gets: step.gets.clone(),
            tasks_length: tasks.len() as u64,
            tasks: self.client.put_bytes(tasks)?,
        })
    }
}

/// Returns the steps that are as the last run has left them.
fn unchanged_steps(
    client: &Client,
    planner: &Planner,
    history: &History,
) -> Result<BTreeSet<usize>> {
    let steps = &planner.flow.steps;
    let closings = planner.closings();
    let unchanged = |position: usize| {
        if closings[position] == Closing::Open { None } else { planner.unchanged_tasks(position) }
    };
    let unchanged = Vec::from_iter((0..steps.len()).map(unchanged));
    let last_with_work = unchanged.iter().rposition(Option::is_none);
    let mut found = BTreeSet::new();
    for (position, (step, tasks)) in steps.iter().zip(unchanged).enumerate() {
        let is_same = |old: &&RunStep| {
            old.name == step.spec.name && old.is_temporary == step.spec.is_temporary
        };
        let last = history.runs.first().and_then(|run| run.steps.iter().find(is_same));
        // A reader that has once failed holds the old job, so new readers get a copy that can go.
        let needs_copy = step.spec.is_temporary && last_with_work > Some(position);
        if let (Some(tasks), Some(last), false) = (tasks, last, needs_copy) {
            let record = RunRecord::read(client, [last])?;
            if BTreeSet::from_iter(record.steps[0].rows().filter_map(RowRecord::address)) == tasks {
                found.insert(position);
            }
        }
    }
    Ok(found)
}
