//! Makes the tables of the steps again, when earlier tasks have given rows.

use std::collections::BTreeMap;

use client::output_length;
use client::planning::{Made, TABLE_BYTES, WantedFile};
use proto::segment::OutputContent;
use proto::status::OutputKind;
use template::placeholders::{Values, fill_pattern};

use super::Planner;
use super::earlier::hash_of;
use super::inputs::{Source, refused};
use crate::error::{Error, Result};
use crate::flows::parts::TaskRef;
use crate::flows::recipe::{Expansion, Fate, Form};
use crate::flows::record::Absence;
use crate::flows::rows;
use crate::flows::table::{Cells, Table};

/// What the making of one table asks for, and remembers.
#[derive(Default)]
struct Findings {
    expanded: BTreeMap<(usize, u128), Result<Cells, Absence>>,
    wanted: Vec<WantedFile>,
    /// The tasks whose dropped outputs have no digests.
    needed: Vec<usize>,
    unread: Vec<usize>,
}

impl Planner {
    pub(super) fn refresh_rows(&mut self, position: usize) -> Result<()> {
        let step = &self.flow.steps[position];
        let parent = step.parent.map_or(0, |parent| self.progress[parent].table_version);
        let sources = step.recipe.expansions().map(|it| &self.progress[it.source]);
        let changes = sources.map(|source| source.change_count + source.table_version).sum();
        let waits = || step.fates.values().any(|fate| matches!(fate, Fate::Waits(_)));
        let is_current =
            self.progress[position].built_from.is_some_and(|(old_parent, old_changes)| {
                !step.has_late_rows || old_parent == parent && (old_changes == changes || !waits())
            });
        if !is_current {
            self.progress[position].built_from = Some((parent, changes));
            self.build(position)?;
        }
        let (earlier, later) = self.flow.steps.split_at_mut(position);
        later[0].look_at(earlier);
        Ok(())
    }

    fn build(&mut self, position: usize) -> Result<()> {
        let mut step = self.flow.steps[position].clone();
        let expanded = std::mem::take(&mut self.expanded);
        let mut findings = Findings { expanded, ..Findings::default() };
        let mut expand = |expansion: &Expansion, table: &Table, row| {
            self.expand(position, expansion, (table, row), &mut findings)
        };
        let built = step.build(&self.flow.steps[..position], &mut expand);
        built.map_err(|error| error.within(&format!("the rows of {}", step.spec.name)))?;
        self.expanded = findings.expanded;
        self.wanted.extend(findings.wanted.into_iter().map(|file| (file.content, file)));
        findings.needed.into_iter().for_each(|task| self.need(task));
        findings.unread.into_iter().for_each(|task| self.read_end(task));
        self.flow.steps[position] = step;
        self.progress[position].table_version += 1;
        if self.flow.steps[position].spec.is_on {
            self.find_tasks(position);
        }
        Ok(())
    }

    /// Finds the task of each row of a new table.
    fn find_tasks(&mut self, position: usize) {
        let old = std::mem::take(&mut self.progress[position].tasks);
        old.iter().for_each(|task| self.tasks[*task].row = None);
        let table = self.flow.steps[position].table.clone();
        let mut open_rows = Vec::new();
        for (row, cells) in table.rows.iter().enumerate() {
            let index = self.task_with_id(position, hash_of(cells));
            self.progress[position].tasks.push(index);
            let task = &mut self.tasks[index];
            task.row = Some(row);
            open_rows.extend((!task.is_current || task.is_needed).then_some(row));
        }
        self.progress[position].open_rows = open_rows;
        self.progress[position].titles.take();
        for gone in old {
            if self.tasks[gone].row.is_none() {
                self.tasks[gone].is_current = false;
                self.touch(gone);
            }
        }
        // While a placeholder waits, it may stand for a row of the record.
        if self.flow.steps[position].fates.values().any(|fate| matches!(fate, Fate::Waits(_))) {
            return;
        }
        for index in Vec::from_iter(self.progress[position].by_id.values().copied()) {
            if self.tasks[index].row.is_none() && self.tasks[index].record.take().is_some() {
                self.set_running(index, false);
                let task = &mut self.tasks[index];
                (task.end, task.pending) = (None, None);
                self.progress[position].changed.remove(&index);
                self.progress[position].withdrawn.push(task.id);
            }
        }
    }

