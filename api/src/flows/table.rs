//! The rows of a step, and how they are grouped, multiplied, joined and named. It is pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::digest::Digest;
use proto::status::BlockKind;
use serde::{Deserialize, Serialize};
use template::Part;
use template::placeholders::names;

use crate::error::{Error, Result};

/// The most rows of a step. They are made in memory, and its plan must fit into that of a worker.
const ROWS: usize = 2_000_000;

/// The most characters of a folder that is named after a row, at four bytes each.
const LABEL_CHARACTERS: usize = 50;

pub(super) type Cell = Arc<str>;

/// The cell of a *placeholder*: a row that stands for those which an earlier task has not given. No other cell has
/// a NUL.
pub(super) const UNKNOWN: &str = "\0";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Column {
    pub(super) name: String,
    /// The sheet or pattern. Columns of different origins are joined only on request.
    pub(super) origin: String,
    pub(super) role: Role,
    pub(super) known: Known,
}

/// When the cells of a column are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Known {
    AtSubmission,
    /// From the name of a file that an earlier task has made.
    FromPiece,
    /// From a line of such a file.
    FromLine,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Role {
    /// It helps to tell the rows apart.
    Key,
    /// It merely happens to be equal within each group.
    Extra,
    /// It has the path of the file of an earlier task that has made the row.
    Piece,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Table {
    pub(super) columns: Vec<Column>,
    pub(super) rows: Vec<Vec<Cell>>,
}

/// Says what a column of another step must have.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Condition {
    pub(super) column: usize,
    pub(super) wanted: Wanted,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Wanted {
    /// The value of the reader's column with the same name.
    Same(usize),
    /// A text with the reader's placeholders.
    Text(String),
}

/// Finds the rows of another step for each row of a reader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Join {
    pub(super) conditions: Vec<Condition>,
    #[serde(skip)]
    index: Arc<Index>,
}

#[derive(Debug, Default)]
struct Index {
    table: Arc<Table>,
    fixed_columns: BTreeSet<usize>,
    rows_by_values: BTreeMap<Vec<Cell>, Vec<usize>>,
    /// Says for each kind of placeholder which of its values are unknown.
    gaps: BTreeSet<Vec<bool>>,
}

/// The columns of a `group-by`, and all that its rows have.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Grouping {
    keys: Vec<usize>,
    kept: Vec<usize>,
}

/// The further cells of the rows that one row becomes.
pub(super) type Cells = Arc<[Vec<Cell>]>;

/// The values of `where`, by their columns.
pub(super) type Choices = Vec<(usize, Vec<String>)>;

impl Column {
    pub(super) fn is_late(&self) -> bool {
        self.known != Known::AtSubmission
    }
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

    /// Returns `None` also for a cell that is not known.
    pub(super) fn value(&self, row: usize, name: &str) -> Option<String> {
        let (position, part) = self.find(name)?;
        let cell = Some(&*self.rows[row][position]).filter(|cell| *cell != UNKNOWN)?;
        Some(String::from_utf8_lossy(part.of(cell.as_bytes())).into_owned())
    }

    /// Returns the column of a name in braces, and the part that it takes. Of two with the name `stem`, that is
    /// the one of the later `each-file`.
    pub(super) fn find(&self, placeholder: &str) -> Option<(usize, Part)> {
        let last = |name: &str| self.columns.iter().rposition(|column| column.name == name);
        let mut readings = Part::readings(placeholder).filter(|(name, _)| !name.is_empty());
        readings.find_map(|(name, part)| Some((last(name).or_else(|| self.position(name))?, part)))
    }

    /// Returns true if a name in braces has a value only at run time.
    pub(super) fn is_late(&self, placeholder: &str) -> bool {
        self.find(placeholder).is_some_and(|(position, _)| self.columns[position].is_late())
    }

    /// Returns true if the path of a piece has this column's value.
    pub(super) fn is_of_piece(&self, column: usize) -> bool {
        let Column { origin, known, .. } = &self.columns[column];
        *known == Known::FromPiece
            && self.positions(Role::Piece).any(|piece| self.columns[piece].origin == *origin)
    }

