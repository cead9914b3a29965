//! Checks a flow, and makes a run of it: at most one new job for each step.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use client::reads::{Patience, ReadCheck};
use client::{Client, Code, Notes};
use proto::description::ALL_CPUS;
use proto::mirror::RawPath;

use super::fetch::check_paths;
use super::file::FlowSpec;
use super::files::NamedFiles;
use super::graph::Graph;
use super::history::{History, KnownJob, Run, RunTail};
use super::new_run::{NewRun, PLANNER_NAME, PreparedStep};
use super::parts::{Headers, Naming, Parts};
use super::plan::{StoredFlow, Template};
use super::planner::summary::PlannedStep;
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
    /// The texts that name the files of each of them.
    texts: BTreeMap<usize, BTreeSet<String>>,
    fresh: Vec<String>,
    accepted: BTreeSet<usize>,
    /// See [`check_paths`].
    fetched: BTreeSet<PathBuf>,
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
        let parts =
            Parts { steps: &graph.steps, naming: &Naming::of(&graph.steps, &Headers::new()) };
        let mut texts = BTreeMap::<usize, BTreeSet<String>>::new();
        let mut files = NamedFiles::default();
        let mut templates = BTreeMap::new();
        for (position, step) in graph.steps.iter().enumerate().filter(|(_, step)| step.runs()) {
            let spec = &step.spec;
            let own_texts = texts.entry(position).or_default();
            for row in 0..step.table.rows.len() {
                parts.of_task(step, row, &mut |text, is_optional| {
                    own_texts.insert(text.to_owned());
                    files.add(&graph.flow.folder, text, is_optional)
                })?;
            }
            let is_read =
                graph.steps.iter().flat_map(Step::sources).any(|source| source == position);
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
            let is_named = |step: &Step| {
                (0..step.table.rows.len()).any(|row| step.is_named_by(row, text))
                    || text.split_once('=').is_some_and(|(column, _)| step.table.is_late(column))
            };
            if !graph.steps.iter().any(is_named) {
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
            texts,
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
        let stored = self.store(cluster, client, watcher)?;
        let history = History::load(cluster.client(), &self.project.stored_name())?;
        let mut lost = BTreeSet::new();
        loop {
            let mut reads = self.read_check(client, Patience::Short);
            if let Some(planner) =
                stored.first_round(cluster, &history, &mut lost, (client, &mut reads))?
            {
                reads
                    .take_gaps()
                    .into_iter()
                    .for_each(|text| watcher.note(Code::NotCompared, text.into()));
                return Ok(planner.summary());
            }
        }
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
        let stored = self.store(cluster, client, watcher)?;
        let mut lost = BTreeSet::new();
        let mut has_missed_job = false;
        for _ in 0..PLANS {
            let mut history = History::load(client, &self.project.stored_name())?;
            // What it has appended is then all that this run can keep.
            history.stop_planner(client)?;
            let mut tell = |text: &str| watcher.note(Code::Progress, text.to_owned().into());
            let mut reads = self.read_check(client, Patience::Endless(&mut tell));
            let planner = stored.first_round(cluster, &history, &mut lost, (client, &mut reads));
            let sent = planner.and_then(|planner| {
                let Some(planner) = planner else { return Ok(None) };
                let steps = planner.summary();
                let mut run = NewRun::of(client, &stored, planner, &history)?;
                let Some(prepared) = run.prepare(&self.texts, &mut lost)? else { return Ok(None) };
                history.first_headers.clone_from(&stored.naming.first_headers);
                self.send((client, round), &stored, (&mut run, prepared), &mut history)?;
                Ok(Some(steps))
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
    ) -> Result<StoredFlow<'a>> {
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
        let mut templates = BTreeMap::new();
        for (position, submission) in self.templates.keys().zip(stored) {
            let description = client.description_of(&submission)?.description;
            let fingerprint = client.fingerprint_of_template(&submission)?;
            templates.insert(*position, Template { submission, description, fingerprint });
        }
        let files = self.files.store(cluster, client, &self.graph.steps, watcher)?;
        let history = History::load(cluster.client(), &self.project.stored_name())?;
        Ok(StoredFlow {
            graph: &self.graph,
            naming: Naming::of(&self.graph.steps, &history.first_headers).into(),
            files: files.into(),
            project: ProjectFiles::new(&self.graph, client, &self.fetched),
            templates,
            fresh: &self.fresh,
            accepted: &self.accepted,
        })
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
        (client, round): (&Client, u64),
        stored: &StoredFlow<'_>,
        (run, prepared): (&mut NewRun<'_>, Vec<PreparedStep>),
        history: &mut History,
    ) -> Result<()> {
        let planner = run.prepare_planner(self.project.job_name(PLANNER_NAME))?;
        let name = self.project.stored_name();
        let steps =
            self.templates.keys().map(|position| run.record(*position)).collect::<Result<_>>()?;
        let unwanted = Vec::from_iter(
            self.graph.steps.iter().filter(|step| !step.is_wanted).map(|step| &step.spec.name),
        );
        let last_steps =
            history.runs.first().map_or(Vec::new(), |last| last.all_steps().cloned().collect());
        let left_out = last_steps.into_iter().filter(|step| unwanted.contains(&&step.name));
        let mut tail = RunTail { planner: run.planner_job, ..RunTail::default() };
        if !unwanted.is_empty() {
            tail.left_out = Some(left_out.collect());
            tail.earlier_planners = history.runs.iter().take(1).flat_map(Run::planners).collect();
        }
        let mut record =
            Run { number: history.runs.first().map_or(1, |last| last.number + 1), steps, tail };
        // An unchanged flow must not push earlier runs out.
        if history
            .runs
            .first()
            .is_some_and(|last| BTreeSet::from_iter(last.jobs()) == record.jobs().collect())
        {
            let last = history.runs.remove(0);
            record.number = last.number;
            for step in &mut record.steps {
                step.is_fresh |= last.steps.iter().any(|old| old.name == step.name && old.is_fresh);
            }
        }
        history.runs.insert(0, record);
        history.flow.clone_from(&self.project.flow);
        history.place = format!("{}:{}", node::machine::host_name(), self.project.folder.display());
        for PreparedStep { position, job, .. } in &prepared {
            let is_temporary = self.graph.steps[*position].spec.is_temporary;
            history.jobs.insert(job.job, KnownJob { limits: run.limits(*position), is_temporary });
        }
        history
            .jobs
            .extend(run.planner_job.map(|job| (job, KnownJob { limits: 0, is_temporary: false })));
        history.save(client, &name, round)?;
        history.cancel(client, &run.tasks())?;
        // It comes first, so that its end closes each open job.
        if let Some(planner) = planner {
            client.submit(planner.with_files_of(client.renewed(round)))?;
        }
        for PreparedStep { position, job, copied } in prepared {
            let id = job.job;
            client.submit_step(&stored.templates[&position].submission, job, &copied, round)?;
            let mut labels = self.templates[&position].job.labels.clone();
            let table = &self.graph.steps[position].table;
            labels.header =
                table.positions(Role::Key).map(|it| table.columns[it].name.clone()).collect();
            client.label(id, &labels);
        }
        run.start_planner()?;
        history.trim(client, self.graph.flow.kept_runs)?;
        if history.forget_unused(client)? {
            history.save(client, &name, round)?;
        }
        Ok(())
    }
}
