//! Finds what a task of a flow reads, and decides whether it runs at all.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use client::{Client, ClientError, OutputMatch, ResultReader, StepResult};
use parking_lot::Mutex;
use proto::access::Reader;
use proto::flow::{
    self, Content, InputKind, InputRule, Outcome, Part, ProjectPlan, Report, Skip, StepPlan,
    StoredFile, TaskAddress, TaskPlan, Times, TimesByPath,
};
use proto::ids::{FileId, JobId, TaskIndex};
use proto::reads::Trace;
use proto::segment::{Output, OutputContent, TREE_OUTPUT};
use proto::status::{Cause, OutputKind, TaskState};
use template::placeholders::{Values, capture, fill_pattern, names};

use super::error::{InputError, missing};
use super::other_jobs::refuse_private;

/// The most notices that a task takes over from those that it reads.
const NOTICES: usize = 5;

/// What the tasks of a step share on this worker.
#[derive(Debug)]
pub(crate) struct StepInputs {
    pub(crate) plan: StepPlan,
    /// A step of format 5 has none.
    pub(crate) project: Option<Arc<ProjectPlan>>,
    client: Arc<Client>,
    /// Whose jobs the plan may name.
    reader: Reader,
    readers: Mutex<BTreeMap<JobId, Arc<ResultReader>>>,
    /// The stored parts of the traces of the tasks that it reads. Those that are not passed on are empty.
    traces: Mutex<BTreeMap<FileId, Arc<Trace>>>,
}

/// A file or folder of an input.
#[derive(Debug)]
pub(crate) struct InputFile {
    /// See [`Part::folder`].
    pub(crate) folder: String,
    pub(crate) file: OutputMatch,
    pub(crate) indexes: Vec<OutputMatch>,
    /// The times of its files, by their paths inside it.
    pub(crate) times: TimesByPath,
}

#[derive(Debug)]
pub(crate) struct FoundInputs {
    pub(crate) task: TaskPlan,
    /// Unless its outcome is [`Outcome::Ran`], the task does not start, and `files` is not complete.
    pub(crate) report: Report,
    /// One list for each rule.
    pub(crate) files: Vec<Vec<InputFile>>,
    pub(crate) inherited_trace: Trace,
}

/// The search for the files of one input.
struct Search<'a> {
    step: &'a StepInputs,
    rule: &'a InputRule,
    piece: Option<u32>,
    report: &'a mut Report,
    /// The traces of the temporary tasks that it reads.
    traces: &'a mut BTreeMap<FileId, Arc<Trace>>,
    files: Vec<InputFile>,
}

/// A mistake of the flow, and no consequence of an earlier failure.
pub(crate) fn invalid(text: String) -> InputError {
    InputError::Job(Cause::NotStarted, text)
}

impl StepInputs {
    pub(super) fn read(
        client: &Arc<Client>,
        plan: FileId,
        reader: Reader,
    ) -> Result<StepInputs, InputError> {
        let bytes =
            client.get_bytes(plan).map_err(|error| missing(client, "the step's plan", &error))?;
        let (plan, project) = flow::decode_with_tail(&bytes)
            .ok_or_else(|| invalid("the step's plan cannot be read".into()))?;
        Ok(StepInputs {
            plan,
            project,
            client: client.clone(),
            reader,
            readers: Mutex::default(),
            traces: Mutex::default(),
        })
    }

    pub(crate) fn find(&self, origin: TaskIndex) -> Result<FoundInputs, InputError> {
        let task = self
            .plan
            .tasks
            .get(origin.0 as usize)
            .and_then(|bytes| flow::decode::<TaskPlan>(bytes));
        let task = task.ok_or_else(|| invalid("the step's plan lacks this task".into()))?;
        let mut report = Report::default();
        let mut files = Vec::new();
        let mut traces = BTreeMap::new();
        for (rule, parts) in self.plan.rules.inputs.iter().zip(&task.inputs) {
            let mut search = Search {
                step: self,
                rule,
                piece: task.piece,
                report: &mut report,
                traces: &mut traces,
                files: Vec::new(),
            };
            let outcome = search.add_all(parts)?;
            files.push(search.files);
            if outcome != Outcome::Ran && !rule.is_optional {
                report.outcome = outcome;
                break;
            }
        }
        let mut inherited_trace = Trace::default();
        traces.values().for_each(|trace| inherited_trace.add(trace));
        Ok(FoundInputs { task, report, files, inherited_trace })
    }

