//! Says for each task which tasks and files it reads, and in which folders it sees them.

use std::collections::{BTreeMap, BTreeSet};

use proto::flow::InputKind;
use serde::{Deserialize, Serialize};
use template::placeholders::{fill, fill_pattern, names};

use super::step::{InputSource, ROWS_INPUT, Step, StepInput, StepSource};
use super::table::{Column, Role, Table, UNKNOWN, Wanted, folder_name};
use crate::error::{Error, Result};
use crate::rows::NOT_AVAILABLE;

/// A task of the new run.
#[derive(Clone, Copy, Debug)]
pub(super) struct TaskRef {
    pub(super) step: usize,
    pub(super) row: usize,
}

/// What an input has of one row.
#[derive(Debug)]
pub(super) struct Part {
    /// The folder below `inputs`, which may be empty.
    pub(super) folder: String,
    /// The task that must have succeeded, or a placeholder.
    pub(super) task: Option<TaskRef>,
    pub(super) content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    Nothing,
    /// The text that names a file of the flow.
    File(String),
    /// An empty pattern takes all outputs of the task, as a folder.
    Outputs {
        pattern: String,
        is_optional: bool,
    },
}

/// Checks the file that a text names. The flag is true if it may be absent.
pub(super) type FindFile<'a> = &'a mut dyn FnMut(&str, bool) -> Result<()>;

/// The columns of each sheet, by the name of its file.
pub(super) type Headers = BTreeMap<String, Vec<String>>;

/// How well a column names a row. Folders are named so, and a new column should not rename them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Rank {
    Identity,
    Used,
    Unused,
    /// It names a file, which may move.
    Path,
    /// It is unused, and its sheet has got it after the first run.
    Added,
}

/// By the names of the columns, in lower case.
type Ranks = BTreeMap<String, Rank>;

/// Says which columns name the rows. The submission fixes it, so no name depends on the order in which tasks end.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Naming {
    /// By the names of the steps.
    ranks: BTreeMap<String, Ranks>,
    title_columns: BTreeMap<String, Vec<usize>>,
    /// Those of the earliest run since which no column was removed.
    pub(super) first_headers: Headers,
    /// The place of each column there, by its sheet and its name.
    places: BTreeMap<String, BTreeMap<String, usize>>,
}

pub(super) struct Parts<'a> {
    pub(super) steps: &'a [Step],
    pub(super) naming: &'a Naming,
}

/// What a task wants of one input. A step that is off passes it on to one of its own.
struct Wish<'a> {
    asked: &'a StepInput,
    find_file: FindFile<'a>,
    found: Vec<Part>,
}

impl Naming {
    pub(super) fn of(steps: &[Step], earlier: &Headers) -> Naming {
        let mut ranks = BTreeMap::<String, Ranks>::new();
        for step in steps {
            let inherited = step.parent.map(|parent| ranks[&steps[parent].spec.name].clone());
            ranks.insert(step.spec.name.clone(), ranks_in(step, inherited.unwrap_or_default()));
        }
        let first_headers = first_headers(steps, earlier);
        let places = first_headers
            .iter()
            .map(|(sheet, header)| (sheet.clone(), header.iter().cloned().zip(0..).collect()))
            .collect();
        let mut naming = Naming { ranks, title_columns: BTreeMap::new(), first_headers, places };
        for step in steps {
            let table = &step.table;
            let is_late = |column: usize| table.columns[column].is_late();
            let rows = Vec::from_iter(0..table.rows.len());
            let mut columns = naming.naming_columns(step, table, &rows, &is_late);
            columns.extend(
                table.positions(Role::Key).filter(|it| is_late(*it) && !table.is_of_piece(*it)),
            );
            naming.title_columns.insert(step.spec.name.clone(), columns);
        }
        naming
    }

    /// Returns a row as people know it, such as `sample=b`.
    pub(super) fn title(&self, step: &Step, row: usize) -> String {
        step.table.title(row, &self.title_columns[&step.spec.name])
    }

    /// Also returns the column's place in its first header, so that moving columns renames nothing.
    fn rank(&self, step: &Step, column: &Column) -> (Rank, Option<usize>) {
        let name = column.name.to_lowercase();
        let place = self.places[sheet_of(column)].get(&column.name).copied();
        let rank = match self.ranks[&step.spec.name].get(&name) {
            None if place.is_none() => Rank::Added,
            _ if name == "sample" || name == "id" => Rank::Identity,
            rank => rank.copied().unwrap_or(Rank::Unused),
        };
        (rank, place)
    }

