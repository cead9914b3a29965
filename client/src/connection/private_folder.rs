//! Finds the folders in which `remuda run` keeps its private cluster and its journals.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use proto::segment::{Output, OutputContent};
use proto::status::OutputKind;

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

/// Precedes the name of a file in [`of_streams`], in the stream that stands for it.
const PASSED: &str = "remuda: this stream went straight to `remuda run`, as ";

/// Returns the folder in which the worker of a run leaves large streams for it. Storage would keep them
/// until the run ends.
#[must_use]
#[doc(hidden)]
pub fn of_streams() -> PathBuf {
    of_cluster().join("streams")
}

/// Returns the file that the run with this process ID locks while it prints.
#[must_use]
#[doc(hidden)]
pub fn printing_lock(process: u32) -> PathBuf {
    of_cluster().join(format!("printing-{process}"))
}

/// Returns what is stored for a stream that lies there under this name.
#[must_use]
#[doc(hidden)]
pub fn stream_in_place_of(name: &str, kind: OutputKind) -> Output {
    let content = OutputContent::Packed(format!("{PASSED}{name}\n").into_bytes());
    // No task can print such a stream, because one that is really cut is too long to be packed.
    Output { kind, name: Vec::new(), mode: 0, is_cut: true, content }
}

/// Returns the file for which a stream stands, if it does.
#[must_use]
#[doc(hidden)]
pub fn file_of_stream(stream: &Output) -> Option<PathBuf> {
    let OutputContent::Packed(text) = &stream.content else { return None };
    let name = str::from_utf8(text).ok()?.strip_prefix(PASSED)?.trim_end();
    (stream.is_cut && !name.contains('/')).then(|| of_streams().join(name))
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