    /// Returns a part of a trace, if that is passed on.
    fn passed_trace(&self, output: &Output) -> Result<Arc<Trace>, ClientError> {
        let read = || {
            let trace = client::reads::trace_in(&self.client, output)?;
            Ok(Arc::new(if trace.is_passed_on { trace } else { Trace::default() }))
        };
        let OutputContent::File { file, .. } = output.content else { return read() };
        if let Some(known) = self.traces.lock().get(&file) {
            return Ok(known.clone());
        }
        read().inspect(|trace| _ = self.traces.lock().insert(file, trace.clone()))
    }

    fn result(
        &self,
        address: TaskAddress,
        traces: &mut BTreeMap<FileId, Arc<Trace>>,
    ) -> Result<StepResult, ClientError> {
        let known = self.readers.lock().get(&address.job).cloned();
        let reader = match known {
            Some(reader) => reader,
            None => {
                self.client.catch_up()?;
                let whole = self.client.whole(address.job)?;
                refuse_private(self.reader, address.job, whole.owner())?;
                let new = ResultReader::new(whole);
                self.readers.lock().entry(address.job).or_insert(new.into()).clone()
            }
        };
        let mut outputs = reader.outputs_with_trace(&self.client, address.task)?;
        for output in outputs.extract_if(.., |output| output.is_trace()) {
            traces.insert(client::content_id(&output)?, self.passed_trace(&output)?);
        }
        StepResult::of(&self.client, outputs)
    }

    fn listed(&self, stored: &StoredFile) -> Result<OutputMatch, InputError> {
        let mut outputs = vec![Output {
            kind: OutputKind::File,
            name: if stored.is_tree { TREE_OUTPUT.to_vec() } else { Vec::new() },
            mode: stored.mode,
            is_cut: false,
            content: OutputContent::File { file: stored.file, length: stored.length },
        }];
        self.client
            .expand(&mut outputs)
            .map_err(|error| missing(&self.client, "an input", &error))?;
        Ok(OutputMatch { path: stored.name.clone(), outputs })
    }

    fn times(&self, stored: &StoredFile) -> Result<TimesByPath, InputError> {
        match stored.times {
            None => Ok(TimesByPath::new()),
            Some(Times::OfFile(time)) => Ok([(Vec::new(), time)].into()),
            Some(Times::OfFolder { file, .. }) => {
                let bytes = self
                    .client
                    .get_bytes(file)
                    .map_err(|it| missing(&self.client, "an input", &it))?;
                flow::decode(&bytes)
                    .ok_or_else(|| invalid("an input's times cannot be read".into()))
            }
        }
    }
}

