//! The table of a job's results, with one line for each task.

use std::io::Write;

use base64::Engine;
use client::{ClientError, output_length};
use proto::segment::{AccountingEntry, REUSED_ATTEMPT};
use proto::status::OutputKind;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::outcomes::Outcomes;
use crate::blocking::Job;
use crate::error::{Error, Result};
use crate::view::words::TaskState;

/// The longest standard output that a cell holds.
const RESULT_BYTES: u64 = 16 << 20;

/// The columns after those of the row.
const OWN: [&str; 8] = [
    "task",
    "state",
    "exit_code",
    "reused",
    "seconds",
    "cpu_seconds",
    "peak_memory_bytes",
    "result",
];

/// The form of a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum TableFormat {
    /// CSV with a header. A text that a spreadsheet would take for a formula gets a `'` in front.
    #[default]
    Csv,
    /// One JSON object a line, with exact values.
    Jsonl,
}

enum Cell<'a> {
    Text(&'a [u8]),
    Other(Value),
}

/// # Tables
impl Job {
    /// Writes a table with each task's row, state, time, memory and standard output, in the order of the
    /// tasks. Returns remarks for people.
    pub fn write_table(&self, format: TableFormat, to: impl Write) -> Result<Vec<String>> {
        let client = self.client();
        let whole = self.whole()?;
        let mut rows = self.rows()?;
        // The outcomes come first: none is recorded before its outputs.
        let ranges = Outcomes::of_whole(client, &whole, 0..whole.task_count())
            .collect::<Result<Vec<_>>>()?;
        let mut entries = client.accounting_in(&whole)?.peekable();
        let mut logs = client.logs_in(&whole).peekable();
        let columns = with_own(rows.columns()?);
        let mut to = std::io::BufWriter::with_capacity(64 << 10, to);
        let mut incomplete = Vec::new();
        let failed = |error| Error::cannot("write the table".to_owned(), &error);
        if format == TableFormat::Csv {
            let head = Vec::from_iter(columns.iter().map(|it| Cell::Text(it.as_bytes())));
            to.write_all(line(format, &columns, &head).as_bytes()).map_err(failed)?;
        }
        for (range, task) in
            ranges.iter().flat_map(|range| range.tasks.clone().map(move |task| (range, task)))
        {
            let state = TaskState::of(range.state);
            let has_ended = matches!(state, TaskState::Done | TaskState::Failed);
            let entry = take(&mut entries, task, |it| it.task_index)?;
            let entry = if has_ended { entry } else { None };
            let outputs =
                take(&mut logs, task, |it| it.task_index)?.map(|it| it.outputs).unwrap_or_default();
            let printed = match outputs.iter().find(|it| it.kind == OutputKind::Stdout) {
                _ if !has_ended => None,
                Some(it) if it.is_cut || output_length(it) > RESULT_BYTES => {
                    incomplete.push(task.to_string());
                    None
                }
                stdout => {
                    Some(stdout.map(|it| client.read_output(it)).transpose()?.unwrap_or_default())
                }
            };
            let fields = rows.fields(task)?;
            let mut cells = Vec::from_iter(fields.iter().map(|it| Cell::Text(it)));
            cells.resize_with(columns.len() - OWN.len(), || Cell::Text(b""));
            let is_reused = entry.is_some_and(|it| it.attempt == REUSED_ATTEMPT);
            let own = [
                json!(task),
                json!(state),
                json!(has_ended.then_some(range.exit_code)),
                json!(is_reused),
            ];
            cells.extend(own.into_iter().chain(figures(entry)).map(Cell::Other));
            cells.push(match printed.as_deref() {
                None => Cell::Other(Value::Null),
                Some(text) if format == TableFormat::Csv => Cell::Text(without_line_end(text)),
                Some(text) => Cell::Text(text),
            });
            to.write_all(line(format, &columns, &cells).as_bytes()).map_err(failed)?;
        }
        to.flush().map_err(failed)?;
        let status = crate::view::JobStatus::of_whole(&whole);
        let count = incomplete.len();
        let incomplete = (count > 0).then(|| {
            let tasks = node::text::first_few(incomplete);
            format!("{count} tasks have no result here, because they printed more than 16 MiB or were cut: {tasks}; fetch them with `remuda get`")
        });
        Ok([status.unfinished_note(), incomplete, self.part_note()?]
            .into_iter()
            .flatten()
            .collect())
    }
}

