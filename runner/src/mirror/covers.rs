//! Decides which of this machine's folders take the place of a worker's.

use std::path::Path;

/// A worker needs much of what these hold, so only their entries are covered.
const PARENTS: &str = "/ /dev /opt /run /run/media /run/user /usr /usr/local /usr/local/src /usr/share \
    /usr/src /var /var/lib";

/// The same holds for these, unless tasks need the files that lie directly in them.
const TEMPORARY: &str = "/dev/shm /tmp /var/tmp";

/// A worker's own programs and settings.
const SYSTEM: &str = "/bin /boot /etc /lib /lib32 /lib64 /libx32 /proc /remuda /sbin /snap /sys /usr/bin \
    /usr/games /usr/include /usr/lib /usr/lib32 /usr/lib64 /usr/libexec /usr/local/bin /usr/local/etc \
    /usr/local/games /usr/local/include /usr/local/lib /usr/local/sbin /usr/local/share /usr/sbin";

/// Returns the folder that must be covered for tasks to see all in this one, unless it stays the worker's.
pub(super) fn cover_of(folder: &Path) -> Option<&Path> {
    if is_among(folder, TEMPORARY) { Some(folder) } else { cover_above(folder) }
}

/// Returns the entry that must be covered for tasks to reach a path.
pub(super) fn cover_above(path: &Path) -> Option<&Path> {
    let is_open = |folder: &Path| is_among(folder, PARENTS) || is_among(folder, TEMPORARY);
    let cover = Vec::from_iter(path.ancestors()).into_iter().rfind(|above| !is_open(above))?;
    let is_of_machine = cover.parent().is_some_and(|above| is_among(above, "/dev /run"));
    (!is_of_machine && !is_among(cover, SYSTEM)).then_some(cover)
}

fn is_among(path: &Path, list: &str) -> bool {
    list.split_whitespace().any(|folder| path == Path::new(folder))
}

#[test]
fn a_top_folder_is_covered_unless_the_worker_needs_it() {
    for (folder, cover) in [
        ("/home/ann/work", Some("/home")),
        ("/data", Some("/data")),
        ("/tmp/a/b", Some("/tmp/a")),
        ("/tmp", Some("/tmp")),
        ("/dev/shm/a", Some("/dev/shm/a")),
        ("/opt/conda/bin", Some("/opt/conda")),
        ("/usr/local/cuda/bin", Some("/usr/local/cuda")),
        ("/var/lib/ci/work", Some("/var/lib/ci")),
        ("/", None),
        ("/opt", None),
        ("/etc/ssl", None),
        ("/usr/local/bin", None),
        ("/dev/fd", None),
        ("/run/secrets", None),
    ] {
        assert_eq!(cover_of(folder.as_ref()), cover.map(Path::new), "{folder}");
    }
}
