//! A local folder to a tree: its files are stored while it is walked, its tree files behind them.
//!
//! In memory are the lists of the folders on the way down, as far as they are not tree files yet,
//! and a bounded number of files. See `walk.rs` for links.

use std::path::{Path, PathBuf};

use proto::ids::FileId;
use proto::limits::INLINE_FOLDER_BYTES;
use proto::name::Pointer;
use proto::tree::{EncodedTree, Folder, MAGIC, Node, TreeFile};

use super::walk::{FolderOptions, Links, Visitor, walk};
use super::{SMALL_BYTES, Times, TreeProgress, Window};
use crate::blocking::Client;
use crate::error::ClientError;
use crate::local::Stored;
use crate::logic::transfer::PutReport;

/// Entries of a flat folder from which on its encoding is looked at.
const MANY_ENTRIES: usize = 2_048;

impl Client {
    /// Stores a folder of this machine as a tree. When this returns, as many nodes as there are
    /// replicas have all of it durably. The folder must not change meanwhile.
    ///
    /// # Errors
    /// [`ClientError`], with the path of what could not be stored: also for sockets, devices and
    /// pipes, which a tree does not hold.
    pub fn put_tree(
        &self,
        path: &Path,
        times: Times,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<Stored, ClientError> {
        let options = FolderOptions {
            keeps_times: times == Times::Keep,
            links: Links::Keep,
            skips_clusters: false,
            is_strict: true,
        };
        Ok(self.put_tree_with(path, options, progress)?.0)
    }

    /// As [`Client::put_tree`], which keeps all links. Also returns notes for the user about links and
    /// about entries that were left out.
    ///
    /// # Errors
    /// [`ClientError`], with the path that could not be stored.
    pub fn put_tree_with(
        &self,
        path: &Path,
        options: FolderOptions,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<(Stored, Vec<String>), ClientError> {
        let mut storing = Storing {
            client: self,
            progress,
            so_far: TreeProgress::default(),
            report: PutReport::default(),
            window: Window::new(),
        };
        let (root, notes) = walk(path, options, &mut storing)?;
        let encoded = root.encode().map_err(|it| ClientError::from(it).at(path))?;
        let (file, length) = storing.tree_files(path, encoded)?;
        storing.wait(true)?;
        let report = storing.report;
        Ok((Stored { pointer: Pointer { is_tree: true, file, length }, report }, notes))
    }
}

/// What is under way: `length` bytes of the file at a path, `None` for a tree file.
struct UnderWay {
    path: PathBuf,
    length: Option<u64>,
}

struct Storing<'a> {
    client: &'a Client,
    progress: &'a mut dyn FnMut(TreeProgress),
    so_far: TreeProgress,
    report: PutReport,
    window: Window<PutReport, UnderWay>,
}

impl Visitor for Storing<'_> {
    /// A large sub-folder becomes its tree files at once, so that its list need not stay in memory.
    /// Where that is not worth a look, encoding the outer folder cuts it in the same way.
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
        self.window.push(UnderWay { path: path.to_owned(), length: Some(length) }, begun, held);
        self.wait(false)?;
        Ok((file, length))
    }
}

impl Storing<'_> {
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
        self.window.push(UnderWay { path: path.to_owned(), length: None }, begun, bytes);
        self.wait(false)
    }

    /// Waits until no more are under way than may be, or until `all` have ended.
    fn wait(&mut self, all: bool) -> Result<(), ClientError> {
        while let Some((about, begun)) = self.window.pop(all) {
            self.report.add(begun.wait()?.map_err(|it| it.at(&about.path))?);
            if let Some(length) = about.length {
                self.so_far.files += 1;
                self.so_far.bytes += length;
                (self.progress)(self.so_far);
            }
        }
        Ok(())
    }
}
