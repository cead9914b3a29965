//! Gives each step its rows, and finds the steps and columns that it names. This needs no cluster.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use client::Notes;
use proto::flow::{InputKind, InputRule};
use template::placeholders::names;
use template::{Part, Slot};

use super::file::FlowSpec;
use super::included::Scripts;
use super::late_columns::{self, LateColumns};
use super::project::place_of_record;
use super::recipe::{Expansion, Fate, Form, Parameter, REPETITION};
use super::rows;
use super::spec::{Keys, StepSpec, tidy};
use super::step::{
    Get, InputSource, RESOURCES, ROWS_INPUT, Step, StepInput, StepSource, may_overlap,
};
use super::table::{Cells, Choices, Column, Condition, Join, Known, Role, Table, Wanted};
use super::variables::Variable;
use super::words;
use crate::error::{Error, Result};
use crate::fetch::Record;
use crate::local::home::with_home;
use crate::rows::FILE_INPUT;

#[derive(Debug)]
pub(super) struct Graph {
    /// Its steps are moved to `steps`.
    pub(super) flow: FlowSpec,
    pub(super) steps: Vec<Step>,
    pub(super) notes: Notes,
    /// What earlier runs have fetched.
    pub(super) fetched: Arc<Record>,
}

/// `STEP[COLUMNS]/PATTERN`.
struct Reference<'a> {
    step: &'a str,
    columns: Option<&'a str>,
    pattern: String,
}

impl Reference<'_> {
    fn parse(text: &str) -> Result<Reference<'_>> {
        let (step, mut rest) = text.split_at(text.find(['[', '/']).unwrap_or(text.len()));
        let mut columns = None;
        if let Some(opened) = rest.strip_prefix('[') {
            let (inside, after) = opened
                .split_once(']')
                .ok_or_else(|| Error::invalid(format!("job:{text} lacks a ]")))?;
            columns = Some(inside);
            rest = after;
        }
        Ok(Reference { step, columns, pattern: tidy(rest.trim_start_matches('/')) })
    }
}

impl Graph {
    pub(super) fn of(mut flow: FlowSpec) -> Result<Graph> {
        let specs = std::mem::take(&mut flow.steps);
        let fetched = Arc::new(Record::read(&place_of_record(&flow.folder, &flow.name)));
        let folder = flow.folder.clone();
        let scripts = Scripts::of(&folder, &fetched);
        let mut graph =
            Graph { flow, steps: Vec::new(), notes: Notes::default(), fetched: fetched.clone() };
        let late_columns = |position: usize| {
            let table = specs[position].keys.list("table")?;
            if table.iter().any(|text| text.starts_with("job:")) {
                return late_columns::of(&specs, position);
            }
            Ok(LateColumns::default())
        };
        let late_columns = (0..specs.len()).map(late_columns).collect::<Result<Vec<_>>>()?;
        for (spec, late_columns) in specs.into_iter().zip(late_columns) {
            let mut step = graph.with_rows(spec, late_columns)?;
            graph.add_inputs(&mut step)?;
            if step.spec.is_on {
                scripts.add_to(&mut step)?;
                graph.refuse_fetched_inputs(&step)?;
                check_placeholders(&step)?;
                for text in step.spec.keys.list("get")? {
                    step.gets.push(
                        read_get(&step, &text)
                            .map_err(|error| step.spec.keys.locate("get", error))?,
                    );
                }
            }
            let skips_itself =
                step.spec.is_on && (step.spec.skips_failures || !step.spec.skip_codes.is_empty());
            let inherits = step
                .step_sources()
                .any(|source| source.may_lack || graph.steps[source.step].may_skip);
            step.may_skip = skips_itself || inherits || step.has_late_rows;
            graph.steps.push(step);
        }
        Ok(graph)
    }

