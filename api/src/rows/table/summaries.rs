//! Recognises the rows that a spreadsheet has beside its samples: totals, units, and a second header.

use super::records::{Cell, Record};

/// The first words of a row with totals, as spreadsheets write them in common languages.
const TOTALS: [&str; 9] =
    ["total", "totals", "sum", "summe", "gesamt", "gesamtergebnis", "totale", "totaal", "somme"];

/// What the rows so far have in each column.
pub(super) struct Summaries {
    row_count: usize,
    first: Record,
    last: Record,
    /// The sum of the numbers in a column, above the last row.
    sums: Vec<f64>,
    /// True if a column has only numbers below the first row.
    are_numeric: Vec<bool>,
}

impl Summaries {
    pub(super) fn new(width: usize) -> Summaries {
        Summaries {
            row_count: 0,
            first: Record::default(),
            last: Record::default(),
            sums: vec![0.0; width],
            are_numeric: vec![true; width],
        }
    }

    pub(super) fn add(&mut self, row: Record) {
        for (sum, cell) in self.sums.iter_mut().zip(&self.last.cells) {
            *sum += number(cell).unwrap_or(0.0);
        }
        if self.row_count == 0 {
            self.first = row.clone();
        } else {
            for (is_numeric, cell) in self.are_numeric.iter_mut().zip(&row.cells) {
                *is_numeric = *is_numeric && number(cell).is_some();
            }
        }
        self.row_count += 1;
        self.last = row;
    }

    /// Returns the line of such a row, and what it looks like.
    pub(super) fn find(&self) -> Option<(usize, &'static str)> {
        if self.row_count < 3 {
            None
        } else if self.begins_with_units() {
            Some((self.first.line, "units"))
        } else {
            self.ends_with_total().then_some((self.last.line, "a total"))
        }
    }

    /// Returns true if the first row has no label, and text where all others have numbers.
    fn begins_with_units(&self) -> bool {
        let cells = &self.first.cells;
        let above_numbers =
            || cells.iter().zip(&self.are_numeric).filter(|it| *it.1).map(|it| it.0);
        let is_unit = |cell: &Cell| cell.is_filled() && cell.bytes != b"NA";
        !cells[0].is_filled()
            && above_numbers().any(is_unit)
            && above_numbers().all(|cell| number(cell).is_none())
    }

    /// Returns true if the last row has the label of a total or none, and the sum of a column.
    fn ends_with_total(&self) -> bool {
        let label = &self.last.cells[0];
        let text = label.text().to_lowercase();
        let word = text.trim_start_matches("grand ").split([' ', ':']).next().unwrap_or_default();
        let has_sum = |(cell, sum): (&Cell, &f64)| {
            number(cell).is_some_and(|it| *sum != 0.0 && (it - sum).abs() <= sum.abs() * 1e-6)
        };
        !label.is_quoted
            && (word.is_empty() || TOTALS.contains(&word))
            && self.last.cells.iter().zip(&self.sums).any(has_sum)
    }
}

fn number(cell: &Cell) -> Option<f64> {
    let text = str::from_utf8(&cell.bytes).ok()?;
    let number = if text.contains(',') { text.replace(',', ".").parse() } else { text.parse() };
    number.ok().filter(|it: &f64| it.is_finite())
}
