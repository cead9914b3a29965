//! Collects the paths that a task uses, and makes its trace of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Component, Path, PathBuf};

use client::reads::Inspector;
use proto::mirror::RawPath;
use proto::reads::{Read, State, Subject, Trace};
use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

use super::scope::{Access, Scope, has_litter};

/// The most bytes of paths and names in a record. It must fit into an answer of the helper.
const RECORD_BYTES: usize = 12 << 20;

/// What an entry takes there besides its path.
const ENTRY_BYTES: usize = 64;

/// The most bytes that are hashed after one task. Further files count by their lengths and times.
const HASHED_BYTES: u64 = 512 << 20;

/// The most paths of the task's own folders that are remembered for one purpose.
const OWN_PATHS: usize = 100_000;

/// What an observer has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seen {
    pub(crate) trace: Trace,
    /// Paths from the project's folder that the task has used, listed, or taken with all that they hold.
    pub(crate) used: BTreeSet<RawPath>,
    pub(crate) listed: BTreeSet<RawPath>,
    pub(crate) taken_whole: BTreeSet<RawPath>,
    /// Those that it has looked for in vain, and has not made.
    pub(crate) missed: BTreeSet<RawPath>,
    /// Those of their folders that it has made.
    pub(crate) made_above_missed: BTreeSet<RawPath>,
    /// Set if the task was killed, or not started, because it cannot run under an observer.
    pub(crate) obstacle: Option<String>,
}

pub(super) struct Record {
    scope: Scope,
    inspector: Inspector,
    paths: BTreeMap<PathBuf, State>,
    listings: BTreeMap<PathBuf, State>,
    /// Those of `paths` that the task may have changed. Their states at its end tell.
    changeable: BTreeSet<PathBuf>,
    /// What the task has written, or has made with all that it holds.
    made: BTreeSet<PathBuf>,
    /// The paths in provided folders that exist and are entered already.
    resolved: BTreeSet<(PathBuf, Access)>,
    /// The same as `made`, from the project's folder.
    made_in_project: BTreeSet<PathBuf>,
    seen: Seen,
    bytes: usize,
}

/// Returns a path without `..`, as if it had no links.
fn flattened(path: &Path) -> PathBuf {
    let mut flat = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            flat.pop();
        } else {
            flat.push(part);
        }
    }
    flat
}

