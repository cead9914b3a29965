//! Compares paths of a copy with what was put there, and describes the differences as a task's report.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use node::descriptors::path_of;
use proto::mirror::{
    Attributes, Body, Copied, Entry, Original, PYTHON_CACHE, Placement, RawPath, Report,
};
use proto::tree::ModificationTime;
use rustix::fs::{AtFlags, FileType, OFlags, statat};
use rustix::io::Errno;

use super::layout::{Layout, below};
use crate::runtime::outputs::inside::{open_inside, open_root};

/// The entries of a copy before a task, by the caller's paths.
pub(super) type Baseline = BTreeMap<PathBuf, Known>;

#[derive(Debug)]
pub(super) struct Known {
    pub(super) copied: Copied,
    pub(super) state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct State {
    kind: FileType,
    mode: u16,
    inode: u64,
    /// The user and the group.
    owner: (u32, u32),
    has_other_names: bool,
    length: i64,
    modified: ModificationTime,
    changed: ModificationTime,
}

#[derive(Default)]
pub(super) struct Comparison {
    pub(super) report: Report,
    pub(super) files: Vec<(RawPath, PathBuf)>,
    /// The entries that must be made again, with all that they hold.
    pub(super) changed: Vec<PathBuf>,
    pub(super) has_hard_links: bool,
    /// The inode and the time of each changed file, and of each removed one.
    identities: BTreeMap<PathBuf, (u64, ModificationTime)>,
    removed: Vec<(u64, ModificationTime)>,
}

impl Known {
    pub(super) fn attributes(&self) -> Option<&Attributes> {
        if let Entry::Present(attributes) = &self.copied.entry { Some(attributes) } else { None }
    }

    fn original(&self) -> Option<Original> {
        Some(Original { path: self.copied.path.clone(), attributes: self.attributes()?.clone() })
    }
}

impl State {
    /// Looks at the entry of an open folder that has the name of `path`.
    pub(super) fn at(folder: &OwnedFd, path: &Path) -> io::Result<Option<State>> {
        let name = path.file_name().unwrap_or(".".as_ref());
        let found = match statat(folder, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => return Ok(None),
            found => found?,
        };
        let kind = FileType::from_raw_mode(found.st_mode);
        Ok(Some(State {
            kind,
            mode: (found.st_mode & 0o7777) as u16,
            inode: found.st_ino,
            owner: (found.st_uid, found.st_gid),
            has_other_names: kind == FileType::RegularFile && found.st_nlink > 1,
            length: found.st_size,
            modified: ModificationTime {
                seconds: found.st_mtime,
                nanoseconds: found.st_mtime_nsec as u32,
            },
            changed: ModificationTime {
                seconds: found.st_ctime,
                nanoseconds: found.st_ctime_nsec as u32,
            },
        }))
    }
}

impl Comparison {
    /// Compares sorted paths, and all below them.
    pub(super) fn of<'a>(
        baseline: &Baseline,
        opened: &BTreeSet<PathBuf>,
        layout: &Layout,
        paths: impl IntoIterator<Item = &'a Path>,
    ) -> io::Result<Comparison> {
        let mut found = Comparison::default();
        let mut last: Option<&Path> = None;
        for top in paths {
            if last.is_some_and(|last| top.starts_with(last)) {
                continue;
            }
            last = Some(top);
            // With each path, whether it lies in a folder that is new.
            let mut open = vec![(top.to_owned(), false)];
            while let Some((path, is_in_new)) = open.pop() {
                found.add(baseline, layout, (&path, is_in_new), &mut open)?;
            }
        }
        found.drop_hidden(opened, layout);
        found.join_hard_links();
        found.report.placements.sort_by(|one, other| one.path.cmp(&other.path));
        // What a folder holds goes before it.
        found.report.removals.sort_by(|one, other| other.path.cmp(&one.path));
        Ok(found)
    }

    /// Drops what the task has made among the hidden entries of the home, unless that loses a file of the user.
    fn drop_hidden(&mut self, opened: &BTreeSet<PathBuf>, layout: &Layout) {
        let plan = &layout.plan;
        let is_opened = |path: &Path| path.ancestors().any(|above| opened.contains(above));
        let is_dropped =
            |it: &mut Placement| plan.is_hidden_at_home(&it.path) && !is_opened(&it.path);
        let mut refused = BTreeSet::new();
        for Placement { path, .. } in self.report.placements.extract_if(.., is_dropped) {
            let is_moved = self.identities.get(&*path).is_some_and(|it| self.removed.contains(it));
            if is_moved || !plan.discards_hidden() {
                refused.extend(plan.hidden_entry_above(&path).map(RawPath::of));
            }
        }
        if !refused.is_empty() {
            self.report = Report { refused: refused.into_iter().collect(), ..Report::default() };
        }
    }

