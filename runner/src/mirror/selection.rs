//! Decides which files of this machine go to a cluster: the current folder, and what the user names.
//!
//! Each entry keeps its real path from `/`, so that `../data` and links lead to the same files there.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use node::private_keys::{has_private_key, is_key_folder};
use terminal::failure::{Context, Failure};

use crate::mirror::named::{Named, Source};
use crate::mirror::paths::{
    is_hidden, is_of_kernel, is_of_worker, relative, typed_path_of, without_dots,
};
use crate::mirror::patterns::matches_of;
use crate::mirror::sqlite;

/// The most that is sent without `--allow-large`.
const MOST_BYTES: u64 = 1 << 30;
const MOST_ENTRIES: usize = 100_000;

const UNREADABLE: &str = "not readable";

/// Python rebuilds this cache, and each task would write it differently.
pub(crate) const PYTHON_CACHE: &str = "__pycache__";

/// The most links in one path, as in Linux.
const LINKS: usize = 40;

pub(crate) struct Selection {
    pub(crate) folder: PathBuf,
    home: Option<PathBuf>,
    allows_large: bool,
    /// The entries, with all folders above them.
    pub(crate) entries: BTreeMap<PathBuf, Metadata>,
    /// The entries that have come, changed or gone since the caller has emptied this set.
    pub(crate) unsent: BTreeSet<PathBuf>,
    pub(crate) byte_count: u64,
    /// The entries that are left out against the user's expectation, with the reasons.
    pub(crate) left_out: BTreeSet<String>,
    walked: BTreeSet<PathBuf>,
    /// The paths of `--include`, which each refresh reads again.
    pub(crate) included: Vec<Named>,
    /// The hidden entries and venvs that walks have passed over.
    unnamed: BTreeSet<PathBuf>,
    /// The entries that [`must_stay`].
    kept: BTreeSet<PathBuf>,
    /// The links through which named paths lead. Workers watch what tasks miss behind them.
    passed_links: BTreeSet<PathBuf>,
}

/// What becomes of the hidden entries on a path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hidden {
    Sent,
    /// Only a venv is sent.
    Kept,
}

/// Returns true for the file into which this process prints.
pub(crate) fn is_own_stream(found: &Metadata) -> bool {
    [rustix::stdio::stdout(), rustix::stdio::stderr()]
        .into_iter()
        .flat_map(rustix::fs::fstat)
        .any(|stream| stream.st_ino == found.ino() && stream.st_dev == found.dev())
}

impl Selection {
    pub(crate) fn of(folder: &Path, allows_large: bool) -> Result<Selection, Failure> {
        let mut selection = Selection {
            folder: folder.to_owned(),
            home: std::env::home_dir().and_then(|home| home.canonicalize().ok()),
            allows_large,
            entries: BTreeMap::new(),
            unsent: BTreeSet::new(),
            byte_count: 0,
            left_out: BTreeSet::new(),
            walked: BTreeSet::new(),
            included: Vec::new(),
            unnamed: BTreeSet::new(),
            kept: BTreeSet::new(),
            passed_links: BTreeSet::new(),
        };
        if selection.follow(Path::new("/"), folder, LINKS, Hidden::Sent)?.is_none() {
            return Err(Failure::usage(format!(
                "{} lies among keys, which are never sent",
                folder.display()
            )));
        }
        if let Some(typed) = typed_path_of(folder) {
            selection.follow(Path::new("/"), &typed, LINKS, Hidden::Sent)?;
        }
        selection.walk(folder)?;
        Ok(selection)
    }

    /// Lets the folders that are named from now on be read again, except for the current one.
    pub(crate) fn forget_walks(&mut self) {
        self.walked.retain(|folder| *folder == self.folder);
    }

    /// Takes up the changes in the current folder. The run's own results count only if they are named:
    /// otherwise each job would have another tree, which some workers must copy.
    pub(crate) fn refresh(&mut self, is_result: &dyn Fn(&Path) -> bool) -> Result<(), Failure> {
        for (path, old) in self.entries.extract_if(.., |path, _| path.symlink_metadata().is_err()) {
            self.byte_count -= bytes_of(&old);
            self.unsent.insert(path);
        }
        self.walked.clear();
        let is_passed = |path: &Path| {
            is_result(path) || path.metadata().is_ok_and(|found| is_own_stream(&found))
        };
        self.walk_except(&self.folder.clone(), &is_passed)?;
        self.add_included()?;
        self.forget_walks();
        Ok(())
    }

