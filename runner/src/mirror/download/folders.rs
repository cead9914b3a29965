//! Makes the folders for a task's files, and gives them the modes and times that the task has.

use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use node::files::set_time;
use proto::mirror::{ADDED_FOLDER_MODE, MirrorReport};
use proto::tree::ModificationTime;

use super::open_folder::{OWNER_WRITES, OpenFolder};
use super::{Download, OTHER_MODE, Obstacle, Origin};
use crate::mirror::paths::without_dots;

impl Download {
    /// Opens the nearest folder above a path if it is read-only, and a task has made it so, or the task has
    /// met the same protection and has got past it.
    pub(super) fn open_around(
        &mut self,
        path: &Path,
        report: &MirrorReport,
        origin: Origin,
    ) -> Result<Option<OpenFolder>, Obstacle> {
        let mut nearest = None;
        let mut folder = PathBuf::new();
        for part in Path::new(".").join(path.parent().unwrap_or(path)).iter() {
            folder.push(part);
            match folder.symlink_metadata() {
                Ok(found) if found.is_dir() => nearest = Some((folder.clone(), found.mode())),
                _ => break,
            }
        }
        let Some((path, _)) = nearest.filter(|(_, mode)| mode & OWNER_WRITES == 0) else {
            return Ok(None);
        };
        let in_tree = without_dots(&self.folder.join(&path));
        let sent = self.trees.find(&self.client, origin.tree, &in_tree)?;
        let is_closed = |mode: u16| u32::from(mode) & OWNER_WRITES == 0;
        let mut modes = report.folder_modes.iter();
        let new_mode = modes.find(|(name, _)| self.path_in_tree(name) == in_tree).map(|it| *it.1);
        let is_closed_by_task = self.folder_modes.contains_key(&without_dots(&path))
            || sent.is_none() && new_mode.is_some_and(is_closed);
        let is_opened_by_task = sent.is_some_and(|sent| is_closed(sent.mode))
            && (!report.has_written_as_root || new_mode.is_some_and(|mode| !is_closed(mode)));
        // If it stays closed, the write reports that.
        Ok((is_closed_by_task || is_opened_by_task).then(|| OpenFolder::open(&path).ok()).flatten())
    }

    /// Follows the writing of the files, which changes the times. Returns the obstacles by their names.
    pub(super) fn finish_folders(
        &mut self,
        report: &MirrorReport,
        origin: Origin,
    ) -> Vec<(Vec<u8>, Obstacle)> {
        for (name, &time) in &report.folder_times {
            // A temporary file changes the time too, so a folder that cannot get it is no error.
            _ = self.touch(name, time, fs::Metadata::is_dir);
        }
        let mut obstacles = Vec::new();
        // A folder may close itself, so it comes after all that it holds.
        for (name, &mode) in report.folder_modes.iter().rev() {
            let finished = self.finish_folder(name, mode, report.times.get(name).copied(), origin);
            obstacles.extend(finished.err().map(|obstacle| (name.clone(), obstacle)));
        }
        obstacles
    }

    /// Sets the time of a folder or link, if it is still of that kind here.
    pub(super) fn touch(
        &self,
        name: &[u8],
        time: Option<ModificationTime>,
        is_of_kind: fn(&fs::Metadata) -> bool,
    ) -> Result<(), Obstacle> {
        let in_tree = self.path_in_tree(name);
        let path = Path::new(".").join(self.local_path(&in_tree)?);
        let is_folder = |above: &Path| above.symlink_metadata().is_ok_and(|found| found.is_dir());
        let mut folders = path.ancestors().skip(1);
        if folders.all(|above| above == "" || is_folder(above))
            && is_of_kind(&path.symlink_metadata()?)
        {
            set_time(&path, time)?;
        }
        Ok(())
    }

    fn finish_folder(
        &mut self,
        name: &[u8],
        mode: u16,
        time: Option<ModificationTime>,
        origin: Origin,
    ) -> Result<(), Obstacle> {
        let in_tree = self.path_in_tree(name);
        let seen_mode = self.trees.find(&self.client, origin.tree, &in_tree)?.map(|sent| sent.mode);
        let has_changed = match seen_mode {
            Some(seen) => mode != seen && mode != seen | ADDED_FOLDER_MODE,
            None => self.local_path(&in_tree).is_ok_and(|path| self.may_have_made(path)),
        };
        if has_changed {
            let path = self.local_path(&in_tree)?;
            // A task that has only needed the folder, as with `mkdir -p`, has chosen no mode.
            let is_chosen =
                seen_mode.is_some() || mode > 0o777 || !self.is_mode_of_new(mode.into());
            if let Some(&(other_mode, other)) = self.folder_modes.get(path) {
                if !is_chosen {
                    return Ok(());
                }
                if other_mode != mode && seen_mode != Some(other_mode & 0o777) {
                    return Err(other.conflict(OTHER_MODE, name));
                }
            }
            self.make_folders(path)?;
            self.folder_modes.extend(is_chosen.then(|| (path.to_owned(), (mode, origin))));
            let path = Path::new(".").join(path);
            set_time(&path, time)?;
            // The task has not seen these bits, so it can only have added to them.
            let special_bits = path.metadata()?.permissions().mode() & !0o777;
            let mode = self.mode_here(mode & 0o3777, path.parent().unwrap_or(&path));
            fs::set_permissions(path, Permissions::from_mode(special_bits | mode))?;
        }
        Ok(())
    }

    /// An interrupted run leaves its folders with the mode of a new one. A user's own mode must stay.
    fn may_have_made(&self, path: &Path) -> bool {
        let of_new = self.mode_here(0o777 & !self.umask as u16, path.parent().unwrap_or(path));
        let is_as_new = |found: fs::Metadata| found.is_dir() && found.mode() & 0o777 == of_new;
        self.made.contains(path) || path.symlink_metadata().is_ok_and(is_as_new)
    }

    fn is_mode_of_new(&self, mode: u32) -> bool {
        mode & 0o777 == 0o777 & !self.umask
    }

    pub(super) fn make_folders(&mut self, path: &Path) -> Result<(), Obstacle> {
        let mut folder = PathBuf::new();
        for part in path {
            folder.push(part);
            match fs::create_dir(&folder) {
                Ok(()) => _ = self.made.insert(folder.clone()),
                Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error.into()),
                _ if folder.symlink_metadata()?.is_dir() => {}
                _ => return Err(Obstacle::Refused(format!("{folder:?} is a link or a file here"))),
            }
        }
        Ok(())
    }
}