    /// Returns the steps with a name, or those of the import with that name.
    pub(super) fn named(&self, name: &str) -> Result<Vec<usize>> {
        let prefix = format!("{name}-");
        let is_named = |step: &Step| step.spec.name == name || step.spec.prefixes.contains(&prefix);
        let found = Vec::from_iter(
            (0..self.steps.len()).filter(|position| is_named(&self.steps[*position])),
        );
        if found.is_empty() {
            let known = Vec::from_iter(self.steps.iter().map(|step| &step.spec.name));
            return Err(Error::invalid(format!("the flow has no step {name:?}"))
                .with_hint(format!("they are {known:?}")));
        }
        Ok(found)
    }

    /// Returns the steps that one reads or waits for. One that is off stands for those that it needs.
    pub(super) fn needs(&self, step: &Step) -> impl Iterator<Item = usize> {
        let mut found = BTreeSet::new();
        let mut open = Vec::from_iter(step.sources());
        while let Some(source) = open.pop() {
            if found.insert(source) && !self.steps[source].spec.is_on {
                open.extend(self.steps[source].sources());
            }
        }
        found.into_iter().filter(|position| self.steps[*position].spec.is_on)
    }

    /// Leaves out the steps that none of these needs.
    pub(super) fn cut_after(&mut self, names: &[String]) -> Result<()> {
        let mut open =
            names.iter().map(|name| self.named(name)).collect::<Result<Vec<_>>>()?.concat();
        self.steps.iter_mut().for_each(|step| step.is_wanted = names.is_empty());
        while let Some(position) = open.pop() {
            if !std::mem::replace(&mut self.steps[position].is_wanted, true) {
                let step = &self.steps[position];
                open.extend(
                    step.sources().chain(step.parent.filter(|it| self.steps[*it].has_late_rows)),
                );
            }
        }
        Ok(())
    }

    fn find(&self, name: &str, reader: &StepSpec) -> Result<usize> {
        reader.find(name, &Vec::from_iter(self.steps.iter().map(|step| &*step.spec))).ok_or_else(|| {
            let known = Vec::from_iter(self.steps.iter().map(|step| &step.spec.name));
            Error::invalid(format!("no step above has the name {name:?}")).with_hint(format!(
                "they are {known:?}; for a job outside the flow, run `remuda put job:JOB NAME`, and write name:NAME"
            ))
        })
    }

    fn with_rows(&mut self, spec: StepSpec, late_columns: LateColumns) -> Result<Step> {
        let mut used = BTreeSet::from_iter(
            spec.all_outputs().flat_map(|pattern| names(pattern)).map(String::from),
        );
        for Slot { name, .. } in spec.slots(&|_| false) {
            // The worker takes the part of an input's path, or of a variable.
            let readings = Part::readings(&name).filter(|(whole, _)| whole.contains(':'));
            used.extend(readings.map(|(whole, _)| whole.to_owned()));
            used.insert(name);
        }
        let mut step = Step::new(spec, used);
        let sources = Vec::from_iter(
            ["table", "each-line", "each-file", "rows"]
                .into_iter()
                .filter(|key| step.spec.keys.has(key)),
        );
        if let [one, other, ..] = sources[..] {
            return Err(step
                .spec
                .keys
                .wrong(other, format!("{one} and {other} both give the rows")));
        }
        let key = sources.first().copied().unwrap_or("after-each");
        let texts = step.spec.keys.list(key)?;
        if texts.len() != 1 && key != "after-each" && (texts.is_empty() || key != "each-file") {
            return Err(step.spec.keys.wrong(key, format!("{key} takes one text")));
        }
        let spec = step.spec.clone();
        let keys = &spec.keys;
        if !texts.is_empty() {
            self.set_base(&mut step, key, &texts, late_columns)
                .map_err(|it| keys.locate(key, it))?;
        }
        step.take_base(&self.steps, &mut not_yet)?;
        step.recipe.wanted = choices(&step, "where")?;
        step.recipe.unwanted = choices(&step, "where-not")?;
        step.select();
        if keys.has("group-by") {
            let located = |error| keys.locate("group-by", error);
            step.recipe.grouping =
                Some(step.table.grouping(&keys.list("group-by")?).map_err(located)?);
            step.group().map_err(located)?;
        }
        for text in keys.list("param")? {
            let located = |error| keys.locate("param", error);
            let parameter = self.parameter(&step, &text).map_err(located)?;
            step.multiply(&parameter, &mut not_yet).map_err(located)?;
            step.recipe.parameters.push(parameter);
        }
        step.has_late_rows = step.recipe.expansions().next().is_some()
            || step.parent.is_some_and(|parent| self.steps[parent].has_late_rows);
        Ok(step)
    }

