//! Formats text tables. Columns are as wide as their longest cell and two spaces apart. On a
//! terminal, states are coloured.

use super::style::{self, Stream};

/// The header of the coloured column.
const STATE: &str = "STATE";

/// A table with a header row.
#[derive(Debug)]
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates an empty table with these columns.
    pub fn new(head: &[&str]) -> Table {
        Table { rows: vec![head.iter().map(|cell| cell.to_uppercase()).collect()] }
    }

    /// Adds a row; an empty cell is shown as `-`.
    pub fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells);
    }

    /// Removes the columns from `first` on in which no row has a value.
    pub fn without_empty_from(mut self, first: usize) -> Table {
        for column in (first..self.rows[0].len()).rev() {
            if self.rows[1..].iter().all(|row| row[column].is_empty()) {
                self.rows.iter_mut().for_each(|row| _ = row.remove(column));
            }
        }
        self
    }

    /// Formats the table as lines of text.
    pub fn render(&self) -> String {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.chars().count().max(1)).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        let is_state = |column: usize| {
            self.rows.first().and_then(|head| head.get(column)).is_some_and(|it| it == STATE)
        };
        let mut text = String::new();
        for row in &self.rows {
            let cells = row.iter().zip(&widths).enumerate().map(|(column, (cell, width))| {
                let cell = if cell.is_empty() { "-" } else { cell };
                let blanks = width.saturating_sub(cell.chars().count());
                // Pad outside the colour codes, which must not count towards the width.
                let cell = match is_state(column) {
                    true => Stream::Output.paint(style::state(cell), cell),
                    false => cell.to_owned(),
                };
                format!("{cell}{}", " ".repeat(blanks))
            });
            text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned() {
        let mut table = Table::new(&["tier", "pid"]);
        table.row(vec!["master".into(), "12".into()]);
        table.row(vec!["worker".into(), String::new()]);
        assert_eq!(table.render(), "TIER    PID\nmaster  12\nworker  -\n");
    }
}
