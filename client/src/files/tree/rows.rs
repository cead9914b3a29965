//! Stores the files that rows name as one tree. See `row_inputs` of the options for its form.

use std::collections::{BTreeMap, btree_map};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use proto::name::Pointer;
use proto::tree::{Entry, Folder, Node};

use super::TreeProgress;
use super::put::TreeUpload;
use super::walk::{FolderOptions, Links, Visitor, walk};
use crate::connection::blocking::Client;
use crate::error::ClientError;

/// The file or folder that a row names.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum RowFile {
    /// One of this machine.
    Local(PathBuf),
    /// One that is stored, with the name that its task sees.
    Stored(Entry),
}

impl Client {
    /// Stores the file of each `{index}`, and returns the tree with notes for the user.
    pub fn put_row_files(
        &self,
        rows: impl Iterator<Item = (u64, Option<RowFile>)>,
        keeps_links: bool,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<(Pointer, Vec<String>), ClientError> {
        let links = if keeps_links { Links::Keep } else { Links::FollowOutside };
        let options = FolderOptions { links, ..FolderOptions::default() };
        let mut storing = TreeUpload::new(self, progress);
        let mut notes = Vec::new();
        // Many rows may name one reference.
        let mut known = BTreeMap::new();
        let mut folders = Vec::new();
        for (index, file) in rows {
            let entry = match file {
                Some(RowFile::Local(path)) => Some(match known.entry(path) {
                    btree_map::Entry::Occupied(known) => Entry::clone(known.get()),
                    btree_map::Entry::Vacant(new) => {
                        let entry = local_entry(new.key(), options, &mut storing, &mut notes)?;
                        new.insert(entry).clone()
                    }
                }),
                Some(RowFile::Stored(entry)) => Some(entry),
                None => None,
            };
            let node = Node::Folder(Folder::new(Vec::from_iter(entry))?);
            let name = index.to_string().into_bytes();
            folders.push(Entry { name, mode: 0o755, modified: None, node });
        }
        Ok((storing.finish(Path::new("the rows' files"), &Folder::new(folders)?)?.pointer, notes))
    }
}

fn local_entry(
    path: &Path,
    options: FolderOptions,
    storing: &mut TreeUpload<'_>,
    notes: &mut Vec<String>,
) -> Result<Entry, ClientError> {
    let failed = |error| ClientError::file("look at", path, error);
    let metadata = path.metadata().map_err(failed)?;
    let node = if metadata.is_dir() {
        let (folder, remarks) = walk(path, options, storing)?;
        notes.extend(remarks);
        storing.folder(path, folder)?
    } else {
        let (file, length) = storing.file(path, metadata.len())?;
        Node::File { file, length }
    };
    // `..` has a name only once it is resolved.
    let named = if path.file_name().is_some() {
        path.into()
    } else {
        path.canonicalize().map_err(failed)?
    };
    let name = named.file_name().map_or(&b"root"[..], OsStrExt::as_bytes).to_vec();
    let mode = if metadata.mode() & 0o111 == 0 { 0o644 } else { 0o755 };
    Ok(Entry { name, mode, modified: None, node })
}
