//! The rows of a step, and how they are grouped, multiplied, joined and named. It is pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::digest::Digest;
use proto::status::BlockKind;

use template::Part;

use crate::error::{Error, Result};

/// The most rows of a step. They are made in memory, and its plan must fit into that of a worker.
const ROWS: usize = 2_000_000;

/// The most characters of a folder that is named after a row, at four bytes each.
const LABEL_CHARACTERS: usize = 50;

pub(super) type Cell = Arc<str>;

#[derive(Clone, Debug)]
pub(super) struct Column {
    pub(super) name: String,
    /// The sheet or pattern. Columns of different origins are joined only on request.
    pub(super) origin: String,
    pub(super) role: Role,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// It helps to tell the rows apart.
    Key,
    /// It merely happens to be equal within each group.
    Extra,
    /// It numbers the files that are known only at run time.
    Piece,
}

#[derive(Clone, Debug)]
pub(super) struct Table {
    pub(super) columns: Vec<Column>,
    pub(super) rows: Vec<Vec<Cell>>,
}

/// Says what a column of another step must have.
#[derive(Clone, Debug)]
pub(super) struct Condition {
    pub(super) column: usize,
    pub(super) wanted: Wanted,
}

#[derive(Clone, Debug)]
pub(super) enum Wanted {
    /// The value of the reader's column with the same name.
    Same(usize),
    /// A text with the reader's placeholders.
    Text(String),
}

/// Finds the rows of another step for each row of a reader.
#[derive(Debug)]
pub(super) struct Join {
    pub(super) conditions: Vec<Condition>,
    fixed_columns: BTreeSet<usize>,
    rows_by_values: BTreeMap<Vec<Cell>, Vec<usize>>,
}

impl Table {
    /// Returns the table of a step with one task.
    pub(super) fn single() -> Table {
        Table { columns: Vec::new(), rows: vec![Vec::new()] }
    }

    /// An exact name wins over one in another letter case.
    pub(super) fn position(&self, name: &str) -> Option<usize> {
        let exact = self.columns.iter().position(|column| column.name == name);
        exact.or_else(|| {
            self.columns.iter().position(|column| column.name.eq_ignore_ascii_case(name))
        })
    }

    pub(super) fn require(&self, name: &str) -> Result<usize> {
        self.position(name).ok_or_else(|| {
            let names = self
                .columns
                .iter()
                .filter(|column| column.role != Role::Piece)
                .map(|column| &column.name);
            Error::invalid(format!("there is no column {name:?} among {:?}", Vec::from_iter(names)))
        })
    }

    pub(super) fn value(&self, row: usize, name: &str) -> Option<String> {
        let (position, part) = self.find(name)?;
        Some(String::from_utf8_lossy(part.of(self.rows[row][position].as_bytes())).into_owned())
    }

    /// Returns the column of a placeholder, and the part that it takes.
    pub(super) fn find(&self, placeholder: &str) -> Option<(usize, Part)> {
        let mut readings = Part::readings(placeholder).filter(|(name, _)| !name.is_empty());
        readings.find_map(|(name, part)| Some((self.position(name)?, part)))
    }

    /// Fails unless a placeholder has a column.
    pub(super) fn check(&self, placeholder: &str) -> Result<()> {
        if self.find(placeholder).is_some() { Ok(()) } else { self.require(placeholder).map(drop) }
    }

    pub(super) fn fill(&self, row: usize, text: &str) -> String {
        template::placeholders::fill(text, |name| self.value(row, name))
    }

    pub(super) fn positions(&self, role: Role) -> impl Iterator<Item = usize> {
        (0..self.columns.len()).filter(move |position| self.columns[*position].role == role)
    }

    fn cells(&self, row: usize, columns: &[usize]) -> Vec<Cell> {
        columns.iter().map(|column| self.rows[row][*column].clone()).collect()
    }

    pub(super) fn rows_by(&self, columns: &[usize]) -> BTreeMap<Vec<Cell>, Vec<usize>> {
        let mut groups = BTreeMap::<_, Vec<usize>>::new();
        for row in 0..self.rows.len() {
            groups.entry(self.cells(row, columns)).or_default().push(row);
        }
        groups
    }