    fn set_base(
        &mut self,
        step: &mut Step,
        key: &str,
        texts: &[String],
        late: LateColumns,
    ) -> Result<()> {
        let path = self.flow.folder.join(with_home(texts[0].as_bytes()));
        let given = match (key, texts[0].strip_prefix("job:")) {
            ("table", None) => rows::of_sheet(&path, &sheet_columns(step)?)?,
            ("each-line", None) => rows::of_lines(&path, &mut self.notes)?,
            ("each-file", None) => rows::of_files(&self.flow.folder, texts)?,
            ("table" | "each-line" | "each-file", Some(text)) => {
                let reference = Reference::parse(text)?;
                if texts.len() > 1 || reference.columns.is_some() || step.spec.keys.has("group-by")
                {
                    return Err(Error::invalid(format!(
                        "{key} takes one job:STEP/PATTERN, without brackets or group-by"
                    ))
                    .with_hint("a later step can take these rows, and group them"));
                }
                let parent = self.find(reference.step, &step.spec)?;
                step.parent = Some(parent);
                step.recipe.expansion =
                    Some(self.base_expansion(step, key, parent, &reference, late)?);
                return Ok(());
            }
            (_, of_job) => {
                step.parent = Some(self.find(of_job.unwrap_or(&texts[0]), &step.spec)?);
                return Ok(());
            }
        };
        step.recipe.given = Some(given.into());
        Ok(())
    }

    fn base_expansion(
        &self,
        step: &Step,
        key: &str,
        source: usize,
        reference: &Reference<'_>,
        late: LateColumns,
    ) -> Result<Expansion> {
        let parent = &self.steps[source];
        let origin = format!("job:{}/{}", parent.spec.name, reference.pattern);
        let column = |name: &str, role, known| Column {
            name: name.into(),
            origin: origin.clone(),
            role,
            known,
        };
        let of_line = |name: &str| column(name, Role::Key, Known::FromLine);
        let (form, columns) = match key {
            "each-file" => {
                let captured = names(&reference.pattern).filter(|name| !parent.has_column(name));
                let of_path =
                    ["stem", "name"].into_iter().filter(|it| !self.is_users_column(parent, it));
                let mut columns =
                    vec![column(&format!("piece of {origin}"), Role::Piece, Known::FromPiece)];
                for name in captured.chain(of_path) {
                    if columns.iter().all(|other| other.name != name) {
                        columns.push(column(name, Role::Key, Known::FromPiece));
                    }
                }
                (Form::Pieces { most: step.spec.keys.count("up-to")? }, columns)
            }
            "each-line" => {
                parent.table.refuse_namesake("line")?;
                (Form::List, vec![of_line("line")])
            }
            _ => {
                let named =
                    late.named.iter().map(String::as_str).filter(|name| !parent.has_column(name));
                let columns = named.chain([REPETITION]).map(of_line).collect();
                let doubtful = late.doubtful.into_iter().filter(|name| !parent.has_column(name));
                (Form::Sheet { doubtful: doubtful.collect() }, columns)
            }
        };
        self.expansion(step, (source, &reference.pattern), form, columns)
    }