impl Search<'_> {
    /// Returns what the input means for a task that needs it. One part is enough.
    fn add_all(&mut self, parts: &[Part<TaskAddress>]) -> Result<Outcome, InputError> {
        // One task speaks for all pieces that a row might have had: the last, whose key has the bound.
        let is_silent =
            matches!(self.rule.kind, InputKind::Piece { most } if self.piece != Some(most - 1));
        // A step that is off holds nothing back.
        let mut outcome = if parts.is_empty() { Outcome::Ran } else { Outcome::Unused };
        let mut parts = parts.iter();
        while let Some(part) = parts.next() {
            let of_part = match self.add(part) {
                Err(InputError::Job(Cause::NotStarted, _)) if is_silent => {
                    self.report.lacks_failed = true;
                    Outcome::Unused
                }
                Ok(Outcome::LeftOut | Outcome::Skipped { .. }) if is_silent => Outcome::Unused,
                of_part => of_part?,
            };
            // Among files, a part without content is the filter of the next one.
            if matches!(part.content, Content::Nothing) && self.rule.kind != InputKind::Gate {
                if of_part == Outcome::Ran {
                    continue;
                }
                parts.next();
            }
            if let Outcome::Skipped { reason } = &of_part
                && self.rule.kind == InputKind::List
                && !self.rule.is_optional
            {
                self.report.skips.insert(Skip {
                    step: self.step.plan.name.clone(),
                    row: part.folder.clone(),
                    reason: reason.clone(),
                    is_of_list: true,
                });
            }
            if of_part == Outcome::Ran || outcome == Outcome::Unused {
                outcome = of_part;
            }
        }
        if self.rule.kind == InputKind::Single && self.files.len() > 1 {
            let name = &self.rule.name;
            return Err(invalid(format!(
                "the input {name:?} has {} files: write {{inputs:{name}}}",
                self.files.len()
            )));
        }
        Ok(outcome)
    }

    fn add(&mut self, part: &Part<TaskAddress>) -> Result<Outcome, InputError> {
        let result = match part.task.map(|address| self.step.result(address, self.traces)) {
            None => StepResult::default(),
            Some(Ok(result)) => result,
            Some(Err(ClientError::NotEnded { state: TaskState::Failed, .. }))
                if part.skips_failure =>
            {
                self.report.lacks_failed = true;
                return Ok(Outcome::LeftOut);
            }
            Some(Err(ClientError::NotEnded { state, .. })) => {
                let text = format!("it needs a task of an earlier step, which is {state}");
                return Err(InputError::Job(Cause::InputFailed, text));
            }
            // The masters have caught up, so it will not come back.
            Some(Err(error)) if error.is_of_missing_job() => {
                let text =
                    "the job of an earlier step was dropped or forgotten: run the flow again";
                return Err(InputError::Job(Cause::InputFailed, text.to_owned()));
            }
            Some(Err(error)) => {
                return Err(missing(
                    &self.step.client,
                    &format!("the input {:?}", self.rule.name),
                    &error,
                ));
            }
        };
        let earlier = &result.report;
        self.report.lacks_failed |= earlier.lacks_failed;
        self.report.skips.extend(earlier.skips.iter().cloned());
        let room = NOTICES.saturating_sub(self.report.notices.len());
        self.report.notices.extend(earlier.notices.iter().take(room).cloned());
        // The first input of such a task is the step that gives it its row.
        let gives_row =
            self.piece.is_some() && self.rule.name == self.step.plan.rules.inputs[0].name;
        if gives_row {
            self.report.values.clone_from(&earlier.values);
            self.report.pieces.clone_from(&earlier.pieces);
        }
        match earlier.outcome {
            Outcome::Ran => {}
            Outcome::Unused => return Ok(Outcome::Unused),
            Outcome::Skipped { .. } | Outcome::LeftOut => return Ok(Outcome::LeftOut),
        }
        match &part.content {
            Content::Nothing => {}
            Content::Files(stored) => {
                let mut all = stored.iter().map(|file| self.step.listed(file));
                if let Some(file) = all.next().transpose()? {
                    self.files.push(InputFile {
                        folder: part.folder.clone(),
                        file,
                        indexes: all.collect::<Result<_, _>>()?,
                        times: self.step.times(&stored[0])?,
                    });
                }
            }
            Content::Outputs { pattern, values, is_optional } => {
                let mut known = earlier.values.clone();
                known.extend(values.clone());
                let filled = fill_pattern(pattern, &known);
                let mut matches = result.matches(&filled);
                if matches.is_empty() {
                    let reason = format!("there is no {filled} for the input {:?}", self.rule.name);
                    return if *is_optional || self.rule.is_optional {
                        Ok(Outcome::Skipped { reason })
                    } else {
                        Err(invalid(reason))
                    };
                }
                if let InputKind::Piece { most } = self.rule.kind {
                    if matches.len() > most as usize {
                        return Err(invalid(format!(
                            "{} files match {filled}, and up-to is {most}: raise it",
                            matches.len()
                        )));
                    }
                    let Some(piece) = matches.into_iter().nth(self.piece.unwrap_or(0) as usize)
                    else {
                        return Ok(Outcome::Unused);
                    };
                    self.add_columns(&piece, pattern, &known);
                    matches = vec![piece];
                }
                self.add_outputs(part, &result, matches);
            }
        }
        Ok(Outcome::Ran)
    }

    fn add_outputs(
        &mut self,
        part: &Part<TaskAddress>,
        result: &StepResult,
        matches: Vec<OutputMatch>,
    ) {
        let folder = match self.rule.kind {
            InputKind::List => result.report.with_pieces(&part.folder, "_"),
            _ => part.folder.clone(),
        };
        let has_several = matches.len() > 1;
        for mut file in matches {
            let indexes = result.indexes_of(&file);
            let times = result.times_of(&file);
            let mut folder = folder.clone();
            if file.path.is_empty() {
                file.path = self.rule.name.clone().into_bytes();
            } else if has_several
                && let Some((above, _)) = String::from_utf8_lossy(&file.path).rsplit_once('/')
            {
                // They may have equal names in different folders.
                folder = format!("{folder}/{above}");
            }
            self.files.push(InputFile { folder, file, indexes, times });
        }
    }

    fn add_columns(&mut self, piece: &OutputMatch, pattern: &str, known: &Values) {
        let path = String::from_utf8_lossy(&piece.path);
        let name = String::from_utf8_lossy(piece.file_name());
        let stem = Path::new(&*name).file_stem().unwrap_or_default().to_string_lossy();
        self.report
            .values
            .extend([("stem".into(), stem.to_string()), ("name".into(), name.to_string())]);
        let mut captured = capture(pattern, &path, known).unwrap_or_default();
        for column in names(pattern).filter(|column| !known.contains_key(*column)) {
            let value = captured.entry(column.to_owned()).or_default();
            self.report.values.insert(column.to_owned(), value.clone());
        }
        self.report.pieces.push(path.replace('/', "_"));
    }
}
