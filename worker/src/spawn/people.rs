//! Chooses the user of each job's tasks on a worker that is root.
//!
//! A person's user ID follows from their name, so it is the same on all workers and needs no state.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use proto::access::{OwnerId, TASK_USERS};

use super::account::GIVEN_NAMES;
use super::user::TaskUser;
use crate::logic::job::JobSpec;

/// The folder in which nss-systemd finds further users and groups. See nss-systemd(8).
const USER_RECORDS: &str = "/run/userdb";

/// Names another folder for those records, so that tests leave the machine's users alone.
const RECORDS_VARIABLE: &str = "_REMUDA_USER_RECORDS";

/// Whom the tasks of a job run as.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Identity {
    /// The user of the worker's settings.
    #[default]
    Common,
    /// The system user with this name.
    SystemUser(String),
    /// The ID of the person with this name.
    Person(String),
}

/// The ways in which a worker gives people users of their own.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct People {
    /// True with `user = "owner"`.
    pub(crate) uses_system_users: bool,
    pub(crate) gives_ids: bool,
}

impl People {
    pub(crate) fn identity_of(self, spec: &JobSpec) -> Identity {
        let system_user = &spec.options.system_user;
        let owner = &spec.description.owner;
        if self.uses_system_users && !system_user.is_empty() {
            Identity::SystemUser(system_user.clone())
        } else if self.gives_ids && spec.separates_people && !owner.is_empty() {
            Identity::Person(owner.clone())
        } else {
            Identity::Common
        }
    }
}

impl Identity {
    /// Returns the user with all their groups, unless it is the common one.
    ///
    /// # Errors
    /// The reason why tasks must not run as this user.
    pub(crate) fn user(&self) -> Result<Option<(TaskUser, Vec<u32>)>, String> {
        let owner = match self {
            Identity::Common => return Ok(None),
            Identity::SystemUser(name) => return TaskUser::of_owner(name).map(Some),
            Identity::Person(owner) => owner,
        };
        let id = OwnerId::of(owner).user_id();
        let name = format!("remuda-{owner}");
        let mut names = GIVEN_NAMES.lock();
        let first = names.entry(id).or_insert_with(|| {
            if let Err(error) = publish(id, &name) {
                tracing::warn!(%error, owner, "the user of this person's tasks has no name");
            }
            name.clone()
        });
        // The masters refuse such a name, but both may be older than that rule.
        if *first != name {
            return Err(format!(
                "{name} and {first} have the same user ID: one needs another name"
            ));
        }
        Ok(Some((TaskUser { uid: id, gid: id }, vec![id])))
    }
}

/// Finds out whether this process may give files to the IDs of people, and restrict folders to them. A
/// container may have only a few IDs, and a file system no access lists.
pub(crate) fn try_ids(tasks: &Path) -> io::Result<()> {
    let trial = tasks.join("trial");
    let id = TASK_USERS.end - 1;
    fs::create_dir(&trial)?;
    let tried = node::acl::admit_only(&trial, &[id].into())
        .and_then(|()| chown(&trial, Some(id), Some(id)));
    fs::remove_dir(trial).and(tried)
}

/// Names a user and its group until the machine restarts, if the machine reads such records.
fn publish(id: u32, name: &str) -> io::Result<()> {
    if !fs::read_to_string("/etc/nsswitch.conf").is_ok_and(|sources| sources.contains("systemd")) {
        return Ok(());
    }
    let folder = &PathBuf::from(std::env::var_os(RECORDS_VARIABLE).unwrap_or(USER_RECORDS.into()));
    fs::create_dir_all(folder)?;
    fs::set_permissions(folder, Permissions::from_mode(0o755))?;
    let user = serde_json::json!({
        "userName": name, "uid": id, "gid": id, "homeDirectory": "/", "shell": "/usr/sbin/nologin",
    });
    let group = serde_json::json!({ "groupName": name, "gid": id });
    for (kind, record) in [("user", user), ("group", group)] {
        let file = format!("{name}.{kind}");
        fs::write(folder.join(&file), record.to_string())?;
        fs::set_permissions(folder.join(&file), Permissions::from_mode(0o644))?;
        match symlink(file, folder.join(format!("{id}.{kind}"))) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