/// Returns a path without links, and whether it exists.
fn target_of(path: &Path) -> (PathBuf, bool) {
    for above in path.ancestors() {
        let opened = rustix::fs::open(above, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        if let Some(real) =
            opened.ok().and_then(|open| fs::read_link(node::descriptors::path_of(&open)).ok())
        {
            if above == path {
                return (real, true);
            }
            let rest = path.strip_prefix(above).unwrap_or(path);
            // A link may lead to a path that is absent.
            let mut parts = rest.components();
            let target = parts.next().and_then(|first| fs::read_link(real.join(first)).ok());
            return (
                flattened(&target.map_or(real.join(rest), |it| real.join(it).join(parts))),
                false,
            );
        }
    }
    (path.to_owned(), false)
}

fn size_of_entry(path: &Path) -> usize {
    ENTRY_BYTES + path.as_os_str().len()
}

impl Record {
    pub(super) fn new(scope: Scope, inspector: Inspector) -> Record {
        Record {
            scope,
            inspector,
            paths: BTreeMap::new(),
            listings: BTreeMap::new(),
            changeable: BTreeSet::new(),
            made: BTreeSet::new(),
            resolved: BTreeSet::new(),
            made_in_project: BTreeSet::new(),
            seen: Seen::default(),
            bytes: 0,
        }
    }

    pub(super) fn add_gap(&mut self, words: &str) {
        self.seen.trace.gaps.insert(words.to_owned());
    }

    /// After a new link or name, a path may lead elsewhere.
    pub(super) fn forget_targets(&mut self) {
        self.resolved.clear();
    }

    /// Enters a use of an absolute path, before it happens.
    pub(super) fn add(&mut self, path: &Path, access: Access) {
        if self.bytes > RECORD_BYTES {
            return;
        }
        // This drops `.` and a slash at the end.
        let path = PathBuf::from_iter(path.components());
        if !self.scope.is_provided(&path) {
            return self.add_outside(path, access);
        }
        let key = (path, access);
        if self.resolved.contains(&key) {
            return;
        }
        let (target, exists) = target_of(&key.0);
        let flat = flattened(&key.0);
        // What is absent behind a link is not missed in the project.
        let by_links = if exists && flat != target { Some(&flat) } else { None };
        for path in by_links.into_iter().chain([&target]) {
            if let Some(inside) = self.scope.in_project(path) {
                self.add_in_project(inside, access, exists);
            }
        }
        // A link of the task's own may lead anywhere.
        if !self.scope.is_provided(&target) {
            self.add_outside(target, access);
        }
        if exists {
            if self.resolved.len() == OWN_PATHS {
                self.resolved.clear();
            }
            self.resolved.insert(key);
        }
    }

    fn add_in_project(&mut self, path: PathBuf, access: Access, exists: bool) {
        if has_litter(&path) {
            return;
        }
        let is_included =
            path.iter().next().is_none_or(|top| self.scope.included.contains(Path::new(top)));
        let size = size_of_entry(&path);
        let paths = match (access, exists) {
            (Access::Make | Access::Write, false) => {
                if self.seen.missed.remove(&*path) {
                    self.bytes -= size;
                }
                if self.made_in_project.len() < OWN_PATHS {
                    self.made_in_project.insert(path);
                }
                return;
            }
            (Access::Change, false) => return,
            (_, false) if self.made_in_project.contains(&path) => return,
            (_, false) => &mut self.seen.missed,
            _ if !is_included => return,
            (Access::List, true) => &mut self.seen.listed,
            (Access::TakeWhole, true) => &mut self.seen.taken_whole,
            _ => &mut self.seen.used,
        };
        if paths.insert(RawPath(path)) {
            self.bytes += size;
        }
    }

    fn add_outside(&mut self, path: PathBuf, access: Access) {
        let size = size_of_entry(&path);
        if access == Access::List {
            if !self.listings.contains_key(&path) && self.counts(&path) {
                let listing = Inspector::listing(&path);
                if let State::Names(names) = &listing {
                    self.bytes +=
                        names.iter().map(|name| name.as_os_str().len() + 2).sum::<usize>();
                }
                self.bytes += size;
                self.listings.insert(path, listing);
            }
            return;
        }
        // A task that waits for a file uses the one that comes.
        let known = self.paths.get(&path).filter(|state| **state != State::Absent);
        if known.is_some() && matches!(access, Access::Look | Access::Read | Access::TakeWhole)
            || !self.counts(&path)
        {
            return;
        }
        // The folders above the worker's differ from one to the next.
        if self.scope.provided.iter().any(|folder| folder.starts_with(&path)) {
            return;
        }
        let state = known.cloned().unwrap_or_else(|| self.inspector.path(&path));
        if access == Access::Write && state != State::Folder
            || access == Access::Make && state == State::Absent
        {
            if self.paths.remove(&path).is_none() {
                self.bytes += size;
            }
            self.made.insert(path);
            return;
        }
        if matches!(access, Access::Update | Access::Change | Access::Make) {
            self.changeable.insert(path.clone());
        }
        if self.paths.insert(path, state).is_none() {
            self.bytes += size;
        }
    }

    fn counts(&self, path: &Path) -> bool {
        self.scope.counts(path) && !path.ancestors().any(|above| self.made.contains(above))
    }

    /// Returns what counts of all that was entered.
    pub(super) fn finish(mut self, reads_contents: bool) -> (Seen, Inspector) {
        if self.bytes > RECORD_BYTES {
            let mut seen = Seen::default();
            seen.trace.reads.insert(Read { subject: Subject::Overflow, state: State::Changing });
            return (seen, self.inspector);
        }
        let mut paths = std::mem::take(&mut self.paths);
        paths.retain(|path, _| self.counts(path));
        self.add_programs(&mut paths);
        let mut paths = Vec::from_iter(paths);
        paths.sort_by_key(|(_, state)| state.file().map(|file| file.length));
        let mut budget_bytes = if reads_contents { HASHED_BYTES } else { 0 };
        let mut written = BTreeSet::new();
        for (path, then) in paths {
            let is_changeable = self.changeable.contains(&path);
            let now = if then.file().is_some() || is_changeable {
                self.inspector.path(&path)
            } else {
                then.clone()
            };
            let mut state = match (is_unchanged(&then, &now), is_changeable) {
                (true, _) => now,
                (false, false) => State::Changing,
                (false, true) => {
                    written.insert(path);
                    continue;
                }
            };
            if let Some(file) = state.file_mut() {
                self.inspector.add_content(&path, file, &mut budget_bytes);
            }
            self.seen.trace.reads.insert(Read { subject: Subject::Path(RawPath(path)), state });
        }
        for (folder, mut state) in std::mem::take(&mut self.listings) {
            if let State::Names(names) = &mut state {
                names.retain(|name| !self.made.contains(&folder.join(name)));
            }
            self.seen
                .trace
                .reads
                .insert(Read { subject: Subject::Listing(RawPath(folder)), state });
        }
        // Temporary files are gone, and would make each trace differ.
        written.extend(self.made.into_iter().filter(|path| path.symlink_metadata().is_ok()));
        self.seen.trace.written = written.into_iter().map(RawPath).collect();
        let start = self.scope.project_roots.first().cloned().unwrap_or_default();
        self.seen.missed.retain(|path| start.join(path).symlink_metadata().is_err());
        let above_missed = self.seen.missed.iter().flat_map(|path| path.ancestors());
        self.seen.made_above_missed = above_missed
            .filter(|above| self.made_in_project.contains(*above))
            .map(RawPath::of)
            .collect();
        (self.seen, self.inspector)
    }

    /// Replaces the searches in the folders of `PATH` by their results, so that other folders there do not count.
    fn add_programs(&mut self, paths: &mut BTreeMap<PathBuf, State>) {
        let search_path = self.scope.search_path.as_os_str();
        let folders = BTreeSet::from_iter(std::env::split_paths(search_path));
        let mut names = BTreeSet::new();
        for path in
            paths.keys().filter(|path| path.parent().is_some_and(|folder| folders.contains(folder)))
        {
            names.extend(path.file_name().map(RawPath::of));
        }
        for name in names {
            let state = Inspector::program(&name, search_path);
            // Without such a program, the task may have looked for a file of another kind.
            if state != State::Absent {
                for path in folders.iter().map(|folder| folder.join(&name)) {
                    if paths.get(&path) == Some(&State::Absent) {
                        paths.remove(&path);
                    }
                }
            }
            self.seen.trace.reads.insert(Read { subject: Subject::Program(name), state });
        }
    }
}

/// A new mode or hard link changes only the time of the inode.
fn is_unchanged(then: &State, now: &State) -> bool {
    let essence = |state: &State| {
        state
            .file()
            .map(|file| (file.length, file.stamp.map(|stamp| (stamp.inode, stamp.modified_ns))))
    };
    if then.file().is_some() { essence(then) == essence(now) } else { then == now }
}
