//! Closes a worker's data folder to all accounts but those of its tasks, and each folder of a job or a
//! task to all users but its own.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::user::TaskUser;

#[derive(Debug)]
pub(super) struct Passage {
    data: PathBuf,
    users: Mutex<BTreeSet<u32>>,
}

impl Passage {
    /// Leaves the folder to its owner, and to `user` for passing through.
    pub(super) fn open(data: &Path, user: Option<TaskUser>) -> io::Result<Passage> {
        fs::set_permissions(data, Permissions::from_mode(0o700))?;
        let passage = Passage { data: data.to_owned(), users: Mutex::default() };
        let Some(user) = user else { return Ok(passage) };
        user.check_way_to(data)?;
        restrict_to(data, user)?;
        passage.users.lock().insert(user.uid);
        Ok(passage)
    }

    /// Lets a further user pass, until the worker starts again.
    pub(super) fn admit(&self, user: TaskUser) -> io::Result<()> {
        let mut users = self.users.lock();
        if users.contains(&user.uid) {
            return Ok(());
        }
        let mut all = users.clone();
        all.insert(user.uid);
        node::acl::admit_only(&self.data, &all)?;
        *users = all;
        Ok(())
    }
}

/// Lets only `user` pass through a folder. It stays the worker's, so that the user cannot replace its entries.
pub(crate) fn restrict_to(folder: &Path, user: TaskUser) -> io::Result<()> {
    match node::acl::admit_only(folder, &[user.uid].into()) {
        // Without access lists, all tasks have one user, and its group is the narrowest way.
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            chown(folder, None, Some(user.gid))?;
            fs::set_permissions(folder, Permissions::from_mode(0o710))
        }
        restricted => restricted,
    }
}
