//! Lists the outputs of a finished task: everything in `$REMUDA_OUTPUTS`, and the matches of its
//! patterns.
//!
//! The worker may be root, so it opens every name relative to its parent and never lets the kernel
//! follow a link. It resolves links itself, and only into the task's own folders. A bad entry does
//! not affect the others: it is skipped or renamed, with a note.

mod changes;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use node::keys::holds_keys_with;
use proto::description::PATH_BYTES;
use proto::flow::{self, TimesByPath};
use proto::limits::{LINK_TARGET_BYTES, NAME_BYTES, TREE_DEPTH};
use proto::segment::TRACE_OUTPUTS;
use proto::tree::ModificationTime;
use rustix::fs::{AtFlags, Dir, FileType, OFlags, Stat, fstat, readlinkat, statat};
use template::pattern::Pattern;

use super::inside::{open_inside, open_root};
use super::leftovers::Leftovers;
use super::stamp::Stamp;
use crate::runtime::cancel::Cancel;
use crate::runtime::folders::folder::{OUTPUTS, TaskFolder};
use crate::runtime::inputs::shown_inputs::ShownInputs;
use crate::runtime::mirrors::mirror::Mirror;
use crate::runtime::steps::step::StepTask;

/// The maximum number of outputs of one task. It equals the limit for an input, because outputs may
/// become inputs.
const ENTRIES: usize = 4_000_000;

/// The maximum number of links to folders that are followed. Links can multiply a folder without
/// bound.
const FOLLOWED_FOLDERS: usize = 4_096;

/// The names of standard output and standard error in `job:JOB/TASK/…`.
pub(crate) const STREAMS: [&[u8]; 2] = [b"stdout", b"stderr"];

/// The places that may hold a task's outputs, in addition to its scratch folder.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    /// The patterns as the job has them, and with the task's values.
    pub(crate) given: Vec<String>,
    pub(crate) patterns: Vec<String>,
    /// With `--only-changed`, what the patterns matched before the task started.
    pub(crate) old: Option<BTreeMap<Vec<u8>, Stamp>>,
    /// True if it started in a folder of the user's, where others may change its outputs after its end.
    pub(crate) is_in_place: bool,
    /// What the patterns matched there in the first listing after its end. Later listings keep to that.
    pub(crate) at_end: OnceLock<BTreeMap<Vec<u8>, Stamp>>,
    /// The folder in which the task started, if that is not its scratch folder.
    pub(crate) start: Option<PathBuf>,
    /// The task's own copy of its inputs.
    pub(crate) written_inputs: Vec<PathBuf>,
    /// The inputs that links may lead to.
    pub(crate) inputs: Vec<PathBuf>,
    /// True if even few and small outputs are stored as a tree.
    pub(crate) is_tree: bool,
    pub(crate) private: Private,
    /// The caller's files, if every change to them is an output.
    pub(crate) mirror: Option<Mirror>,
    pub(crate) leftovers: Option<Leftovers>,
    pub(crate) step: Option<StepTask>,
    /// The contents of the [`TRACE_OUTPUTS`].
    pub(crate) trace: Option<[Vec<u8>; 2]>,
}

/// The files of a task that nobody changes after its end, so that they can be stored later, and cached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Private {
    #[default]
    Nothing,
    /// Those in its scratch folder.
    Scratch,
    /// Also its streams.
    All,
}

/// An output that has not been read yet.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) name: Vec<u8>,
    pub(crate) mode: u16,
    pub(crate) kind: Kind,
    /// See [`Sources::at_end`]. With another stamp, the file is no longer this attempt's.
    pub(crate) stamp_at_end: Option<Stamp>,
}

#[derive(Debug)]
pub(crate) enum Kind {
    /// The index of a root, and the path below it.
    File(usize, Vec<u8>),
    Link(Vec<u8>),
    Folder,
}