    fn parameter(&self, step: &Step, text: &str) -> Result<Parameter> {
        let Some((name, reference)) =
            text.split_once("=job:").filter(|(name, _)| !name.contains('='))
        else {
            let (column, values) = rows::parameter(text, &step.table)?;
            return Ok(Parameter::Values(column, values));
        };
        // This checks the name.
        let (column, _) = rows::parameter(&format!("{name}=any"), &step.table)?;
        let reference = Reference::parse(reference)?;
        let source = self.step_source(step, &reference, None)?;
        let columns = vec![Column { known: Known::FromLine, ..column }];
        let expansion =
            self.expansion(step, (source.step, &reference.pattern), Form::List, columns)?;
        Ok(Parameter::Lines(Expansion { join: Some(source.join), ..expansion }))
    }

    fn expansion(
        &self,
        step: &Step,
        (source, pattern): (usize, &str),
        form: Form,
        columns: Vec<Column>,
    ) -> Result<Expansion> {
        let other = &self.steps[source];
        let name = &other.spec.name;
        if pattern.is_empty() {
            return Err(Error::invalid(format!("job:{name} names no file"))
                .with_hint(format!("write job:{name}/PATTERN, or job:{name}/stdout")));
        } else if step.spec.is_on && !other.spec.is_on {
            return Err(Error::invalid(format!("{name} is off, and so gives no rows at run time"))
                .with_hint("give this step the same when"));
        } else if other.spec.is_temporary && !matches!(form, Form::Pieces { .. }) {
            return Err(Error::invalid(format!(
                "{name} is temporary, and each run needs its rows"
            ))
            .with_hint("let a step that is not temporary write them"));
        }
        other.check_may_make(pattern)?;
        let may_lack = other.may_lack(pattern);
        Ok(Expansion { source, join: None, pattern: pattern.to_owned(), form, columns, may_lack })
    }

    /// Returns false for a column that the step lacks, or that only `each-file` has added by itself.
    fn is_users_column(&self, step: &Step, name: &str) -> bool {
        let Some((position, _)) = step.table.find(name) else { return false };
        let Column { origin, known, .. } = &step.table.columns[position];
        let lineage = std::iter::successors(Some(step), |step| Some(&self.steps[step.parent?]));
        let has_files = lineage.last().is_some_and(|first| first.spec.keys.has("each-file"));
        let is_of_files = *known == Known::FromPiece || has_files && *known == Known::AtSubmission;
        !is_of_files || origin.is_empty() || names(origin).any(|captured| captured == name)
    }

    fn add_inputs(&self, step: &mut Step) -> Result<()> {
        let keys = &step.spec.keys;
        let mut inputs = Vec::new();
        let mut add = |key, name: &str, text: &str, kind| {
            if inputs.iter().any(|other: &StepInput| other.rule.name == name) {
                return Err(keys.wrong(key, format!("two inputs have the name {name:?}")));
            }
            inputs.push(
                self.input(step, key, name, text, kind).map_err(|error| keys.locate(key, error))?,
            );
            Ok(())
        };
        match (keys.list("each-file")?.first(), step.parent.map(|parent| &self.steps[parent])) {
            (Some(text), Some(_)) => add("each-file", FILE_INPUT, text, Some(InputKind::Piece))?,
            (Some(_), None) => add("each-file", FILE_INPUT, "{path}", None)?,
            (None, Some(parent)) if parent.may_skip && step.recipe.expansion.is_none() => add(
                "rows",
                ROWS_INPUT,
                &format!("job:{}", parent_as_written(keys)?),
                Some(InputKind::Gate),
            )?,
            (None, _) => {}
        }
        for (key, brackets) in [("after-each", ""), ("after", "[]")] {
            for (number, name) in keys.list(key)?.iter().enumerate() {
                add(
                    key,
                    &format!("{key} {number}"),
                    &format!("job:{name}{brackets}"),
                    Some(InputKind::Gate),
                )?;
            }
        }
        for key in ["input", "optional-input"] {
            let mut texts = keys.list(key)?;
            // Their order must not count for reuse.
            texts.sort();
            for text in &texts {
                let (name, value) = split_input(text);
                add(key, name, value, None)?;
            }
        }
        step.inputs = inputs;
        Ok(())
    }