    pub(crate) fn add_included(&mut self) -> Result<(), Failure> {
        let patterns = Vec::from_iter(self.included.iter().filter_map(Named::as_pattern_of_hidden));
        let is_matched =
            |path: &&Path| patterns.iter().any(|it| it.matches(path.as_os_str().as_bytes()));
        let hidden = self.unnamed.iter().flat_map(|path| path.strip_prefix(&self.folder));
        let matches = hidden
            .filter(is_matched)
            .map(|path| Named { path: path.into(), source: Source::Value });
        let all = Vec::from_iter(matches.chain(self.included.clone()));
        all.iter().try_for_each(|named| self.add_path(named, Hidden::Sent))
    }

    /// Adds a path of a task as it is now. A word such as `.env` may be a pattern, or a file to leave out.
    pub(crate) fn add(&mut self, named: &Named) -> Result<(), Failure> {
        self.add_path(named, if named.source == Source::Word { Hidden::Kept } else { Hidden::Sent })
    }

    fn add_path(&mut self, named: &Named, hidden: Hidden) -> Result<(), Failure> {
        let folder = self.folder.clone();
        let is_word = named.source == Source::Word;
        let real = self.follow(&folder, &named.path, LINKS, hidden)?;
        // A venv works only as a whole. Its Python is most often a link to that of the worker.
        let program = folder.join(&named.path);
        let venv =
            program.ancestors().take_while(|above| *above != folder).find(|above| is_venv(above));
        if let Some(venv) = venv.and_then(|venv| venv.canonicalize().ok())
            && self.entries.contains_key(&venv)
            && program.symlink_metadata().is_ok()
        {
            self.walk(&venv)?;
        }
        let Some(real) = real else {
            let matches = if is_word { matches_of(&folder, &named.path) } else { Vec::new() };
            for path in matches {
                self.add_path(&Named { path: path.clone(), source: Source::Word }, hidden)?;
                // No task looks for a match by its name, so none would miss it.
                self.note_unnamed(&without_dots(&folder.join(path)), |_| true);
            }
            return Ok(());
        };
        if is_word && folder.starts_with(&real) {
            let lacks_rest = !self.walked.contains(&real) && !self.is_included(&real);
            self.left_out.extend(
                lacks_rest.then(|| format!("the rest of {:?} (needs --include)", named.path)),
            );
        } else if real.is_dir() {
            self.walk(&real)?;
            self.note_unnamed(&real, |_| true);
        } else {
            for log in sqlite::logs_of(&real) {
                if log.is_file() && sqlite::is_database(&real) {
                    self.insert(&log)?;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn note_all_unnamed(&mut self) {
        self.note_unnamed(&self.folder.clone(), |_| true);
    }

    /// Leaves out what nearly every project has: the entries of the current folder itself, and the traces of tools.
    pub(crate) fn note_unnamed_in_subfolders(&mut self) {
        let folder = self.folder.clone();
        let traces = [".DS_Store", ".gitignore", ".gitkeep", ".ipynb_checkpoints"];
        self.note_unnamed(&folder, |path| {
            path.parent() != Some(&folder) && !traces.iter().any(|name| path.ends_with(name))
        });
    }

    /// Notes the hidden entries and venvs that a copy or an archive of a folder would lack.
    fn note_unnamed(&mut self, folder: &Path, matters: impl Fn(&Path) -> bool) {
        let inside =
            self.unnamed.range(folder.to_owned()..).take_while(|path| path.starts_with(folder));
        let missing = inside.filter(|path| {
            matters(path) && !self.entries.contains_key(*path) && !path.ends_with(PYTHON_CACHE)
        });
        self.left_out.extend(
            missing.map(|path| format!("{:?} (needs --include)", relative(path, &self.folder))),
        );
    }

    /// Returns true for a folder that `--include` brings as a whole.
    pub(crate) fn is_included(&self, folder: &Path) -> bool {
        let paths = self.included.iter().map(|named| self.folder.join(&named.path));
        paths.flat_map(|path| path.canonicalize()).any(|path| folder.starts_with(path))
    }

    /// Returns true for the current folder, and for those that come with it.
    pub(crate) fn brings_all_of(&self, folder: &Path) -> bool {
        let mut way = folder.ancestors().take_while(|above| *above != self.folder);
        folder.starts_with(&self.folder) && !way.any(|above| needs_naming(above, true))
    }

    /// Returns true for the home folder, and for those above it.
    pub(crate) fn holds_home(&self, folder: &Path) -> bool {
        self.home.as_ref().is_some_and(|home| home.starts_with(folder))
    }

    /// Returns the keys, and the hidden entries and venvs that nothing has named.
    pub(crate) fn passed_over(&self) -> impl Iterator<Item = &Path> {
        let unnamed =
            self.unnamed.union(&self.kept).filter(|path| !self.entries.contains_key(*path));
        unnamed.map(PathBuf::as_path).filter(|path| path.symlink_metadata().is_ok())
    }

    /// Returns true if an entry is not selected, but would be with its folder.
    pub(crate) fn would_add(&self, path: &Path) -> bool {
        let is_sendable = |found: Metadata| {
            !is_special(&found)
                && !needs_naming(path, found.is_dir())
                && !is_own_stream(&found)
                && reason_to_keep(path, &found).is_none()
        };
        !self.entries.contains_key(path) && path.symlink_metadata().is_ok_and(is_sendable)
    }

    /// Returns a reason for [`Selection::left_out`] if a path is a link that would lead to less on a worker.
    pub(crate) fn missing_target(&self, path: &Path) -> Option<String> {
        self.entries
            .get(path)
            .filter(|entry| entry.is_symlink() && !self.passed_links.contains(path))?;
        let target = path.canonicalize().ok().filter(|target| !is_of_worker(target))?;
        // Such a link is only a way to the current folder.
        let is_way_here = !path.starts_with(&self.folder) && self.folder.starts_with(&target);
        let is_whole = || target.ancestors().any(|above| self.walked.contains(above));
        let is_sent =
            self.entries.contains_key(&target) && (!target.is_dir() || is_way_here || is_whole());
        (!is_sent)
            .then(|| format!("the target of {:?} (needs --include)", relative(path, &self.folder)))
    }

    /// Adds each folder and link on a path, and its end. Returns the real path of that.
    fn follow(
        &mut self,
        start: &Path,
        path: &Path,
        links_left: usize,
        hidden: Hidden,
    ) -> Result<Option<PathBuf>, Failure> {
        let mut real = start.to_owned();
        let mut last_link = None;
        for part in path.components() {
            self.passed_links.extend(last_link.take());
            match part {
                Component::CurDir => {}
                Component::ParentDir => _ = real.pop(),
                Component::RootDir | Component::Prefix(_) => real.push(part),
                Component::Normal(name) => {
                    let inner = real.join(name);
                    let is_kept = hidden == Hidden::Kept
                        && is_hidden(name)
                        && !self.entries.contains_key(&inner)
                        && !is_venv(&inner);
                    if is_kept || !self.insert(&inner)? {
                        return Ok(None);
                    }
                    let target = match fs::read_link(&inner) {
                        Err(_) => Some(inner),
                        Ok(target) if links_left == 0 || is_of_worker(&target) => None,
                        Ok(target) => {
                            last_link = Some(inner);
                            self.follow(&real, &target, links_left - 1, hidden)?
                        }
                    };
                    let Some(target) = target else { return Ok(None) };
                    real = target;
                }
            }
        }
        Ok(Some(real))
    }

    fn walk(&mut self, folder: &Path) -> Result<(), Failure> {
        self.walk_except(folder, &|_| false)
    }

    fn walk_except(
        &mut self,
        folder: &Path,
        is_passed: &dyn Fn(&Path) -> bool,
    ) -> Result<(), Failure> {
        if !self.walked.insert(folder.to_owned()) {
            return Ok(());
        }
        if !self.allows_large && (self.home.as_deref() == Some(folder) || folder == Path::new("/"))
        {
            return Err(too_large(&format!("all of {}", folder.display())));
        }
        let failed = || format!("list {}", folder.display());
        let entries = match fs::read_dir(folder) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            listed => listed.context(failed)?,
        };
        for entry in entries {
            let entry = entry.context(failed)?;
            let path = entry.path();
            let is_folder = entry.file_type().context(failed)?.is_dir();
            if needs_naming(&path, is_folder) {
                if self.unnamed.insert(path.clone()) {
                    // The next tree must have its name.
                    self.unsent.insert(path);
                }
            } else if is_folder && is_closed(&path) && !self.entries.contains_key(&path) {
                self.keep(&path, UNREADABLE);
            } else if !is_passed(&path) {
                if self.insert(&path)? && is_folder {
                    self.walk_except(&path, is_passed)?;
                }
            } else if is_folder {
                // The user may have put files beside the results. Only those bring the folder along.
                let count_before = self.entries.len();
                self.walk_except(&path, is_passed)?;
                if self.entries.len() > count_before {
                    self.insert(&path)?;
                }
            }
        }
        Ok(())
    }

    /// Adds one entry. Returns false if it does not exist, or must not be sent.
    fn insert(&mut self, path: &Path) -> Result<bool, Failure> {
        let Ok(found) = path.symlink_metadata() else { return Ok(false) };
        // `tar` and `cp -p` set the time of modification, but nobody sets that of the last change.
        let version = |entry: &Metadata| {
            let of_file = (entry.len(), entry.ino(), entry.ctime(), entry.ctime_nsec());
            (entry.mode(), (!entry.is_dir()).then_some(of_file))
        };
        if self.entries.get(path).is_some_and(|old| version(old) == version(&found)) {
            return Ok(true);
        }
        if is_special(&found) {
            // Sockets lie in many folders, so only a task that looks for one makes it a matter.
            self.kept.insert(path.to_owned());
            return Ok(false);
        }
        if let Some(reason) = reason_to_keep(path, &found) {
            self.keep(path, reason);
            return Ok(false);
        }
        self.byte_count += bytes_of(&found);
        self.byte_count -= self.entries.insert(path.to_owned(), found).as_ref().map_or(0, bytes_of);
        self.unsent.insert(path.to_owned());
        if !self.allows_large && self.byte_count > MOST_BYTES {
            return Err(too_large(&format!(
                "more than 1 GiB, most of it in {:?},",
                self.place_of_most(bytes_of)
            )));
        }
        if !self.allows_large && self.entries.len() > MOST_ENTRIES {
            return Err(too_large(&format!(
                "more than 100,000 files, most of them in {:?},",
                self.place_of_most(|_| 1)
            )));
        }
        Ok(true)
    }

    fn keep(&mut self, path: &Path, reason: &str) {
        self.left_out.insert(format!("{:?} ({reason})", relative(path, &self.folder)));
        self.kept.insert(path.to_owned());
    }

    /// Returns the way to the deepest entry that holds more than half of the weight of all.
    fn place_of_most(&self, weight_of: fn(&Metadata) -> u64) -> PathBuf {
        let mut weights = BTreeMap::<&Path, u64>::new();
        for (path, entry) in &self.entries {
            path.ancestors().for_each(|it| *weights.entry(it).or_default() += weight_of(entry));
        }
        let half = weights[Path::new("/")] / 2;
        let deepest = weights.into_iter().rfind(|(_, weight)| *weight > half);
        relative(deepest.map_or(&self.folder, |(path, _)| path), &self.folder)
    }
}

fn too_large(what: &str) -> Failure {
    let hint = "run in a smaller folder, or allow it with --allow-large; if the workers share this folder, use --in-place";
    Failure::usage(format!("this would send {what} to the cluster")).hint(hint)
}

/// Returns true for an entry that its folder does not bring along.
fn needs_naming(path: &Path, is_folder: bool) -> bool {
    path.file_name().is_some_and(is_hidden)
        || is_folder && (path.ends_with(PYTHON_CACHE) || is_venv(path) || is_of_kernel(path))
}

/// Returns true for a folder that this user may not list, such as `lost+found`.
fn is_closed(folder: &Path) -> bool {
    rustix::fs::access(folder, rustix::fs::Access::READ_OK) == Err(rustix::io::Errno::ACCESS)
}

fn bytes_of(entry: &Metadata) -> u64 {
    if entry.is_file() { entry.len() } else { 0 }
}

pub(crate) fn is_venv(folder: &Path) -> bool {
    ["pyvenv.cfg", "conda-meta"].iter().any(|mark| folder.join(mark).exists())
}

/// Returns true for an entry that is not sent even if it is named.
pub(crate) fn must_stay(path: &Path) -> bool {
    path.symlink_metadata()
        .is_ok_and(|found| is_special(&found) || reason_to_keep(path, &found).is_some())
}

/// Returns true for a named pipe, a socket or a device.
fn is_special(found: &Metadata) -> bool {
    !(found.is_file() || found.is_dir() || found.is_symlink())
}

fn reason_to_keep(path: &Path, found: &Metadata) -> Option<&'static str> {
    if is_key_folder(path) || node::keys::holds_keys(path) {
        return Some("keys");
    }
    if !found.is_file() {
        return None;
    }
    match File::open(path).and_then(has_private_key) {
        Ok(has_key) => has_key.then_some("keys"),
        Err(_) => Some(UNREADABLE),
    }
}