    /// Returns one row for each value of some columns, in the order of their first members, and those members.
    pub(super) fn grouped(&self, names: &[String]) -> Result<(Table, Vec<Vec<usize>>)> {
        let keys = names.iter().map(|name| self.require(name)).collect::<Result<Vec<_>>>()?;
        // Merged cells of a spreadsheet are empty below their first row, and would join other samples.
        for row in 0..self.rows.len() {
            if let Some(key) = keys.iter().find(|key| self.rows[row][**key].trim().is_empty()) {
                let title = self.title(row, &Vec::from_iter(self.positions(Role::Key)));
                let name = &self.columns[*key].name;
                return Err(Error::invalid(format!("{name} is empty in the row {title}"))
                    .with_hint("fill it in"));
            }
        }
        let mut groups = Vec::from_iter(self.rows_by(&keys).into_values());
        groups.sort();
        let is_constant = |column: usize| {
            groups.iter().all(|rows| {
                rows.iter().all(|row| self.rows[*row][column] == self.rows[rows[0]][column])
            })
        };
        let kept =
            Vec::from_iter((0..self.columns.len()).filter(|column| {
                self.columns[*column].role != Role::Piece && is_constant(*column)
            }));
        let columns = kept.iter().map(|column| Column {
            role: if keys.contains(column) { Role::Key } else { Role::Extra },
            ..self.columns[*column].clone()
        });
        let rows = groups.iter().map(|members| self.cells(members[0], &kept)).collect();
        Ok((Table { columns: columns.collect(), rows }, groups))
    }

    /// Returns for each row whether each of these columns has one of its values.
    pub(super) fn matches(&self, choices: &[(String, Vec<String>)]) -> Result<Vec<bool>> {
        let choices = choices
            .iter()
            .map(|(name, values)| Ok((self.require(name)?, values)))
            .collect::<Result<Vec<_>>>()?;
        let has_any = |row: &[Cell], (column, values): &(usize, &Vec<String>)| {
            values.iter().any(|it| **it == *row[*column])
        };
        Ok(self.rows.iter().map(|row| choices.iter().all(|choice| has_any(row, choice))).collect())
    }

    pub(super) fn with_only(&self, rows: &[usize]) -> Table {
        Table {
            columns: self.columns.clone(),
            rows: rows.iter().map(|row| self.rows[*row].clone()).collect(),
        }
    }

    /// Returns each row once for each value.
    pub(super) fn times(
        &self,
        column: Column,
        values: impl ExactSizeIterator<Item = Cell>,
    ) -> Result<Table> {
        if self.position(&column.name).is_some() {
            return Err(Error::invalid(format!(
                "the rows have a column {:?} already",
                column.name
            )));
        }
        if self.rows.len().saturating_mul(values.len()) > ROWS {
            return Err(Error::invalid(format!(
                "{} rows times {} are more than {ROWS}",
                self.rows.len(),
                values.len()
            )));
        }
        let values = Vec::from_iter(values);
        let rows = self
            .rows
            .iter()
            .flat_map(|row| values.chunks(1).map(move |value| [row, value].concat()));
        Ok(Table { columns: [&self.columns[..], &[column]].concat(), rows: rows.collect() })
    }

    /// Returns the conditions of a join without brackets, in which this table reads the other.
    pub(super) fn shared_with(&self, other: &Table) -> Vec<Condition> {
        let others = other.columns.iter().enumerate().rev();
        let others = BTreeMap::from_iter(others.map(|(at, it)| ((&it.name, &it.origin), at)));
        let own = self.columns.iter().enumerate().filter(|(_, own)| own.role != Role::Extra);
        own.filter_map(|(position, own)| {
            let column = *others.get(&(&own.name, &own.origin))?;
            Some(Condition { column, wanted: Wanted::Same(position) })
        })
        .collect()
    }