    fn input(
        &self,
        step: &Step,
        key: &str,
        name: &str,
        text: &str,
        kind: Option<InputKind>,
    ) -> Result<StepInput> {
        let is_written_as = |form: &str| step.used.contains(&format!("{form}:{name}"));
        let gathers = step.groups.is_some() || step.table.columns.is_empty();
        let mut may_have_many = step.groups.is_some() && names(text).next().is_some();
        let source = match text.strip_prefix("job:") {
            Some(text) => {
                let reference = Reference::parse(text)?;
                let source = self.step_source(step, &reference, kind)?;
                if key == "optional-input" {
                    self.steps[source.step].check_may_make(&reference.pattern)?;
                }
                let has_rows = !self.steps[source.step].table.columns.is_empty();
                may_have_many = gathers && has_rows
                    || reference.columns.is_some()
                    || reference.pattern.contains(['*', '?']);
                InputSource::Step(source.into())
            }
            None if text.contains('*') && !node::text::is_url(text.as_bytes()) => {
                return Err(Error::invalid(format!(
                    "{text} is a pattern, but an input takes one path"
                ))
                .with_hint(
                    "name the folder, or make a row of each file with each-file and group-by",
                ));
            }
            None => {
                for name in names(text).filter(|name| step.base.position(name).is_none()) {
                    step.table.check(name)?;
                }
                if let Some(name) =
                    names(text).find(|name| step.table.is_late(name) || step.base.is_late(name))
                {
                    return Err(Error::invalid(format!(
                        "{{{name}}} is known only at run time, so it cannot name an upload"
                    )));
                }
                InputSource::File(text.to_owned())
            }
        };
        // The data must not decide this, or a further row would move the files of the others.
        let is_list = is_written_as("inputs") || may_have_many && !is_written_as("input");
        let kind = kind.unwrap_or(if is_list { InputKind::List } else { InputKind::Single });
        Ok(StepInput {
            rule: InputRule { name: name.to_owned(), kind, is_optional: key == "optional-input" },
            key: key.to_owned(),
            source,
        })
    }

    fn step_source(
        &self,
        step: &Step,
        reference: &Reference<'_>,
        kind: Option<InputKind>,
    ) -> Result<StepSource> {
        let position = self.find(reference.step, &step.spec)?;
        let other = &self.steps[position];
        let conditions = match reference.columns {
            Some(text) => {
                let texts = text.split(',').map(str::trim).filter(|text| !text.is_empty());
                texts
                    .map(|text| condition(text, &step.table, &other.table))
                    .collect::<Result<_>>()?
            }
            None => step.table.shared_with(&other.table),
        };
        // Equal parameters alone do not say how two sheets belong together.
        let of_sheet = |table: &Table, column: usize| {
            !table.columns[column].origin.is_empty()
                && table.columns[column].known != Known::FromPiece
        };
        let has_sheet =
            |table: &Table| table.positions(Role::Key).any(|column| of_sheet(table, column));
        let is_related =
            conditions.iter().any(|condition| of_sheet(&other.table, condition.column));
        // This looks up only the parameters, because a sheet may have 100,000 columns.
        let all_columns = step.table.columns.iter().chain(&other.table.columns);
        let has_foreign_namesake = all_columns.filter(|it| it.origin.is_empty()).any(|parameter| {
            match (step.table.position(&parameter.name), other.table.position(&parameter.name)) {
                (Some(own), Some(namesake)) => {
                    step.table.columns[own].role == Role::Key
                        && of_sheet(&step.table, own) != of_sheet(&other.table, namesake)
                }
                _ => false,
            }
        });
        let are_unrelated = !is_related && has_sheet(&step.table) && has_sheet(&other.table);
        if reference.columns.is_none() && (are_unrelated || has_foreign_namesake) {
            let name = reference.step;
            return Err(Error::invalid(format!("the rows of {name} have another origin than those of this step"))
                .with_hint(format!("say which belong together: job:{name}[COLUMN], job:{name}[COLUMN={{OWN}}], or job:{name}[] for all")));
        }
        let has_own_pieces = |one: &Table, other: &Table| {
            one.positions(Role::Piece)
                .any(|column| other.position(&one.columns[column].name).is_none())
        };
        if reference.columns.is_none()
            && has_own_pieces(&step.table, &other.table)
            && has_own_pieces(&other.table, &step.table)
        {
            return Err(Error::invalid(format!(
                "the pieces of {} are not those of this step",
                reference.step
            ))
            .with_hint("give one step each-file, and the others rows = \"STEP\""));
        }
        if kind.is_none() {
            for name in names(&reference.pattern).filter(|name| !other.has_column(name)) {
                step.table.check(name)?;
            }
        }
        let pattern =
            if kind != Some(InputKind::Gate) { Some(reference.pattern.clone()) } else { None };
        let may_lack =
            pattern.as_ref().is_some_and(|pattern| !pattern.is_empty() && other.may_lack(pattern));
        let of_members = other.table.shared_with(&step.base);
        let is_selective =
            step.selected.is_some() && step.groups.is_some() && reference.columns.is_none();
        Ok(StepSource {
            selection: (is_selective && !of_members.is_empty())
                .then(|| Join::new(&step.base, of_members)),
            filter: if kind.is_none() { self.filter_for(step, position) } else { None },
            step: position,
            join: Join::new(&other.table, conditions),
            pattern,
            may_lack,
        })
    }