    fn expand(
        &self,
        position: usize,
        expansion: &Expansion,
        (table, row): (&Table, usize),
        findings: &mut Findings,
    ) -> Result<Cells, Fate> {
        let other = &self.flow.steps[expansion.source];
        if !other.spec.is_on {
            return Err(Fate::Absent(Absence::LeftOut { lacks_failed: false }));
        }
        let source_row = self.source_row(expansion, table, row)?;
        let source = TaskRef { step: expansion.source, row: source_row };
        findings.unread.extend(self.unread(source));
        let (index, made) = match self.source(source) {
            Source::Waits(_) => return Err(Fate::Waits(expansion.source)),
            Source::Absent(absence) => return Err(Fate::Absent(absence)),
            Source::Done(index, made) => (index, made),
        };
        let task = &self.tasks[index];
        if task.record.as_ref().is_some_and(|record| record.lacks_digests) {
            findings.needed.push(index);
            return Err(Fate::Waits(expansion.source));
        }
        let values = other.values_in(source_row, &expansion.pattern, (table, row));
        let key = (
            position,
            hash_of(&(&expansion.columns, &expansion.pattern, &values, index, task.version)),
        );
        if !findings.expanded.contains_key(&key) {
            let cells = self.cells_of(expansion, (index, made), &values, findings).transpose();
            findings.expanded.insert(key, cells.ok_or(Fate::Waits(expansion.source))?);
        }
        findings.expanded[&key].clone().map_err(Fate::Absent)
    }

    /// Finds the one task that gives the values of a parameter for a row.
    fn source_row(&self, expansion: &Expansion, table: &Table, row: usize) -> Result<usize, Fate> {
        let Some(join) = &expansion.join else { return Ok(row) };
        let other = &self.flow.steps[expansion.source];
        let rows = join.rows_with(&join.wanted(table, row));
        let urgent =
            rows.iter().filter_map(|row| other.fates.get(row)).max_by_key(|fate| fate.urgency());
        let real = Vec::from_iter(rows.iter().filter(|row| !other.fates.contains_key(row)));
        match (urgent, &real[..]) {
            (Some(fate), real) if fate.urgency() > 0 || real.is_empty() => Err(fate.passed_on()),
            (_, [only]) => Ok(**only),
            _ => Err(Fate::Absent(Absence::Refused(format!(
                "{} rows of {} would give the values of {}, which takes those of one",
                real.len(),
                other.spec.name,
                expansion.columns[0].name
            )))),
        }
    }

    /// Returns `None` if it has asked for a file.
    fn cells_of(
        &self,
        expansion: &Expansion,
        (index, made): (usize, &Made),
        values: &Values,
        findings: &mut Findings,
    ) -> Result<Option<Cells>, Absence> {
        let pattern = fill_pattern(&expansion.pattern, values);
        let place = format!("job:{}/{pattern}", self.flow.steps[expansion.source].spec.name);
        let matches = made.result.matches(&pattern);
        if matches.is_empty() {
            let reason = format!("there is no {place}");
            return Err(if expansion.may_lack {
                Absence::Skipped(reason)
            } else {
                Absence::Refused(reason)
            });
        } else if matches!(expansion.form, Form::Pieces { .. }) {
            return rows::of_pieces(expansion, &matches, values)
                .map(Some)
                .map_err(|it| refused(&it));
        }
        let wrong = |text: &str| refused(&Error::invalid(text.to_owned()).within(&place));
        let (path, file) = match (&matches[..], &matches[0].outputs[..]) {
            ([only], [file]) if file.kind == OutputKind::File && file.name.is_empty() => {
                (&only.path, file)
            }
            _ => return Err(wrong("it is not one file")),
        };
        if file.is_cut || output_length(file) > TABLE_BYTES {
            return Err(wrong("it is too large, or lacks its middle"));
        }
        let record = self.tasks[index].record.as_ref();
        let bytes = match (&file.content, record.and_then(|it| Some((it.address()?, it.key)))) {
            (OutputContent::Packed(bytes), _) => bytes,
            (OutputContent::File { file, .. }, _) if self.files.contains_key(file) => {
                &self.files[file]
            }
            (OutputContent::File { file, .. }, Some((task, key))) => {
                findings.wanted.push(WantedFile { task, key, path: path.clone(), content: *file });
                return Ok(None);
            }
            (_, None) => return Err(wrong("it was dropped")),
        };
        let cells = rows::of_output(expansion, &pattern, bytes)
            .map_err(|it| refused(&it.within(&place)))?;
        if cells.is_empty() {
            return Err(Absence::Skipped(format!("{place} has no rows")));
        }
        Ok(Some(cells))
    }
}
