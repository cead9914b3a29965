//! Python access to stored files, trees and names.
//!
//! Each method that stores data returns the pointer and its [`Stamp`].

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use client::logic::answers::Answer;
use client::logic::jobs::{Compare, Request, Write};
use client::{Client, ClientError, FileWriter, FolderOptions, LiveStamp, Resolved, TreeEdit};
use proto::ids::LogIndex;
use proto::name::{self, Pointer};
use proto::tree::Node;
use pyo3::prelude::*;

use crate::link::{Connection, Link, id};
use crate::records::Listed;

/// A pointer as a Python tuple: the UUID, the length, and whether it is a tree.
pub(crate) type PointerTuple = (String, u64, bool);

/// The number of files of a code tree that are uploaded concurrently.
const IN_FLIGHT: usize = 256;

pub(crate) fn pointer((file, length, is_tree): &PointerTuple) -> PyResult<Pointer> {
    Ok(Pointer { file: id(file)?, length: *length, is_tree: *is_tree })
}

pub(crate) fn plain(pointer: Pointer) -> PointerTuple {
    (pointer.file.to_string(), pointer.length, pointer.is_tree)
}

/// Protects new data from garbage collection until it is released or deleted.
#[pyclass(module = "remuda._native")]
#[derive(Debug)]
pub(crate) struct Stamp(LiveStamp);

#[pymethods]
impl Stamp {
    fn round(&self) -> u64 {
        self.0.round()
    }

    fn release(&mut self) {
        self.0.release();
    }
}

/// The storage of a cluster.
#[pyclass(frozen, module = "remuda._native")]
#[derive(Debug)]
pub(crate) struct Files(Link);

impl Files {
    fn store(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&Client) -> Result<Pointer, ClientError> + Send + 'static,
    ) -> PyResult<(PointerTuple, Stamp)> {
        self.0.run(py, |client| {
            let client = client.protecting();
            let round = client.sweep_round()?;
            let stored = work(&client)?;
            Ok((plain(stored), Stamp(client.live_stamp(round))))
        })
    }
}

#[pymethods]
impl Files {
    #[new]
    fn new(connection: &Connection) -> Files {
        Files(connection.link.clone())
    }

    fn writer(&self) -> Writer {
        Writer { link: self.0.clone(), file: Arc::default() }
    }

    fn put_folder(
        &self,
        py: Python<'_>,
        path: PathBuf,
        with_times: bool,
    ) -> PyResult<(PointerTuple, Stamp)> {
        let mut options = FolderOptions::default();
        options.keeps_times = with_times;
        self.store(py, move |client| {
            Ok(client.put_tree_with(&path, &options, &mut |_| {})?.0.pointer)
        })
    }

    /// Also returns the notes on what it has left out.
    fn put_workdir(
        &self,
        py: Python<'_>,
        path: PathBuf,
        included: Vec<PathBuf>,
    ) -> PyResult<((PointerTuple, Stamp), Vec<String>)> {
        let (sender, notes) = std::sync::mpsc::channel();
        let stored = self.store(py, move |client| {
            let mut options = FolderOptions::default();
            options.set_workdir(&included);
            let (stored, notes) = client.put_tree_with(&path, &options, &mut |_| {})?;
            _ = sender.send(notes);
            Ok(stored.pointer)
        })?;
        let spelled = notes.try_iter().flatten().map(|text| remuda::FrontEnd::Python.spell(&text));
        Ok((stored, spelled.collect()))
    }

    /// Stores local files as a tree, each under the given path. With `must_be_complete`, fails if one
    /// changes meanwhile.
    fn put_files(
        &self,
        py: Python<'_>,
        files: Vec<(OsString, PathBuf)>,
        must_be_complete: bool,
    ) -> PyResult<(PointerTuple, Stamp)> {
        self.store(py, move |client| {
            let mut edits = Vec::new();
            for group in files.chunks(IN_FLIGHT) {
                let mut all = Vec::new();
                for (name, path) in group {
                    let watch = must_be_complete.then(|| client::FileWatch::begin(path));
                    let (file, length, begun) = client.begin_put_file(path)?;
                    let is_executable =
                        path.metadata().is_ok_and(|it| it.permissions().mode() & 0o100 != 0);
                    let mode = if is_executable { 0o755 } else { 0o644 };
                    let pointer = Pointer { is_tree: false, file, length };
                    edits.push((name.clone().into_vec(), TreeEdit::Put { pointer, mode }));
                    all.push(move || {
                        begun.wait()??;
                        watch.map_or(Ok(()), |watch| watch.check(file))
                    });
                }
                for finish in all {
                    finish()?;
                }
            }
            client.edit_tree(None, &edits)
        })
    }