    /// Adds the files that have made a row to a name for that row.
    pub(super) fn with_pieces(&self, row: usize, name: String, separator: &str) -> String {
        let paths = self.positions(Role::Piece).map(|column| &*self.rows[row][column]);
        let pieces = paths.filter(|path| *path != UNKNOWN).map(|path| path.replace('/', "_"));
        Vec::from_iter([name].into_iter().chain(pieces).filter(|part| !part.is_empty()))
            .join(separator)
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

    /// Keeps the columns that are equal within each group. One that is known only at run time stays if it is named.
    pub(super) fn grouping(&self, names: &[String]) -> Result<Grouping> {
        let keys = names.iter().map(|name| self.require(name)).collect::<Result<Vec<_>>>()?;
        let groups = self.rows_by(&keys);
        let is_constant = |column: usize| {
            groups.values().all(|rows| {
                rows.iter().all(|row| self.rows[*row][column] == self.rows[rows[0]][column])
            })
        };
        let stays = |column: &usize| {
            keys.contains(column) || !self.columns[*column].is_late() && is_constant(*column)
        };
        let kept = (0..self.columns.len()).filter(stays).collect();
        Ok(Grouping { keys, kept })
    }

    /// Returns one row for each value of some columns, in the order of their first members, and those members.
    pub(super) fn grouped(
        &self,
        Grouping { keys, kept }: &Grouping,
    ) -> Result<(Table, Vec<Vec<usize>>)> {
        // Merged cells of a spreadsheet are empty below their first row, and would join other samples.
        for row in 0..self.rows.len() {
            if let Some(key) = keys.iter().find(|key| self.rows[row][**key].trim().is_empty()) {
                let title = self.title(row, &Vec::from_iter(self.positions(Role::Key)));
                let name = &self.columns[*key].name;
                return Err(Error::invalid(format!("{name} is empty in the row {title}"))
                    .with_hint("fill it in"));
            }
        }
        let mut groups = Vec::from_iter(self.rows_by(keys).into_values());
        groups.sort();
        let columns = kept.iter().map(|column| Column {
            role: if keys.contains(column) { Role::Key } else { Role::Extra },
            ..self.columns[*column].clone()
        });
        let rows = groups.iter().map(|members| self.cells(members[0], kept)).collect();
        Ok((Table { columns: columns.collect(), rows }, groups))
    }

    /// Says whether each of these columns has one of its values, or `None` if that is not known yet.
    pub(super) fn matches(&self, row: usize, choices: &Choices) -> Option<bool> {
        let mut answer = Some(true);
        for (column, values) in choices {
            match &*self.rows[row][*column] {
                UNKNOWN => answer = None,
                cell if values.iter().any(|value| value == cell) => {}
                _ => return Some(false),
            }
        }
        answer
    }

    pub(super) fn is_placeholder(&self, row: usize) -> bool {
        self.rows[row].iter().any(|cell| &**cell == UNKNOWN)
    }

    pub(super) fn with_only(&self, rows: &[usize]) -> Table {
        Table {
            columns: self.columns.clone(),
            rows: rows.iter().map(|row| self.rows[*row].clone()).collect(),
        }
    }

    /// Fails if a further column would have the name of one of these.
    pub(super) fn refuse_namesake(&self, name: &str) -> Result<()> {
        match self.position(name) {
            Some(_) => Err(Error::invalid(format!("the rows have a column {name:?} already"))),
            None => Ok(()),
        }
    }

    /// Returns each row once for each of its further cells, and the row from which each new one comes.
    pub(super) fn times(
        &self,
        columns: &[Column],
        further: &[Cells],
    ) -> Result<(Table, Vec<usize>)> {
        let count: usize = further.iter().map(|cells| cells.len()).sum();
        if count > ROWS {
            return Err(Error::invalid(format!(
                "{} rows become {count}, which are more than {ROWS}",
                self.rows.len()
            )));
        }
        let all = || {
            further.iter().enumerate().flat_map(|(row, all)| all.iter().map(move |it| (row, it)))
        };
        let rows = all().map(|(row, cells)| [&self.rows[row][..], cells].concat()).collect();
        let table = Table { columns: [&self.columns, columns].concat(), rows };
        Ok((table, all().map(|(row, _)| row).collect()))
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
        if rows.len() < 2 {
            return Vec::new();
        }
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
        let cells =
            columns.iter().map(|column| (&self.columns[*column], &*self.rows[row][*column]));
        let shown =
            cells.filter(|(column, cell)| !column.is_late() || !["", UNKNOWN].contains(cell));
        let fields = Vec::from_iter(shown.map(|(column, cell)| format!("{}={cell}", column.name)));
        self.with_pieces(row, fields.join(" "), " ")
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
    pub(super) fn new(other: &Arc<Table>, conditions: Vec<Condition>) -> Join {
        let mut join = Join { conditions, index: Arc::default() };
        join.look_at(other);
        join
    }

    /// Takes the rows that the other step has now.
    pub(super) fn look_at(&mut self, other: &Arc<Table>) {
        if Arc::ptr_eq(&self.index.table, other) {
            return;
        }
        let columns = Vec::from_iter(self.conditions.iter().map(|condition| condition.column));
        let rows_by_values = other.rows_by(&columns);
        let is_unknown = |cell: &Cell| &**cell == UNKNOWN;
        let unknown = rows_by_values.keys().filter(|values| values.iter().any(is_unknown));
        let gaps = unknown.map(|values| values.iter().map(is_unknown).collect()).collect();
        let fixed_columns = columns.into_iter().collect();
        self.index = Index { table: other.clone(), fixed_columns, rows_by_values, gaps }.into();
    }

    pub(super) fn wanted(&self, reader: &Table, row: usize) -> Vec<Cell> {
        let value = |condition: &Condition| match &condition.wanted {
            Wanted::Same(column) => reader.rows[row][*column].clone(),
            Wanted::Text(text) if names(text).any(|name| reader.value(row, name).is_none()) => {
                UNKNOWN.into()
            }
            Wanted::Text(text) => reader.fill(row, text).into(),
        };
        self.conditions.iter().map(value).collect()
    }

    pub(super) fn rows_with_exactly(&self, wanted: &[Cell]) -> &[usize] {
        self.index.rows_by_values.get(wanted).map_or(&[], Vec::as_slice)
    }

    /// Also returns the placeholders that may stand for such rows.
    pub(super) fn rows_with(&self, wanted: &[Cell]) -> Vec<usize> {
        let mut rows = self.rows_with_exactly(wanted).to_vec();
        for gaps in &self.index.gaps {
            let blank = |(cell, is_gap): (&Cell, &bool)| {
                if *is_gap { UNKNOWN.into() } else { cell.clone() }
            };
            rows.extend(
                self.rows_with_exactly(&Vec::from_iter(wanted.iter().zip(gaps).map(blank))),
            );
        }
        rows.sort_unstable();
        rows.dedup();
        rows
    }

    pub(super) fn fixes(&self, column: usize) -> bool {
        self.index.fixed_columns.contains(&column)
    }
}
