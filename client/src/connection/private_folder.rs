//! Finds the folders in which `remuda run` keeps its private cluster and its journals.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// Selects the private cluster, unless another cluster has this name.
#[doc(hidden)]
pub const NAME: &str = "local";

/// The variable that replaces the folder of all runs. A run sets it for its tasks.
pub const VARIABLE: &str = "REMUDA_RUN_FOLDER";

/// Returns the folder of all runs of this user.
#[must_use]
#[doc(hidden)]
pub fn of_runs() -> PathBuf {
    let path = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    // A worker kills all processes of a task at its end, so the tasks of a cluster cannot share servers.
    let of_task = path("TMPDIR").filter(|_| std::env::var_os("REMUDA_TASK").is_some());
    let usual = || std::env::home_dir().unwrap_or_else(|| "/".into()).join(".local/state");
    path(VARIABLE).unwrap_or_else(|| {
        of_task.or(path("XDG_STATE_HOME")).unwrap_or_else(usual).join("remuda/run")
    })
}

/// Returns the folder of the private cluster. Runs share it only if they have the same version, and
/// reach the same sockets in `/tmp`.
#[must_use]
#[doc(hidden)]
pub fn of_cluster() -> PathBuf {
    let sockets =
        std::fs::metadata("/tmp").map(|found| [found.dev(), found.ino()]).unwrap_or_default();
    let boot = node::machine::id("");
    let user = rustix::process::geteuid().as_raw();
    let digest =
        node::machine::id(&format!("{boot} {sockets:?} {user} {}", env!("CARGO_PKG_VERSION")));
    of_runs().join(format!(
        "machines/{}-{:08x}/cluster",
        node::machine::host_name(),
        digest.0 as u32
    ))
}