/// An open folder whose own entry no task can replace.
#[derive(Debug)]
pub(crate) struct Root {
    pub(crate) path: PathBuf,
    pub(crate) open: Arc<OwnedFd>,
    /// True if the folder holds inputs, whose files belong to the worker.
    pub(crate) is_input: bool,
}

/// A file or folder to visit.
#[derive(Clone, Debug)]
struct Visit {
    root: usize,
    path: Vec<u8>,
    name: Vec<u8>,
    /// The number of folders above it that are kept as a whole; `None` while patterns decide.
    kept_above: Option<usize>,
    /// The links that were followed on the way.
    links: Vec<PathBuf>,
}

/// The outputs of one task.
#[derive(Debug)]
pub(crate) struct Listing<'a> {
    pub(crate) listed: Vec<Listed>,
    pub(crate) roots: Vec<Root>,
    /// Messages for the task's standard error.
    pub(crate) notes: Vec<String>,
    /// True if data could not be kept through the task's own fault.
    pub(crate) has_loss: bool,
    /// The matches of the patterns, if old or later ones are to be left out.
    pub(crate) stamps: BTreeMap<Vec<u8>, Stamp>,
    takes_stamps: bool,
    leaves_out_old: bool,
    patterns: Vec<(Pattern, bool)>,
    own: Vec<(PathBuf, bool)>,
    is_in_scratch: bool,
    /// For the task of a flow, the names of its unchanged inputs. Only a pattern that begins with one looks there.
    given_names: Option<BTreeSet<Vec<u8>>>,
    step_inputs: Arc<ShownInputs>,
    /// For the task of a flow, the times of its files.
    times: TimesByPath,
    followed_folders: usize,
    cancel: &'a Cancel,
}