    /// See [`StepSource::filter`]. A step that has its rows from that parent knows the skips by itself.
    fn filter_for(&self, reader: &Step, position: usize) -> Option<Join> {
        let parent = reader
            .parent
            .filter(|parent| reader.groups.is_some() && self.steps[*parent].may_skip)?;
        let mut lineage = std::iter::successors(Some(position), |step| self.steps[*step].parent);
        let conditions = self.steps[position].table.shared_with(&reader.base);
        let is_needed = !lineage.any(|step| step == parent) && !conditions.is_empty();
        is_needed.then(|| Join::new(&reader.base, conditions))
    }

    /// Fails if a step reads from the project what an earlier one fetches. It would always be one run behind.
    fn refuse_fetched_inputs(&self, step: &Step) -> Result<()> {
        for input in &step.inputs {
            let InputSource::File(path) = &input.source else { continue };
            let is_inside = |get: &Get| Path::new(&tidy(&get.path)).starts_with(tidy(path));
            let is_writer =
                |earlier: &&Step| !tidy(path).is_empty() && earlier.gets.iter().any(is_inside);
            if let Some(earlier) = self.steps.iter().find(is_writer) {
                let name = &earlier.spec.name;
                let text = format!(
                    "{name} fetches into {path}, so this step would get the files of the run before"
                );
                let hint = format!("read them as job:{name}/PATTERN, and fetch them elsewhere");
                return Err(step.spec.keys.wrong(&input.key, text).with_hint(hint));
            }
        }
        Ok(())
    }
}

/// At submission, no task has given rows.
fn not_yet(expansion: &Expansion, _: &Table, _: usize) -> Result<Cells, Fate> {
    Err(Fate::Waits(expansion.source))
}

fn choices(step: &Step, key: &str) -> Result<Option<Choices>> {
    let keys = &step.spec.keys;
    let with_column = |(name, values): (String, _)| {
        Ok((step.base.require(&name).map_err(|error| keys.locate(key, error))?, values))
    };
    let choices = keys.choices(key)?.into_iter().map(with_column).collect::<Result<_>>()?;
    Ok(keys.has(key).then_some(choices))
}

