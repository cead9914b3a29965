//! Says which paths count, and how they can be used.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use proto::mirror::RawPath;
use proto::reads::is_litter;
use serde::{Deserialize, Serialize};

/// What lies here describes the machine, and is no input.
const OF_MACHINE: [&str; 5] = ["/proc", "/sys", "/dev", "/run", "/etc"];

const LIBRARY_FOLDERS: [&str; 4] = ["/lib", "/lib64", "/usr/lib", "/usr/lib64"];

/// Says which paths are of interest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Scope {
    /// The folders that the worker provides. Their content is in the task's key.
    pub(crate) provided: Vec<RawPath>,
    /// For a task in an image: the only folders of the machine that count.
    pub(crate) only_below: Option<Vec<RawPath>>,
    /// The worker's `PATH`, unless the job has its own.
    pub(crate) search_path: RawPath,
    /// For the task of a flow: the provided folders that have the layout of the project. It starts in the first.
    pub(crate) project_roots: Vec<RawPath>,
    /// The first parts of the included paths.
    pub(crate) included: BTreeSet<RawPath>,
    /// True for an interpreter. It gets a log in place of a trace at its end.
    pub(crate) has_log: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Access {
    /// Its status is asked for.
    Look,
    Read,
    List,
    /// It gets another name, or a link, by which all that it holds may be read.
    TakeWhole,
    /// It is read, and perhaps written.
    Update,
    /// It is removed or cut, if it is there.
    Change,
    /// It is made if it is absent, and otherwise perhaps read or replaced.
    Make,
    Write,
}

pub(super) fn has_litter(path: &Path) -> bool {
    path.iter().any(|name| is_litter(name.as_bytes()))
}

fn is_system_library(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().as_bytes();
    let is_shared_object = name.ends_with(b".so") || memchr::memmem::find(name, b".so.").is_some();
    // The modules of interpreters have other names.
    let is_library = is_shared_object && (name.starts_with(b"lib") || name.starts_with(b"ld-"));
    is_library && LIBRARY_FOLDERS.iter().any(|folder| path.starts_with(folder))
}

impl Scope {
    pub(super) fn is_provided(&self, path: &Path) -> bool {
        self.provided.iter().any(|folder| path.starts_with(folder))
    }

    pub(super) fn counts(&self, path: &Path) -> bool {
        // Tasks call this program for checkpoints and progress, and an upgrade must not cost their results.
        let is_remuda = path.file_name() == Some(OsStr::new("remuda")) && !path.is_dir();
        path.is_absolute()
            && self.only_below.as_ref().is_none_or(|all| all.iter().any(|it| path.starts_with(it)))
            && !OF_MACHINE.iter().any(|folder| path.starts_with(folder))
            && !is_system_library(path)
            && !has_litter(path)
            && !is_remuda
    }

    pub(super) fn in_project(&self, path: &Path) -> Option<PathBuf> {
        self.project_roots.iter().find_map(|root| Some(path.strip_prefix(root).ok()?.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_its_libraries_and_caches_do_not_count() {
        for (path, counts) in [
            ("/usr/bin/awk", true),
            ("/data/ref.fa", true),
            ("/opt/tool/lib/libtool.so.1", true),
            ("/usr/lib/python3/dist-packages/yaml/_yaml.cpython-311.so", true),
            ("/etcetera/a", true),
            ("/usr/lib/x86_64-linux-gnu/libc.so.6", false),
            ("/etc/passwd", false),
            ("/proc/self/maps", false),
            ("/data/lab/__pycache__/a.pyc", false),
            ("pipe:[7]", false),
        ] {
            assert_eq!(Scope::default().counts(path.as_ref()), counts, "{path}");
        }
    }
}
