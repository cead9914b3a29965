//! Checks a flow, and makes a run of it: at most one new job for each step.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use client::logic::jobs::Submission;
use client::reads::{Patience, ReadCheck};
use client::{Client, Code, Notes, PreparedStep, RunReason, StepDecision, StepTask};
use proto::description::ALL_CPUS;
use proto::mirror::RawPath;
use serde::Serialize;

use super::earlier::read_earlier;
use super::fetch::check_paths;
use super::file::FlowSpec;
use super::files::NamedFiles;
use super::graph::Graph;
use super::history::{History, KnownJob, Run};
use super::new_run::NewRun;
use super::parts::{Headers, Parts};
use super::plan::Planner;
use super::project::Project;
use super::project_files::ProjectFiles;
use super::request::FlowFile;
use super::run::FlowRun;
use super::step::Step;
use super::table::Role;
use crate::blocking::Cluster;
use crate::error::{Error, ErrorKind, Result};
use crate::remote::Watcher;
use crate::submission::CheckedCommand;

/// How often a plan is made again, because results that it builds on have gone meanwhile.
const PLANS: usize = 20;

/// A flow that has passed all checks that need no cluster.
#[derive(Debug)]
pub struct CheckedFlow {
    /// The flow's folder and name.
    pub project: Project,
    graph: Graph,
    files: NamedFiles,
    /// Those of the steps that run, by their positions.
    templates: BTreeMap<usize, CheckedCommand>,
    fresh: Vec<String>,
    accepted: BTreeSet<usize>,
    /// See [`check_paths`].
    fetched: BTreeSet<PathBuf>,
}

/// What a submission does with the tasks of one step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PlannedStep {
    /// The step's name.
    pub name: String,
    /// The tasks that it submits.
    pub new: u64,
    /// Those of them that go on from a checkpoint.
    pub resumed: u64,
    /// Those that an earlier run has done.
    pub reused: u64,
    /// Those that an earlier run has begun, and that go on.
    pub continued: u64,
    /// True if its rows are known only at run time. The numbers then count the tasks whose files give them.
    pub is_dynamic: bool,
    /// The first rows that run.
    pub examples: Vec<String>,
    /// Why tasks run, the most frequent reason first, such as `2 changed (/usr/bin/bwa)`.
    pub reasons: Vec<String>,
    /// True if they may be reused after all, because no worker has compared what they or earlier ones have read.
    pub is_uncertain: bool,
}

/// # Flows
impl Cluster {
    /// Submits the tasks of a flow that no earlier run has done, and ends those that it no longer has.
    pub fn submit_flow(&self, file: &FlowFile) -> Result<FlowRun> {
        let mut notes = Notes::default();
        let (mut run, _) = CheckedFlow::of(file)?.submit(self, &mut notes)?;
        run.notes = notes;
        Ok(run)
    }

    /// Says what [`Cluster::submit_flow`] would do. It imports URLs and software, and changes nothing else.
    pub fn plan_flow(&self, file: &FlowFile) -> Result<Vec<PlannedStep>> {
        CheckedFlow::of(file)?.plan(self, &mut Notes::default())
    }
}

