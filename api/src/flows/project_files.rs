//! Looks at the files of the project as the tasks of a step would find them, or miss them.

use std::cell::OnceCell;
use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use client::Client;
use client::reads::Inspector;
use node::keys::open_regular;
use node::private_keys::{has_private_key, is_key_folder};
use proto::flow::ProjectPlan;
use proto::mirror::RawPath;
use proto::reads::{FileState, Read, State, Subject, is_litter};

use super::graph::Graph;
use super::included::keeps_its_path;
use super::step::Step;

/// The most entries below the top of the project that are listed. Each job of a step has them in its plan.
const LISTED_ENTRIES: usize = 5_000;

pub(super) struct ProjectFiles<'a> {
    graph: &'a Graph,
    client: &'a Client,
    /// The paths that fetches have written, or that this run is known to fetch.
    fetched: &'a BTreeSet<PathBuf>,
    visible: OnceCell<ProjectPlan>,
}

fn is_hidden(name: &[u8]) -> bool {
    name.starts_with(b".") || is_litter(name)
}

impl<'a> ProjectFiles<'a> {
    pub(super) fn new(
        graph: &'a Graph,
        client: &'a Client,
        fetched: &'a BTreeSet<PathBuf>,
    ) -> ProjectFiles<'a> {
        ProjectFiles { graph, client, fetched, visible: OnceCell::new() }
    }

    fn local(&self, path: &Path) -> PathBuf {
        Path::new(".").join(&self.graph.flow.folder).join(path)
    }

    /// Returns the visible files that no step fetches, and their folders, as if no step got any.
    fn visible(&self) -> &ProjectPlan {
        self.visible.get_or_init(|| {
            let mut plan = ProjectPlan::default();
            let mut room = usize::MAX;
            let mut folders = VecDeque::from([PathBuf::new()]);
            while let Some(folder) = folders.pop_front() {
                let entries = fs::read_dir(self.local(&folder)).into_iter().flatten().flatten();
                let entries = Vec::from_iter(entries.take(room.saturating_add(1)));
                let mut found = Vec::new();
                if entries.len() > room {
                    plan.unlisted.insert(RawPath::of(&folder));
                    found.push(folder);
                } else {
                    room = (room - entries.len()).min(LISTED_ENTRIES);
                    for entry in
                        entries.iter().filter(|entry| !is_hidden(entry.file_name().as_bytes()))
                    {
                        let path = folder.join(entry.file_name());
                        let is_folder = |kind: fs::FileType| {
                            kind.is_dir() || kind.is_symlink() && entry.path().is_dir()
                        };
                        if !keeps_its_path(&path) || self.fetched.contains(&path) {
                            continue;
                        } else if entry.file_type().is_ok_and(is_folder) {
                            folders.push_back(path);
                        } else {
                            found.push(path);
                        }
                    }
                }
                plan.withheld
                    .extend(found.iter().flat_map(|path| path.ancestors()).map(RawPath::of));
            }
            plan
        })
    }

    /// Returns what the workers must know of the project to run a step.
    pub(super) fn plan_for(&self, step: &Step) -> ProjectPlan {
        let mut plan = self.visible().clone();
        let included = BTreeSet::from_iter(step.included());
        let is_withheld = |path: &RawPath| path.ancestors().all(|above| !included.contains(above));
        plan.withheld.retain(is_withheld);
        plan.unlisted.retain(is_withheld);
        plan.program = step.program.as_ref().map(RawPath::of);
        plan
    }

    /// Returns the present state of what a task has read. If its step has had another name, that is `renamed`.
    pub(super) fn state(&self, read: &Read, renamed: &Step) -> State {
        let named = |name: &str| {
            self.graph.steps.iter().find(|step| step.spec.name == name).unwrap_or(renamed)
        };
        match (&read.subject, &read.state) {
            (Subject::ProjectPath { step, path }, State::Absent)
                if !self.would_miss_or_find(named(step), path) =>
            {
                State::Absent
            }
            (Subject::ProjectPath { path, .. }, State::Link { state, .. }) => {
                fs::read_link(self.local(path)).map_or(State::Absent, |target| State::Link {
                    target: RawPath(target),
                    state: state.clone(),
                })
            }
            (Subject::ProjectPath { path, .. }, _) => self.state_of(&self.local(path)),
            (Subject::ProjectListing { step, folder }, State::Names(old)) => {
                State::Names(self.names_in(named(step), folder, old))
            }
            _ => State::Changing,
        }
    }

    fn would_miss_or_find(&self, step: &Step, path: &Path) -> bool {
        if step.included().any(|included| included.starts_with(path)) {
            return true;
        }
        if let Some(folder) = step.included().find(|included| path.starts_with(included)) {
            return !self.stays_here(step, folder, path);
        }
        let visible = self.visible();
        visible.withheld.contains(path)
            || path.ancestors().any(|above| visible.unlisted.contains(above))
    }

    fn state_of(&self, local: &Path) -> State {
        match local.metadata() {
            Err(_) => State::Absent,
            Ok(found) if found.is_dir() => State::Folder,
            Ok(found) if !found.is_file() => State::Opaque,
            Ok(found) => State::File(FileState {
                length: found.len(),
                is_executable: found.mode() & 0o111 != 0,
                content: self.client.plan_of(local).ok().map(|plan| plan.file),
                stamp: None,
            }),
        }
    }

    /// Returns true for a path that the upload of an included folder leaves out.
    fn stays_here(&self, step: &Step, folder: &Path, path: &Path) -> bool {
        let inside = path.strip_prefix(folder).unwrap_or(path);
        let named = step.spec.keys.list("include").unwrap_or_default();
        let is_named = named
            .iter()
            .map(Path::new)
            .any(|it| it != folder && (it.starts_with(path) || path.starts_with(it)));
        let has_key = |file| has_private_key(file).unwrap_or(false);
        !is_named
            && (inside.as_os_str().as_bytes().starts_with(b".")
                || is_key_folder(inside)
                || open_regular(&self.local(path)).is_some_and(has_key))
    }

    fn names_in(&self, step: &Step, folder: &Path, old: &BTreeSet<RawPath>) -> BTreeSet<RawPath> {
        let Some(included) = step.included().find(|included| folder.starts_with(included)) else {
            let below =
                step.included().filter_map(|path| path.strip_prefix(folder).ok()?.iter().next());
            return below.map(RawPath::of).collect();
        };
        let State::Names(mut names) = Inspector::listing(&self.local(folder)) else {
            return BTreeSet::new();
        };
        names.retain(|name| {
            old.contains(name) || !self.stays_here(step, included, &folder.join(name))
        });
        names
    }
}
