//! Stores a small folder from a script, and shows its blocks to the checkers.

use client::logic::files::FilePlanner;
use proto::ids::{BlockId, FileId};
use proto::tree::{Entry, Folder, Node};

use super::events::{Observation, Request};
use super::script::{Steps, Stop};

/// Stores files whose contents are their names, unless they are skipped. Returns their tree and its length.
pub(super) fn store_folder(
    steps: &mut Steps<'_>,
    names: &[String],
    is_skipped: impl Fn(&str) -> bool,
    requests: &mut Vec<Request>,
) -> Result<(FileId, u64), Stop> {
    let mut entries = Vec::new();
    let mut blocks = Vec::new();
    for name in names {
        let file = match is_skipped(name) {
            true => FilePlanner::plan(name.as_bytes()).expect("the file is short").file,
            false => steps.put(name.as_bytes())?,
        };
        blocks.push(BlockId(file.0));
        let node = Node::File { file, length: name.len() as u64 };
        entries.push(Entry { name: name.clone().into(), mode: 0o644, modified: None, node });
    }
    let tree = Folder::new(entries).and_then(|it| it.encode()).expect("a folder").root;
    blocks.push(BlockId(steps.put(&tree.bytes)?.0));
    requests.push(Request::Note(Observation::Folder { tree: tree.file, blocks }));
    Ok((tree.file, tree.bytes.len() as u64))
}