    /// Gives each inode one placement with content, and each of those a file.
    fn join_hard_links(&mut self) {
        // The caller's own name comes first.
        self.report.placements.sort_by_key(|placement| placement.original.is_none());
        let mut first_names = BTreeMap::new();
        for placement in &mut self.report.placements {
            let Some((inode, _)) = self.identities.get(&*placement.path) else { continue };
            let first = first_names.entry(inode).or_insert_with(|| placement.path.clone());
            if *first != placement.path {
                *placement = Placement::new(&placement.path, Body::HardLink(first.clone()));
            }
        }
        let with_output = self.report.placements.iter().filter(|it| it.has_output());
        let with_output = BTreeSet::from_iter(with_output.map(|it| &it.path));
        self.files.retain(|(path, _)| with_output.contains(path));
    }

    fn add(
        &mut self,
        baseline: &Baseline,
        layout: &Layout,
        (path, is_in_new): (&Path, bool),
        open: &mut Vec<(PathBuf, bool)>,
    ) -> io::Result<()> {
        let folder = open_folder(layout, path.parent().unwrap_or(path))?;
        let now = State::at(&folder, path)?;
        let known = if is_in_new { None } else { baseline.get(path) };
        let old = known.map(|known| known.state);
        let is_folder =
            |state: Option<State>| state.is_some_and(|it| it.kind == FileType::Directory);
        let below_path =
            || baseline.range(path.to_owned()..).take_while(|it| it.0.starts_with(path));
        if path.parent().is_none() || is_folder(now) && is_folder(old) {
            let mut inner = entries_of(layout, path)?;
            let old_inner = below_path().map(|it| it.0).filter(|it| it.parent() == Some(path));
            let old_inner = BTreeSet::from_iter(old_inner.cloned());
            let has_other_entries = inner != old_inner;
            inner.extend(old_inner);
            open.extend(inner.into_iter().map(|path| (path, false)));
            if let Some((old, now)) = old.zip(now) {
                // Linux gives both times at once, unless a program names one. Entries bring their own time.
                let is_chosen = now.modified != now.changed || !has_other_entries;
                let placement = Placement {
                    original: known.and_then(Known::original),
                    mode: (old.mode != now.mode).then_some(now.mode),
                    modified: (is_chosen && (old.modified != now.modified || has_other_entries))
                        .then_some(now.modified),
                    has_other_owner: old.owner != now.owner,
                    ..Placement::new(path, Body::Kept)
                };
                if placement.mode.is_some()
                    || placement.modified.is_some()
                    || placement.has_other_owner
                {
                    self.changed.push(path.to_owned());
                    self.report.placements.push(placement);
                }
            }
            return Ok(());
        }
        // The next task may use what Python has compiled.
        if now == old || now.is_some() && path.iter().any(|name| name == PYTHON_CACHE) {
            return Ok(());
        }
        self.changed.extend((!is_in_new).then(|| path.to_owned()));
        let is_same_file = |(old, now): &(State, State)| {
            [old.kind, now.kind] == [FileType::RegularFile; 2] && old.inode == now.inode
        };
        let same = old.zip(now).filter(is_same_file);
        if same.is_none() && known.is_some() {
            self.report.removals.extend(below_path().filter_map(|(_, known)| known.original()));
            self.removed.extend(below_path().map(|(_, it)| (it.state.inode, it.state.modified)));
        }
        let Some(now) = now else { return Ok(()) };
        self.has_hard_links |= now.has_other_names;
        if now.kind == FileType::RegularFile {
            self.identities.insert(path.to_owned(), (now.inode, now.modified));
        }
        let body = match now.kind {
            _ if same.is_some_and(|(old, _)| {
                (old.length, old.modified) == (now.length, now.modified)
            }) =>
            {
                Body::Kept
            }
            FileType::RegularFile => {
                self.files.push((RawPath::of(path), below(&layout.root, path)));
                Body::Written
            }
            FileType::Directory => {
                open.extend(entries_of(layout, path)?.into_iter().map(|path| (path, true)));
                Body::NewFolder
            }
            FileType::Symlink => {
                let target =
                    fs::read_link(path_of(&folder).join(path.file_name().unwrap_or_default()))?;
                let inside = layout.prefix().and_then(|prefix| target.strip_prefix(prefix).ok());
                Body::NewLink(RawPath(inside.map_or(target.clone(), |it| Path::new("/").join(it))))
            }
            _ => return Ok(()),
        };
        self.report.placements.push(Placement {
            original: same.and(known).and_then(Known::original),
            mode: same.is_none_or(|(old, _)| old.mode != now.mode).then_some(now.mode),
            modified: (body != Body::Kept).then_some(now.modified),
            has_other_owner: same.is_some_and(|(old, now)| old.owner != now.owner),
            ..Placement::new(path, body)
        });
        Ok(())
    }
}

/// Opens a folder of the copy by the caller's path.
pub(super) fn open_folder(layout: &Layout, path: &Path) -> io::Result<OwnedFd> {
    let inside = path.strip_prefix("/").unwrap_or(path).as_os_str().as_bytes();
    open_inside(open_root(&layout.root)?.as_fd(), inside, OFlags::DIRECTORY | OFlags::PATH)
}

fn entries_of(layout: &Layout, path: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let folder = open_folder(layout, path)?;
    fs::read_dir(path_of(&folder))?.map(|entry| Ok(path.join(entry?.file_name()))).collect()
}
