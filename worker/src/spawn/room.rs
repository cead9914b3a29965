//! The worker's folders for a helper with another root: the site of that root, its `/tmp` and its home.
//!
//! Only the worker empties them. In the helper's view, users' folders are mounted below them.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, chown};
use std::path::Path;

use parking_lot::Mutex;

use super::host_files::host_files;
use super::root::{Entrance, OPEN_TO_ALL, Root};
use super::user::TaskUser;
use super::{account, home};
use crate::runtime::{Changed, TemporaryFolders, remove_folder};

/// The folders of one helper, removed on drop.
#[derive(Debug)]
pub(super) struct Room {
    pub(super) entrance: Entrance,
    /// The ctime of `/tmp` when it was last found clean.
    clean_at: Mutex<Option<Changed>>,
}

impl Room {
    pub(super) fn make(
        root: Root,
        user: Option<(TaskUser, Vec<u32>)>,
        folders: &TemporaryFolders,
    ) -> io::Result<Room> {
        let (uid, gid) = user.as_ref().map(|it| (it.0.uid, it.0.gid)).unzip();
        let user_name = account::variables(uid).swap_remove(0).1;
        let site = folders.next().0;
        let temporary = folders.next().0;
        let home = root.home.as_ref().map(|_| folders.next().0);
        let entrance = Entrance {
            root,
            site,
            temporary,
            home,
            host: (*host_files()).clone(),
            user,
            user_name,
        };
        let room = Room { entrance, clean_at: Mutex::default() };
        DirBuilder::new().mode(0o700).create(&room.entrance.site)?;
        for folder in room.entrance.home.iter().chain([&room.entrance.temporary]) {
            DirBuilder::new().mode(0o700).create(folder)?;
            chown(folder, uid, gid)?;
        }
        Ok(room)
    }

    /// Returns true if `/tmp` has only the mount points of the root, and the home is as it began.
    pub(super) fn is_clean(&self) -> bool {
        let is_own = |entry: fs::DirEntry| {
            let seen = OPEN_TO_ALL.map(|it| Path::new(it).join(entry.file_name()));
            let Root { folders, covers, .. } = &self.entrance.root;
            let mut own = folders.iter().chain(covers.iter().map(|(path, _)| &path.0));
            own.any(|folder| seen.iter().any(|it| folder.starts_with(it)))
        };
        let folder = &self.entrance.temporary;
        let mut clean_at = self.clean_at.lock();
        let changed = Changed::settled_at(folder);
        let is_clean = (changed.is_some() && changed == *clean_at)
            || fs::read_dir(folder).is_ok_and(|mut all| all.all(|it| it.is_ok_and(is_own)));
        *clean_at = if is_clean { changed } else { None };
        let made_s = || self.entrance.site.metadata().map_or(0, |it| it.mtime());
        is_clean && self.entrance.home.as_ref().is_none_or(|it| home::is_untouched(it, made_s()))
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        let Entrance { site, temporary, home, .. } = &self.entrance;
        for error in
            [site, temporary].into_iter().chain(home).filter_map(|it| remove_folder(it).err())
        {
            tracing::warn!(%error, "cannot remove the temporary files of an image");
        }
    }
}
