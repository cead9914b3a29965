//! `remuda ls` and `remuda rm`: list names, stored folders and outputs, and remove names.

use client::Code;
use remuda::Source;
use remuda::blocking::Job;
use remuda::view::{Entry, Name, NameKind};
use terminal::connect::{cluster, job_to_read};
use terminal::failure::Failure;
use terminal::output::human::Table;
use terminal::output::{self, json};

use super::transfer::job_of;
use crate::flags::{Ls, Rm};

/// Runs `remuda ls`.
pub(crate) fn list(flags: &Ls) -> Result<(), Failure> {
    let text = &flags.source;
    let as_json = flags.listing.json;
    // No name has a slash, so a URL would give an empty list.
    if !Source::has_prefix(text) && !node::text::is_url(text.as_encoded_bytes()) {
        let prefix =
            text.to_str().ok_or_else(|| Failure::usage(format!("no name begins with {text:?}")))?;
        let names = cluster(&flags.listing.cluster_args)?.names(prefix)?;
        return if as_json { json::print(&names) } else { output::print(&names_table(names)) };
    }
    let source = Source::parse(text)?;
    let cluster = cluster(&flags.listing.cluster_args)?;
    if let Some(job) = job_of(&source).filter(|job| source.to_string() == format!("job:{job}")) {
        return list_tasks(&job_to_read(&cluster, &job)?, as_json);
    }
    job_of(&source).map(|job| job_to_read(&cluster, &job)).transpose()?;
    let entries = cluster.list(&source)?;
    if as_json { json::print(&entries) } else { output::print(&entries_table(entries)) }
}

fn names_table(names: Vec<Name>) -> String {
    let has_shared = names.iter().any(|it| it.shared);
    let header = ["name", "kind", "bytes", "source", "shared by"];
    let column_count = if has_shared { header.len() } else { header.len() - 1 };
    let mut table = Table::new(&header[..column_count]);
    for it in names {
        // The size of a tree file is unrelated to the size of the folder's content.
        let bytes = if it.kind == NameKind::Folder { String::new() } else { it.bytes.to_string() };
        let sharer = if it.shared { it.owner } else { String::new() };
        let row = [it.name, it.kind.to_string(), bytes, format!("file:{}", it.file), sharer];
        table.row(row[..column_count].to_vec());
    }
    table.render()
}

fn entries_table(entries: Vec<Entry>) -> String {
    // A control character in a name could change the terminal.
    let plain = |text: &str| text.replace(char::is_control, "?");
    let mut table = Table::new(&["name", "kind", "mode", "bytes", "source"]);
    for it in entries {
        let mode = it.mode.map(|mode| format!("{mode:04o}")).unwrap_or_default();
        let cut = if it.is_cut { " (cut)" } else { "" };
        let bytes = it.bytes.map(|bytes| format!("{bytes}{cut}")).unwrap_or_default();
        let source = match (it.file, it.target) {
            (Some(file), _) => format!("file:{file}"),
            (None, Some(target)) => format!("-> {}", plain(&target)),
            (None, None) => String::new(),
        };
        table.row(vec![plain(&it.name), it.kind.to_string(), mode, bytes, source]);
    }
    table.render()
}

fn list_tasks(job: &Job, as_json: bool) -> Result<(), Failure> {
    let status = job.status()?;
    let sizes = job.output_sizes()?;
    if as_json {
        json::print(&sizes)?;
    } else {
        let mut table = Table::new(&["task", "outputs", "bytes"]);
        for it in sizes {
            table.row(vec![it.task.to_string(), it.outputs.to_string(), it.bytes.to_string()]);
        }
        output::print(&table.render())?;
    }
    output::notes(Code::Incomplete, status.unfinished_note());
    Ok(())
}

/// Runs `remuda rm`.
pub(crate) fn remove(flags: &Rm) -> Result<(), Failure> {
    // Also accept the source form with the `name:` prefix.
    let name = flags.name.strip_prefix("name:").unwrap_or(&flags.name);
    Ok(cluster(&flags.cluster_args)?.remove_name(name)?)
}
