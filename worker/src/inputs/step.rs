//! Finds the files that the plan of a flow's task names.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::{Client, ClientError, OutputMatch, ResultReader, StepResult, TaskPlans};
use parking_lot::Mutex;
use proto::access::Reader;
use proto::flow::{
    self, FileSource, InputRule, PlannedFile, StepPlan, StoredFile, TaskAddress, TaskPlan, Times,
    TimesByPath,
};
use proto::ids::{JobId, TaskIndex};
use proto::segment::{Output, OutputContent, TREE_OUTPUT};
use proto::status::{Cause, OutputKind};

use super::error::{InputError, missing};
use super::other_jobs::refuse_private;
use crate::logic::job::JobSpec;

/// What the tasks of a step share on this worker.
#[derive(Debug)]
pub(crate) struct StepInputs {
    pub(crate) plan: StepPlan,
    tasks: Mutex<TaskPlans>,
    client: Arc<Client>,
    /// Whose jobs the plan may name.
    reader: Reader,
    readers: Mutex<BTreeMap<JobId, Arc<ResultReader>>>,
    /// The pieces of one task come one after the other, and it may have very many.
    last_result: Mutex<Option<(TaskAddress, Arc<StepResult>)>>,
}

/// A file or folder of an input.
#[derive(Debug)]
pub(crate) struct InputFile {
    /// See [`PlannedFile::folder`].
    pub(crate) folder: String,
    pub(crate) file: OutputMatch,
    pub(crate) indexes: Vec<OutputMatch>,
    /// The times of its files, by their paths inside it.
    pub(crate) times: TimesByPath,
}

/// A mistake of the flow, and no consequence of an earlier failure.
pub(crate) fn invalid(text: String) -> InputError {
    InputError::Job(Cause::NotStarted, text)
}

fn of_job(client: &Client, whose: &str, error: &ClientError) -> InputError {
    // The masters have caught up, so it will not come back.
    if error.is_of_missing_job() {
        let text = format!("the job with {whose} was dropped or forgotten: run the flow again");
        return InputError::Job(Cause::InputFailed, text);
    }
    missing(client, whose, error)
}

impl StepInputs {
    /// Returns `None` for a job that is no step of a flow.
    pub(super) fn read(
        client: &Arc<Client>,
        spec: &JobSpec,
    ) -> Result<Option<StepInputs>, InputError> {
        if spec.options.step_plan_of_format_5.is_some() {
            let text =
                "release 0.5.0 has planned this step: submit the flow again with a newer one";
            return Err(invalid(text.to_owned()));
        }
        let Some(file) = spec.options.step_plan else { return Ok(None) };
        let (plan, tasks) = client
            .step_plan(spec.job, (&spec.description, &spec.options), file)
            .map_err(|error| missing(client, "the step's plan", &error))?;
        Ok(Some(StepInputs {
            plan,
            tasks: tasks.into(),
            client: client.clone(),
            reader: spec.reader(),
            readers: Mutex::default(),
            last_result: Mutex::default(),
        }))
    }

    /// Returns the plan of a task, and its files for each rule.
    pub(crate) fn find(
        &self,
        origin: TaskIndex,
    ) -> Result<(TaskPlan, Vec<Vec<InputFile>>), InputError> {
        let task = self.tasks.lock().get(&self.client, origin.0);
        let task = task.map_err(|error| of_job(&self.client, "the step's plan", &error))?;
        let task = task.filter(|task| task.inputs.len() == self.plan.rules.inputs.len());
        let task = task.ok_or_else(|| invalid("the step has no plan for this task".into()))?;
        let mut files = Vec::new();
        for (rule, planned) in self.plan.rules.inputs.iter().zip(&task.inputs) {
            files.push(planned.iter().map(|file| self.file(rule, file)).collect::<Result<_, _>>()?);
        }
        Ok((task, files))
    }

    fn file(&self, rule: &InputRule, planned: &PlannedFile) -> Result<InputFile, InputError> {
        let folder = planned.folder.clone();
        let lacking = || invalid(format!("the input {:?} lacks a file", rule.name));
        match &planned.source {
            FileSource::Stored(stored) => {
                let (file, indexes) = stored.split_first().ok_or_else(lacking)?;
                let indexes = indexes.iter().map(|index| self.listed(index));
                Ok(InputFile {
                    folder,
                    file: self.listed(file)?,
                    indexes: indexes.collect::<Result<_, _>>()?,
                    times: self.times(file)?,
                })
            }
            FileSource::Output { task, path } => {
                let result = self.result(*task).map_err(|error| {
                    of_job(&self.client, &format!("the input {:?}", rule.name), &error)
                })?;
                let mut file = result.at(path).ok_or_else(lacking)?;
                let indexes = result.indexes_of(&file);
                let times = result.times_of(&file);
                if file.path.is_empty() {
                    file.path = rule.name.clone().into_bytes();
                }
                Ok(InputFile { folder, file, indexes, times })
            }
        }
    }

    fn result(&self, address: TaskAddress) -> Result<Arc<StepResult>, ClientError> {
        if let Some((_, result)) = self.last_result.lock().as_ref().filter(|last| last.0 == address)
        {
            return Ok(result.clone());
        }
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
        let outputs = reader.outputs(&self.client, address.task)?;
        let result = Arc::new(StepResult::of(&self.client, outputs)?);
        *self.last_result.lock() = Some((address, result.clone()));
        Ok(result)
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