fn check_placeholders(step: &Step) -> Result<()> {
    let spec = &step.spec;
    let check = |name: &str| {
        match name.split_once(':') {
            _ if step.has_column(name) || spec.variables.get(name).is_some() || RESOURCES.contains(&name) => Ok(()),
            Some(("var", _)) => Err(Error::invalid(format!("{{{name}}} is not among the [vars]"))),
            Some((form @ ("input" | "inputs"), input)) => match step.inputs.iter().find(|own| own.rule.name == input) {
                Some(own) if (own.rule.kind == InputKind::List) == (form == "inputs") => Ok(()),
                Some(_) => Err(Error::invalid(format!("write either {{input:{input}}} or {{inputs:{input}}}"))),
                None => Err(Error::invalid(format!("{{{name}}} names no input of the step"))),
            },
            _ => step.table.require(name).map(drop).map_err(|error| {
                error.with_hint("an input is {input:NAME}, a variable {var:NAME}, and a brace that is text \\{ outside of quotes; in a program's code, write { NAME }")
            }),
        }
    };
    let is_known = |text: &str| {
        !text.is_empty()
            && Part::readings(text).any(|(name, _)| !name.is_empty() && check(name).is_ok())
    };
    let located = |error| spec.keys.locate(spec.command_key(), error);
    for slot in spec.slots(&is_known) {
        template::command::refuse_ambiguous(&slot).map_err(|it| located(it.into()))?;
        let name = &slot.name;
        // Snakemake writes `{sample:q}`.
        let is_quoted =
            name.strip_suffix(":q").is_some_and(|it| it == "file" || step.has_column(it));
        if !slot.is_known && (slot.is_surely_meant() || is_quoted) {
            check(name).map_err(located)?;
        }
        if name == "mem"
            && !step.has_column(name)
            && !spec.template.settings.words().iter().any(|(flag, _)| flag == "mem")
        {
            return Err(located(
                Error::invalid("{mem} has no value")
                    .with_hint("give the step a limit, such as mem = \"4G\""),
            ));
        }
        let mut inner = spec
            .variables
            .get(name)
            .into_iter()
            .flat_map(Variable::members)
            .flat_map(|text| names(text));
        if let Some(inner) = inner.find(|name| step.has_column(name)) {
            let text = format!("{{{inner}}} is not filled inside {{{name}}}");
            return Err(located(Error::invalid(text).with_hint("put it into the command itself")));
        }
    }
    if let Some(form) = words::placeholder_of_run(step) {
        return Err(spec
            .keys
            .wrong(
                spec.command_key(),
                format!("unlike `remuda run`, a flow does not replace {form}"),
            )
            .with_hint("write {file}, {name} or {stem} for each-file, and {line} for each-line"));
    }
    for name in spec.all_outputs().flat_map(|pattern| names(pattern)) {
        check(name).map_err(|error| spec.keys.locate("output", error))?;
        if matches!(spec.variables.get(name), Some(Variable::List(_)))
            || RESOURCES.contains(&name) && !step.has_column(name)
        {
            return Err(spec.keys.wrong("output", format!("{{{name}}} cannot name an output")));
        }
    }
    for (key, texts) in
        [("env", &spec.keys.list("env")?[..]), (spec.command_key(), &spec.words[..1])]
    {
        if let Some(name) =
            texts.iter().flat_map(|text| names(text)).find(|name| check(name).is_ok())
        {
            return Err(spec
                .keys
                .wrong(key, format!("{{{name}}} is not filled there"))
                .with_hint("put it into shell"));
        }
    }
    Ok(())
}

/// Returns the name by which a step takes its rows from another.
fn parent_as_written(keys: &Keys) -> Result<String> {
    let text = keys.list(if keys.has("rows") { "rows" } else { "after-each" })?.remove(0);
    Ok(text.strip_prefix("job:").unwrap_or(&text).to_owned())
}