    /// Edits a tree. Each edit is a path with a pointer to put there, `True` to create a folder, or
    /// `False` to remove the entry.
    fn edit(
        &self,
        py: Python<'_>,
        tree: Option<PointerTuple>,
        edits: Vec<(OsString, Bound<'_, PyAny>)>,
    ) -> PyResult<(PointerTuple, Stamp)> {
        let tree = tree.map(|it| pointer(&it)).transpose()?;
        let read = |(path, edit): (OsString, Bound<'_, PyAny>)| {
            let edit = match edit.extract::<bool>() {
                Ok(true) => TreeEdit::MakeFolder,
                Ok(false) => TreeEdit::Remove,
                Err(_) => {
                    let pointer = pointer(&edit.extract()?)?;
                    TreeEdit::Put { pointer, mode: if pointer.is_tree { 0o755 } else { 0o644 } }
                }
            };
            Ok((path.into_vec(), edit))
        };
        let edits: Vec<_> = edits.into_iter().map(read).collect::<PyResult<_>>()?;
        self.store(py, move |client| client.edit_tree(tree, &edits))
    }

    /// Renews the garbage collection stamp of stored data, as if it were stored now.
    #[expect(clippy::needless_pass_by_value, reason = "PyO3 extracts tuples by value")]
    fn keep(&self, py: Python<'_>, stored: PointerTuple) -> PyResult<(PointerTuple, Stamp)> {
        let stored = pointer(&stored)?;
        self.store(py, move |client| client.keep(&stored.into()).map(|()| stored))
    }

    /// Returns the pointer to the file or tree with this UUID.
    fn pointer(&self, py: Python<'_>, uuid: String) -> PyResult<PointerTuple> {
        let file = id(&uuid)?;
        self.0.run(py, move |client| {
            let is_tree = matches!(client.resolve_file(file, b"")?, client::Resolved::Folder(_));
            Ok((uuid, client.file_length(file)?, is_tree))
        })
    }

    fn read(&self, py: Python<'_>, file: &str, start: u64, end: u64) -> PyResult<Vec<u8>> {
        let file = id(file)?;
        self.0.run(py, move |client| client.get_range(file, start..end))
    }

    /// Returns the entry at a path, and its children if it is a folder.
    #[expect(clippy::needless_pass_by_value, reason = "PyO3 extracts tuples by value")]
    fn look(
        &self,
        py: Python<'_>,
        root: PointerTuple,
        path: OsString,
    ) -> PyResult<(Listed, Vec<Listed>)> {
        let root = pointer(&root)?;
        let listed = |name: &[u8], node: &Node, mode: u16| {
            let (kind, length, file) = match node {
                Node::File { file, length } => ("file", *length, file.to_string()),
                Node::Folder(_) | Node::Tree { .. } => ("directory", 0, String::new()),
                Node::Link { .. } => ("link", 0, String::new()),
            };
            Listed { name: OsString::from_vec(name.to_vec()), kind, length, uuid: file, mode }
        };
        let node = match self.0.run(py, move |client| client.resolve(root, &path.into_vec()))? {
            Resolved::File { file, length, .. } => Node::File { file, length: length.unwrap_or(0) },
            Resolved::Folder(folder) => Node::Folder(folder),
            Resolved::Link(target) => Node::Link { target },
        };
        let entries = if let Node::Folder(folder) = &node { folder.entries() } else { &[] };
        Ok((
            listed(b"", &node, 0),
            entries.iter().map(|it| listed(&it.name, &it.node, it.mode)).collect(),
        ))
    }

    /// Returns the target and the version of a name.
    fn name(&self, py: Python<'_>, name: String) -> PyResult<(PointerTuple, u64)> {
        let named = self.0.run(py, move |client| client.name(&name))?;
        Ok((plain(named.pointer), named.version.0))
    }

    fn names(&self, py: Python<'_>) -> PyResult<Vec<(String, PointerTuple)>> {
        self.0.run(py, |client| {
            let mut all = Vec::new();
            let mut after = Some(String::new());
            while let Some(last) = after {
                let page = client.names("", &last, 1_000)?;
                all.extend(page.items.into_iter().map(|it| (it.name, plain(it.pointer))));
                after = page.next;
            }
            Ok(all)
        })
    }

    /// Lets all members read a name.
    fn share_name(&self, py: Python<'_>, name: String) -> PyResult<()> {
        self.0.run(py, move |client| client.share_name(&name))
    }

    /// Sets or removes a name. If `version` is given, does so only if the name still has that
    /// version; 0 means that the name must not exist.
    fn set_name(
        &self,
        py: Python<'_>,
        name: String,
        to: Option<PointerTuple>,
        round: u64,
        version: Option<u64>,
    ) -> PyResult<bool> {
        let value = to.map(|it| pointer(&it)).transpose()?.map(|it| it.encode());
        self.0.run(py, move |client| {
            let key = name::key(&name)?;
            let compare = version.map(|it| Compare { key: key.clone(), version: LogIndex(it) });
            let compares = compare.into_iter().collect();
            let writes = vec![Write { key, value }];
            match client
                .begin(Request::Transaction { compares, writes, stored_round: round })
                .wait()??
            {
                Answer::Transaction { is_applied, .. } => Ok(is_applied),
                _ => Err(ClientError::OtherAnswer),
            }
        })
    }
}

/// A file that is being stored.
#[pyclass(frozen, module = "remuda._native")]
#[derive(Debug)]
pub(crate) struct Writer {
    link: Link,
    file: Arc<Mutex<FileWriter>>,
}

#[pymethods]
impl Writer {
    fn write(&self, py: Python<'_>, data: pyo3::pybacked::PyBackedBytes) -> PyResult<()> {
        let file = self.file.clone();
        self.link.run(py, move |client| {
            file.lock().unwrap_or_else(PoisonError::into_inner).write(client, &data)
        })
    }

    fn finish(&self, py: Python<'_>) -> PyResult<(PointerTuple, Stamp)> {
        let file = std::mem::take(&mut *self.file.lock().unwrap_or_else(PoisonError::into_inner));
        let (stored, stamp) = self.link.run(py, |client| file.finish_protected(client))?;
        Ok((plain(stored), Stamp(stamp)))
    }
}

/// Returns true for a file or folder that uploads leave out.
#[pyfunction]
pub(crate) fn holds_keys(path: PathBuf) -> bool {
    node::keys::holds_keys(&path.canonicalize().unwrap_or(path))
}
