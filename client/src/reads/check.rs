//! Says for the done tasks of earlier jobs whether all that they have read is as it was.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use node::text::first_few;
use proto::description::{JobDescription, LOCAL_RUN_LABEL};
use proto::flow::{self, TaskAddress};
use proto::ids::{FileId, JobId};
use proto::mirror::RawPath;
use proto::reads::{PACKED_TRACE_BYTES, Read, State, Subject, Trace};
use proto::segment::{NOTICES_MODE, Output, OutputContent, TRACE_OUTPUTS};
use proto::status::OutputKind;

use super::difference::difference;
use super::inspector::Inspector;
use super::question::Patience;
use super::variables::state_of_variables;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::WholeJob;
use crate::notes::RunReason;
use crate::results::outputs::content_id;

const UNOBSERVED: &str = "what tasks have read that ran without reuse, or before 0.6.0";

/// Gives the present state of a read in the folder of a flow.
pub type ProjectStates<'a> = &'a dyn Fn(&Read) -> State;

/// The contents of the [`TRACE_OUTPUTS`] of a task.
type TaskTrace = Vec<FileId>;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Verdict {
    Same,
    /// It names what has changed first.
    Changed(String),
    /// The task has run without reuse, or under a release before 0.6.0.
    Unobserved,
    /// No worker has answered.
    Unknown,
}

/// What becomes of an earlier result.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub enum Judgement {
    Keep,
    /// It is accepted, and these outputs take the place of its trace.
    KeepWith(Vec<Output>),
    /// With the example for that reason.
    Run(RunReason, String),
}

/// The workers that fit some jobs, by the resources that those ask for.
type Place = BTreeMap<String, u64>;

#[derive(Default)]
struct Present {
    states: BTreeMap<Subject, State>,
    verdicts: BTreeMap<FileId, Verdict>,
    is_silent: bool,
}

/// The comparisons for one submission. Each file is looked at once, however many tasks have read it.
pub struct ReadCheck<'a> {
    client: Client,
    patience: Patience<'a>,
    jobs: BTreeMap<JobId, BTreeMap<u64, TaskTrace>>,
    /// The parts that are lost have none.
    traces: BTreeMap<FileId, Option<Trace>>,
    /// The paths that tasks or fetches have written.
    made: BTreeSet<RawPath>,
    /// Those of tasks.
    written: BTreeSet<RawPath>,
    places: BTreeMap<Place, Present>,
    renewed: BTreeMap<FileId, OutputContent>,
    /// What the observers of the kept results have not seen.
    gaps: BTreeSet<String>,
}

/// Returns the `PATH` that the worker of a local run gives its tasks.
fn local_search_path() -> OsString {
    let own = std::env::var_os("PATH").unwrap_or_default();
    let program = std::env::current_exe().ok();
    let beside = program.as_ref().and_then(|program| program.parent()).map(Into::into);
    std::env::join_paths(std::env::split_paths(&own).chain(beside)).unwrap_or(own)
}

