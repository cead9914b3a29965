//! Gives a task of `remuda run` the files of its user's machine, and finds out what it has changed.
//!
//! A worker that can mount lays an overlay over them. See `mirror_copy.rs` for other workers.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use proto::description::{InputSource, MIRROR_ROOT, WORKDIR_INPUT};
use proto::mirror::{PARTIAL_FOLDERS_COLUMN, REPORT_OUTPUT, partial_folders};
use proto::status::Cause;
use proto::tree::ModificationTime;
use rustix::fs::OFlags;
use template::PlaceholderValues;

use super::listing_watch::ListingWatch;
use super::lookup_watch::LookupWatch;
use super::mirror_copy::{Changes, MirrorCopy, Original, SpareCopies};
use crate::inputs::JobInputs;
use crate::runtime::cancel::Cancel;
use crate::runtime::error::RunError;
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::inputs::writable_inputs::WritableInputs;
use crate::runtime::outputs::inside::{open_inside, open_root};

#[derive(Debug)]
pub(crate) struct Mirror {
    /// The task's writable view.
    pub(crate) root: PathBuf,
    /// The folder in which the task starts, from `root`.
    pub(crate) start: PathBuf,
    original: Original,
    way: Way,
    changes: OnceLock<Changes>,
    listings: ListingWatch,
    listed: OnceLock<BTreeSet<Vec<u8>>>,
    pub(crate) lookups: LookupWatch,
}

#[derive(Debug)]
enum Way {
    Layer(WritableInputs),
    Copy(MirrorCopy),
}

