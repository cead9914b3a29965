//! Closes a worker's data folder to all accounts but those of its tasks.
//!
//! The inputs and mounts below it are readable by all, because tasks of several users share them.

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
        match passage.admit(user) {
            // Without access lists, the user's group is the narrowest way.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                chown(data, None, Some(user.gid))?;
                fs::set_permissions(data, Permissions::from_mode(0o710))?;
            }
            admitted => admitted?,
        }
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
