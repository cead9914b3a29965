//! Chooses the user that tasks run as if the worker is root, and checks that this user can reach
//! the worker's folders.
//!
//! The helper switches to that user at startup, before it starts any process.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::account::Account;

/// The `user` setting that selects the system user of each job's owner.
pub(crate) const OWNER: &str = "owner";

/// The lowest user ID of a person. Lower ones belong to the system.
const FIRST_PERSON: u32 = 1_000;

/// The default user of tasks if the worker is root.
const NOBODY: &str = "nobody";

/// The permission bit that lets other users traverse a folder.
const PASS: u32 = 0o001;

/// The user that tasks run as, if it differs from the worker's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TaskUser {
    pub uid: u32,
    /// The ID of the user's primary group.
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
        choose(setting, own, &find).map_err(io::Error::other)
    }

    /// Resolves the system user of a job's owner. Returns the user and all their groups.
    ///
    /// # Errors
    /// The reason why tasks must not run as this user.
    pub(crate) fn of_owner(name: &str) -> Result<(TaskUser, Vec<u32>), String> {
        let hint = "an admin sets it with `remuda access set NAME --system-user USER`";
        match Account::named(name) {
            None => Err(format!("this worker has no user {name:?}: {hint}")),
            Some(Account { uid: ..FIRST_PERSON, .. }) => Err(format!(
                "tasks do not run as {name:?}, whose ID is below {FIRST_PERSON}: {hint}"
            )),
            Some(account) => {
                Ok((TaskUser { uid: account.uid, gid: account.gid }, account.groups()))
            }
        }
    }

    /// Returns all groups of the user, as after a login.
    pub(super) fn groups(self) -> Vec<u32> {
        Account::numbered(self.uid).map_or_else(Vec::new, |account| account.groups())
    }

    /// Makes this process the user. It allocates nothing, so it may run between fork and exec.
    pub(super) fn assume(self, groups: &[u32]) -> io::Result<()> {
        self.assume_for_files(groups)?;
        // SAFETY: the call takes no pointer.
        if unsafe { libc::setuid(self.uid) } == 0 {
            Ok(())
        } else {
            Err(io::Error::last_os_error())
        }
    }

    /// Gives this process the user's rights to files. It keeps the right to mount.
    pub(super) fn assume_for_files(self, groups: &[u32]) -> io::Result<()> {
        // SAFETY: the pointer and the length are those of one slice.
        unsafe {
            if libc::setgroups(groups.len(), groups.as_ptr()) != 0 || libc::setgid(self.gid) != 0 {
                return Err(io::Error::last_os_error());
            }
            libc::setfsuid(self.uid);
        }
        Ok(())
    }

    /// Fails if a folder above the worker's data folder blocks the way.
    pub(super) fn check_way_to(self, data: &Path) -> io::Result<()> {
        match self.closed(data.parent().unwrap_or(data))? {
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
            // The groups cost a look-up, and matter only if the folder is closed to others.
            let is_of_group = metadata.gid() == self.gid
                || metadata.mode() & PASS == 0 && self.groups().contains(&metadata.gid());
            let bit = match (metadata.uid() == self.uid, is_of_group) {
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

fn choose(
    setting: &str,
    own: u32,
    find: &dyn Fn(&str) -> Option<TaskUser>,
) -> Result<Option<TaskUser>, String> {
    let wanted = match setting {
        "" | OWNER if own == 0 => NOBODY,
        OWNER => return Err("only a worker that is root can run tasks as their owners".into()),
        "" => return Ok(None),
        name => name,
    };
    let Some(user) = find(wanted) else {
        return Err(format!("there is no user {wanted:?} for tasks: name another one as `user`"));
    };
    match user.uid {
        uid if uid == own => Ok(None),
        _ if own == 0 => Ok(Some(user)),
        _ => Err(format!("only a worker that is root can run tasks as another user ({wanted:?})")),
    }
}

/// Finds a user by name or number. A number without an entry is used as both the user ID and the
/// group ID.
fn find(wanted: &str) -> Option<TaskUser> {
    let number = wanted.parse::<u32>().ok();
    let found = Account::named(wanted).or_else(|| Account::numbered(number?));
    let alone = || number.map(|uid| TaskUser { uid, gid: uid });
    found.map(|it| TaskUser { uid: it.uid, gid: it.gid }).or_else(alone)
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn known(name: &str) -> Option<TaskUser> {
        match name {
            "ann" | "1000" => Some(TaskUser { uid: 1000, gid: 1001 }),
            "nobody" => Some(TaskUser { uid: 65534, gid: 65533 }),
            other => find(other),
        }
    }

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
            ("7777777", 0, Some(TaskUser { uid: 7_777_777, gid: 7_777_777 })),
            ("owner", 0, nobody),
        ] {
            assert_eq!(choose(setting, own, &known), Ok(wanted), "{setting:?} {own}");
        }
        assert!(choose("ann", 77, &known).unwrap_err().contains("only a worker that is root"));
        assert!(choose("no-eve", 0, &known).unwrap_err().contains("no user \"no-eve\""));
        assert!(choose("", 0, &|_| None).unwrap_err().contains("no user \"nobody\""));
    }

    #[test]
    fn a_parent_folder_that_cannot_be_traversed_is_reported() {
        let place = tempfile::tempdir().unwrap();
        let stranger = TaskUser { uid: 4_000_000_000, gid: 4_000_000_000 };
        let inner = place.path().join("inner");
        fs::set_permissions(place.path(), Permissions::from_mode(0o700)).unwrap();
        let error = stranger.check_way_to(&inner).unwrap_err().to_string();
        assert!(error.contains(&format!("through {}:", place.path().display())), "{error}");
        fs::set_permissions(place.path(), Permissions::from_mode(0o711)).unwrap();
        stranger.check_way_to(&inner).unwrap();
    }
}
