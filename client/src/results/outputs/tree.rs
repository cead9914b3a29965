//! Converts between a list of outputs and a stored tree.

use std::collections::BTreeMap;

use proto::description::left_name;
use proto::ids::FileId;
use proto::name::Pointer;
use proto::segment::{Output, OutputContent, TREE_OUTPUT};
use proto::status::OutputKind;
use proto::tree::{Entry, Folder, ModificationTime, Node};

use super::left_files::TaskFiles;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::modes::Modes;
use crate::files::tree::{Window, deeper};
use crate::logic::transfer::PutReport;
use crate::results::output_paths::output_path;

/// The maximum number of outputs that one tree expands to. A tree can refer to the same subtree
/// many times.
const OUTPUTS: usize = 4_000_000;

/// The modes and the time that the entries of a folder get.
type Look = (Modes, Option<ModificationTime>);

/// Gives the node of a file with this content.
type FileNode<'a> = &'a mut dyn FnMut(&OutputContent) -> Result<Node, ClientError>;

/// Builds the folder of one task's outputs.
pub(super) fn folder_of(
    outputs: &[Output],
    look: Look,
    file: FileNode<'_>,
) -> Result<Folder, ClientError> {
    nested(outputs.iter().map(|it| (output_path(it), it)).collect(), 1, look, file)
}

fn nested(
    outputs: Vec<(&[u8], &Output)>,
    depth: usize,
    look @ (modes, modified): Look,
    file: FileNode<'_>,
) -> Result<Folder, ClientError> {
    let mut entries = Vec::with_capacity(outputs.len());
    let mut folders: BTreeMap<&[u8], (u16, Vec<_>)> = BTreeMap::new();
    for (path, output) in outputs {
        if let Some(at) = path.iter().position(|it| *it == b'/') {
            let (_, inner) = folders.entry(&path[..at]).or_insert((0o755, Vec::new()));
            inner.push((&path[at + 1..], output));
            continue;
        }
        let (mode, node) = match (output.kind, &output.content) {
            (OutputKind::Folder, _) => {
                folders.entry(path).or_default().0 = output.mode & 0o777;
                continue;
            }
            (OutputKind::Link, OutputContent::Packed(target)) => {
                (0o777, Node::Link { target: target.clone() })
            }
            (OutputKind::Stdout | OutputKind::Stderr, content) => (modes.of(0o644), file(content)?),
            (_, content) => (modes.of(output.mode & 0o777), file(content)?),
        };
        entries.push(Entry { name: path.to_vec(), mode, modified, node });
    }
    for (name, (mode, inner)) in folders {
        let node = Node::Folder(nested(inner, deeper(depth)?, look, file)?);
        entries.push(Entry { name: name.to_vec(), mode: modes.of(mode), modified, node });
    }
    Ok(Folder::new(entries)?)
}

/// A builder of folders from outputs. It stores their packed contents as files.
pub(crate) struct TreeWriter<'a> {
    client: &'a Client,
    window: Window<PutReport, ()>,
}

impl<'a> TreeWriter<'a> {
    pub(crate) fn new(client: &'a Client) -> TreeWriter<'a> {
        TreeWriter { client, window: Window::new() }
    }

    /// Builds the folder of one task's outputs.
    pub(crate) fn folder(&mut self, outputs: &[Output]) -> Result<Folder, ClientError> {
        folder_of(outputs, (Modes::Exact, None), &mut |content| self.file(content))
    }

    /// Stores the root folder after all of its content is durable.
    pub(crate) fn finish(mut self, folder: &Folder) -> Result<Pointer, ClientError> {
        self.wait(true)?;
        self.client.put_folder(folder)
    }

    fn file(&mut self, content: &OutputContent) -> Result<Node, ClientError> {
        match content {
            &OutputContent::File { file, length } => Ok(Node::File { file, length }),
            OutputContent::Packed(bytes) => {
                let (length, (file, begun)) =
                    (bytes.len() as u64, self.client.begin_put_bytes(bytes.as_slice())?);
                self.window.push((), begun, length);
                self.wait(false)?;
                Ok(Node::File { file, length })
            }
        }
    }

    fn wait(&mut self, all: bool) -> Result<(), ClientError> {
        while let Some(((), begun)) = self.window.pop(all) {
            begun.wait()??;
        }
        Ok(())
    }
}

impl Client {
    /// Stores the outputs of one task as a tree.
    pub fn put_outputs(&self, outputs: &[Output]) -> Result<Pointer, ClientError> {
        let mut writer = TreeWriter::new(self);
        let folder = writer.folder(outputs)?;
        writer.finish(&folder)
    }

    /// Turns a task's stored outputs into those that people see.
    pub fn expand(&self, outputs: &mut Vec<Output>) -> Result<(), ClientError> {
        let is_plain = |it: &Output| it.name != TREE_OUTPUT && left_name(&it.name).is_none();
        if !outputs.iter().all(is_plain) {
            *outputs = self.task_files(outputs.clone())?.into_all();
        }
        Ok(())
    }

    /// Reads a task's stored outputs, also those in [`TREE_OUTPUT`].
    pub fn task_files(&self, mut stored: Vec<Output>) -> Result<TaskFiles, ClientError> {
        if let Some(position) = stored.iter().position(|it| it.name == TREE_OUTPUT)
            && let OutputContent::File { file, .. } = stored.remove(position).content
        {
            self.add_tree(file, b"", 1, &mut stored)?;
        }
        Ok(TaskFiles::of(stored))
    }

    fn add_tree(
        &self,
        tree: FileId,
        prefix: &[u8],
        depth: usize,
        outputs: &mut Vec<Output>,
    ) -> Result<(), ClientError> {
        self.add_folder(&self.read_tree(tree)?, prefix, depth, outputs)
    }

    fn add_folder(
        &self,
        folder: &Folder,
        prefix: &[u8],
        depth: usize,
        outputs: &mut Vec<Output>,
    ) -> Result<(), ClientError> {
        for entry in folder.entries() {
            if outputs.len() > OUTPUTS {
                return Err(ClientError::TooLarge {
                    length: outputs.len() as u64,
                    limit: OUTPUTS as u64,
                });
            }
            let name = [prefix, &entry.name].concat();
            let inside = || [&name[..], b"/"].concat();
            let (kind, content) = match &entry.node {
                &Node::File { file, length } => {
                    (OutputKind::File, OutputContent::File { file, length })
                }
                Node::Link { target } => (OutputKind::Link, OutputContent::Packed(target.clone())),
                Node::Folder(inner) if inner.entries().is_empty() => {
                    (OutputKind::Folder, OutputContent::Packed(Vec::new()))
                }
                Node::Folder(inner) => {
                    self.add_folder(inner, &inside(), deeper(depth)?, outputs)?;
                    continue;
                }
                Node::Tree { tree, .. } => {
                    self.add_tree(*tree, &inside(), deeper(depth)?, outputs)?;
                    continue;
                }
            };
            outputs.push(Output { kind, name, mode: entry.mode, is_cut: false, content });
        }
        Ok(())
    }
}
