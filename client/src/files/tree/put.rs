//! Uploads a local folder as a tree.
//!
//! Files are stored during the walk, and tree files after them. Memory holds a bounded number of
//! files, plus the listings of the folders on the current path that are not tree files yet. See
//! `walk.rs` for links.

use std::path::{Path, PathBuf};

use proto::ids::FileId;
use proto::limits::INLINE_FOLDER_BYTES;
use proto::name::Pointer;
use proto::sentence::Sentence;
use proto::tree::{EncodedTree, Folder, MAGIC, Node, TreeFile};

use super::walk::{FolderOptions, Links, Visitor, walk};
use super::{SMALL_BYTES, Times, TreeProgress, Window};
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::file_watch::FileWatch;
use crate::files::local::Stored;
use crate::logic::transfer::PutReport;

/// The number of entries from which a flat folder is encoded to check its size.
const MANY_ENTRIES: usize = 2_048;

impl Client {
    /// Stores a local folder as a tree. Returns when all replicas are durable. The folder must not
    /// change meanwhile.
    ///
    /// # Errors
    /// [`ClientError`], with the path that could not be stored. Sockets, devices and pipes are
    /// errors, because a tree cannot hold them.
    pub fn put_tree(
        &self,
        path: &Path,
        times: Times,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<Stored, ClientError> {
        let options = FolderOptions {
            keeps_times: times == Times::Keep,
            links: Links::Keep,
            is_strict: true,
            ..FolderOptions::default()
        };
        Ok(self.put_tree_with(path, &options, progress)?.0)
    }

    /// Stores local files, and returns their nodes for a tree. Also names those that have changed meanwhile.
    pub fn put_files(
        &self,
        paths: &[&Path],
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<(Vec<Node>, Vec<String>), ClientError> {
        let mut storing = TreeUpload::new(self, progress);
        storing.may_change = vec![PathBuf::new()];
        let mut nodes = Vec::new();
        for path in paths {
            let found =
                path.metadata().map_err(|error| ClientError::file("inspect", path, error))?;
            let (file, length) = storing.file(path, found.len())?;
            nodes.push(Node::File { file, length });
        }
        storing.wait(true)?;
        Ok((nodes, storing.changed))
    }

    /// Works like [`Client::put_tree`], which keeps all links, but takes options. Also returns
    /// notes for the user about links and skipped entries.
    ///
    /// # Errors
    /// [`ClientError`], with the path that could not be stored.
    pub fn put_tree_with(
        &self,
        path: &Path,
        options: &FolderOptions,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<(Stored, Vec<Sentence>), ClientError> {
        self.put_tree_naming(path, options, progress, &mut Vec::new())
    }

    /// Also gives the paths of the hidden entries and keys that are left out.
    pub fn put_tree_naming(
        &self,
        path: &Path,
        options: &FolderOptions,
        progress: &mut dyn FnMut(TreeProgress),
        left_out: &mut Vec<PathBuf>,
    ) -> Result<(Stored, Vec<Sentence>), ClientError> {
        let mut storing = TreeUpload::new(self, progress);
        storing.may_change = options.included.iter().map(|inside| path.join(inside)).collect();
        let (root, notes) = walk(path, options, &mut storing)?;
        left_out.append(&mut storing.left_out);
        Ok((storing.finish(path, &root)?, notes))
    }
}

/// A file in flight.
struct InFlightFile {
    path: PathBuf,
    /// `None` for a tree file.
    content: Option<LocalContent>,
}

/// What was read from a local file.
struct LocalContent {
    file: FileId,
    length: u64,
    watch: FileWatch,
}

pub(super) struct TreeUpload<'a> {
    client: Client,
    progress: &'a mut dyn FnMut(TreeProgress),
    so_far: TreeProgress,
    report: PutReport,
    window: Window<PutReport, InFlightFile>,
    /// A file below one of these paths that changes meanwhile is only listed in `changed`. All are below the empty one.
    may_change: Vec<PathBuf>,
    changed: Vec<String>,
    left_out: Vec<PathBuf>,
}

impl Visitor for TreeUpload<'_> {
    fn left_out(&mut self, inside: &Path) {
        self.left_out.push(inside.to_owned());
    }

    /// Stores a large subfolder as tree files at once, so that its listing need not stay in memory.
    /// Small flat folders skip the check; encoding the parent splits them in the same way.
    fn folder(&mut self, path: &Path, folder: Folder) -> Result<Node, ClientError> {
        if folder.depth() == 1 && folder.entries().len() < MANY_ENTRIES {
            return Ok(Node::Folder(folder));
        }
        let encoded = folder.encode().map_err(|it| ClientError::from(it).at(path))?;
        if encoded.root.bytes.len() - MAGIC.len() <= INLINE_FOLDER_BYTES {
            return Ok(Node::Folder(folder));
        }
        let (tree, length) = self.tree_files(path, encoded)?;
        Ok(Node::Tree { tree, length })
    }

    fn file(&mut self, path: &Path, length: u64) -> Result<(FileId, u64), ClientError> {
        let watch = FileWatch::begin(path);
        let (file, length, begun) = if length <= SMALL_BYTES {
            let content = std::fs::read(path);
            let content = content.map_err(|it| ClientError::file("read", path, it))?;
            let length = content.len() as u64;
            let begun = self.client.begin_put_bytes(content);
            let (file, begun) = begun.map_err(|it| it.at(path))?;
            (file, length, begun)
        } else {
            self.client.begin_put_file(path).map_err(|it| it.at(path))?
        };
        let held = if length <= SMALL_BYTES { length } else { 0 };
        let content = Some(LocalContent { file, length, watch });
        self.window.push(InFlightFile { path: path.to_owned(), content }, begun, held);
        self.wait(false)?;
        Ok((file, length))
    }
}

impl<'a> TreeUpload<'a> {
    pub(super) fn new(
        client: &Client,
        progress: &'a mut dyn FnMut(TreeProgress),
    ) -> TreeUpload<'a> {
        let so_far = TreeProgress::default();
        let report = PutReport::default();
        TreeUpload {
            client: client.protecting(),
            progress,
            so_far,
            report,
            window: Window::new(),
            may_change: Vec::new(),
            changed: Vec::new(),
            left_out: Vec::new(),
        }
    }

