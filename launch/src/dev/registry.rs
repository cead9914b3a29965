//! Lists this user's local clusters as symbolic links from a cluster's UUID to its folder.
//!
//! A link is only a hint: the cluster runs if the lock of its folder is held. Adding a link removes
//! the links of clusters that do not run.

use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use client::find::{ClusterLookup, common_registry};
use proto::ids::ClusterId;
use terminal::failure::{Context, Failure};

use super::files::make_private;

/// Returns the folder of the links, which clients also search.
pub(crate) fn folder() -> PathBuf {
    ClusterLookup::of_process(None).registry
}

/// Also lists a cluster in the registry for processes without `XDG_RUNTIME_DIR`. Another user may
/// have taken that folder's name; the cluster then runs without this entry.
pub(crate) fn add_common(cluster: ClusterId, folder: &Path) -> Option<Entry> {
    let name =
        format!("{cluster}@{}@{}", ClusterLookup::of_process(None).session(), std::process::id());
    Entry::named(&common_registry(), &name, folder).ok()
}

/// Returns the folders of this user's running clusters, in all sessions.
pub(crate) fn running() -> impl Iterator<Item = PathBuf> {
    let list = |registry| ClusterLookup { registry, ..ClusterLookup::default() }.running();
    [folder(), common_registry()].into_iter().flat_map(list).flatten().map(|it| it.folder)
}

/// Finds the entry and the supervisor's PID of a cluster that used `folder`, an absolute path.
pub(crate) fn find_common(folder: &Path) -> Option<(Entry, u32)> {
    let links = std::fs::read_dir(common_registry()).ok()?.flatten().map(|entry| entry.path());
    let mut own = links.filter(|link| std::fs::read_link(link).is_ok_and(|it| it == folder));
    own.find_map(|link| supervisor_of(&link).map(|pid| (Entry { link }, pid)))
}

fn supervisor_of(link: &Path) -> Option<u32> {
    link.file_name()?.to_str()?.split('@').nth(2)?.parse().ok()
}

/// Returns true if the process `pid` is a running `remuda dev`.
pub(crate) fn is_supervisor(pid: u32) -> bool {
    let words = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    words.split(|it| *it == 0).nth(1) == Some(b"dev")
}

/// A cluster's entry, which is removed on drop.
#[derive(Debug)]
pub(crate) struct Entry {
    link: PathBuf,
}

impl Entry {
    /// Lists a cluster that lives in `folder`, which must be an absolute path.
    pub(crate) fn add(
        registry: &Path,
        cluster: ClusterId,
        folder: &Path,
    ) -> Result<Entry, Failure> {
        Entry::named(registry, &cluster.to_string(), folder)
    }

    fn named(registry: &Path, name: &str, folder: &Path) -> Result<Entry, Failure> {
        let failed = || format!("list the cluster in {}", registry.display());
        make_private(registry, 0o022).context(failed)?;
        remove_ended(registry);
        let link = registry.join(name);
        match std::fs::remove_file(&link) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error).context(failed)?,
            _ => symlink(folder, &link).context(failed)?,
        }
        Ok(Entry { link })
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        // A leftover link is harmless, because readers see that its cluster does not run.
        let _ = std::fs::remove_file(&self.link);
    }
}

fn remove_ended(registry: &Path) {
    let Ok(entries) = std::fs::read_dir(registry) else {
        return;
    };
    for link in entries.flatten().map(|entry| entry.path()) {
        if std::fs::read_link(&link).is_ok_and(|folder| !super::lock::is_held(&folder))
            && !supervisor_of(&link).is_some_and(is_supervisor)
        {
            let _ = std::fs::remove_file(&link);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::lock::Lock;
    use super::*;

    #[test]
    fn running_clusters_are_listed_and_ended_ones_are_not() {
        let outer = tempfile::tempdir().unwrap();
        let registry = outer.path().join("registry");
        let folder = |name: &str| {
            let path = outer.path().join(name);
            std::fs::create_dir(&path).unwrap();
            path
        };
        let runs = folder("runs");
        let ended = folder("ended");
        let _lock = Lock::take(&runs).unwrap().unwrap();
        let first = Entry::add(&registry, ClusterId(1), &runs).unwrap();
        // Simulate a killed supervisor that left its link behind.
        std::mem::forget(Entry::add(&registry, ClusterId(2), &ended).unwrap());
        let third = Entry::add(&registry, ClusterId(3), &ended).unwrap();
        let listed = || {
            let entries = std::fs::read_dir(&registry).unwrap();
            let mut found: Vec<PathBuf> =
                entries.map(|entry| std::fs::read_link(entry.unwrap().path()).unwrap()).collect();
            found.sort();
            found
        };
        assert_eq!(listed(), [ended, runs.clone()]);
        drop(third);
        assert_eq!(listed(), [runs]);
        drop(first);
        assert!(listed().is_empty());
    }

    #[test]
    fn a_folder_that_others_may_write_is_refused() {
        use std::os::unix::fs::PermissionsExt;
        let outer = tempfile::tempdir().unwrap();
        let registry = outer.path().join("registry");
        std::fs::create_dir(&registry).unwrap();
        std::fs::set_permissions(&registry, std::fs::Permissions::from_mode(0o777)).unwrap();
        let refused = Entry::add(&registry, ClusterId(1), outer.path()).unwrap_err();
        assert!(format!("{refused:?}").contains("others may write"), "{refused:?}");
    }
}