impl CheckedFlow {
    /// Reads the file and its sheets, and looks for every local input.
    pub fn of(file: &FlowFile) -> Result<CheckedFlow> {
        let mut graph = Graph::of(FlowSpec::read(file)?)?;
        graph.cut_after(&file.until)?;
        let mut accepted = BTreeSet::new();
        for name in &file.accepted {
            accepted.extend(if name.is_empty() {
                (0..graph.steps.len()).collect()
            } else {
                graph.named(name)?
            });
        }
        let project = Project::of_file(&file.path)?;
        let parts = Parts::of(&graph, &Headers::new());
        let mut files = NamedFiles::default();
        let mut templates = BTreeMap::new();
        for (position, step) in graph.steps.iter().enumerate().filter(|(_, step)| step.runs()) {
            let spec = &step.spec;
            for row in 0..step.table.rows.len() {
                parts.of_task(step, row, &mut |text, is_optional| {
                    files.add(&graph.flow.folder, text, is_optional).map(|()| Vec::new())
                })?;
            }
            let is_read = graph
                .steps
                .iter()
                .flat_map(Step::step_sources)
                .any(|source| source.step == position);
            if spec.is_temporary && !is_read {
                return Err(spec.keys.wrong(
                    "temporary",
                    "no step reads this one, so its outputs would only be dropped",
                ));
            }
            let checked = spec.template.clone().name(project.job_name(&spec.name)).check();
            templates.insert(
                position,
                checked.map_err(|error| spec.keys.locate(spec.command_key(), error))?,
            );
        }
        let fetched = check_paths(&graph)?;
        for text in &file.fresh {
            if !graph
                .steps
                .iter()
                .any(|step| (0..step.table.rows.len()).any(|row| step.is_named_by(row, text)))
            {
                return Err(Error::invalid(format!(
                    "{text:?} names no step and no row to run afresh"
                )));
            }
        }
        Ok(CheckedFlow {
            project,
            graph,
            files,
            templates,
            fresh: file.fresh.clone(),
            accepted,
            fetched,
        })
    }

    /// Returns its steps in the language of Graphviz.
    #[must_use]
    pub fn dot(&self) -> String {
        super::drawing::dot(&self.graph)
    }

    /// Returns the largest number of CPUs that a step asks for, in thousandths.
    #[must_use]
    pub fn most_cpu_milli(&self) -> u32 {
        let all = self.templates.values().map(|template| template.job.settings.cpu_milli);
        all.filter(|milli| *milli != ALL_CPUS).max().unwrap_or(0)
    }

    /// See [`Cluster::plan_flow`].
    pub fn plan(&self, cluster: &Cluster, watcher: &mut dyn Watcher) -> Result<Vec<PlannedStep>> {
        self.refuse_runs_of_another(cluster)?;
        let client = &cluster.client().rehearsing();
        let (planner, _) = self.store(cluster, client, watcher)?;
        let history = History::load(cluster.client(), &self.project.stored_name())?;
        let mut reads = self.read_check(client, Patience::Short);
        let tasks = planner
            .decide(read_earlier(cluster, &history, BTreeSet::new(), &mut reads)?, &mut reads)?;
        reads.take_gaps().into_iter().for_each(|text| watcher.note(Code::NotCompared, text.into()));
        Ok(summary(&planner, &tasks))
    }

