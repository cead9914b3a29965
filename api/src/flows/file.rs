//! Reads the text of a flow, and of the files that it imports: its name, and the keys of each step with their lines.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use toml::de::{DeTable, DeValue};
use toml::{Table, Value};

use super::keys;
use super::request::FlowFile;
use super::spec::{Keys, StepSpec, check_name};
use super::variables::Variables;
use crate::error::{Error, Result};
use crate::flags::file::{parse_file, read_text};

const TOP_KEYS: [&str; 5] = ["flow", "vars", "defaults", "job", "keep-runs"];

/// The keys of an import that its steps do not get.
const IMPORT_KEYS: [&str; 5] = ["name", "import", "vars", "when", "unless"];

/// The most steps of a flow. Imports can multiply them.
const STEPS: usize = 10_000;

const KEPT_RUNS: usize = 4;

#[derive(Debug)]
pub(super) struct FlowSpec {
    pub(super) name: String,
    /// Where its paths start. It is empty for the current folder.
    pub(super) folder: PathBuf,
    pub(super) kept_runs: usize,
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
    check_name(name).map_err(|error| error.within(shown))?;
    Ok(name.to_owned())
}

/// One file of a flow.
struct Text {
    shown: String,
    content: String,
    top: Keys,
    defaults: Keys,
    jobs: Vec<Keys>,
}

/// What the steps of an imported file get from the files above it.
#[derive(Clone, Default)]
struct Context {
    /// The beginning of the names in each file, the innermost first.
    prefixes: Vec<String>,
    /// The keys of the imports. They win over the defaults of the file.
    imposed: Keys,
    defaults: Keys,
    is_off: bool,
    /// The imports that lead here.
    files: Vec<PathBuf>,
}

impl Text {
    fn read(path: &Path) -> Result<Text> {
        let shown = path.display().to_string();
        let content = read_text(path, &shown)?;
        let file = parse_file(&content, &shown)?;
        let spans = DeTable::parse(&content).map_err(|error| Error::invalid(error.to_string()))?;
        let line_ends = Vec::from_iter(content.match_indices('\n').map(|(offset, _)| offset));
        let keys_of = |table: Table, spans: Option<&DeValue<'_>>| {
            let mut lines = BTreeMap::new();
            for key in spans.and_then(DeValue::as_table).into_iter().flat_map(DeTable::keys) {
                let line = line_ends.partition_point(|end| *end < key.span().start) + 1;
                lines.insert(key.get_ref().replace('_', "-"), line);
            }
            let table =
                table.into_iter().map(|(key, value)| (key.replace('_', "-"), value)).collect();
            Keys::new(table, &shown, &lines)
        };
        let spans_of = |key: &str| spans.get_ref().get(key).map(|value| value.get_ref());
        let top = keys_of(file, Some(&DeValue::Table(spans.get_ref().clone())));
        if let Some(key) = top.table.keys().find(|key| !TOP_KEYS.contains(&key.as_str())) {
            return Err(top.wrong(key, format!("a flow has no key {key:?}")).with_hint(
                "it has flow, keep-runs, [vars] and [defaults], and each step begins with a line [[job]]",
            ));
        }
        let defaults = keys_of(top.inner("defaults")?, spans_of("defaults"));
        if let Some(key) = ["name", "import", "vars"].into_iter().find(|key| defaults.has(key)) {
            return Err(defaults.wrong(key, format!("{key} has no default")));
        }
        let jobs =
            top.table.get("job").cloned().and_then(|jobs| jobs.try_into::<Vec<Table>>().ok());
        let jobs = jobs.filter(|jobs| !jobs.is_empty()).ok_or_else(|| {
            Error::invalid(format!("{shown} has no step"))
                .with_hint("begin each with a line [[job]]")
        })?;
        let job_spans = spans_of("job").and_then(DeValue::as_array);
        let jobs = jobs.into_iter().enumerate().map(|(position, table)| {
            keys_of(table, job_spans.and_then(|jobs| Some(jobs.get(position)?.get_ref())))
        });
        let jobs = Vec::from_iter(jobs);
        let known = keys::of_step();
        for keys in jobs.iter().chain([&defaults]) {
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
        }
        drop(spans);
        Ok(Text { shown, content, top, defaults, jobs })
    }

    fn variables(&self) -> Result<Variables> {
        Variables::of(&self.top.inner("vars")?).map_err(|error| self.top.locate("vars", error))
    }
}

