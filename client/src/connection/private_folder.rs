//! Finds the folders in which `remuda run` keeps its private clusters and its journals.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::LazyLock;

use proto::segment::{Output, OutputContent};
use proto::status::OutputKind;

/// Selects the private cluster of the newest run, unless another cluster has this name.
pub const NAME: &str = "local";

/// The variable that replaces the folder of all runs. A run sets it for its tasks.
pub const VARIABLE: &str = "REMUDA_RUN_FOLDER";

/// The beginning of the name of a run, which its worker and its folder have too.
pub const RUN_PREFIX: &str = "run-";

/// The name of a cluster's folder in that of its run.
pub const CLUSTER: &str = "cluster";

/// Returns the folder of all runs of this user.
#[must_use]
pub fn of_runs() -> PathBuf {
    let path = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    // The task of a cluster may have no home, and what it leaves there would stay.
    let of_task = if std::env::var_os("REMUDA_TASK").is_some() { path("TMPDIR") } else { None };
    path(VARIABLE).unwrap_or_else(|| {
        let state = of_task.map(|folder| folder.join("remuda")).or_else(node::user_folders::state);
        state.unwrap_or_else(|| "/.local/state/remuda".into()).join("run")
    })
}

/// Precedes the name of a file in [`of_streams`], in the stream that stands for it.
const PASSED: &str = "remuda: this stream went straight to `remuda run`, as ";

/// Returns the folder in which the worker of a run leaves large streams for it. Storage would keep them
/// until the run ends.
#[must_use]
pub fn of_streams(run_name: &str) -> PathBuf {
    of_cluster(run_name).join("streams")
}

/// Returns the file that a run locks while it prints.
#[must_use]
pub fn printing_lock(run_name: &str) -> PathBuf {
    of_cluster(run_name).join("printing")
}

/// Returns what is stored for a stream that lies there under this name.
#[must_use]
pub fn stream_in_place_of(run_name: &str, name: &str, kind: OutputKind) -> Output {
    let content = OutputContent::Packed(format!("{PASSED}{run_name}/{name}\n").into_bytes());
    // No task can print such a stream, because one that is really cut is too long to be packed.
    Output { kind, name: Vec::new(), mode: 0, is_cut: true, content }
}

/// Returns the file for which a stream stands, if it does.
#[must_use]
pub fn file_of_stream(stream: &Output) -> Option<PathBuf> {
    let OutputContent::Packed(text) = &stream.content else { return None };
    let (run_name, name) =
        str::from_utf8(text).ok()?.strip_prefix(PASSED)?.trim_end().split_once('/')?;
    let is_in_folder = run_name.starts_with(RUN_PREFIX) && !name.contains('/');
    (stream.is_cut && is_in_folder).then(|| of_streams(run_name).join(name))
}

/// Returns the folder of a run's private cluster.
#[must_use]
pub fn of_cluster(run_name: &str) -> PathBuf {
    of_machine().join(run_name).join(CLUSTER)
}

/// Returns the folders of this machine's private clusters, the newest first. Some may have ended.
pub(crate) fn of_clusters() -> Vec<PathBuf> {
    let runs = std::fs::read_dir(of_machine()).into_iter().flatten().flatten();
    let mut runs = Vec::from_iter(runs.map(|entry| entry.path()));
    // A run's folder gets no entry after its start.
    runs.sort_by_cached_key(|run| run.metadata().and_then(|found| found.modified()).ok());
    runs.iter().rev().map(|run| run.join(CLUSTER)).collect()
}

/// Returns the folder of the runs that reach each other's sockets in `/tmp`, and each other's locks.
#[must_use]
pub fn of_machine() -> PathBuf {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        let sockets =
            std::fs::metadata("/tmp").map(|found| [found.dev(), found.ino()]).unwrap_or_default();
        let boot = node::machine::id("");
        let user = rustix::process::geteuid().as_raw();
        let digest = node::machine::id(&format!("{boot} {sockets:?} {user}"));
        format!("{}-{:08x}", node::machine::host_name(), digest.0 as u32)
    });
    of_runs().join("machines").join(&*NAME)
}
