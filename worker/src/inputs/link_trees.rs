//! Gives each running task a folder of hard links to the shared inputs, into which its own inputs go. That
//! serves workers that can mount nothing.
//!
//! The trees are made before the job's first task and used again, because `tar` fails on a file whose number of
//! links changes while it reads.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

use crate::runtime::remove_folder;

const OPEN_FOLDER: u32 = 0o755;
const READABLE_FOLDER: u32 = 0o555;

/// An input, and where this worker has it.
#[derive(Clone, Debug)]
pub(crate) struct NamedPath {
    /// Its path in `$REMUDA_INPUTS`.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
}

/// The trees of one job.
#[derive(Debug)]
pub(crate) struct LinkTrees {
    folder: PathBuf,
    shared: Vec<NamedPath>,
    free: Mutex<Vec<Tree>>,
    made_count: AtomicUsize,
}

#[derive(Debug)]
struct Tree {
    root: PathBuf,
    /// Its folders, each with the time that it has until a task changes it.
    folders: Vec<(PathBuf, SystemTime)>,
}

/// The tree of one task. Dropping it hands the tree to the next.
#[derive(Debug)]
pub(crate) struct LinkTree {
    trees: Arc<LinkTrees>,
    tree: Option<Tree>,
    own_paths: Vec<PathBuf>,
}

impl LinkTrees {
    /// Makes nothing yet.
    pub(super) fn new(folder: PathBuf, shared: Vec<NamedPath>) -> LinkTrees {
        LinkTrees { folder, shared, free: Mutex::default(), made_count: AtomicUsize::new(0) }
    }

    pub(super) fn prepare(&self, count: u64) -> io::Result<()> {
        for _ in 0..count {
            let tree = self.make()?;
            self.free.lock().push(tree);
        }
        Ok(())
    }

    pub(super) fn exist(&self) -> bool {
        self.made_count.load(Ordering::Relaxed) > 0
    }

    /// Returns a tree that also has these inputs.
    pub(crate) fn take(self: &Arc<Self>, own: &[NamedPath]) -> io::Result<LinkTree> {
        let free = self.free.lock().pop();
        let mut tree = free.map_or_else(|| self.make(), Ok)?;
        let mut own_paths = Vec::new();
        for input in own {
            let at = tree.root.join(&input.name);
            // The folders that only this input needs go with it.
            let first_new = at.ancestors().take_while(|path| !path.exists()).last().unwrap_or(&at);
            if !own_paths.iter().any(|earlier| at.starts_with(earlier)) {
                own_paths.push(first_new.to_owned());
            }
            tree.add(input)?;
        }
        Ok(LinkTree { trees: self.clone(), tree: Some(tree), own_paths })
    }

    fn make(&self) -> io::Result<Tree> {
        let number = self.made_count.fetch_add(1, Ordering::Relaxed);
        let root = self.folder.join(format!("tree-{number}"));
        fs::create_dir(&root)?;
        let mut tree = Tree { root: root.clone(), folders: Vec::new() };
        tree.close(&root, &root.metadata()?)?;
        self.shared.iter().try_for_each(|input| tree.add(input))?;
        Ok(tree)
    }
}

impl Tree {
    fn add(&mut self, input: &NamedPath) -> io::Result<()> {
        let at = self.root.join(&input.name);
        let depth = Path::new(&input.name).iter().count();
        let above = Vec::from_iter(at.ancestors().skip(1).take(depth));
        for folder in above.iter().rev() {
            fs::create_dir_all(folder)?;
            fs::set_permissions(folder, Permissions::from_mode(OPEN_FOLDER))?;
        }
        self.link(&input.path, &at)?;
        above.iter().try_for_each(|folder| self.close_again(folder))
    }

