//! Describes this machine's files and folders, as far as the boundary lets tasks know them.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use node::keys::holds_keys;
use proto::mirror::{Answer, Attributes, Creation, Entry, Kind, Listing, RawPath};
use proto::tree::ModificationTime;

use super::boundary::{Found, Reach};
use super::covers::cover_above;
use super::grants::Grants;
use super::paths::{is_direct, without_dots};
use super::transaction::is_own_name;

impl Grants {
    /// Returns true if a worker may ask about a path. Otherwise links or keys lie on its way.
    pub(super) fn admits(&self, path: &Path) -> bool {
        is_direct(path)
            && !path.ancestors().skip(1).any(holds_keys)
            && !path.iter().any(is_own_name)
    }

    /// The path must be admitted.
    pub(super) fn reach(&self, path: &Path, found: Option<&Metadata>) -> Reach {
        let found = match found {
            None => Found::Nothing,
            Some(found) if found.is_symlink() => Found::File,
            Some(_) if holds_keys(path) => Found::Unsendable,
            Some(found) if found.is_dir() => Found::Folder,
            Some(found) if found.is_file() => Found::File,
            Some(_) => Found::Unsendable,
        };
        self.boundary.reach(path, found)
    }

    /// The path must be admitted.
    pub(super) fn entry(&self, path: &Path) -> Entry {
        let found = path.symlink_metadata().ok();
        match (self.reach(path, found.as_ref()), found) {
            (Reach::OfWorker(creation), _) => Entry::OfWorker(creation),
            (Reach::Changeable, None) => Entry::Absent(Creation::ComesHome),
            (_, None) => Entry::Absent(Creation::Refused),
            (Reach::Refused, Some(_)) => Entry::Refused,
            (reach, Some(found)) => {
                let mut attributes = attributes_of(&found, reach == Reach::Changeable);
                if let Kind::Link { target, is_refused } = &mut attributes.kind {
                    *target = RawPath(path.read_link().unwrap_or_default());
                    *is_refused =
                        self.leads_to_worker(&without_dots(&path.with_file_name(&target.0)));
                }
                Entry::Present(attributes)
            }
        }
    }

    /// Returns `None` if a folder has more than `most` entries.
    pub(super) fn listing(&self, folder: &Path, most: usize) -> Option<Answer> {
        let is_folder = folder.symlink_metadata().is_ok_and(|found| found.is_dir());
        if !self.admits(folder) || !self.boundary.may_list(folder) || holds_keys(folder) {
            return Some(Answer::Refused);
        } else if !is_folder {
            return Some(failed(&io::ErrorKind::NotFound.into()));
        }
        let names = fs::read_dir(folder).and_then(|entries| {
            let names = entries.take(most.saturating_add(1)).map(|entry| Ok(entry?.file_name()));
            names.collect::<io::Result<Vec<_>>>()
        });
        let mut names = match names {
            Ok(names) if names.len() > most => return None,
            Ok(names) => names,
            Err(error) => return Some(failed(&error)),
        };
        names.retain(|name| !is_own_name(name));
        names.sort();
        let mut entries = Vec::from_iter(names.into_iter().map(|name| {
            let entry = self.entry(&folder.join(&name));
            (RawPath::of(name), entry)
        }));
        entries.retain(|(_, entry)| {
            !matches!(entry, Entry::Absent(_) | Entry::OfWorker(Creation::Discarded))
        });
        let comes_home =
            self.boundary.reach(&folder.join("new"), Found::Nothing) == Reach::Changeable;
        let creation = if comes_home { Creation::ComesHome } else { Creation::Refused };
        Some(Answer::Listing(Listing { entries, creation }))
    }

    /// Returns true if tasks would take the worker's entry for the user's own file at a path.
    fn leads_to_worker(&self, target: &Path) -> bool {
        let found = target.symlink_metadata().ok();
        let is_hidden = found.is_some()
            && self.reach(target, found.as_ref()) == Reach::OfWorker(Creation::Discarded);
        (is_hidden || cover_above(target).is_some_and(Path::exists) && !self.is_covered(target))
            && !self.boundary.allowed_gaps.has(target)
    }
}

/// A link lacks its target.
pub(super) fn attributes_of(found: &Metadata, may_change: bool) -> Attributes {
    let kind = match found.file_type() {
        kind if kind.is_dir() => Kind::Folder,
        kind if kind.is_symlink() => Kind::Link { target: RawPath::default(), is_refused: false },
        _ => Kind::File,
    };
    Attributes {
        kind,
        mode: (found.mode() & 0o7777) as u16,
        length: found.len(),
        modified: node::files::time_of(found),
        changed: ModificationTime {
            seconds: found.ctime(),
            nanoseconds: found.ctime_nsec() as u32,
        },
        device: found.dev(),
        inode: found.ino(),
        may_change,
    }
}

pub(super) fn failed(error: &io::Error) -> Answer {
    Answer::Failed(error.raw_os_error().unwrap_or(rustix::io::Errno::NOENT.raw_os_error()))
}

pub(super) fn is_same_entry(found: &Metadata, seen: &Attributes) -> bool {
    let kind = attributes_of(found, true).kind;
    found.ino() == seen.inode && std::mem::discriminant(&kind) == std::mem::discriminant(&seen.kind)
}
