//! Tells what a task has done to a mirror, and undoes that for the next one. Neither looks at other nodes.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use proto::mirror::{self, Placement, RawPath, Report};

use super::nodes::{Body, Decided, Fate, Node, Number, Place, Writes};
use super::tree::Tree;

/// What the kernel must forget after a reset.
#[derive(Default)]
pub(super) struct Outdated {
    pub(super) names: Vec<Place>,
    pub(super) folders: Vec<Number>,
}

impl Tree {
    /// Returns the report, and for each placement that has an output the local file.
    pub(super) fn report(&self) -> io::Result<(Report, Vec<(RawPath, PathBuf)>)> {
        let mut report = Report::default();
        let mut outputs = Vec::new();
        if !self.task.refused.is_empty() {
            report.refused = self.task.refused.iter().map(RawPath::of).collect();
            return Ok((report, outputs));
        }
        report.removals.clone_from(&self.task.removals);
        for (number, mut names) in self.names_of_changed() {
            let node = &self.nodes[&number];
            // The caller's own name comes first.
            names.sort_by_key(|(place, _)| **place != node.first_place);
            let (place, path) = &names[0];
            let Some(body) = self.body_of(number, node) else { continue };
            let is_new = node.original.is_none();
            let has_own_time = node.local().is_some() || node.decided.time;
            let placement = Placement {
                original: node.original.clone(),
                is_moved: !is_new && **place != node.first_place,
                mode: (is_new || node.decided.mode).then_some(node.mode),
                modified: if has_own_time { Some(node.length_and_time()?.1) } else { None },
                has_other_owner: node.decided.owner,
                ..Placement::new(path, body)
            };
            let is_as_it_was = placement.body == mirror::Body::Kept
                && !placement.is_moved
                && node.decided == Decided::default();
            if is_as_it_was && names.len() == 1 {
                continue;
            }
            outputs.extend(node.local().map(|local| (RawPath::of(path), local.path.clone())));
            report.placements.push(placement);
            let further = |(_, other): &(_, PathBuf)| {
                Placement::new(other, mirror::Body::HardLink(RawPath::of(path)))
            };
            report.placements.extend(names[1..].iter().map(further));
        }
        report.placements.sort_by(|one, other| one.path.cmp(&other.path));
        Ok((report, outputs))
    }

    /// Makes the tree the caller's again. A changed name gets a new node at its next look-up, so the kernel can keep
    /// nothing of the old one.
    pub(super) fn reset(&mut self) -> Outdated {
        let task = std::mem::take(&mut self.task);
        let mut outdated = Outdated::default();
        for (folder, name) in task.touched {
            let Ok(children) = self.children(folder) else { continue };
            let mut dropped = Vec::from_iter(children.remove(&name).flatten());
            while let Some(number) = dropped.pop() {
                let Some(node) = self.nodes.remove(&number) else { continue };
                if let Body::Folder(children) = &node.body {
                    dropped.extend(children.values().flatten());
                } else if node.fate == Fate::Cached {
                    node.remove();
                }
            }
            outdated.names.push((folder, name));
        }
        outdated.names.retain(|(folder, _)| self.nodes.contains_key(folder));
        for number in task.changed_folders {
            let Some(node) = self.nodes.get_mut(&number) else { continue };
            if let Some(original) = &node.original {
                node.mode = original.attributes.mode;
                node.modified = original.attributes.modified;
                node.decided = Decided::default();
                outdated.folders.push(number);
            }
        }
        outdated
    }

    /// Returns the present places and paths of each node that may have changed.
    fn names_of_changed(&self) -> BTreeMap<Number, Vec<(&Place, PathBuf)>> {
        let in_place = self.task.changed_folders.iter().chain(&self.task.consulted_files);
        let in_place = in_place.filter_map(|number| self.nodes.get(number)).map(|node| &node.place);
        let mut names = BTreeMap::<_, Vec<_>>::new();
        let others = in_place.filter(|place| !self.task.touched.contains(*place));
        for place in self.task.touched.iter().chain(others) {
            if let Some(number) = self.at(place)
                && self.nodes.get(&number).is_some_and(|node| node.fate == Fate::ComesHome)
                && let Some(folder) = self.path_of(place.0)
            {
                names.entry(number).or_default().push((place, folder.join(&place.1)));
            }
        }
        names
    }

    fn at(&self, (folder, name): &Place) -> Option<Number> {
        let Body::Folder(children) = &self.nodes.get(folder)?.body else { return None };
        *children.get(name)?
    }

    /// Returns `None` for a pipe or a socket.
    fn body_of(&self, number: Number, node: &Node) -> Option<mirror::Body> {
        let is_new = node.original.is_none();
        Some(match &node.body {
            Body::Special(_) => return None,
            Body::Folder(_) if is_new => mirror::Body::NewFolder,
            Body::Link(target) if is_new => {
                let prefix = self.config.prefix.as_ref();
                let inside = prefix.and_then(|prefix| target.strip_prefix(prefix).ok());
                let target = inside.map_or(target.clone(), |inside| Path::new("/").join(inside));
                mirror::Body::NewLink(RawPath(target))
            }
            Body::Stored if self.task.consulted_files.contains(&number) => mirror::Body::Consulted,
            Body::Folder(_) | Body::Link(_) | Body::Stored => mirror::Body::Kept,
            Body::Appended(_) => {
                mirror::Body::Appended { was_read: self.task.read_files.contains(&number) }
            }
            Body::Written(local) if is_new && local.writes == Writes::Appends => {
                mirror::Body::Appended { was_read: false }
            }
            Body::Written(_) => mirror::Body::Written,
        })
    }
}