    fn read_check<'a>(&self, client: &Client, patience: Patience<'a>) -> ReadCheck<'a> {
        let mut reads = ReadCheck::new(client, patience);
        // A task that lists the project's own folder, as Python does, must not run again for the results there.
        for path in self.fetched.iter().flat_map(|path| path.ancestors()) {
            reads.add_made(RawPath(self.project.folder.join(path)));
        }
        reads
    }

    /// See [`Cluster::submit_flow`].
    pub fn submit(
        &self,
        cluster: &Cluster,
        watcher: &mut dyn Watcher,
    ) -> Result<(FlowRun, Vec<PlannedStep>)> {
        let client = &cluster.client().protecting();
        // Of two submissions, the one that has read the files later must be the last.
        let _lock = self.project.lock("submit")?;
        self.refuse_runs_of_another(cluster)?;
        let round = client.sweep_round()?;
        let (planner, templates) = self.store(cluster, client, watcher)?;
        let mut lost = BTreeSet::new();
        let mut has_missed_job = false;
        for _ in 0..PLANS {
            let mut history = History::load(client, &self.project.stored_name())?;
            let mut tell = |text: &str| watcher.note(Code::Progress, text.to_owned().into());
            let mut reads = self.read_check(client, Patience::Endless(&mut tell));
            let sent =
                read_earlier(cluster, &history, lost.clone(), &mut reads).and_then(|earlier| {
                    let run = NewRun::of(
                        client,
                        &planner,
                        planner.decide(earlier, &mut reads)?,
                        &history,
                    )?;
                    let Some(prepared) = run.prepare(&templates, &mut lost)? else {
                        return Ok(None);
                    };
                    history.first_headers.clone_from(&planner.parts.first_headers);
                    self.send(&run, prepared, &mut history, round)?;
                    Ok(Some(summary(&planner, &run.tasks)))
                });
            let gaps = reads.take_gaps();
            drop(reads);
            match sent {
                Ok(Some(steps)) => {
                    gaps.into_iter().for_each(|text| watcher.note(Code::NotCompared, text.into()));
                    return Ok((FlowRun::last_of(cluster, &self.project, history)?, steps));
                }
                Ok(None) => {}
                // The last run has just ended, and its temporary jobs have been dropped.
                Err(error)
                    if error.kind() == ErrorKind::NotFound
                        && !std::mem::replace(&mut has_missed_job, true) => {}
                Err(error) => return Err(error),
            }
        }
        Err(Error::failed("earlier results keep getting lost").with_hint("see: remuda check"))
    }

    fn store<'a>(
        &'a self,
        cluster: &Cluster,
        client: &'a Client,
        watcher: &mut dyn Watcher,
    ) -> Result<(Planner<'a>, BTreeMap<usize, Submission>)> {
        // The other notes of a template are about tasks and inputs, which it lacks.
        let of_templates = self.templates.values().flat_map(|template| template.notes.coded());
        let notes =
            of_templates.filter(|(code, _)| [Code::ScriptText, Code::TinyMemory].contains(code));
        for (code, text) in BTreeSet::from_iter(notes.chain(self.graph.notes.coded())) {
            watcher.note(code, text.into());
        }
        let stored = CheckedCommand::store_templates(
            self.templates.values().cloned().collect(),
            cluster,
            client,
            watcher,
        )?;
        let templates = BTreeMap::from_iter(self.templates.keys().copied().zip(stored));
        let mut described = BTreeMap::new();
        for (position, template) in &templates {
            let description = client.description_of(template)?.description;
            described.insert(*position, (client.fingerprint_of_template(template)?, description));
        }
        let files = self.files.store(cluster, client, &self.graph.steps, watcher)?;
        let history = History::load(cluster.client(), &self.project.stored_name())?;
        Ok((
            Planner {
                graph: &self.graph,
                parts: Parts::of(&self.graph, &history.first_headers),
                files,
                project: ProjectFiles::new(&self.graph, client, &self.fetched),
                templates: described,
                fresh: &self.fresh,
                accepted: &self.accepted,
            },
            templates,
        ))
    }

    /// A new run reuses and ends the earlier ones, so they must be the same person's.
    fn refuse_runs_of_another(&self, cluster: &Cluster) -> Result<()> {
        let client = cluster.client();
        let caller = client.caller("")?;
        if !caller.is_private {
            return Ok(());
        }
        let is_foreign = match client.name(&self.project.stored_name()) {
            Ok(named) => !named.owner.is_empty() && named.owner != caller.name,
            Err(error) => error.is_private(),
        };
        if is_foreign {
            let text =
                format!("another person runs the flow {} from this folder", self.project.flow);
            return Err(Error::new(ErrorKind::NotAllowed, text)
                .with_hint("run it from a copy of the folder"));
        }
        Ok(())
    }

    /// After each of these steps, a later run finds all that this one has done.
    fn send(
        &self,
        run: &NewRun<'_>,
        prepared: Vec<PreparedStep>,
        history: &mut History,
        round: u64,
    ) -> Result<()> {
        let client = run.client;
        let name = self.project.stored_name();
        let steps =
            self.templates.keys().map(|position| run.record(*position)).collect::<Result<_>>()?;
        let unwanted = Vec::from_iter(
            self.graph.steps.iter().filter(|step| !step.is_wanted).map(|step| &step.spec.name),
        );
        let last_steps =
            history.runs.first().map_or(Vec::new(), |last| last.all_steps().cloned().collect());
        let left_out = last_steps.into_iter().filter(|step| unwanted.contains(&&step.name));
        let left_out = if unwanted.is_empty() { None } else { Some(left_out.collect()) };
        let mut record =
            Run { number: history.runs.first().map_or(1, |last| last.number + 1), steps, left_out };
        // An unchanged flow must not push earlier runs out.
        if history.runs.first().is_some_and(|last| last.jobs().eq(record.jobs())) {
            let last = history.runs.remove(0);
            record.number = last.number;
            for step in &mut record.steps {
                step.is_fresh |= last.steps.iter().any(|old| old.name == step.name && old.is_fresh);
            }
        }
        history.runs.insert(0, record);
        history.flow.clone_from(&self.project.flow);
        history.place = format!("{}:{}", node::machine::host_name(), self.project.folder.display());
        for (position, job) in &run.jobs {
            let step = &self.graph.steps[*position];
            history.jobs.insert(
                *job,
                KnownJob { limits: step.limits(&self.graph), is_temporary: step.spec.is_temporary },
            );
        }
        history.save(client, &name, round)?;
        let kept = run.tasks.iter().flatten().filter_map(|task| match task.decision {
            StepDecision::Keep(address) => Some(address),
            _ => None,
        });
        history.cancel(client, &kept.collect())?;
        for ((position, job), prepared) in run.jobs.iter().zip(prepared) {
            client.submit_step(prepared, round)?;
            let mut labels = self.templates[position].job.labels.clone();
            let table = &self.graph.steps[*position].table;
            labels.header = table
                .positions(Role::Key)
                .map(|column| table.columns[column].name.clone())
                .collect();
            client.label(*job, &labels);
        }
        history.trim(client, self.graph.flow.kept_runs)?;
        if history.forget_unused(client)? {
            history.save(client, &name, round)?;
        }
        Ok(())
    }
}