    fn link(&mut self, original: &Path, at: &Path) -> io::Result<()> {
        let found = original.symlink_metadata()?;
        if found.is_symlink() {
            symlink(fs::read_link(original)?, at)
        } else if found.is_dir() {
            fs::create_dir(at)?;
            for entry in fs::read_dir(original)? {
                let entry = entry?;
                self.link(&entry.path(), &at.join(entry.file_name()))?;
            }
            self.close(at, &found)
        } else {
            // The file may lie in a mount, or on a disk without hard links.
            fs::hard_link(original, at).or_else(|_| {
                fs::copy(original, at)?;
                File::open(at)?.set_modified(found.modified()?)
            })
        }
    }

    /// Makes a folder read-only, and gives it a time that no later change can give it.
    fn close(&mut self, folder: &Path, original: &Metadata) -> io::Result<()> {
        let open = File::open(folder)?;
        open.set_modified(original.modified()? - Duration::from_secs(1))?;
        open.set_permissions(Permissions::from_mode(READABLE_FOLDER))?;
        self.folders.push((folder.to_owned(), open.metadata()?.modified()?));
        Ok(())
    }

    fn close_again(&mut self, folder: &Path) -> io::Result<()> {
        let Some((_, time)) = self.folders.iter().find(|(known, _)| known == folder) else {
            return self.close(folder, &folder.metadata()?);
        };
        let open = File::open(folder)?;
        open.set_modified(*time)?;
        open.set_permissions(Permissions::from_mode(READABLE_FOLDER))
    }

    fn is_unchanged(&self) -> bool {
        self.folders.iter().all(|(folder, time)| {
            folder.symlink_metadata().is_ok_and(|found| {
                found.modified().ok() == Some(*time) && found.mode() & 0o777 == READABLE_FOLDER
            })
        })
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        let above = path.parent().unwrap_or(path);
        fs::set_permissions(above, Permissions::from_mode(OPEN_FOLDER))?;
        if path.symlink_metadata()?.is_dir() {
            remove_folder(path)?;
        } else {
            fs::remove_file(path)?;
        }
        self.folders.retain(|(folder, _)| !folder.starts_with(path));
        self.close_again(above)
    }
}

impl LinkTree {
    pub(crate) fn path(&self) -> &Path {
        &self.tree.as_ref().expect("only dropping takes the tree").root
    }
}

impl Drop for LinkTree {
    fn drop(&mut self) {
        let Some(mut tree) = self.tree.take() else { return };
        // Modes do not stop a task of root from adding or removing entries.
        if tree.is_unchanged() && self.own_paths.iter().all(|path| tree.remove(path).is_ok()) {
            self.trees.free.lock().push(tree);
        } else if let Err(error) = remove_folder(&tree.root) {
            tracing::warn!(%error, "a task's folder of inputs cannot be removed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_sees_its_own_inputs_and_nothing_that_an_earlier_one_left() {
        let place = tempfile::tempdir().unwrap();
        let file = |name: &str, file_name: &str| {
            let path = place.path().join(file_name);
            fs::write(&path, file_name).unwrap();
            NamedPath { name: name.into(), path }
        };
        let trees = Arc::new(LinkTrees::new(place.path().into(), vec![file("ref/genome", "g")]));
        trees.prepare(1).unwrap();
        let first = trees.take(&[file("ref/own", "a"), file("x/y/z", "b"), file("x/w", "c")]);
        let first = first.unwrap();
        let root = first.path().to_owned();
        assert_eq!(fs::read(root.join("x/y/z")).unwrap(), b"b");
        drop(first);

        let second = trees.take(&[file("own", "d")]).unwrap();
        assert_eq!(second.path(), root);
        assert_eq!(root.join("ref/genome").metadata().unwrap().nlink(), 2);
        assert!(!root.join("ref/own").exists() && !root.join("x").exists());
        fs::set_permissions(root.join("ref"), Permissions::from_mode(OPEN_FOLDER)).unwrap();
        fs::write(root.join("ref/index"), "").unwrap();
        drop(second);

        let third = trees.take(&[]).unwrap();
        assert!(third.path().join("ref/genome").is_file());
        assert!(!third.path().join("ref/index").exists());
        drop(third);
        remove_folder(place.path()).unwrap();
    }
}