    /// Returns the columns that tell some rows apart. A single row gets the best one.
    fn naming_columns(
        &self,
        step: &Step,
        table: &Table,
        rows: &[usize],
        is_fixed: &dyn Fn(usize) -> bool,
    ) -> Vec<usize> {
        let rank = |column: &usize| self.rank(step, &table.columns[*column]);
        let is_candidate = |column: &usize| !is_fixed(*column) && !table.is_of_piece(*column);
        let mut candidates = Vec::from_iter(table.positions(Role::Key).filter(is_candidate));
        candidates.sort_by_cached_key(rank);
        let mut chosen = table.naming_columns(rows, &candidates);
        chosen.sort_by_key(|column| {
            let column = &table.columns[*column];
            let first = table.columns.iter().position(|other| other.origin == column.origin);
            (first, self.rank(step, column).1.unwrap_or(usize::MAX))
        });
        if chosen.is_empty() {
            // Within a group, an unused column more likely describes the group than its one member.
            let is_early = |column: &usize| !table.columns[*column].is_late();
            let is_group = table.positions(Role::Key).filter(is_early).any(is_fixed);
            let worst = if is_group { Rank::Used } else { Rank::Unused };
            chosen.extend(candidates.first().filter(|column| rank(column).0 <= worst));
        }
        chosen
    }

    /// Returns the folder for each row of a list.
    fn folders(
        &self,
        step: &Step,
        table: &Table,
        rows: &[usize],
        is_fixed: &dyn Fn(usize) -> bool,
        asked: &StepInput,
    ) -> Vec<String> {
        if asked.rule.kind != InputKind::List {
            return vec![String::new(); rows.len()];
        }
        let columns = self.naming_columns(step, table, rows, is_fixed);
        if !columns.is_empty() {
            let is_path = |column: &usize| self.rank(step, &table.columns[*column]).0 == Rank::Path;
            return table.labels(
                rows,
                &columns,
                &Vec::from_iter(columns.iter().copied().filter(is_path)),
            );
        }
        // The names of pieces are added. Otherwise `inputs/*/FILE` must also match a list of one row.
        let has_free = |role| table.positions(role).any(|column| !is_fixed(column));
        let name = if has_free(Role::Key) && !has_free(Role::Piece) { "only" } else { "" };
        vec![name.to_owned(); rows.len()]
    }
}