fn summary(planner: &Planner<'_>, tasks: &[Vec<StepTask>]) -> Vec<PlannedStep> {
    let mut all = Vec::new();
    for (step, tasks) in planner.graph.steps.iter().zip(tasks).filter(|(step, _)| step.runs()) {
        let titles = planner.parts.title_columns(step);
        let is_dynamic = step.has_pieces();
        let mut planned = PlannedStep {
            name: step.spec.name.clone(),
            new: 0,
            resumed: 0,
            reused: 0,
            continued: 0,
            is_dynamic,
            examples: Vec::new(),
            reasons: Vec::new(),
            is_uncertain: false,
        };
        let mut reasons = BTreeMap::<RunReason, (u64, &str)>::new();
        let is_further_piece = |row: &usize| {
            step.table.positions(Role::Piece).any(|column| &*step.table.rows[*row][column] != "0")
        };
        // The pieces of a row count as one task, which is new if any of them is.
        for row in (0..tasks.len()).filter(|row| !is_further_piece(row)) {
            let mut pieces =
                (row + 1..tasks.len()).take_while(is_further_piece).map(|piece| &tasks[piece]);
            let task =
                pieces.find(|task| task.decision == StepDecision::Run).unwrap_or(&tasks[row]);
            match task.decision {
                StepDecision::Run => {
                    planned.new += 1;
                    if let Some((reason, example)) = &task.reason {
                        reasons.entry(*reason).or_insert((0, example)).0 += 1;
                    }
                    planned.resumed += u64::from(task.checkpoint.is_some());
                }
                StepDecision::Keep(_) => planned.continued += 1,
                StepDecision::Reuse(_) | StepDecision::Omit => planned.reused += 1,
            }
            if task.decision == StepDecision::Run
                && planned.examples.len() < 3
                && !titles.is_empty()
            {
                planned.examples.push(step.table.title(row, &titles));
            }
        }
        let is_uncertain = |name: &str| {
            all.iter().any(|other: &PlannedStep| other.name == name && other.is_uncertain)
        };
        planned.is_uncertain = planned.new > 0
            && reasons.iter().all(|(reason, (_, example))| {
                *reason == RunReason::NotCompared
                    || *reason == RunReason::InputToCome && is_uncertain(example)
            });
        let mut reasons = Vec::from_iter(reasons);
        reasons.sort_by_key(|(_, (count, _))| std::cmp::Reverse(*count));
        planned.reasons = reasons
            .iter()
            .map(|(reason, (count, example))| format!("{count} {}", reason.words(example)))
            .collect();
        all.push(planned);
    }
    all
}