/// Takes the item of a task from an ascending list.
fn take<T>(
    items: &mut std::iter::Peekable<impl Iterator<Item = Result<T, ClientError>>>,
    task: u64,
    task_of: fn(&T) -> u64,
) -> Result<Option<T>, ClientError> {
    items.next_if(|it| it.as_ref().map_or(true, |it| task_of(it) == task)).transpose()
}

/// Returns the time, the CPU time and the memory. A reused task has those of its first run.
fn figures(entry: Option<AccountingEntry>) -> [Value; 3] {
    let Some(it) = entry.filter(|it| it.start_unix_us > 0) else {
        return [const { Value::Null }; 3];
    };
    [
        json!(it.wall_us as f64 / 1e6),
        json!(it.cpu_us as f64 / 1e6),
        Value::from(it.peak_memory_bytes),
    ]
}

fn without_line_end(text: &[u8]) -> &[u8] {
    text.strip_suffix(b"\r\n").or(text.strip_suffix(b"\n")).unwrap_or(text)
}

/// Returns distinct names for all columns. Those of the row keep theirs.
fn with_own(of_row: Vec<String>) -> Vec<String> {
    let mut all = Vec::new();
    for mut name in of_row {
        while all.contains(&name) {
            name.push('_');
        }
        all.push(name);
    }
    for mut name in OWN.map(String::from) {
        while all.contains(&name) {
            name.insert_str(0, "remuda_");
        }
        all.push(name);
    }
    all
}

fn line(format: TableFormat, columns: &[String], cells: &[Cell<'_>]) -> String {
    let shown = cells.iter().zip(columns).map(|(cell, name)| match (format, cell) {
        (TableFormat::Csv, Cell::Text(text)) => csv_text(&String::from_utf8_lossy(text)),
        (TableFormat::Csv, Cell::Other(Value::Null)) => String::new(),
        (TableFormat::Csv, Cell::Other(Value::String(word))) => word.clone(),
        (TableFormat::Csv, Cell::Other(value)) => value.to_string(),
        (TableFormat::Jsonl, Cell::Other(value)) => format!("{}:{value}", json!(name)),
        (TableFormat::Jsonl, Cell::Text(bytes)) => match str::from_utf8(bytes) {
            Ok(text) => format!("{}:{}", json!(name), json!(text)),
            Err(_) => {
                let exact = base64::engine::general_purpose::STANDARD.encode(bytes);
                format!("{}:null,{}:\"{exact}\"", json!(name), json!(format!("{name}_base64")))
            }
        },
    });
    let shown = Vec::from_iter(shown).join(",");
    if format == TableFormat::Csv { shown + "\n" } else { format!("{{{shown}}}\n") }
}

/// Quotes a cell where needed, and keeps a spreadsheet from taking it for a formula.
#[must_use]
pub fn csv_text(text: &str) -> String {
    let is_formula =
        text.trim_start().starts_with(['=', '+', '-', '@']) && text.trim().parse::<f64>().is_err();
    // Readers of CSV stop at a NUL byte.
    let text = format!("{}{}", if is_formula { "'" } else { "" }, text.replace('\0', "\u{fffd}"));
    if text.contains([',', ';', '"', '\t', '\n', '\r']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_escapes_formulas_but_no_numbers_and_json_is_exact() {
        let columns = with_own(["a", "a", "task", "b", "c"].map(String::from).to_vec());
        assert_eq!(columns[..6], ["a", "a_", "task", "b", "c", "remuda_task"]);
        let cells = [&b"=1+1"[..], b"-1.5e3", b" @x", b"a,\"b\"\n", b"\xff"].map(Cell::Text);
        assert_eq!(
            line(TableFormat::Csv, &columns, &cells),
            "'=1+1,-1.5e3,' @x,\"a,\"\"b\"\"\n\",\u{fffd}\n"
        );
        let wanted = json!({"a": "=1+1", "a_": "-1.5e3", "task": " @x", "b": "a,\"b\"\n", "c": null, "c_base64": "/w=="});
        assert_eq!(line(TableFormat::Jsonl, &columns, &cells).parse::<Value>().unwrap(), wanted);
    }
}
