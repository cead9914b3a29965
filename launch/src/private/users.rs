//! Tells private servers whether they are needed. Each run and its worker hold a shared lock on one file.

use std::fs::{File, Metadata};
use std::io;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use node::clock::time_of_day;
use node::files::open_lock;

/// That file, beside the cluster's folder. It has the time of the last use.
pub(super) const USERS: &str = "users";

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Keeps the servers of a folder from ending while the returned file is open.
pub(super) fn add(folder: &Path) -> io::Result<File> {
    let users = open_lock(&folder.with_file_name(USERS))?;
    users.lock_shared()?;
    touch(&users)?;
    Ok(users)
}

/// Returns with an exclusive lock on `users`.
pub(super) fn await_idle(users: &File, idle_time: Duration) {
    loop {
        std::thread::sleep(CHECK_INTERVAL);
        if users.try_lock().is_err() {
            _ = touch(users);
        } else if unused_for(users.metadata()) >= idle_time {
            return;
        } else {
            _ = users.unlock();
        }
    }
}

/// Returns true if the file has no users, and has had none for this long.
pub(super) fn is_abandoned(users: &Path, age: Duration) -> bool {
    unused_for(users.metadata()) > age && open_lock(users).is_ok_and(|it| it.try_lock().is_ok())
}

pub(super) fn unused_for(found: io::Result<Metadata>) -> Duration {
    let used = found.and_then(|found| found.modified()).ok();
    used.and_then(|used| (UNIX_EPOCH + time_of_day().to_std()).duration_since(used).ok())
        .unwrap_or_default()
}

fn touch(users: &File) -> io::Result<()> {
    users.set_modified(UNIX_EPOCH + time_of_day().to_std())
}
