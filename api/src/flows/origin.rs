//! Finds the tasks of a run by their steps and rows, and the one that has made a fetched file.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use proto::flow::words_of_value;
use schemars::JsonSchema;
use serde::Serialize;
use template::placeholders::fill;
use uuid::Uuid;

use super::fetch::Fetch;
use super::history::RunStep;
use super::record::RowRecord;
use super::run::FlowRun;
use super::run_record::RunRecord;
use crate::error::{Error, ErrorKind, Result};

/// One task of a flow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct FlowTask {
    /// The name of its step.
    pub step: String,
    /// The columns that tell it from the others, such as `sample=b`.
    pub row: String,
    /// The job that has it.
    pub job: Uuid,
    /// Its number there.
    pub task: u64,
}

/// What has made a fetched file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct FileOrigin {
    /// The task whose output belongs at that path.
    pub task: FlowTask,
    /// The step's command, with the row's values. It is empty for a run of release 0.5.0.
    pub command: String,
    /// Each as `NAME=VALUE`.
    pub inputs: Vec<String>,
    /// False if the local file is not that output: it was changed, or is not fetched yet.
    pub is_current: bool,
}

fn flow_task(step: &RunStep, task: &RowRecord) -> Option<FlowTask> {
    let address = task.address()?;
    Some(FlowTask {
        step: step.name.clone(),
        row: task.title.clone(),
        job: address.job.to_uuid(),
        task: address.task,
    })
}

/// Returns true if a title has each `COLUMN=VALUE` or `VALUE` of a text, in which commas part them.
fn is_named(title: &str, text: &str) -> bool {
    let title = format!(" {title} ");
    let has = |part: &str| {
        title.contains(&format!("={part} "))
            || part.contains('=') && title.contains(&format!(" {part} "))
            // A title ends with the name of its piece.
            || !title.trim_end().rsplit(' ').next().unwrap_or_default().contains('=') && title.ends_with(&format!(" {part} "))
    };
    has(text) || text.split(',').all(has)
}

impl FlowRun {
    /// Returns true if it has a step of this name.
    #[must_use]
    pub fn has_step(&self, name: &str) -> bool {
        self.run.all_steps().any(|step| step.name == name)
    }

    /// Returns the tasks of a step, or those with `VALUE` or `COLUMN=VALUE` in their rows. Commas part several
    /// of these. A number that no row has is that of a row, from 0.
    pub fn tasks(&self, step: &str, row: Option<&str>) -> Result<Vec<FlowTask>> {
        let not_found = |text| Error::new(ErrorKind::NotFound, text);
        let found = self.run.all_steps().find(|it| it.name == step).ok_or_else(|| {
            let known = Vec::from_iter(self.run.all_steps().map(|it| &it.name));
            not_found(format!("the last run has no step {step:?}"))
                .with_hint(format!("they are {known:?}"))
        })?;
        let record = RunRecord::read(self.cluster.client(), [found])?;
        let all = record.steps[0].sorted_rows();
        let mut named = Vec::from_iter(
            all.iter().filter(|task| row.is_none_or(|row| is_named(&task.title, row))),
        );
        if named.is_empty() {
            named.extend(row.and_then(|row| all.get(row.parse::<usize>().ok()?)));
        }
        if let Some(row) = row
            && named.is_empty()
        {
            let titles =
                node::text::first_few(Vec::from_iter(all.iter().map(|task| task.title.clone())));
            let so_far = if record.steps[0].is_closed { "" } else { " so far" };
            return Err(not_found(format!("{step} has no row {row:?}{so_far}"))
                .with_hint(format!("it has {titles}")));
        }
        let tasks = Vec::from_iter(named.iter().filter_map(|task| flow_task(found, task)));
        if tasks.is_empty() {
            return Err(not_found(format!(
                "{step} has no such task: it waits for an earlier one, is skipped or blocked, or was temporary"
            )));
        }
        Ok(tasks)
    }

    /// Says which task, command and inputs have made a file that the flow fetches.
    pub fn origin(&self, file: impl AsRef<Path>) -> Result<FileOrigin> {
        let file = file.as_ref();
        let client = self.cluster.client();
        let absolute = std::path::absolute(file).unwrap_or_default();
        // A folder on the way to the project may be a link, and so may one inside it.
        let inside = absolute.ancestors().find_map(|above| {
            let is_project = above.canonicalize().is_ok_and(|real| real == self.project.folder);
            if is_project { absolute.strip_prefix(above).ok() } else { None }
        });
        let sought = node::text::tidy_path(inside.unwrap_or(&absolute).as_os_str().as_bytes());
        for record in
            RunRecord::read(client, self.run.all_steps().filter(|step| !step.gets.is_empty()))?
                .steps
        {
            let mut fetch = Fetch::new(client);
            fetch.sought = Some(sought.clone());
            fetch.add_step(&record)?;
            let Some((own, output)) = fetch.found else { continue };
            let value = |name: &str| Some(words_of_value(own.values.get(name)?).join(" "));
            let Some(task) = flow_task(&record.step, &own) else { continue };
            let local = client.plan_of(file).ok().map(|plan| plan.file);
            let is_current = file.is_dir() || local == Some(client::content_id(&output)?);
            return Ok(FileOrigin {
                task,
                command: fill(&record.details.command, value),
                inputs: own.inputs,
                is_current,
            });
        }
        Err(Error::new(
            ErrorKind::NotFound,
            format!(
                "no step of the last run is named {}, and no done task fetches it",
                file.display()
            ),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_named_by_values_or_by_columns() {
        for (text, wanted) in [
            ("b c", true),
            ("lane=1", true),
            ("b c,1", true),
            ("c", false),
            ("ane=1", false),
            ("1,2", false),
        ] {
            assert_eq!(is_named("sample=b c lane=1", text), wanted, "{text}");
        }
    }
}
