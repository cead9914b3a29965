//! Stores the files that rows name as one tree. See `row_inputs` of the options for its form.

use std::collections::{BTreeMap, btree_map};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use proto::flow::StoredFile;
use proto::name::Pointer;
use proto::sentence::Sentence;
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
    /// The same, but a folder is stored like a working folder that includes these paths.
    OfProject { path: PathBuf, included: Vec<PathBuf> },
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
    ) -> Result<(Pointer, Vec<Sentence>), ClientError> {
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
                        let entry = local_entry(new.key(), &options, &mut storing, &mut notes)?;
                        new.insert(entry).clone()
                    }
                }),
                Some(other) => Some(entry_of(other, &options, &mut storing, &mut notes)?),
                None => None,
            };
            let node = Node::Folder(Folder::new(Vec::from_iter(entry))?);
            let name = index.to_string().into_bytes();
            folders.push(Entry { name, mode: 0o755, modified: None, node });
        }
        Ok((storing.finish(Path::new("the rows' files"), &Folder::new(folders)?)?.pointer, notes))
    }

    /// Stores files and folders, and returns them in the same order, with notes for the user.
    pub fn put_each(
        &self,
        files: Vec<RowFile>,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<(Vec<StoredFile>, Vec<Sentence>), ClientError> {
        let options = FolderOptions { links: Links::FollowOutside, ..FolderOptions::default() };
        let mut storing = TreeUpload::new(self, progress);
        let mut notes = Vec::new();
        let mut stored = Vec::new();
        for file in files {
            let Entry { name, mode, node, .. } =
                entry_of(file, &options, &mut storing, &mut notes)?;
            let Pointer { is_tree, file, length } = match node {
                Node::File { file, length } => Pointer { is_tree: false, file, length },
                Node::Tree { tree, length } => Pointer { is_tree: true, file: tree, length },
                Node::Folder(folder) => self.put_folder(&folder)?,
                Node::Link { target } => {
                    return Err(ClientError::IsLink {
                        target: String::from_utf8_lossy(&target).into(),
                    });
                }
            };
            stored.push(StoredFile { name, mode, file, length, is_tree, times: None });
        }
        storing.finish(Path::new("the inputs"), &Folder::new(Vec::new())?)?;
        Ok((stored, notes))
    }
}

fn entry_of(
    file: RowFile,
    options: &FolderOptions,
    storing: &mut TreeUpload<'_>,
    notes: &mut Vec<Sentence>,
) -> Result<Entry, ClientError> {
    match file {
        RowFile::Local(path) => local_entry(&path, options, storing, notes),
        RowFile::OfProject { path, included } => {
            let mut options = options.clone();
            options.set_workdir(&included);
            options.leaves_out_litter = true;
            local_entry(&path, &options, storing, notes)
        }
        RowFile::Stored(entry) => Ok(entry),
    }
}

fn local_entry(
    path: &Path,
    options: &FolderOptions,
    storing: &mut TreeUpload<'_>,
    notes: &mut Vec<Sentence>,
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