/// Without `NAME=`, an input has the last part of its path as its name.
fn split_input(text: &str) -> (&str, &str) {
    let is_name = |name: &str| {
        name.starts_with(char::is_alphanumeric) && !name.contains([':', '/', '{', ' '])
    };
    let named = text.split_once('=').filter(|(name, _)| is_name(name));
    let last = || {
        text.rsplit(['/', ':']).find(|part| !matches!(*part, "" | "." | "..")).unwrap_or(FILE_INPUT)
    };
    named.unwrap_or_else(|| (last().trim_matches(['{', '}']), text))
}

/// Returns the names that a step's own sheet must have.
fn sheet_columns(step: &Step) -> Result<Vec<String>> {
    let keys = &step.spec.keys;
    let mut wanted = BTreeSet::from_iter(keys.list("group-by")?);
    wanted.extend(
        keys.choices("where")?.into_iter().chain(keys.choices("where-not")?).map(|(name, _)| name),
    );
    wanted.extend(crate::rows::wanted_names(&step.spec.byte_words(), step.spec.all_outputs()));
    for text in keys.list("input")?.iter().chain(&keys.list("get")?) {
        // The pattern of a `job:` input may have the columns of the other step.
        let own =
            if text.contains("job:") { text.split('/').next().unwrap_or_default() } else { text };
        wanted.extend(names(own).map(String::from));
    }
    let parameters = keys.list("param")?;
    wanted.retain(|name| {
        !name.contains(':')
            && !RESOURCES.contains(&name.as_str())
            && !parameters.iter().any(|text| text.starts_with(&format!("{name}=")))
    });
    Ok(wanted.into_iter().collect())
}

/// Reads `COLUMN` or `COLUMN=TEXT`.
fn condition(text: &str, own: &Table, other: &Table) -> Result<Condition> {
    let (name, wanted) = text
        .split_once('=')
        .map_or((text, None), |(name, wanted)| (name.trim(), Some(wanted.trim())));
    let wanted = match wanted.filter(|wanted| *wanted != format!("{{{name}}}")) {
        Some(wanted) => {
            names(wanted).try_for_each(|name| own.require(name).map(drop))?;
            Wanted::Text(wanted.to_owned())
        }
        None => Wanted::Same(own.require(name)?),
    };
    Ok(Condition { column: other.require(name)?, wanted })
}

fn read_get(step: &Step, text: &str) -> Result<Get> {
    if step.spec.is_temporary {
        return Err(Error::invalid(
            "the outputs of a temporary step are dropped, so it has no get",
        ));
    }
    for name in names(text).filter(|name| !step.has_column(name)) {
        step.table.check(name)?;
    }
    let is_path = ["/", "./", "../"].iter().any(|start| text.starts_with(start));
    let file_name = text.rsplit('/').next().unwrap_or_default();
    let ending = file_name.rsplit('}').next().unwrap_or_default();
    let only = |fits: &dyn Fn(&str) -> bool| match Vec::from_iter(
        step.spec.all_outputs().filter(|output| fits(output)),
    )[..]
    {
        [output] => Some(output.as_str()),
        _ => None,
    };
    let (pattern, path) = match text.split_once('=') {
        Some(both) if !is_path => both,
        _ if file_name.is_empty() => ("", text),
        _ => {
            let output = only(&|output| output == text || output == file_name)
                .or_else(|| only(&|output| output.ends_with(ending)))
                .or_else(|| only(&|output| may_overlap(output, file_name)).map(|_| file_name))
                .or_else(|| only(&|_| true));
            (
                output.ok_or_else(|| {
                    Error::invalid(format!("it is not plain which output belongs at {text}"))
                        .with_hint("write OUTPUT=PATH, or stdout=PATH")
                })?,
                text,
            )
        }
    };
    if path.is_empty() || node::text::is_url(path.as_bytes()) {
        return Err(Error::invalid(format!("{text:?} has no local path")));
    }
    step.check_may_make(&tidy(pattern))?;
    let is_optional = if pattern.is_empty() {
        !step.spec.optional_outputs.is_empty()
    } else {
        step.may_lack(pattern)
    };
    Ok(Get { pattern: tidy(pattern), path: path.to_owned(), is_optional })
}