impl Mirror {
    pub(crate) fn provide(
        start: &[u8],
        view: &JobInputs,
        folder: &TaskFolder,
        spares: &SpareCopies,
        cancel: &Cancel,
    ) -> Result<Mirror, RunError> {
        let path = view.inputs.join(WORKDIR_INPUT);
        let has_start = match open_root(&path.join("."))
            .and_then(|root| open_inside(root.as_fd(), start, OFlags::DIRECTORY))
        {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                false
            }
            opened => opened.map(|_| true)?,
        };
        let input = view.spec.description.inputs.iter().find(|input| input.name == WORKDIR_INPUT);
        let tree = if has_start { input.map(|input| &input.source) } else { None };
        let Some(&InputSource::Tree { tree, .. }) = tree else {
            return Err(RunError::Task(
                Cause::InputFailed,
                "the job lacks the folder in which its tasks start".into(),
            ));
        };
        let original = Original { path, tree, user: folder.user() };
        let root = folder.work();
        fs::create_dir(&root)?;
        // Fetched inputs have other modes, which an overlay would pass on to the results.
        let has_modes =
            !original.path.join(OsStr::from_bytes(start)).metadata()?.permissions().readonly();
        let layer = has_modes.then(|| WritableInputs::layer(&root, &original.path, folder));
        let way = match layer.transpose()?.flatten() {
            Some(layer) => Way::Layer(layer),
            None => Way::Copy(spares.provide(&original, &root, cancel)?),
        };
        let lookups = LookupWatch::start(&root, &original.path)?;
        Ok(Mirror {
            root,
            start: OsStr::from_bytes(start).into(),
            original,
            way,
            changes: OnceLock::new(),
            listings: ListingWatch::default(),
            listed: OnceLock::new(),
            lookups,
        })
    }

    /// Begins to watch the folders that the task's row names as sent in part.
    pub(crate) fn watch_listings(&mut self, values: &PlaceholderValues) -> io::Result<()> {
        let column = values.iter().find(|(name, _)| *name == PARTIAL_FOLDERS_COLUMN);
        if let Some((_, column)) = column {
            self.listings = ListingWatch::start(&self.root, partial_folders(column))?;
        }
        Ok(())
    }

    /// Returns the watched folders that the ended task has listed. The first call must come before the
    /// worker's own searches.
    pub(crate) fn listed(&self) -> &BTreeSet<Vec<u8>> {
        let bytes = |path: &Path| path.as_os_str().as_bytes().to_vec();
        self.listed
            .get_or_init(|| self.listings.listed(&self.root).into_iter().map(bytes).collect())
    }

    /// Returns what the task has done. Its processes must have ended.
    pub(crate) fn changes(&self) -> io::Result<&Changes> {
        let mut changes = Changes::default();
        match &self.way {
            _ if self.changes.get().is_some() => {}
            Way::Layer(layer) => self.read_layer(&layer.upper, Path::new(""), &mut changes)?,
            Way::Copy(copy) => {
                copy.compare(&open_root(&self.root)?, Path::new(""), &mut changes)?
            }
        }
        Ok(self.changes.get_or_init(|| changes))
    }

    /// Returns [`Changes::touched`] as they are now.
    pub(crate) fn touched_folders(&self) -> io::Result<Vec<(&Path, fs::Metadata)>> {
        let root = open_root(&self.root)?;
        let mut folders = Vec::new();
        for path in &self.changes()?.touched {
            let folder = open_inside(root.as_fd(), path.as_os_str().as_bytes(), OFlags::PATH)?;
            folders.push((path.as_path(), File::from(folder).metadata()?));
        }
        Ok(folders)
    }

    /// Returns [`proto::mirror::MirrorReport::folder_times`].
    pub(crate) fn folder_times(&self) -> io::Result<BTreeMap<Vec<u8>, Option<ModificationTime>>> {
        let is_new = |path: &&PathBuf| self.original.path.join(path).symlink_metadata().is_err();
        let new_entries = self.changes()?.written.iter().filter(is_new);
        // If such a folder has its old time, the task has set that again, as tar does.
        let grown = BTreeSet::from_iter(new_entries.filter_map(|path| path.parent()));
        let mut times = BTreeMap::new();
        for (path, new) in self.touched_folders()? {
            let old = self.original.path.join(path).metadata()?;
            if new.modified()? != old.modified()? || grown.contains(path) {
                // Linux gives both times at once, unless a program names one.
                let is_chosen = (new.mtime(), new.mtime_nsec()) != (new.ctime(), new.ctime_nsec());
                times.insert(self.output_name(path), is_chosen.then(|| node::files::time_of(&new)));
            }
        }
        Ok(times)
    }

    /// Returns the name of the output for a path from the root.
    pub(crate) fn output_name(&self, path: &Path) -> Vec<u8> {
        let is_free = |name: &&Path| {
            name.iter().next().is_some_and(|first| {
                ["stdout", "stderr", MIRROR_ROOT, REPORT_OUTPUT].iter().all(|taken| first != *taken)
            })
        };
        let name = path.strip_prefix(&self.start).ok().filter(is_free);
        name.map_or_else(|| Path::new(MIRROR_ROOT).join(path), Path::to_owned)
            .into_os_string()
            .into_encoded_bytes()
    }

    /// Returns the end of the root's path, from the attempt's own folder on. Links may lead to that folder.
    pub(crate) fn root_ending(&self) -> Vec<u8> {
        let before = self.root.iter().count().saturating_sub(2);
        PathBuf::from_iter(self.root.iter().skip(before)).into_os_string().into_encoded_bytes()
    }

    /// Keeps a copy for another task. The outputs must be stored, and no process of the task be left.
    pub(crate) fn recycle(self, spares: &SpareCopies, cancel: &Cancel) {
        if let Way::Copy(mut copy) = self.way
            && let Some(changes) = self.changes.get()
        {
            let kept = copy
                .undo(changes, &self.original, &self.root, cancel)
                .and_then(|()| self.lookups.forget())
                .and_then(|()| spares.keep(copy, self.original, &self.root));
            if let Err(error) = kept {
                tracing::debug!(%error, "the copy of a folder is not used again");
            }
        }
    }

    /// The upper folder of an overlay has only the changes, so a large mirror costs no walk.
    fn read_layer(&self, upper: &Path, folder: &Path, changes: &mut Changes) -> io::Result<()> {
        for entry in fs::read_dir(upper.join(folder))? {
            let entry = entry?;
            let kind = entry.file_type()?;
            let path = folder.join(entry.file_name());
            let old_folder =
                self.original.path.join(&path).symlink_metadata().ok().filter(fs::Metadata::is_dir);
            if kind.is_char_device() {
                // An overlay marks a deleted entry so.
                changes.deleted.push(path);
            } else if let Some(old) = &old_folder
                && kind.is_dir()
                && !hides_original(&entry.path())
            {
                let count_before = changes.written.len();
                self.read_layer(upper, &path, changes)?;
                if entry.metadata()?.permissions() == old.permissions() {
                    changes.touched.push(path);
                } else {
                    changes.written.truncate(count_before);
                    changes.written.push(path);
                }
            } else {
                changes.deleted.extend(old_folder.map(|_| path.clone()));
                changes.written.push(path);
            }
        }
        Ok(())
    }
}

/// Returns true if a folder of an overlay was made anew, or moved, in the place of another.
fn hides_original(folder: &Path) -> bool {
    let has = |name| rustix::fs::lgetxattr(folder, name, &mut [0_u8; 0]).is_ok();
    has("trusted.overlay.opaque") || has("trusted.overlay.redirect")
}
