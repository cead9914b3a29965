//! Names, the entries of folders, and the sizes of outputs.

use std::collections::BTreeMap;
use std::ffi::OsStr;

use client::{Resolved, output_length, output_path};
use proto::segment::{Output, OutputContent};
use proto::status::OutputKind;
use proto::tree::{self, Node};
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::blocking::{Cluster, Job};
use crate::error::Result;
use crate::view::words::{EntryKind, NameKind};

/// The number of names that one request fetches.
const PAGE: u32 = 1_000;

/// A name and its target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Name {
    /// The name, without `name:`.
    pub name: String,
    /// The kind of its target; `tree` is a folder.
    pub kind: NameKind,
    /// The file or folder that the name points to.
    pub file: Uuid,
    /// The size of the file; for a folder, the size of its encoded listing.
    pub bytes: u64,
    /// The person who has set it first; empty in an open cluster.
    pub owner: String,
    /// True if all members may read it.
    pub shared: bool,
}

/// An entry of a stored folder, or an output of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Entry {
    /// Its name; for a task's output, its path. Bytes that are not UTF-8 become U+FFFD.
    pub name: String,
    /// The kind of the entry.
    pub kind: EntryKind,
    /// The permission bits.
    pub mode: Option<u16>,
    /// The stored file, if the entry is stored as a separate file.
    pub file: Option<Uuid>,
    /// The size of a file.
    pub bytes: Option<u64>,
    /// The target of a link.
    pub target: Option<String>,
    /// True if a task wrote more than was kept.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_cut: bool,
}

/// The amount of one task's outputs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct OutputSize {
    /// The position of the task.
    pub task: u64,
    /// The number of its output files, including standard output and standard error.
    pub outputs: usize,
    /// The total size of these files.
    pub bytes: u64,
}

impl Entry {
    fn new(name: &[u8], kind: EntryKind) -> Entry {
        Entry {
            name: lossy(name),
            kind,
            mode: None,
            file: None,
            bytes: None,
            target: None,
            is_cut: false,
        }
    }

    pub(crate) fn of_task(task: u64) -> Entry {
        Entry::new(task.to_string().as_bytes(), EntryKind::Folder)
    }

    pub(crate) fn of_attempt(task: u64, label: &str) -> Entry {
        Entry::new(format!("{task}@{label}").as_bytes(), EntryKind::Folder)
    }

    pub(crate) fn of_running(file: &proto::messages::running::RunningFile) -> Entry {
        let of = |kind| Entry::new(&file.path, kind);
        match &file.target {
            Some(target) => Entry { target: Some(lossy(target)), ..of(EntryKind::Link) },
            None => {
                Entry { mode: Some(file.mode), bytes: Some(file.size_bytes), ..of(EntryKind::File) }
            }
        }
    }

    pub(crate) fn of_resolved(name: &OsStr, found: &Resolved) -> Vec<Entry> {
        let of = |kind| Entry::new(name.as_encoded_bytes(), kind);
        match found {
            Resolved::Folder(folder) => folder.entries().iter().map(Entry::of_tree).collect(),
            Resolved::File { file, length, mode } => {
                vec![Entry {
                    mode: *mode,
                    file: Some(file.to_uuid()),
                    bytes: *length,
                    ..of(EntryKind::File)
                }]
            }
            Resolved::Link(target) => {
                vec![Entry { target: Some(lossy(target)), ..of(EntryKind::Link) }]
            }
        }
    }

    fn of_tree(entry: &tree::Entry) -> Entry {
        let of = |kind| Entry { mode: Some(entry.mode), ..Entry::new(&entry.name, kind) };
        match &entry.node {
            Node::File { file, length } => {
                Entry { file: Some(file.to_uuid()), bytes: Some(*length), ..of(EntryKind::File) }
            }
            Node::Folder(_) => of(EntryKind::Folder),
            Node::Tree { tree, .. } => {
                Entry { file: Some(tree.to_uuid()), ..of(EntryKind::Folder) }
            }
            Node::Link { target } => Entry { target: Some(lossy(target)), ..of(EntryKind::Link) },
        }
    }

    pub(crate) fn of_output(output: &Output) -> Entry {
        let (file, packed) = match &output.content {
            OutputContent::File { file, .. } => (Some(file.to_uuid()), None),
            OutputContent::Packed(bytes) => (None, Some(&bytes[..])),
        };
        let of =
            |kind| Entry { file, is_cut: output.is_cut, ..Entry::new(output_path(output), kind) };
        let mode = Some(output.mode);
        let bytes = Some(output_length(output));
        match output.kind {
            OutputKind::Stdout => Entry { bytes, ..of(EntryKind::Stdout) },
            OutputKind::Stderr => Entry { bytes, ..of(EntryKind::Stderr) },
            OutputKind::File => Entry { mode, bytes, ..of(EntryKind::File) },
            OutputKind::Folder => Entry { mode, ..of(EntryKind::Folder) },
            OutputKind::Link => Entry { target: packed.map(lossy), ..of(EntryKind::Link) },
        }
    }
}

/// # Names
impl Cluster {
    /// Lists the names that begin with `prefix`, in order.
    pub fn names(&self, prefix: &str) -> Result<Vec<Name>> {
        let mut names = Vec::new();
        let mut next = Some(String::new());
        while let Some(after) = next {
            let page = self.names_after(prefix, &after, PAGE)?;
            names.extend(page.0);
            next = page.1;
        }
        Ok(names)
    }

    /// Lists up to `limit` of those names that sort after `after`. Returns them with the `after` of
    /// the next page.
    pub fn names_after(
        &self,
        prefix: &str,
        after: &str,
        limit: u32,
    ) -> Result<(Vec<Name>, Option<String>)> {
        let page = self.client().names(prefix, after, limit)?;
        let names = page.items.into_iter().map(|it| Name {
            name: it.name,
            kind: if it.pointer.is_tree { NameKind::Folder } else { NameKind::File },
            file: it.pointer.file.to_uuid(),
            bytes: it.pointer.length,
            owner: it.owner,
            shared: it.is_shared,
        });
        Ok((names.collect(), page.next))
    }
}

/// # Sizes of outputs
impl Job {
    /// Returns the number and size of the outputs of each task that has any.
    pub fn output_sizes(&self) -> Result<Vec<OutputSize>> {
        // Tasks arrive in the order in which they were recorded.
        let mut sizes = BTreeMap::new();
        let mut written = self.client().outputs_in(&self.whole()?, client::WholeJob::ALL);
        while let Some(it) = written.next_task()? {
            let task = it.task_index;
            let bytes = it.outputs.iter().map(output_length).sum();
            sizes.insert(task, OutputSize { task, outputs: it.outputs.len(), bytes });
        }
        Ok(sizes.into_values().collect())
    }
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