impl FlowSpec {
    pub(super) fn read(request: &FlowFile) -> Result<FlowSpec> {
        let name = read_name(&request.path)?;
        let text = Text::read(&request.path)?;
        let mut flow = FlowSpec {
            name,
            folder: folder_of(&request.path),
            kept_runs: text.top.count("keep-runs")?.map_or(KEPT_RUNS, |count| count as usize),
            steps: Vec::new(),
        };
        let mut variables = text.variables()?;
        variables.take_requested(request, &text.content, &text.shown)?;
        let files = Vec::from_iter(request.path.canonicalize());
        flow.add_steps(
            text,
            &variables.into(),
            &Context { prefixes: vec![String::new()], files, ..Context::default() },
        )?;
        flow.steps.iter_mut().for_each(|step| step.template.settings.merge(&request.settings));
        Ok(flow)
    }

    fn add_steps(
        &mut self,
        text: Text,
        variables: &Arc<Variables>,
        context: &Context,
    ) -> Result<()> {
        let mut defaults = text.defaults;
        fill_variables(&mut defaults, variables)?;
        defaults.inherit(&context.defaults)?;
        for mut own in text.jobs {
            fill_variables(&mut own, variables)?;
            own.inherit(&context.imposed)?;
            let name =
                own.text("name")?.ok_or_else(|| own.wrong("name", "the step has no name"))?;
            check_name(&name).map_err(|error| own.locate("name", error))?;
            let name = format!("{}{name}", context.prefixes[0]);
            check_name(&name).map_err(|error| own.locate("name", error))?;
            let mut keys = own.clone();
            keys.inherit(&defaults)?;
            let is_on = keys.is_on(variables)? && !context.is_off;
            if own.has("import") {
                let mut inner = Context {
                    is_off: !is_on,
                    defaults: defaults.clone(),
                    imposed: own,
                    ..context.clone()
                };
                inner.prefixes.insert(0, format!("{name}-"));
                self.import(variables_passed(&keys)?, inner)?;
                continue;
            }
            if keys.has("vars") {
                return Err(keys.wrong("vars", "only an import has vars"));
            } else if self.steps.iter().any(|other| other.name == name) {
                return Err(keys.wrong("name", format!("two steps have the name {name:?}")));
            } else if self.steps.len() == STEPS {
                return Err(keys.wrong("name", format!("a flow has at most {STEPS} steps")));
            }
            let mut step = StepSpec::read(name, keys, is_on, &self.folder)?;
            step.variables = variables.clone();
            step.prefixes.clone_from(&context.prefixes);
            self.steps.push(step);
        }
        Ok(())
    }

    /// Adds the steps of the file that `context.imposed` names.
    fn import(&mut self, passed: Variables, mut context: Context) -> Result<()> {
        let keys = context.imposed.clone();
        let path = self.folder.join(keys.text("import")?.unwrap_or_default());
        let real = path.canonicalize().map_err(|error| {
            keys.wrong("import", format!("cannot read {}: {error}", path.display()))
        })?;
        if context.files.contains(&real) {
            return Err(keys.wrong("import", format!("{} imports itself", path.display())));
        }
        context.files.push(real);
        for key in IMPORT_KEYS {
            context.imposed.table.remove(key);
            context.defaults.table.remove(key);
        }
        let text = Text::read(&path)?;
        let mut variables = text.variables()?;
        variables
            .take(passed, &text.content, &text.shown)
            .map_err(|error| keys.locate("vars", error))?;
        self.add_steps(text, &variables.into(), &context)
    }
}

fn variables_passed(import: &Keys) -> Result<Variables> {
    Variables::of(&import.inner("vars")?).map_err(|error| import.locate("vars", error))
}

/// Leaves those in a command's arguments to the workers, which quote them.
fn fill_variables(keys: &mut Keys, variables: &Variables) -> Result<()> {
    let mut table = std::mem::take(&mut keys.table);
    for (key, value) in &mut table {
        let filled = match (key.as_str(), value) {
            ("shell", _) => Ok(()),
            ("command", Value::Array(words)) => {
                words.iter_mut().take(1).try_for_each(|program| variables.fill(program, false))
            }
            (key, value) => variables.fill(value, key != "env"),
        };
        filled.map_err(|error| keys.locate(key, error))?;
    }
    keys.table = table;
    Ok(())
}
