//! Chooses the user that tasks run as if the worker is root, and checks that this user can reach
//! the worker's folders.
//!
//! The helper switches to that user at startup, before it starts any process.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// The default user of tasks if the worker is root.
const NOBODY: &str = "nobody";

/// The permission bit that lets other users traverse a folder.
const PASS: u32 = 0o001;

/// The user that tasks run as, if it differs from the worker's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskUser {
    /// The user ID.
    pub uid: u32,
    /// The ID of the user's only group.
    pub gid: u32,
}

impl TaskUser {
    /// Resolves the `user` setting, a name or a number. An empty setting means `nobody` if this
    /// process is root. Returns `None` if tasks run as this process's user.
    ///
    /// # Errors
    /// Fails if the user does not exist or this process cannot switch to it.
    pub fn of_setting(setting: &str) -> io::Result<Option<TaskUser>> {
        let own = rustix::process::geteuid().as_raw();
        let users = fs::read("/etc/passwd").unwrap_or_default();
        choose(setting, own, &String::from_utf8_lossy(&users)).map_err(io::Error::other)
    }

    /// Lets this user traverse one of the worker's folders. Fails if a parent folder blocks the
    /// way.
    pub(super) fn admit(self, folder: &Path) -> io::Result<()> {
        let mode = fs::metadata(folder)?.permissions().mode();
        fs::set_permissions(folder, Permissions::from_mode(mode | PASS))?;
        match self.closed(folder)? {
            None => Ok(()),
            Some(closed) => Err(io::Error::other(format!(
                "tasks run as user {}, who cannot pass through {}: let everybody pass (chmod o+x), \
                 have the data folder elsewhere, or name another `user` in the settings",
                self.uid,
                closed.display()
            ))),
        }
    }

    /// Returns the innermost folder on an absolute path that this user cannot traverse.
    pub(crate) fn closed(self, path: &Path) -> io::Result<Option<PathBuf>> {
        for folder in path.ancestors() {
            let metadata = fs::metadata(folder)?;
            let bit = match (metadata.uid() == self.uid, metadata.gid() == self.gid) {
                (true, _) => PASS << 6,
                (false, true) => PASS << 3,
                (false, false) => PASS,
            };
            if metadata.mode() & bit == 0 {
                return Ok(Some(folder.to_owned()));
            }
        }
        Ok(None)
    }
}

fn choose(setting: &str, own: u32, users: &str) -> Result<Option<TaskUser>, String> {
    let wanted = match setting {
        "" if own == 0 => NOBODY,
        "" => return Ok(None),
        name => name,
    };
    let Some(user) = find(users, wanted) else {
        return Err(format!("there is no user {wanted:?} for tasks: name another one as `user`"));
    };
    match user.uid {
        uid if uid == own => Ok(None),
        _ if own == 0 => Ok(Some(user)),
        _ => Err(format!("only a worker that is root can run tasks as another user ({wanted:?})")),
    }
}

/// Finds a user by name or number in the text of `/etc/passwd`. A number without an entry is used
/// as both the user ID and the group ID.
fn find(users: &str, wanted: &str) -> Option<TaskUser> {
    let number = wanted.parse::<u32>().ok();
    let mut lines = users.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split(':').collect();
        let [name, _, uid, gid, ..] = fields.as_slice() else { return None };
        Some((*name, TaskUser { uid: uid.parse().ok()?, gid: gid.parse().ok()? }))
    });
    let found = lines.find(|(name, user)| *name == wanted || Some(user.uid) == number);
    let alone = || number.map(|uid| TaskUser { uid, gid: uid });
    found.map(|(_, user)| user).or_else(alone)
}

#[cfg(test)]
mod tests {
    use super::*;

    const USERS: &str = "root:x:0:0:root:/root:/bin/sh\nbroken\nann:x:1000:1001::/home/ann:/bin/sh\n\
                         nobody:x:65534:65533:nobody:/nonexistent:/usr/sbin/nologin\n";

    #[test]
    fn the_task_user_depends_on_the_setting_and_the_workers_user() {
        let ann = Some(TaskUser { uid: 1000, gid: 1001 });
        let nobody = Some(TaskUser { uid: 65534, gid: 65533 });
        for (setting, own, wanted) in [
            ("", 0, nobody),
            ("", 1000, None),
            ("ann", 0, ann),
            ("1000", 0, ann),
            ("ann", 1000, None),
            ("root", 0, None),
            ("0", 0, None),
            ("77", 0, Some(TaskUser { uid: 77, gid: 77 })),
        ] {
            assert_eq!(choose(setting, own, USERS), Ok(wanted), "{setting:?} {own}");
        }
        assert!(choose("ann", 77, USERS).unwrap_err().contains("only a worker that is root"));
        assert!(choose("eve", 0, USERS).unwrap_err().contains("no user \"eve\""));
        assert!(choose("", 0, "").unwrap_err().contains("no user \"nobody\""));
    }

    #[test]
    fn a_parent_folder_that_cannot_be_traversed_is_reported() {
        let place = tempfile::tempdir().unwrap();
        let stranger = TaskUser { uid: 4_000_000_000, gid: 4_000_000_000 };
        let inner = place.path().join("inner");
        fs::create_dir(&inner).unwrap();
        fs::set_permissions(place.path(), Permissions::from_mode(0o700)).unwrap();
        let error = stranger.admit(&inner).unwrap_err().to_string();
        assert!(error.contains(&format!("through {}:", place.path().display())), "{error}");
        fs::set_permissions(place.path(), Permissions::from_mode(0o711)).unwrap();
        fs::set_permissions(&inner, Permissions::from_mode(0o700)).unwrap();
        stranger.admit(&inner).unwrap();
        assert_eq!(fs::metadata(&inner).unwrap().permissions().mode() & 0o777, 0o701);
    }
}