impl Parts<'_> {
    /// Returns the parts of each input of a task.
    pub(super) fn of_task(
        &self,
        step: &Step,
        row: usize,
        find_file: FindFile<'_>,
    ) -> Result<Vec<Vec<Part>>> {
        let mut all = Vec::new();
        for asked in &step.inputs {
            let mut wish = Wish { asked, find_file, found: Vec::new() };
            self.add(&mut wish, step, asked, row, "")
                .and_then(|()| self.check_count(&wish))
                .map_err(|error| {
                    let title = self.naming.title(step, row);
                    let place =
                        format!("the input {:?} of {} {title}", asked.rule.name, step.spec.name);
                    step.spec.keys.locate(&asked.key, error.within(place.trim_end()))
                })?;
            all.push(wish.found);
        }
        Ok(all)
    }

    fn add(
        &self,
        wish: &mut Wish<'_>,
        step: &Step,
        input: &StepInput,
        row: usize,
        folder: &str,
    ) -> Result<()> {
        match &input.source {
            InputSource::File(text) => self.add_files(wish, step, text, row, folder),
            InputSource::Step(source) => self.add_tasks(wish, step, source, row, folder),
        }
    }

    fn add_files(
        &self,
        wish: &mut Wish<'_>,
        step: &Step,
        text: &str,
        row: usize,
        folder: &str,
    ) -> Result<()> {
        let is_key = |name: &str| {
            step.table
                .position(name)
                .is_some_and(|column| step.table.columns[column].role == Role::Key)
        };
        let is_shared = match wish.asked.rule.kind {
            InputKind::List => names(text).all(is_key),
            _ => names(text).all(|name| step.table.position(name).is_some()),
        };
        let mut members = step.members(row);
        members.truncate(if is_shared { 1 } else { usize::MAX });
        let folders = self.naming.folders(
            step,
            &step.base,
            &members,
            &|column| is_shared || is_key(&step.base.columns[column].name),
            wish.asked,
        );
        for (member, own_folder) in members.into_iter().zip(folders) {
            let value =
                |name: &str| step.table.value(row, name).or_else(|| step.base.value(member, name));
            let is_optional = wish.asked.rule.is_optional;
            if text.is_empty() || names(text).filter_map(value).any(|cell| cell.trim().is_empty()) {
                if is_optional {
                    continue;
                }
                return Err(Error::invalid("its cell is empty")
                    .with_hint("fill it in, or write optional-input"));
            }
            // A cell that is a whole path says with its emptiness, or with NA, that there is no file.
            let is_cell = names(text).any(|name| text == format!("{{{name}}}"));
            let path = fill(text, value);
            (wish.find_file)(&path, is_optional && (!is_cell || path == NOT_AVAILABLE))?;
            // The file of a skipped row is left out. A task with one row learns of that from its first input.
            let needs_gate = if step.groups.is_some() { !is_shared } else { !step.spec.is_on };
            let task = if needs_gate { self.gate_of(step, member) } else { None };
            wish.found.push(Part {
                folder: joined(folder, &own_folder),
                task,
                content: Content::File(path),
            });
        }
        Ok(())
    }

    /// Returns the task that decides if a row of a step's base is skipped.
    fn gate_of(&self, step: &Step, member: usize) -> Option<TaskRef> {
        let position = step.parent?;
        let parent = &self.steps[position];
        let row = step.parent_rows.as_ref().map_or(member, |rows| rows[member]);
        if !parent.may_skip {
            None
        } else if parent.spec.is_on {
            Some(TaskRef { step: position, row })
        } else if parent.groups.is_none() {
            self.gate_of(parent, parent.members(row)[0])
        } else {
            None
        }
    }

    fn add_tasks(
        &self,
        wish: &mut Wish<'_>,
        step: &Step,
        source: &StepSource,
        row: usize,
        folder: &str,
    ) -> Result<()> {
        let other = &self.steps[source.step];
        let wanted = source.join.wanted(&step.table, row);
        let conditions = || source.join.conditions.iter().zip(&wanted);
        let mut rows = source.join.rows_with(&wanted);
        if let (Some(selection), Some(selected)) = (&source.selection, &step.selected) {
            let is_selected = |member: &usize| selected.binary_search(member).is_ok();
            rows.retain(|row| {
                selection.rows_with(&selection.wanted(&other.table, *row)).iter().any(is_selected)
            });
        }
        let rows = &rows[..];
        // An empty cell says that there is no such row. A filled one without a row is a typing error.
        let names_row = conditions().any(|(condition, _)| match &condition.wanted {
            Wanted::Text(text) => names(text)
                .filter_map(|name| step.table.value(row, name))
                .any(|cell| !cell.trim().is_empty() && cell != NOT_AVAILABLE),
            Wanted::Same(_) => false,
        });
        let is_known = wanted.iter().all(|value| &**value != UNKNOWN);
        if rows.is_empty() && is_known && (names_row || !wish.asked.rule.is_optional) {
            let shown = conditions().map(|(condition, value)| {
                format!("{}={value:?}", other.table.columns[condition.column].name)
            });
            return Err(Error::invalid(format!(
                "no row of {} has {}",
                other.spec.name,
                Vec::from_iter(shown).join(" ")
            )));
        }
        // The files of another sample than the task's own lie under its name.
        let mut folder = folder.to_owned();
        for (_, value) in
            conditions().filter(|(condition, _)| matches!(condition.wanted, Wanted::Text(_)))
        {
            folder = joined(&folder, &folder_name(value));
        }
        let folders = self.naming.folders(
            other,
            &other.table,
            rows,
            &|column| source.join.fixes(column),
            wish.asked,
        );
        for (&other_row, own_folder) in rows.iter().zip(folders) {
            let folder = joined(&folder, &own_folder);
            if !other.spec.is_on {
                let count = wish.found.len();
                if let Some(input) = replacement(other, source, wish.asked)? {
                    self.add(wish, other, input, other_row, &folder)?;
                }
                if !other.fates.contains_key(&other_row) {
                    continue;
                }
                // A placeholder stays one, and the replacement was only checked.
                wish.found.truncate(count);
            }
            let content = source.pattern.as_ref().map_or(Content::Nothing, |pattern| {
                let values = other.values_in(other_row, pattern, (&step.table, row));
                Content::Outputs {
                    pattern: fill_pattern(pattern, &values),
                    is_optional: source.may_lack,
                }
            });
            if let Some(filter) = &source.filter
                && let [member] = filter.rows_with_exactly(&filter.wanted(&other.table, other_row))
                && let Some(gate) = self.gate_of(step, *member)
            {
                wish.found.push(Part {
                    folder: String::new(),
                    task: Some(gate),
                    content: Content::Nothing,
                });
            }
            let folder = match wish.asked.rule.kind {
                InputKind::List => other.table.with_pieces(other_row, folder, "_"),
                _ => folder,
            };
            let task = Some(TaskRef { step: source.step, row: other_row });
            wish.found.push(Part { folder, task, content });
        }
        Ok(())
    }

    fn check_count(&self, wish: &Wish<'_>) -> Result<()> {
        let name = &wish.asked.rule.name;
        let counts = |part: &&Part| match (&part.content, part.task) {
            (Content::Outputs { .. }, Some(task)) => {
                !self.steps[task.step].fates.contains_key(&task.row)
            }
            (content, _) => !matches!(content, Content::Nothing),
        };
        let count = wish.found.iter().filter(counts).count();
        if wish.asked.rule.kind == InputKind::Single && count > 1 {
            return Err(Error::invalid(format!("it matches {count} rows")).with_hint(format!(
                "write {{inputs:{name}}} for all of them, or give the step its own row with rows = \"STEP\""
            )));
        }
        Ok(())
    }
}