    /// Stores the root folder, and waits for all files. `path` is for error messages.
    pub(super) fn finish(&mut self, path: &Path, root: &Folder) -> Result<Stored, ClientError> {
        let encoded = root.encode().map_err(|it| ClientError::from(it).at(path))?;
        let (file, length) = self.tree_files(path, encoded)?;
        self.wait(true)?;
        self.report.stamp = self.client.renewed(self.report.stamp);
        Ok(Stored { pointer: Pointer { is_tree: true, file, length }, report: self.report })
    }

    fn tree_files(
        &mut self,
        path: &Path,
        encoded: EncodedTree,
    ) -> Result<(FileId, u64), ClientError> {
        for inner in encoded.folders {
            self.tree_file(path, inner)?;
        }
        let root = (encoded.root.file, encoded.root.bytes.len() as u64);
        self.tree_file(path, encoded.root)?;
        Ok(root)
    }

    fn tree_file(&mut self, path: &Path, tree: TreeFile) -> Result<(), ClientError> {
        let bytes = tree.bytes.len() as u64;
        let (_, begun) = self.client.begin_put_bytes(tree.bytes)?;
        self.window.push(InFlightFile { path: path.to_owned(), content: None }, begun, bytes);
        self.wait(false)
    }

    /// Waits until the window is within its limits, or empty if `all` is true.
    fn wait(&mut self, all: bool) -> Result<(), ClientError> {
        while let Some((about, begun)) = self.window.pop(all) {
            self.report.add(begun.wait()?.map_err(|it| it.at(&about.path))?);
            if let Some(LocalContent { file, length, watch }) = about.content {
                if !self.may_change.iter().any(|path| about.path.starts_with(path)) {
                    watch.check(file)?;
                } else if watch.has_changed(file) {
                    self.changed.push(about.path.display().to_string());
                }
                self.so_far.files += 1;
                self.so_far.bytes += length;
                (self.progress)(self.so_far);
            }
        }
        Ok(())
    }
}
