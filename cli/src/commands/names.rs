//! `remuda ls` and `remuda rm`: list names and stored folders, and remove names.

use std::ffi::OsStr;

use client::Resolved;
use serde::Serialize;

use super::connect::{OrFail, connect};
use super::entries::{self, EntryJson};
use super::outputs;
use super::source::{Source, Stored};
use crate::failure::Failure;
use crate::flags::{Ls, OutputArgs, Rm};
use crate::output::human::Table;
use crate::output::{self, json};

/// The number of names fetched per request.
const PAGE: u32 = 1_000;

/// The JSON form of a name.
#[derive(Debug, Serialize)]
struct NameJson {
    name: String,
    kind: &'static str,
    file: String,
    bytes: u64,
}

/// Runs `remuda ls`.
pub(crate) fn list(flags: &Ls) -> Result<(), Failure> {
    if !Source::is_meant(&flags.source) {
        return list_names(&flags.source, &flags.listing);
    }
    match Source::parse(&flags.source)? {
        Source::Stored(stored) => list_folder(&stored, &flags.listing),
        Source::Written(written) => {
            outputs::list(&connect(&flags.listing.cluster_args)?, &written, flags.listing.json)
        }
    }
}

fn list_names(prefix: &OsStr, flags: &OutputArgs) -> Result<(), Failure> {
    let prefix =
        prefix.to_str().ok_or_else(|| Failure::usage(format!("no name begins with {prefix:?}")))?;
    let client = connect(&flags.cluster_args)?;
    let mut shown = Vec::new();
    let mut after = String::new();
    loop {
        let page = client.names(prefix, &after, PAGE).or_fail()?;
        shown.extend(page.items.into_iter().map(|it| NameJson {
            name: it.name,
            kind: if it.pointer.is_tree { "tree" } else { "file" },
            file: it.pointer.file.to_string(),
            bytes: it.pointer.length,
        }));
        match page.next {
            Some(next) => after = next,
            None => break,
        }
    }
    if flags.json {
        return json::print(&shown);
    }
    let mut table = Table::new(&["name", "kind", "bytes", "source"]);
    for it in shown {
        // The size of a tree file is unrelated to the size of the folder's content.
        let bytes = if it.kind == "tree" { String::new() } else { it.bytes.to_string() };
        table.row(vec![it.name, it.kind.to_owned(), bytes, format!("file:{}", it.file)]);
    }
    output::print(&table.render())
}

fn list_folder(source: &Stored, flags: &OutputArgs) -> Result<(), Failure> {
    let client = connect(&flags.cluster_args)?;
    let name = source.file_name().to_string_lossy().into_owned();
    let alone = |kind| EntryJson { name, kind, ..EntryJson::default() };
    let shown = match source.resolve(&client)? {
        Resolved::Folder(folder) => folder.entries().iter().map(EntryJson::of_tree).collect(),
        Resolved::File { file, length, mode } => {
            let file = Some(file.to_string());
            vec![EntryJson { mode, file, bytes: length, ..alone("file") }]
        }
        Resolved::Link(target) => {
            let target = Some(String::from_utf8_lossy(&target).into_owned());
            vec![EntryJson { target, ..alone("link") }]
        }
    };
    entries::print(shown, flags.json)
}

/// Runs `remuda rm`.
pub(crate) fn remove(flags: &Rm) -> Result<(), Failure> {
    // Also accept the source form with the `name:` prefix.
    let name = flags.name.strip_prefix("name:").unwrap_or(&flags.name);
    connect(&flags.cluster_args)?.remove_name(name).or_fail()
}