/// Returns the input of a step that is off which takes the place of its output.
fn replacement<'a>(
    off: &'a Step,
    source: &StepSource,
    asked: &StepInput,
) -> Result<Option<&'a StepInput>> {
    let name = &off.spec.name;
    let named = |wanted: &str| off.inputs.iter().find(|input| input.rule.name == wanted);
    if !asked.rule.is_optional && off.recipe.expansion.is_some() {
        return Err(Error::invalid(format!("{name} is off, and so gives no rows at run time"))
            .with_hint("give this step the same when"));
    }
    let Some(pattern) = &source.pattern else { return Ok(named(ROWS_INPUT)) };
    match off.spec.otherwise.iter().find(|(output, _)| output == pattern) {
        Some((_, input)) => named(input).map(Some).ok_or_else(|| off.spec.keys.wrong("otherwise", format!("{name} has no input {input:?}"))),
        None if asked.rule.is_optional => Ok(None),
        None => Err(Error::invalid(format!("{name} is off")).with_hint(format!(
            "give it otherwise = {{ {pattern:?} = \"INPUT\" }}, write optional-input, or give this step the same when"
        ))),
    }
}

/// Adds how a step uses its columns to the ranks of the step that gives it its rows. No other step counts,
/// or a new one could rename the inputs of the others, and so make them run again.
fn ranks_in(step: &Step, mut ranks: Ranks) -> Ranks {
    let mut set = |name: &str, rank: Rank| {
        let known = ranks.entry(name.to_lowercase()).or_insert(rank);
        *known = rank.min(*known);
    };
    set("path", Rank::Path);
    step.used.iter().for_each(|name| set(name, Rank::Used));
    for column in step.table.positions(Role::Key).map(|column| &step.table.columns[column]) {
        let is_captured = column.origin.contains(&format!("{{{}}}", column.name));
        if step.groups.is_some() || column.origin.is_empty() || is_captured {
            set(&column.name, Rank::Identity);
        }
    }
    for input in &step.inputs {
        let InputSource::File(text) = &input.source else { continue };
        for name in names(text) {
            set(name, if *text == format!("{{{name}}}") { Rank::Path } else { Rank::Used });
        }
    }
    ranks
}

fn sheet_of(column: &Column) -> &str {
    column.origin.rsplit('/').next().unwrap_or_default()
}

fn first_headers(steps: &[Step], earlier: &Headers) -> Headers {
    let mut headers = Headers::new();
    let mut known = BTreeSet::new();
    for step in steps {
        for column in step.base.columns.iter().chain(&step.table.columns) {
            let header = headers.entry(sheet_of(column).to_owned()).or_default();
            if known.insert((sheet_of(column), &column.name)) {
                header.push(column.name.clone());
            }
        }
    }
    for (sheet, header) in &mut headers {
        if let Some(first) = earlier.get(sheet)
            && first.iter().all(|name| known.contains(&(sheet.as_str(), name)))
        {
            header.clone_from(first);
        }
    }
    headers
}

fn joined(one: &str, other: &str) -> String {
    let separator = if one.is_empty() || other.is_empty() { "" } else { "_" };
    format!("{one}{separator}{other}")
}
