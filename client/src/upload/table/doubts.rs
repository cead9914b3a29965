//! Notices rows of a table that become tasks, but may not be meant as tasks.

use super::header::Header;
use super::placeholders::is_named;
use super::rows::Row;

/// The first words of a row with totals, as spreadsheets write them in common languages.
const TOTALS: [&str; 12] = [
    "total",
    "totals",
    "subtotal",
    "sum",
    "average",
    "mean",
    "summe",
    "gesamt",
    "gesamtergebnis",
    "totale",
    "totaal",
    "somme",
];

/// The doubts about the rows so far. Each has the line of its first row.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    row_count: usize,
    spaced: Option<usize>,
    repeated_header: Option<usize>,
    comment: Option<usize>,
    comment_count: usize,
    /// The number of rows whose first field is blank.
    unlabelled_count: usize,
    first: Row,
    /// The columns that have a number in every row but the first.
    numeric: Vec<usize>,
    last: Row,
}

impl Doubts {
    /// Looks at the row of a task. `columns` are the columns that the command uses.
    pub(super) fn add(&mut self, row: Row, names: &[String], columns: &[(u32, String)]) {
        let is_spaced = |field: &Vec<u8>| {
            let field = String::from_utf8_lossy(field);
            field.trim() != field || field.starts_with(['“', '„', '‘'])
        };
        let has_name =
            |(at, name): &(u32, String)| is_named(*at as usize, &row.text(*at as usize), name);
        let is_header = match columns {
            [] => names.iter().enumerate().all(|(column, name)| row.text(column) == *name),
            _ => columns.iter().all(has_name),
        };
        let label = row.text(0);
        let line_if = |is_so: bool| is_so.then_some(row.line);
        self.spaced = self.spaced.or(line_if(row.fields.iter().any(is_spaced)));
        self.repeated_header = self.repeated_header.or(line_if(is_header));
        self.comment = self.comment.or(line_if(label.starts_with('#')));
        self.comment_count += usize::from(label.starts_with('#'));
        self.unlabelled_count += usize::from(label.is_empty());
        if self.row_count == 0 {
            (self.first, self.numeric) = (row.clone(), (0..names.len()).collect());
        } else {
            self.numeric.retain(|column| is_number(&row.text(*column)));
        }
        self.row_count += 1;
        self.last = row;
    }

    /// Returns the notes about the table `name`.
    pub(super) fn notes(&self, name: &str) -> Vec<String> {
        let tasks = [
            (
                self.begins_with_units().then_some(self.first.line),
                "looks like units or a second header",
            ),
            (self.repeated_header, "repeats the header"),
            // A column of colours or numbers has the mark in every row.
            (self.comment.filter(|_| self.comment_count < self.row_count), "looks like a comment"),
            (self.ends_with_total().then_some(self.last.line), "looks like a total"),
        ];
        let note = |(line, doubt): (Option<usize>, &str)| {
            Some(format!("line {} of {name} {doubt}, and is a task all the same", line?))
        };
        let spaced = self.spaced.map(|line| {
            format!(
                "a field in line {line} of {name} has a blank, a no-break space or a typographic \
                 quote around it, which its task gets"
            )
        });
        spaced.into_iter().chain(tasks.into_iter().filter_map(note)).collect()
    }

    /// Returns a note if no placeholder confirms the header, and it looks like a title.
    pub(super) fn about_title(&self, header: &Header<'_>, name: &str) -> Option<String> {
        let has_separator = self.last.text(0).contains([',', ';']);
        (header.names.len() == 1 && (header.is_comment() || has_separator)).then(|| {
            let line = header.row.line;
            format!("line {line} of {name} counts as the header, so each line below it is a task")
        })
    }

    /// Returns true if the first row has text, and no number, where the other rows have numbers.
    fn begins_with_units(&self) -> bool {
        let fields = || self.numeric.iter().map(|column| self.first.text(*column));
        self.row_count > 2
            && fields().any(|it| !it.is_empty())
            && !fields().any(|it| is_number(&it))
    }

    /// Returns true if the last row begins with a word for a total, or is the only row that has
    /// numbers without a label.
    fn ends_with_total(&self) -> bool {
        let fields = (0..self.last.fields.len()).map(|it| self.last.text(it).to_lowercase());
        let mut fields = fields.filter(|it| !it.is_empty()).peekable();
        let label = fields.peek().map(|it| it.trim_start_matches("grand "));
        let word = label.and_then(|it| it.split([' ', ':']).next());
        let has_word = word.is_some_and(|it| TOTALS.contains(&it));
        let is_unlabelled = self.unlabelled_count == 1 && self.last.text(0).is_empty();
        self.row_count > 1 && (has_word || (is_unlabelled && fields.all(|it| is_number(&it))))
    }
}

fn is_number(field: &str) -> bool {
    let is_digit = |it: char| it.is_ascii_digit();
    field.contains(is_digit) && field.chars().all(|it| is_digit(it) || "+-., ".contains(it))
}