impl<'a> Listing<'a> {
    /// Lists the outputs of an attempt that has ended. In place, later listings keep to the first.
    pub(crate) fn after_end(
        folder: &TaskFolder,
        sources: &Sources,
        cancel: &'a Cancel,
    ) -> io::Result<Listing<'a>> {
        let listing = Listing::of(folder, sources, cancel)?;
        if sources.is_in_place {
            sources.at_end.get_or_init(|| listing.stamps.clone());
        }
        Ok(listing)
    }

    /// Lists all outputs. An error is either the machine's fault or [`io::ErrorKind::Interrupted`].
    pub(crate) fn of(
        folder: &TaskFolder,
        sources: &Sources,
        cancel: &'a Cancel,
    ) -> io::Result<Listing<'a>> {
        let written = [folder.scratch(), folder.temporary().to_owned()].into_iter();
        let own = written
            .chain(sources.start.clone())
            .chain(sources.written_inputs.clone())
            .map(|path| (path, false));
        let mut listing = Listing {
            listed: Vec::new(),
            roots: Vec::new(),
            notes: Vec::new(),
            has_loss: false,
            stamps: BTreeMap::new(),
            takes_stamps: false,
            leaves_out_old: false,
            patterns: sources.patterns.iter().map(|text| (Pattern::new(text), false)).collect(),
            own: own.chain(sources.inputs.iter().map(|path| (path.clone(), true))).collect(),
            is_in_scratch: sources.start.is_none(),
            given_names: sources.step.as_ref().map(|_| folder.step_inputs.hidden_names()),
            step_inputs: Arc::clone(&folder.step_inputs),
            times: TimesByPath::new(),
            followed_folders: 0,
            cancel,
        };
        listing.add_all(&folder.scratch(), OUTPUTS, Some(0))?;
        if !listing.patterns.is_empty() && !sources.step.as_ref().is_some_and(StepTask::is_skipped)
        {
            let first_match = listing.listed.len();
            listing.leaves_out_old = sources.old.is_some();
            listing.takes_stamps = listing.leaves_out_old || sources.is_in_place;
            listing.add_all(sources.start.as_ref().unwrap_or(&folder.scratch()), b"", None)?;
            if let Some(old) = &sources.old {
                listing.leave_out(old, first_match);
            }
            if let Some(at_end) = sources.at_end.get() {
                listing.leave_out_later(at_end, first_match);
            }
        }
        if let Some(mirror) = &sources.mirror {
            listing
                .add_changes(mirror, folder)
                .or_else(|error| listing.record_unreadable(b"folder", error))?;
        }
        if let Some(step) = &sources.step {
            // No file of the task may pass for the report.
            let has_namesake =
                listing.listed.iter().any(|output| output.name == flow::REPORT_OUTPUT.as_bytes());
            let times = std::mem::take(&mut listing.times);
            let report =
                flow::Report { outcome: step.outcome.clone(), times, ..Default::default() };
            if report != flow::Report::default() || has_namesake {
                listing.add_report(flow::REPORT_OUTPUT, &flow::encode(&report), folder)?;
            }
        }
        listing.separate_names();
        Ok(listing)
    }

    /// Returns the places of the patterns that matched nothing.
    pub(crate) fn unmatched(&self) -> impl Iterator<Item = usize> {
        (0..self.patterns.len()).filter(|at| !self.patterns[*at].1)
    }

    /// Removes the matches that have not changed. They count for no pattern.
    fn leave_out(&mut self, old: &BTreeMap<Vec<u8>, Stamp>, first_match: usize) {
        let is_old = |output: &mut Listed| old.get(&output.name) == self.stamps.get(&output.name);
        if self.listed.extract_if(first_match.., is_old).count() == 0 {
            return;
        }
        for (pattern, is_met) in &mut self.patterns {
            let paths = self.listed[first_match..]
                .iter()
                .map(|output| Path::new(OsStr::from_bytes(&output.name)));
            let paths = paths.flat_map(Path::ancestors).map(|path| path.as_os_str().as_bytes());
            *is_met = paths.filter(|path| !path.is_empty()).any(|path| pattern.matches(path));
        }
    }

    /// Removes the matches that have come after the attempt's end.
    fn leave_out_later(&mut self, at_end: &BTreeMap<Vec<u8>, Stamp>, first_match: usize) {
        let is_later = |output: &mut Listed| {
            output.stamp_at_end = at_end.get(&output.name).copied();
            output.stamp_at_end.is_none()
        };
        self.listed.extract_if(first_match.., is_later).for_each(drop);
    }

    fn push(&mut self, name: Vec<u8>, found: &Stat, kind: Kind) {
        self.stamps.extend(self.takes_stamps.then(|| (name.clone(), Stamp::of(found))));
        if self.given_names.is_some() && matches!(kind, Kind::File(..)) {
            let nanoseconds = found.st_mtime_nsec as u32;
            self.times
                .insert(name.clone(), ModificationTime { seconds: found.st_mtime, nanoseconds });
        }
        self.listed.push(Listed {
            name,
            mode: permissions(found.st_mode),
            kind,
            stamp_at_end: None,
        });
    }

    /// Records an unreadable output as a loss if the task is at fault, because it removed a
    /// permission or still changes the output. Returns any other error.
    pub(crate) fn record_unreadable(&mut self, name: &[u8], error: io::Error) -> io::Result<()> {
        let own_faults =
            [libc::EACCES, libc::EPERM, libc::ENOENT, libc::ENOTDIR, libc::ELOOP, libc::ENXIO];
        if !error.raw_os_error().is_some_and(|code| own_faults.contains(&code)) {
            return Err(error);
        }
        self.lose(format!("cannot read the output {}: {error}", shown(name)));
        Ok(())
    }

    pub(crate) fn lose(&mut self, note: String) {
        self.has_loss = true;
        self.notes.push(note);
    }

    /// Returns true if an output can have this name, and otherwise records its loss.
    fn admits(&mut self, name: &[u8]) -> bool {
        let fits =
            name.len() <= PATH_BYTES && name.split(|byte| *byte == b'/').count() < TREE_DEPTH;
        if !fits {
            let name = shown(name);
            self.lose(format!(
                "the path of the output {name:.200} is too long or too deep: put it into an archive"
            ));
        }
        fits
    }

    fn add_all(&mut self, root: &Path, path: &[u8], kept_above: Option<usize>) -> io::Result<()> {
        let first = self.root(root, false).and_then(|root| {
            open_inside(self.roots[root].open.as_fd(), path, OFlags::DIRECTORY).map(|_| root)
        });
        let root = match first {
            Ok(root) => root,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return self.record_unreadable(b"folder", error),
        };
        self.add_folders(vec![Visit {
            root,
            path: path.to_vec(),
            name: Vec::new(),
            kept_above,
            links: Vec::new(),
        }])
    }

    fn add_folders(&mut self, mut open: Vec<Visit>) -> io::Result<()> {
        while let Some(visit) = open.pop() {
            if self.cancel.is_cancelled() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            if self.listed.len() + open.len() >= ENTRIES {
                self.lose(format!(
                    "only the first {ENTRIES} outputs are kept: put them into an archive"
                ));
                break;
            }
            self.add_folder(&visit, &mut open)
                .or_else(|error| self.record_unreadable(&visit.name, error))?;
        }
        Ok(())
    }

    fn add_folder(&mut self, visit: &Visit, open: &mut Vec<Visit>) -> io::Result<()> {
        let folder =
            open_inside(self.roots[visit.root].open.as_fd(), &visit.path, OFlags::DIRECTORY)?;
        let before = self.listed.len() + open.len();
        for entry in Dir::read_from(&folder)? {
            let entry = entry?;
            let part = entry.file_name().to_bytes();
            if matches!(part, b"." | b"..") {
                continue;
            }
            let path = below(&visit.path, part);
            let name = below(&visit.name, part);
            let kept_above = match visit.kept_above {
                Some(count) => Some(count + 1),
                None => match self.choose(&name) {
                    Choice::Nothing => continue,
                    Choice::Inside => None,
                    Choice::All => Some(0),
                },
            };
            let read = |entry: &Path| {
                let opened =
                    open_inside(folder.as_fd(), entry.as_os_str().as_bytes(), OFlags::empty());
                opened.ok().map(Into::into)
            };
            if !self.is_in_scratch
                && let Ok(found) = statat(&folder, part, AtFlags::SYMLINK_NOFOLLOW)
                && holds_keys_with(OsStr::from_bytes(part).as_ref(), found.st_mode, read)
            {
                let note = || format!("{} holds keys of a cluster, and was left out", shown(&name));
                self.notes.extend(kept_above.map(|_| note()));
                continue;
            }
            let inner = Visit {
                root: visit.root,
                path,
                name: name.clone(),
                kept_above,
                links: visit.links.clone(),
            };
            let mounted =
                if visit.path.is_empty() { self.step_inputs.source_of_mount(part) } else { None };
            let added = match mounted.map(Path::to_owned) {
                Some(originals) => self.add_input(&originals, part, inner, open),
                None => self.add(folder.as_fd(), part, inner, open),
            };
            added.or_else(|error| self.record_unreadable(&name, error))?;
        }
        if before == self.listed.len() + open.len()
            && visit.kept_above.is_some()
            && !visit.name.is_empty()
        {
            self.push(visit.name.clone(), &fstat(&folder)?, Kind::Folder);
        }
        Ok(())
    }

    fn add_input(
        &mut self,
        originals: &Path,
        name: &[u8],
        visit: Visit,
        open: &mut Vec<Visit>,
    ) -> io::Result<()> {
        let root = self.root(originals, true)?;
        let above = self.roots[root].open.clone();
        self.add(above.as_fd(), name, Visit { root, ..visit }, open)
    }

    fn add(
        &mut self,
        above: BorrowedFd<'_>,
        part: &[u8],
        visit: Visit,
        open: &mut Vec<Visit>,
    ) -> io::Result<()> {
        let found = statat(above, OsStr::from_bytes(part), AtFlags::SYMLINK_NOFOLLOW)?;
        let kind = match FileType::from_raw_mode(found.st_mode) {
            _ if !self.admits(&visit.name) => return Ok(()),
            FileType::Directory => {
                open.push(visit);
                return Ok(());
            }
            FileType::Symlink if visit.kept_above.is_none() && self.enters_links() => {
                return self.follow(&visit, open).map(drop);
            }
            _ if visit.kept_above.is_none() => return Ok(()),
            FileType::RegularFile => Kind::File(visit.root, visit.path),
            FileType::Symlink => {
                let target = readlinkat(above, OsStr::from_bytes(part), Vec::new())?.into_bytes();
                if target.len() > LINK_TARGET_BYTES
                    || (!self.is_internal_link(&visit, &target) && self.follow(&visit, open)?)
                {
                    return Ok(());
                }
                Kind::Link(target)
            }
            other => {
                self.notes.push(format!(
                    "the output {} is {} and was left out",
                    shown(&visit.name),
                    kind_name(other)
                ));
                return Ok(());
            }
        };
        self.push(visit.name, &found, kind);
        Ok(())
    }

    /// Returns true if the patterns reach through links to folders, as those of a shell. Its `**` does not.
    fn enters_links(&self) -> bool {
        self.given_names.is_some()
            && self.patterns.iter().all(|(pattern, _)| !pattern.text().contains("**"))
    }

    /// Returns true if a link is relative and its target is also an output.
    fn is_internal_link(&self, link: &Visit, target: &[u8]) -> bool {
        let mut parts: Vec<&[u8]> = link.name.split(|byte| *byte == b'/').collect();
        let floor = parts.len().saturating_sub(link.kept_above.unwrap_or(0));
        parts.pop();
        let mut lowest = parts.len();
        for part in target.split(|byte| *byte == b'/').filter(|part| !matches!(*part, b"" | b".")) {
            match part {
                b".." if parts.pop().is_none() => return false,
                b".." => lowest = lowest.min(parts.len()),
                part => parts.push(part),
            }
        }
        let is_matched =
            |end| self.patterns.iter().any(|(it, _)| it.matches(&parts[..end].join(&b'/')));
        let is_of_patterns = link.path == link.name && link.links.is_empty();
        // An unchanged target is not an output, and the next step of a flow may take only the link.
        !self.leaves_out_old
            && self.given_names.is_none()
            && !target.starts_with(b"/")
            && (lowest >= floor || (is_of_patterns && (1..=parts.len()).any(is_matched)))
    }

    /// Lists the target of a link instead of the link. Returns false if the link is kept as a link.
    fn follow(&mut self, link: &Visit, open: &mut Vec<Visit>) -> io::Result<bool> {
        let at = self.roots[link.root].path.join(OsStr::from_bytes(&link.path));
        let Ok(target) = at.canonicalize() else { return Ok(false) };
        let target = self.step_inputs.original_of(&target).unwrap_or(target);
        let links: Vec<PathBuf> = link.links.iter().cloned().chain([at]).collect();
        let is_circle = links.iter().any(|link| link.starts_with(&target));
        let own = self.own.iter().find(|(path, _)| target.starts_with(path)).cloned();
        let (Some((own, is_input)), false, true) =
            (own, is_circle, self.followed_folders < FOLLOWED_FOLDERS)
        else {
            let note = |_| {
                format!("the output {} stays a link: its target is not kept", shown(&link.name))
            };
            self.notes.extend(link.kept_above.map(note));
            return Ok(false);
        };
        // An input may be a single file.
        let base = if is_input { own.parent().unwrap_or(&own) } else { &own };
        let root = self.root(base, is_input)?;
        let path = target.strip_prefix(base).unwrap_or(&target).as_os_str().as_bytes().to_vec();
        let cut = path.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1);
        let above = &path[..cut];
        let part = if cut < path.len() { &path[cut..] } else { b"." };
        let above = open_inside(self.roots[root].open.as_fd(), above, OFlags::DIRECTORY)?;
        let visit = Visit {
            root,
            path: path.clone(),
            name: link.name.clone(),
            kept_above: link.kept_above.map(|_| 0),
            links,
        };
        let before = open.len();
        self.add(above.as_fd(), part, visit, open)?;
        self.followed_folders += open.len() - before;
        Ok(true)
    }

    fn root(&mut self, path: &Path, is_input: bool) -> io::Result<usize> {
        if let Some(at) =
            self.roots.iter().position(|root| root.path == path && root.is_input == is_input)
        {
            return Ok(at);
        }
        self.roots.push(Root { path: path.to_owned(), open: open_root(path)?.into(), is_input });
        Ok(self.roots.len() - 1)
    }

    /// Applies the patterns to a path, and notes which of them match.
    fn choose(&mut self, path: &[u8]) -> Choice {
        // The folder of outputs is already listed.
        let is_outputs = self.is_in_scratch && path == OUTPUTS;
        let mut choice = Choice::Nothing;
        let top = path.split(|byte| *byte == b'/').next().unwrap_or_default();
        let is_input = self.given_names.as_ref().is_some_and(|names| names.contains(top));
        for (pattern, is_met) in &mut self.patterns {
            if is_input && !pattern.text().as_bytes().starts_with(top) {
                continue;
            }
            if is_outputs {
                *is_met |= pattern.reaches_into(path) && pattern.text().starts_with("outputs/");
            } else if pattern.matches(path) {
                *is_met = true;
                choice = Choice::All;
            } else if pattern.reaches_into(path) && !matches!(choice, Choice::All) {
                choice = Choice::Inside;
            }
        }
        choice
    }

    /// Appends `.1`, `.2` and so on to names that a stream or an earlier output already has, and sorts them.
    fn separate_names(&mut self) {
        let mut files: BTreeSet<Vec<u8>> = STREAMS.map(<[u8]>::to_vec).into();
        files.insert(proto::segment::NOTICES_OUTPUT.to_vec());
        files.extend(TRACE_OUTPUTS.map(Vec::from));
        let mut folders = BTreeSet::new();
        for Listed { name, kind, .. } in &mut self.listed {
            let mut free = Vec::new();
            let mut parts = name.split(|byte| *byte == b'/').peekable();
            while let Some(part) = parts.next() {
                let is_last = parts.peek().is_none();
                let is_taken =
                    |path: &Vec<u8>| files.contains(path) || (is_last && folders.contains(path));
                let short = &part[..part.len().min(NAME_BYTES - 12)];
                let numbered = (1..)
                    .map(|number| below(&free, &[short, format!(".{number}").as_bytes()].concat()));
                let mut candidates = std::iter::once(below(&free, part)).chain(numbered);
                free = candidates.find(|path| !is_taken(path)).unwrap_or_default();
                let is_folder = !is_last || matches!(kind, Kind::Folder);
                if is_folder { &mut folders } else { &mut files }.insert(free.clone());
            }
            if free != *name {
                self.notes.push(format!(
                    "the output {} is kept as {}: its name was taken",
                    shown(name),
                    shown(&free)
                ));
                *name = free;
            }
        }
        self.listed.sort_by(|a, b| a.name.cmp(&b.name));
    }
}

/// How much of an entry the patterns select.
enum Choice {
    Nothing,
    /// Possibly something inside the entry.
    Inside,
    All,
}

pub(crate) fn below(folder: &[u8], part: &[u8]) -> Vec<u8> {
    if folder.is_empty() { part.to_vec() } else { [folder, part].join(&b'/') }
}

pub(crate) fn shown(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

fn permissions(mode: u32) -> u16 {
    (mode & 0o777) as u16
}

fn kind_name(kind: FileType) -> &'static str {
    match kind {
        FileType::Fifo => "a pipe",
        FileType::Socket => "a socket",
        _ => "a device",
    }
}