    /// Returns the few of the `candidates` that tell these rows apart. It prefers the earlier ones.
    pub(super) fn naming_columns(&self, rows: &[usize], candidates: &[usize]) -> Vec<usize> {
        let count = |columns: &[usize]| {
            BTreeSet::from_iter(rows.iter().map(|row| self.cells(*row, columns))).len()
        };
        let all_count = count(candidates);
        // Each further column only adds to the count, so a search by halves finds the last one that is needed.
        let mut chosen = Vec::new();
        let mut ends = Vec::from_iter(0..=candidates.len());
        loop {
            let is_too_few =
                |end: &usize| count(&[&candidates[..*end], &chosen].concat()) < all_count;
            let Some(last) = ends.partition_point(is_too_few).checked_sub(1) else { break };
            chosen.insert(0, candidates[last]);
            ends.truncate(last + 1);
        }
        chosen
    }

    /// Returns a name of a folder for each row. Different values give different names.
    /// The `paths` among the columns give only their file names if those suffice, since files may move.
    pub(super) fn labels(&self, rows: &[usize], columns: &[usize], paths: &[usize]) -> Vec<String> {
        let whole = |row: usize| self.cells(row, columns);
        let short = |row: usize| {
            let shorten = |(cell, column): (Cell, &usize)| match cell.rsplit_once('/') {
                Some((_, name)) if paths.contains(column) => name.into(),
                _ => cell,
            };
            Vec::from_iter(whole(row).into_iter().zip(columns).map(shorten))
        };
        let count = |cells_of: &dyn Fn(usize) -> Vec<Cell>| {
            BTreeSet::from_iter(rows.iter().map(|row| cells_of(*row))).len()
        };
        let is_short = !paths.is_empty() && count(&short) == count(&whole);
        let cells_of = |row: usize| if is_short { short(row) } else { whole(row) };
        let mut owners = BTreeMap::<_, BTreeSet<_>>::new();
        for cells in rows.iter().map(|row| cells_of(*row)) {
            owners.entry(folder_name(&cells.join("_"))).or_default().insert(cells);
        }
        let label = |row: &usize| {
            let cells = cells_of(*row);
            let plain = folder_name(&cells.join("_"));
            // The order of the rows must not decide which of them gets a contested name.
            if owners[&plain].len() == 1 || cells == [plain.as_str().into()] {
                return plain;
            }
            let digest = Digest::of(BlockKind::Content, cells.join("\0").as_bytes());
            format!("{plain}_{:08x}", digest.file_id().0 as u32)
        };
        rows.iter().map(label).collect()
    }

    pub(super) fn title(&self, row: usize, columns: &[usize]) -> String {
        Vec::from_iter(
            columns.iter().map(|column| {
                format!("{}={}", self.columns[*column].name, self.rows[row][*column])
            }),
        )
        .join(" ")
    }
}

/// Makes one part of a path, which `*` matches.
pub(super) fn folder_name(text: &str) -> String {
    let safe =
        text.chars().map(|letter| if letter == '/' || letter.is_control() { '_' } else { letter });
    let name = String::from_iter(safe.take(LABEL_CHARACTERS));
    if name.is_empty() || name.starts_with('.') { format!("_{name}") } else { name }
}

impl Join {
    pub(super) fn new(other: &Table, conditions: Vec<Condition>) -> Join {
        let columns = Vec::from_iter(conditions.iter().map(|condition| condition.column));
        let rows_by_values = other.rows_by(&columns);
        Join { conditions, fixed_columns: columns.into_iter().collect(), rows_by_values }
    }

    pub(super) fn wanted(&self, reader: &Table, row: usize) -> Vec<Cell> {
        let value = |condition: &Condition| match &condition.wanted {
            Wanted::Same(column) => reader.rows[row][*column].clone(),
            Wanted::Text(text) => reader.fill(row, text).into(),
        };
        self.conditions.iter().map(value).collect()
    }

    pub(super) fn rows_with(&self, wanted: &[Cell]) -> &[usize] {
        self.rows_by_values.get(wanted).map_or(&[], Vec::as_slice)
    }

    pub(super) fn fixes(&self, column: usize) -> bool {
        self.fixed_columns.contains(&column)
    }
}
