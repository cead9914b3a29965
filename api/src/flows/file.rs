//! Reads the text of a flow: its name, its variables, and the keys of each step with their lines.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use template::placeholders::{self, Values};
use toml::de::{DeTable, DeValue};
use toml::{Table, Value};

use super::keys;
use super::request::FlowFile;
use super::spec::{Keys, StepSpec};
use crate::error::{Error, Result};
use crate::flags::file::{parse_file, read_text};

const KEPT_RUNS: usize = 4;

#[derive(Debug)]
pub(super) struct FlowSpec {
    pub(super) name: String,
    /// Where its paths start. It is empty for the current folder.
    pub(super) folder: PathBuf,
    pub(super) kept_runs: usize,
    /// Each name begins with `var:`.
    pub(super) variables: Values,
    pub(super) steps: Vec<StepSpec>,
}

/// Reads only the name, so that a mistake in a step does not keep one from the last run.
pub(super) fn read_name(path: &Path) -> Result<String> {
    let shown = path.display().to_string();
    name_in(&parse_file(&read_text(path, &shown)?, &shown)?, &shown)
}

pub(super) fn folder_of(path: &Path) -> PathBuf {
    path.parent().map(Path::to_owned).unwrap_or_default()
}

fn name_in(file: &Table, shown: &str) -> Result<String> {
    let name = file.get("flow").and_then(Value::as_str).ok_or_else(|| {
        Error::invalid(format!("{shown} is no flow"))
            .with_hint("begin it with a line such as flow = \"liver\"")
    })?;
    super::spec::check_name(name).map_err(|error| error.within(shown))?;
    Ok(name.to_owned())
}

impl FlowSpec {
    pub(super) fn read(request: &FlowFile) -> Result<FlowSpec> {
        let shown = request.path.display().to_string();
        let content = read_text(&request.path, &shown)?;
        let file = parse_file(&content, &shown)?;
        let name = name_in(&file, &shown)?;
        let spans = DeTable::parse(&content).map_err(|error| Error::invalid(error.to_string()))?;
        let keys_of = |table: Table, spans: Option<&DeTable<'_>>| {
            let mut lines = BTreeMap::new();
            for key in spans.into_iter().flat_map(DeTable::keys) {
                lines.insert(
                    key.get_ref().replace('_', "-"),
                    content[..key.span().start].matches('\n').count() + 1,
                );
            }
            let table =
                table.into_iter().map(|(key, value)| (key.replace('_', "-"), value)).collect();
            Keys { file: shown.clone(), table, lines }
        };
        let top = keys_of(file, Some(spans.get_ref()));
        if let Some(key) = top
            .table
            .keys()
            .find(|key| !["flow", "vars", "job", "keep-runs"].contains(&key.as_str()))
        {
            return Err(top.wrong(key, format!("a flow has no key {key:?}")).with_hint(
                "it has flow, keep-runs and [vars], and each step begins with a line [[job]]",
            ));
        }
        let mut flow = FlowSpec {
            name,
            folder: folder_of(&request.path),
            kept_runs: top.count("keep-runs")?.map_or(KEPT_RUNS, |count| count as usize),
            variables: variables(&top, request)?,
            steps: Vec::new(),
        };
        let jobs =
            top.table.get("job").cloned().and_then(|jobs| jobs.try_into::<Vec<Table>>().ok());
        let jobs = jobs.filter(|jobs| !jobs.is_empty()).ok_or_else(|| {
            Error::invalid(format!("{shown} has no step"))
                .with_hint("begin each with a line [[job]]")
        })?;
        let job_spans = spans.get_ref().get("job").and_then(|jobs| jobs.get_ref().as_array());
        let known = keys::of_step();
        for (position, table) in jobs.into_iter().enumerate() {
            let spans = job_spans.and_then(|jobs| DeValue::as_table(jobs.get(position)?.get_ref()));
            let mut keys = keys_of(table, spans);
            if let Some(key) = keys.table.keys().find(|key| !known.contains_key(*key)) {
                let similar =
                    known.keys().find(|other| key.starts_with(*other) || other.starts_with(key));
                let advice = keys::refusal(key)
                    .map(str::to_owned)
                    .or(similar.map(|other| format!("did you mean {other}?")));
                return Err(keys
                    .wrong(key, format!("a step has no key {key:?}"))
                    .with_hint(advice.unwrap_or("`remuda schema` lists all keys".to_owned())));
            }
            flow.fill_variables(&mut keys)?;
            let mut step = StepSpec::read(keys, &flow.folder, &flow.variables)?;
            if flow.steps.iter().any(|other| other.name == step.name) {
                return Err(step
                    .keys
                    .wrong("name", format!("two steps have the name {:?}", step.name)));
            }
            step.template.settings.merge(&request.settings);
            flow.steps.push(step);
        }
        Ok(flow)
    }

    /// Leaves those in a command's arguments to the workers, which quote them.
    fn fill_variables(&self, keys: &mut Keys) -> Result<()> {
        let mut table = std::mem::take(&mut keys.table);
        for (key, value) in &mut table {
            let filled = match (key.as_str(), value) {
                ("shell", _) => Ok(()),
                ("command", Value::Array(words)) => {
                    words.iter_mut().take(1).try_for_each(|program| self.fill_value(program))
                }
                (_, value) => self.fill_value(value),
            };
            filled.map_err(|error| keys.locate(key, error))?;
        }
        keys.table = table;
        Ok(())
    }

    fn fill_value(&self, value: &mut Value) -> Result<()> {
        match value {
            Value::Array(all) => all.iter_mut().try_for_each(|inner| self.fill_value(inner)),
            Value::Table(all) => all.iter_mut().try_for_each(|(_, inner)| self.fill_value(inner)),
            Value::String(text) => {
                if let Some(name) = placeholders::names(text)
                    .find(|name| name.starts_with("var:") && !self.variables.contains_key(*name))
                {
                    return Err(Error::invalid(format!("{{{name}}} is not among the [vars]")));
                }
                *text = placeholders::fill(text, |name| self.variables.get(name).cloned());
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn variables(top: &Keys, request: &FlowFile) -> Result<Values> {
    let mut variables = Values::new();
    for (name, value) in top.pairs("vars")? {
        variables.insert(format!("var:{name}"), value);
    }
    for (name, value) in &request.variables {
        let is_list =
            top.table.get("vars").and_then(|vars| vars.get(name)).is_some_and(Value::is_array);
        if is_list && value.starts_with('[') && value.ends_with(']') {
            return Err(Error::invalid(format!("the list for {name:?} has brackets"))
                .with_hint(format!("write it as {name}=a,b")));
        }
        if variables.insert(format!("var:{name}"), value.clone()).is_none() {
            return Err(Error::invalid(format!(
                "{name:?} is not among the [vars] of {}",
                top.file
            )));
        }
    }
    Ok(variables)
}