impl<'a> ReadCheck<'a> {
    #[must_use]
    pub fn new(client: &Client, patience: Patience<'a>) -> ReadCheck<'a> {
        ReadCheck {
            client: client.with_replicas(0),
            patience,
            jobs: BTreeMap::new(),
            traces: BTreeMap::new(),
            made: BTreeSet::new(),
            written: BTreeSet::new(),
            places: BTreeMap::new(),
            renewed: BTreeMap::new(),
            gaps: BTreeSet::new(),
        }
    }

    /// Says that a path holds results, so that its appearance changes none.
    pub fn add_made(&mut self, path: RawPath) {
        self.made.insert(path);
    }

    /// Reads the traces of a job's tasks. One question then serves all jobs that were added before it.
    pub fn add_job(&mut self, job: &WholeJob) -> Result<(), ClientError> {
        // A task that has ended since the last call must not seem to lack its trace.
        let known_count = self.jobs.get(&job.id()).map_or(0, BTreeMap::len);
        if known_count as u64 == job.task_count() || job.summary().done_count == 0 {
            return Ok(());
        }
        let mut tasks = BTreeMap::new();
        let client = self.client.with_replicas(0);
        let mut sections = client.sections_in(job, WholeJob::ALL);
        while let Some(section) = sections.next_section()? {
            for (entry, outputs) in section.entries_with_outputs()? {
                let parts = outputs.iter().filter(|output| output.is_trace());
                let parts = parts.map(|output| self.add_trace(output)).collect::<Result<_, _>>()?;
                tasks.insert(entry.task_index, parts);
            }
        }
        self.jobs.insert(job.id(), tasks);
        Ok(())
    }

    /// Reads one of the [`TRACE_OUTPUTS`] of a task.
    pub fn add_trace(&mut self, output: &Output) -> Result<FileId, ClientError> {
        let id = content_id(output)?;
        if !self.traces.contains_key(&id) {
            match self.client.read_output(output) {
                Err(error) if error.is_of_gone_data() => _ = self.traces.insert(id, None),
                bytes => self.add_encoded(id, &bytes?),
            }
        }
        Ok(id)
    }

    /// Takes the content of such an output.
    pub fn add_encoded(&mut self, id: FileId, bytes: &[u8]) {
        let trace = flow::decode::<Trace>(bytes);
        let written = || trace.iter().flat_map(|trace| trace.written.iter().cloned());
        self.made.extend(written());
        self.written.extend(written());
        self.traces.insert(id, trace);
    }

    /// Returns the content of an output that was added.
    #[must_use]
    pub fn encoded(&self, id: FileId) -> Option<Vec<u8>> {
        self.traces.get(&id)?.as_ref().map(flow::encode)
    }

    fn parts(&self, trace: &[FileId]) -> impl Iterator<Item = &Trace> {
        trace.iter().filter_map(|part| self.traces.get(part)?.as_ref())
    }

    /// Returns a path outside its inputs that a task has read, and that another one has written.
    #[must_use]
    pub fn shared_path(&self, trace: &[FileId]) -> Option<&RawPath> {
        if self.written.is_empty() {
            return None;
        }
        self.parts(trace).flat_map(|part| &part.reads).find_map(|read| match &read.subject {
            Subject::Path(path) if read.state != State::Folder => self.written.get(path),
            Subject::Listing(folder) => {
                self.written.range(folder.clone()..).next().filter(|path| path.starts_with(folder))
            }
            _ => None,
        })
    }

    /// Works like [`ReadCheck::judge_trace`] for a done task of an added job, whose result is taken if it may be.
    pub fn judge(
        &mut self,
        old: TaskAddress,
        new: &JobDescription,
        project: ProjectStates<'_>,
        accepts: bool,
    ) -> Result<Judgement, ClientError> {
        let trace = self.jobs.get(&old.job).and_then(|tasks| tasks.get(&old.task));
        let trace = trace.cloned().unwrap_or_default();
        let judgement = self.judge_trace(&trace, new, project, accepts)?;
        if !matches!(judgement, Judgement::Run(..)) {
            self.add_gaps(&trace);
        }
        Ok(judgement)
    }

    /// Compares what a task has read with what a task of the `new` job would find.
    pub fn judge_trace(
        &mut self,
        trace: &[FileId],
        new: &JobDescription,
        project: ProjectStates<'_>,
        accepts: bool,
    ) -> Result<Judgement, ClientError> {
        for part in trace {
            self.traces.entry(*part).or_default();
        }
        Ok(match self.verdict(trace, new, project)? {
            Verdict::Same => Judgement::Keep,
            _ if accepts => Judgement::KeepWith(self.renewed(trace, new, project)?),
            Verdict::Changed(what) => Judgement::Run(RunReason::Changed, what),
            Verdict::Unobserved => Judgement::Run(RunReason::Unobserved, String::new()),
            Verdict::Unknown => Judgement::Run(RunReason::NotCompared, String::new()),
        })
    }

    /// Remembers what the observer of a result that is kept has not seen.
    pub fn add_gaps(&mut self, trace: &[FileId]) {
        let gaps = Vec::from_iter(self.parts(trace).flat_map(|part| part.gaps.iter().cloned()));
        self.gaps.extend(gaps);
        self.gaps.extend(trace.is_empty().then(|| UNOBSERVED.to_owned()));
    }

    /// Returns what was not compared of the results that were kept since the last call.
    pub fn take_gaps(&mut self) -> Option<String> {
        let gaps = std::mem::take(&mut self.gaps);
        (!gaps.is_empty()).then(|| format!("not compared: {}", first_few(Vec::from_iter(gaps))))
    }

    fn verdict(
        &mut self,
        trace: &[FileId],
        new: &JobDescription,
        project: ProjectStates<'_>,
    ) -> Result<Verdict, ClientError> {
        let mut verdict = if trace.is_empty() { Verdict::Unobserved } else { Verdict::Same };
        for part in trace {
            match self.verdict_of_part(*part, new, project)? {
                Verdict::Same => {}
                Verdict::Unknown => verdict = Verdict::Unknown,
                changed => return Ok(changed),
            }
        }
        Ok(verdict)
    }

    fn verdict_of_part(
        &mut self,
        part: FileId,
        new: &JobDescription,
        project: ProjectStates<'_>,
    ) -> Result<Verdict, ClientError> {
        let present = self.places.entry(place_of(new)).or_default();
        if let Some(verdict) = present.verdicts.get(&part) {
            return Ok(verdict.clone());
        }
        let Some(trace) = &self.traces[&part] else {
            return Ok(Verdict::Changed("the record of its reads is lost".to_owned()));
        };
        let is_open = |read: &Read| {
            !read.subject.is_of_project() && !present.states.contains_key(&read.subject)
        };
        if !present.is_silent && trace.reads.iter().any(is_open) {
            let all = self.traces.values().flatten().flat_map(|trace| &trace.reads);
            let mut open = BTreeMap::<&Subject, &Read>::new();
            for read in all.filter(|read| is_open(read)) {
                // The answer has a content only if the question has one.
                if open.get(&read.subject).is_none_or(|other| !has_content(other)) {
                    open.insert(&read.subject, read);
                }
            }
            let reads = Vec::from_iter(open.into_values().cloned());
            let states = if new.is_of_local_run() {
                let variables = state_of_variables(std::env::vars_os());
                Some(Inspector::default().present(&reads, &local_search_path(), &variables))
            } else {
                self.client.ask_worker(&reads, new, &mut self.patience)?
            };
            present.is_silent = states.is_none();
            present.states.extend(
                reads.into_iter().map(|read| read.subject).zip(states.into_iter().flatten()),
            );
        }
        let mut verdict = Verdict::Same;
        for read in &trace.reads {
            let of_project = if read.subject.is_of_project() { Some(project(read)) } else { None };
            let Some(now) = of_project.as_ref().or(present.states.get(&read.subject)) else {
                verdict = Verdict::Unknown;
                continue;
            };
            if let Some(what) = difference(read, now, &self.made) {
                verdict = Verdict::Changed(what);
                break;
            }
        }
        present.verdicts.insert(part, verdict.clone());
        Ok(verdict)
    }

    /// Returns the outputs that take the place of a trace whose changes the user has accepted. They have the
    /// present states, so that a further change counts.
    fn renewed(
        &mut self,
        trace: &[FileId],
        new: &JobDescription,
        project: ProjectStates<'_>,
    ) -> Result<Vec<Output>, ClientError> {
        let mut contents = Vec::new();
        for part in trace {
            if !self.renewed.contains_key(part) {
                self.verdict_of_part(*part, new, project)?;
                let states = &self.places[&place_of(new)].states;
                let mut renewed = self.traces[part].clone().unwrap_or_default();
                let renew = |read| with_present_state(read, states, project);
                renewed.reads = renewed.reads.into_iter().map(renew).collect();
                let content = self.store(&renewed)?;
                self.renewed.insert(*part, content);
            }
            contents.push(self.renewed[part].clone());
        }
        if trace.is_empty() {
            contents.push(
                self.store(&Trace { gaps: [UNOBSERVED.to_owned()].into(), ..Trace::default() })?,
            );
        }
        let output = |(content, name): (OutputContent, &&str)| Output {
            kind: OutputKind::File,
            name: name.as_bytes().to_vec(),
            mode: NOTICES_MODE,
            is_cut: false,
            content,
        };
        Ok(contents.into_iter().zip(TRACE_OUTPUTS.iter().rev()).map(output).collect())
    }

    fn store(&self, trace: &Trace) -> Result<OutputContent, ClientError> {
        let bytes = flow::encode(trace);
        if bytes.len() <= PACKED_TRACE_BYTES {
            return Ok(OutputContent::Packed(bytes));
        }
        Ok(OutputContent::File { length: bytes.len() as u64, file: self.client.put_bytes(bytes)? })
    }
}

fn with_present_state(
    read: Read,
    states: &BTreeMap<Subject, State>,
    project: ProjectStates<'_>,
) -> Read {
    let now = if read.subject.is_of_project() {
        Some(project(&read))
    } else {
        states.get(&read.subject).cloned()
    };
    let state = match (now, read.state) {
        (Some(State::Variables(mut now)), State::Variables(then)) => {
            now.extend(then.into_iter().filter(|(_, value)| value.is_none()));
            State::Variables(now)
        }
        (now, then) => now.unwrap_or(then),
    };
    Read { subject: read.subject, state }
}

fn has_content(read: &Read) -> bool {
    read.state.file().is_some_and(|file| file.content.is_some())
}

/// Each local run has a label of its own, but all see this machine.
fn place_of(job: &JobDescription) -> Place {
    let mut resources = job.resources.clone();
    resources.retain(|name, _| !name.starts_with(LOCAL_RUN_LABEL));
    resources
}
