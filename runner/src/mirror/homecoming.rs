//! Applies the report of a task to this machine's files: all of it, or nothing.
//!
//! The report comes from another machine, so each path is checked against the boundary at the moment of its change.

mod checks;

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use client::{Client, ClientError};
use node::files::set_time;
use parking_lot::RwLock;
use proto::ids::JobId;
use proto::mirror::{Body, Original, Placement, Report, output_name};
use proto::segment::Output;
use proto::status::OutputKind;

use super::boundary::Reach;
use super::entries::is_same_entry;
use super::grants::Grants;
use super::obstacle::{At, CHANGED, Obstacle, TAKEN, conflict, refused};
use super::paths::is_direct;
use super::replacing::{Writers, copy_attributes, is_own_stream};
use super::transaction::Transactions;

/// The longest line that is taken for a header.
const HEADER_BYTES: u64 = 64 << 10;

/// The task whose changes come home.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    pub(crate) job: JobId,
    pub(crate) task: u64,
    /// True if an earlier run has submitted it. The user may have moved their version away since.
    pub(crate) is_adopted: bool,
    /// True if it has seen the changes of all earlier tasks.
    pub(crate) is_in_turn: bool,
}

pub(super) struct Homecoming<'a> {
    pub(super) client: &'a Client,
    pub(super) steps: &'a mut Transactions,
    pub(super) writers: &'a mut Writers,
    pub(super) umask: u16,
    pub(super) origin: Origin,
    /// The folders that it has made beside items.
    pub(super) new_trees: Vec<PathBuf>,
}

/// The places in holding folders that a placement needs.
struct Staged {
    /// Its new entry.
    new: PathBuf,
    /// For the file that this replaces.
    old: PathBuf,
}

