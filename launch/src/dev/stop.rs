//! `remuda dev stop`: stops a local cluster and waits until it has exited.

use std::path::{Path, PathBuf};

use terminal::failure::Failure;

use super::listeners::SocketFolder;
use super::lock::Holder;
use super::lookup::plan_of;
use super::registry;

/// The timeout for the supervisor to exit. It stops four tiers in turn, each within 17 s.
const TIMEOUT_SECONDS: u32 = 75;

/// Stops the cluster of a folder. Succeeds if the cluster is not running.
pub fn stop(folder: &Path) -> Result<(), Failure> {
    if !folder.join("lock").exists()
        && let Some((_entry, pid)) = resolved(folder).and_then(|it| registry::find_common(&it))
    {
        return await_orphan(pid);
    }
    let plan = plan_of(folder)?;
    let Some(holder) = Holder::find(folder) else {
        // Remove the sockets that a killed supervisor left behind.
        drop(plan.first_address().and_then(SocketFolder::of));
        eprintln!("the cluster in {} does not run", folder.display());
        return Ok(());
    };
    holder.terminate()?;
    if holder.wait(TIMEOUT_SECONDS) {
        return Ok(());
    }
    let text = format!("process {} does not end within {TIMEOUT_SECONDS} s", holder.pid);
    Err(Failure::failed(text)
        .hint(format!("kill it: kill -9 {}; its processes follow", holder.pid)))
}

/// Returns the absolute path that a removed folder had.
fn resolved(folder: &Path) -> Option<PathBuf> {
    let folder = std::path::absolute(folder).ok()?;
    folder
        .ancestors()
        .find_map(|above| Some(above.canonicalize().ok()?.join(folder.strip_prefix(above).ok()?)))
}

/// Waits for a cluster whose folder was removed. Such a cluster stops by itself.
fn await_orphan(pid: u32) -> Result<(), Failure> {
    for _ in 0..TIMEOUT_SECONDS * 20 {
        if !registry::is_supervisor(pid) {
            return Ok(());
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    Err(Failure::failed(format!("process {pid} does not end within {TIMEOUT_SECONDS} s")))
}
