//! Checks that a task's changes lie within the boundary, and lose no other version of a file.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use proto::mirror::{Attributes, Body, Creation, Kind, Original, Report};
use rustix::fs::{Access, access};

use super::Homecoming;
use crate::mirror::boundary::Reach;
use crate::mirror::covers::cover_of;
use crate::mirror::entries::{attributes_of, is_same_entry};
use crate::mirror::grants::Grants;
use crate::mirror::obstacle::{At, CHANGED, Obstacle, conflict, refused};
use crate::mirror::paths::without_dots;
use crate::mirror::replacing::is_own_stream;

impl Homecoming<'_> {
    pub(super) fn check_versions(
        &mut self,
        grants: &Grants,
        report: &Report,
    ) -> Result<(), Obstacle> {
        for Original { path, attributes } in &report.removals {
            if let Ok(found) = path.symlink_metadata() {
                self.check_place(grants, path)?;
                let is_changed = !found.is_dir() && !self.is_as_seen(&found, attributes, false);
                if is_changed || !is_same_entry(&found, attributes) {
                    return Err(conflict(path, CHANGED));
                }
                self.check_other_writer(grants, path)?;
                self.check_unused(path, &found)?;
            }
        }
        for placement in &report.placements {
            if placement.body != Body::NewFolder
                && placement.mode.is_some_and(|mode| mode & 0o6000 != 0)
                && !placement.original.as_ref().is_some_and(|it| it.attributes.kind == Kind::Folder)
            {
                return Err(refused(
                    &placement.path,
                    "a task may not set a setuid or setgid bit here",
                ));
            }
            let Some(Original { path, attributes }) = &placement.original else { continue };
            self.check_place(grants, path)?;
            let found = match path.symlink_metadata() {
                Ok(found) => found,
                Err(_)
                    if self.origin.is_adopted
                        && placement.body == Body::Written
                        && !placement.is_moved =>
                {
                    continue;
                }
                Err(_) => return Err(conflict(path, "it was deleted or moved meanwhile")),
            };
            let needs_version = matches!(
                placement.body,
                Body::Written | Body::Consulted | Body::Appended { was_read: true }
            );
            let mode = (found.mode() & 0o7777) as u16;
            if !is_same_entry(&found, attributes)
                || needs_version
                    && !self.is_as_seen(&found, attributes, placement.body == Body::Written)
                || placement.mode.is_some_and(|wanted| mode != wanted && mode != attributes.mode)
            {
                return Err(conflict(path, CHANGED));
            }
            if placement.has_output() && found.nlink() > 1 {
                return Err(refused(
                    path,
                    "the task has not seen the change in its other hard links",
                ));
            }
            if placement.body == Body::Written {
                self.check_other_writer(grants, path)?;
                self.check_unused(path, &found)?;
                // Otherwise the task has met the same protection, and has got past it.
                if attributes.mode & 0o200 != 0 && access(&path.0, Access::WRITE_OK).is_err() {
                    return Err(refused(path, "you may not write it here"));
                }
            }
        }
        Ok(())
    }

    /// A rollback changes an entry's `ctime`, and so does each new hard link to it.
    fn is_as_seen(&self, found: &Metadata, seen: &Attributes, is_strict: bool) -> bool {
        let now = attributes_of(found, true);
        (now.length, now.modified) == (seen.length, seen.modified)
            && (now.changed == seen.changed || !is_strict || self.origin.is_adopted)
    }

    /// Fails if a task of this run has written a file. Which of the two is last would be a matter of chance.
    pub(super) fn check_other_writer(&self, grants: &Grants, path: &Path) -> Result<(), Obstacle> {
        let has_content = || path.symlink_metadata().is_ok_and(|it| it.is_file() && it.len() > 0);
        match grants.placed.get(path) {
            Some((job, task)) if !self.origin.is_in_turn && has_content() => {
                Err(conflict(path, &format!("the task job:{job}/{task} has written it too")))
            }
            _ => Ok(()),
        }
    }

    /// Fails if a program would go on writing into a file that has lost its name.
    fn check_unused(&mut self, path: &Path, found: &Metadata) -> Result<(), Obstacle> {
        if is_own_stream(found) {
            Err(refused(path, "this run prints into it"))
        } else if found.is_file() && self.writers.hold(path) {
            Err(refused(path, "a program here has it open for writing"))
        } else {
            Ok(())
        }
    }

    /// Fails unless the entry at a path may change now.
    pub(super) fn check_place(&self, grants: &Grants, path: &Path) -> Result<(), Obstacle> {
        if !grants.admits(path) {
            return Err(conflict(path, "its folder is gone, or has become a link"));
        }
        let found = path.symlink_metadata().ok();
        let is_in_new = self.new_trees.iter().any(|tree| path.starts_with(tree))
            && !path.ancestors().any(node::private_keys::is_key_folder)
            && !node::keys::holds_keys(path);
        if is_in_new || grants.reach(path, found.as_ref()) == Reach::Changeable {
            return Ok(());
        }
        Err(Obstacle::Outside(path.to_owned()))
    }

    /// Fails if a link leads to a file of the user that tasks may not read. As an item, it would open that.
    pub(super) fn check_target(grants: &Grants, link: &Path) -> Result<(), Obstacle> {
        let target = link.with_file_name(link.read_link().at(link)?);
        let real = target.ancestors().find_map(|start| {
            Some(without_dots(&start.canonicalize().ok()?.join(target.strip_prefix(start).ok()?)))
        });
        let real = real.unwrap_or(target);
        let reach = grants.reach(&real, real.metadata().ok().as_ref());
        let is_open = matches!(
            reach,
            Reach::Changeable | Reach::Readable | Reach::OfWorker(Creation::OnWorker)
        );
        let is_of_system = real.parent().is_some_and(|folder| cover_of(folder).is_none())
            && cover_of(&real).is_none();
        if is_open || is_of_system { Ok(()) } else { Err(Obstacle::Outside(real)) }
    }
}