impl Homecoming<'_> {
    /// Takes the steps. The caller must end the transaction before it drops the `lock`, which this takes.
    pub(super) fn apply<'g>(
        &mut self,
        grants: &'g RwLock<Grants>,
        report: &Report,
        outputs: &[Output],
        lock: &mut Option<parking_lot::RwLockWriteGuard<'g, Grants>>,
    ) -> Result<(), Obstacle> {
        let moved = report.placements.iter().filter(|it| it.is_moved).flat_map(|it| &it.original);
        let mut leaving = Vec::from_iter(report.removals.iter().map(|it| (it, true)));
        leaving.extend(moved.map(|original| (original, false)));
        // What a folder holds leaves before it.
        leaving.sort_by(|one, other| other.0.path.cmp(&one.0.path));
        let gone = BTreeSet::from_iter(leaving.iter().map(|(original, _)| &*original.path));
        let files = outputs.iter().filter(|output| output.kind == OutputKind::File);
        let files = HashMap::from_iter(files.map(|output| (&output.name[..], output)));

        // Downloads can take long, and other tasks need their answers meanwhile.
        let reading = grants.read();
        self.check_versions(&reading, report)?;
        let mut staged = Vec::new();
        for placement in &report.placements {
            staged.push(self.stage(&reading, placement, &gone, &files)?);
        }
        let mut held = HashMap::new();
        for (Original { path, .. }, _) in &leaving {
            held.insert(path, self.place_near(&reading, path, &gone)?);
        }
        drop(reading);

        let grants = lock.insert(grants.write());
        self.check_versions(grants, report)?;
        for (original, is_removed) in leaving {
            self.take_away(grants, original, &held[&original.path], is_removed)?;
        }
        let is_link =
            |(placement, _): &(&Placement, &Staged)| matches!(placement.body, Body::HardLink(_));
        let (links, others): (Vec<_>, Vec<_>) =
            report.placements.iter().zip(&staged).partition(is_link);
        let mut modes = Vec::new();
        for (placement, staged) in others.into_iter().chain(links) {
            if placement.is_moved {
                let from = placement.original.as_ref().and_then(|it| held.get(&it.path));
                self.check_place(grants, &placement.path)?;
                self.steps
                    .rename(from.unwrap_or(&staged.old), &placement.path)
                    .at(&placement.path)?;
                self.new_trees
                    .extend(placement.path.is_dir().then(|| placement.path.to_path_buf()));
            }
            modes.push((placement, self.place(grants, placement, staged)?));
        }
        let new_names = report.placements.iter().filter(|it| it.original.is_none() || it.is_moved);
        for link in new_names.filter(|placement| placement.path.is_symlink()) {
            Homecoming::check_target(grants, &link.path)?;
        }
        self.steps.close_folders().at(&grants.folder)?;
        modes
            .into_iter()
            .rev()
            .try_for_each(|(placement, mode)| self.set_attributes(placement, mode))
    }

    /// Returns an unused place on the file system of a path, in a folder that stays where it is.
    fn place_near(
        &mut self,
        grants: &Grants,
        path: &Path,
        gone: &BTreeSet<&Path>,
    ) -> Result<PathBuf, Obstacle> {
        let stays = |folder: &Path| {
            folder.symlink_metadata().is_ok_and(|found| found.is_dir())
                && folder.canonicalize().is_ok_and(|real| real == folder)
                && !folder.ancestors().any(|above| gone.contains(above))
        };
        let top = path.ancestors().find(|entry| entry.parent().is_some_and(stays));
        let top = top.ok_or_else(|| Obstacle::Outside(path.to_owned()))?;
        self.check_place(grants, top)?;
        self.steps.place_in(top.parent().unwrap_or(top)).at(path)
    }

    fn stage(
        &mut self,
        grants: &Grants,
        placement: &Placement,
        gone: &BTreeSet<&Path>,
        files: &HashMap<&[u8], &Output>,
    ) -> Result<Staged, Obstacle> {
        let path = &*placement.path;
        if matches!(placement.body, Body::Kept | Body::Consulted) {
            return Ok(Staged { new: PathBuf::new(), old: PathBuf::new() });
        }
        let new = self.place_near(grants, path, gone)?;
        match &placement.body {
            Body::NewFolder => DirBuilder::new().mode(0o777).create(&new).at(path)?,
            Body::NewLink(target) => symlink(target, &new).at(path)?,
            _ if placement.has_output() => {
                let output = files.get(&output_name(path, &grants.folder)[..]);
                let output = output.ok_or_else(|| refused(path, "the task's outputs lack it"))?;
                // The mode follows at the end.
                let output = Output { mode: 0o600, ..(*output).clone() };
                self.client.get_output(&output, &new, &mut |_| {}).map_err(
                    |error| match error {
                        ClientError::File { .. } => refused(path, &node::log::chain(&error)),
                        error => Obstacle::Cluster(error),
                    },
                )?;
            }
            _ => {}
        }
        Ok(Staged { old: new.with_extension("old"), new })
    }

    fn take_away(
        &mut self,
        grants: &Grants,
        original: &Original,
        held: &Path,
        is_removed: bool,
    ) -> Result<(), Obstacle> {
        let path = &*original.path;
        // Another task may have deleted it too.
        let Ok(found) = path.symlink_metadata() else { return Ok(()) };
        self.check_place(grants, path)?;
        if !grants.boundary.may_move(path) {
            return Err(refused(path, "it holds your home folder, or the state of this run"));
        } else if is_removed && found.is_dir() && fs::read_dir(path).at(path)?.next().is_some() {
            return Err(conflict(
                path,
                "the task has deleted it, but it has further entries by now",
            ));
        }
        self.steps.rename(path, held).at(path)?;
        if is_removed && !found.is_dir() {
            self.steps.trash(held, path).at(path)?;
        }
        Ok(())
    }

    /// Puts the content of a placement at its path. Returns the mode that it must get.
    fn place(
        &mut self,
        grants: &Grants,
        placement: &Placement,
        staged: &Staged,
    ) -> Result<Option<u16>, Obstacle> {
        let path = &*placement.path;
        self.check_place(grants, path)?;
        let found = path.symlink_metadata().ok();
        let seen = placement.original.as_ref().map(|original| &original.attributes);
        if seen.zip(found.as_ref()).is_some_and(|(seen, found)| !is_same_entry(found, seen)) {
            return Err(conflict(path, TAKEN));
        }
        let is_default = |mode: u16| mode & 0o777 == 0o777 & !self.umask;
        match (&placement.body, found) {
            (Body::Kept | Body::Consulted, Some(_)) if seen.is_some() => Ok(placement.mode),
            (Body::Kept | Body::Consulted, _) => Err(conflict(path, TAKEN)),
            (Body::HardLink(target), _) => {
                self.check_place(grants, target)?;
                fs::hard_link(target, &staged.new).at(path)?;
                self.steps.rename(&staged.new, path).at(path).map(|()| None)
            }
            (body, None) => {
                self.steps.rename(&staged.new, path).at(path)?;
                if *body == Body::NewFolder
                    && !self.new_trees.iter().any(|it| path.starts_with(it))
                    && grants.reach(path, path.metadata().ok().as_ref()) != Reach::Changeable
                {
                    self.new_trees.push(path.to_owned());
                }
                let mode = placement.mode.or(seen.map(|seen| seen.mode));
                Ok(mode.map(|mode| self.mode_here(mode, path)))
            }
            (Body::Written, Some(found)) if seen.is_some() && found.is_file() => {
                copy_attributes(path, &staged.new);
                // As far as this user may: anybody can keep a group of their own, and only root the owner.
                _ = lchown(&staged.new, None, Some(found.gid()));
                _ = lchown(&staged.new, Some(found.uid()), None);
                self.steps.rename(path, &staged.old).at(path)?;
                // Another run may write the same file at the same moment.
                if !staged.old.symlink_metadata().is_ok_and(|old| {
                    (old.ino(), old.mtime_nsec()) == (found.ino(), found.mtime_nsec())
                }) {
                    return Err(conflict(path, CHANGED));
                }
                self.steps.rename(&staged.new, path).at(path)?;
                Ok(placement.mode.or(Some((found.mode() & 0o777) as u16)))
            }
            (Body::Appended { .. }, Some(found)) if found.is_file() => {
                if is_own_stream(&found) {
                    return Err(refused(path, "this run prints into it"));
                } else if seen.is_none_or(|it| it.length == 0)
                    && has_same_header(path, &staged.new).at(path)?
                {
                    return Err(conflict(
                        path,
                        "another task has begun it with the same line, which may be a header",
                    ));
                }
                self.steps.append(&staged.new, path).at(path)?;
                Ok(seen.and(placement.mode))
            }
            (Body::Written, Some(found))
                if found.is_file() && found.len() + staged.new.metadata().at(path)?.len() == 0 =>
            {
                Ok(None)
            }
            (Body::NewLink(target), Some(_)) if path.read_link().is_ok_and(|it| it == target.0) => {
                Ok(None)
            }
            (Body::NewFolder, Some(found)) if found.is_dir() => {
                let now = (found.mode() & 0o7777) as u16;
                match placement.mode.filter(|mode| !is_default(*mode) && *mode != now) {
                    Some(_) if !is_default(now) => {
                        Err(conflict(path, "another task has given it another mode"))
                    }
                    chosen => Ok(chosen),
                }
            }
            _ => self.check_other_writer(grants, path).and(Err(conflict(path, TAKEN))),
        }
    }

    /// Returns the mode that a task's new entry would have got in a folder here, which may have a default
    /// access list. A mode that the task has chosen stays.
    fn mode_here(&self, mode: u16, path: &Path) -> u16 {
        let requested = client::requested_mode(mode & 0o777, self.umask);
        let is_chosen = mode & 0o777 != requested & !self.umask || requested & 0o666 != 0o666;
        match path.parent().and_then(node::acl::default_bits) {
            Some(allowed) if !is_chosen => requested & allowed | mode & !0o777,
            _ => mode,
        }
    }

    fn set_attributes(&mut self, placement: &Placement, mode: Option<u16>) -> Result<(), Obstacle> {
        let path = &*placement.path;
        // An append has the time of its arrival, so that a file never becomes older by one.
        let is_added = matches!(placement.body, Body::Appended { .. });
        let modified = if is_added { None } else { placement.modified };
        if mode.is_none() && modified.is_none() {
            return Ok(());
        }
        // A later step of the same report may have put a link there.
        if !is_direct(path) {
            return Err(Obstacle::Outside(path.to_owned()));
        }
        self.steps.remember(path).at(path)?;
        if let Some(mode) = mode
            && !path.is_symlink()
        {
            let bits = if path.is_dir() { 0o3777 } else { 0o1777 };
            fs::set_permissions(path, Permissions::from_mode(u32::from(mode) & bits)).at(path)?;
        }
        if modified.is_some() {
            // Who may write a file but does not own it can give it only the present time.
            set_time(path, modified).or_else(|_| set_time(path, None)).at(path)?;
        }
        Ok(())
    }
}

/// Returns true if two files begin with the same line, and the second has more. A program that writes a header only
/// into an empty file has then done so twice.
fn has_same_header(present: &Path, added: &Path) -> io::Result<bool> {
    let start = |path: &Path| -> io::Result<(Vec<u8>, bool)> {
        let mut file = BufReader::new(File::open(path)?.take(HEADER_BYTES));
        let mut line = Vec::new();
        file.read_until(b'\n', &mut line)?;
        Ok((line, !file.fill_buf()?.is_empty()))
    };
    let (line, has_more) = start(added)?;
    Ok(has_more && start(present)? == (line, true))
}

#[cfg(test)]
mod tests;
