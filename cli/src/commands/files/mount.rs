//! `remuda mount`: mounts the cluster's files, names and job inputs at a local folder until
//! interrupted.
//!
//! This module chooses the cache folder and controls the mount's lifetime. See the `mount` crate
//! for the file system itself.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ::mount::{CacheError, MountConfig, MountError, MountingError, THREADS, Watchdog};
use client::{Client, Code};
use node::stop::Stop;
use terminal::connect::{OrFail, connect};
use terminal::failure::{Context, Failure};
use terminal::output;

use crate::flags::Mount;

/// The number of default cache folders, which limits the concurrent mounts without `--cache`.
const CACHES: usize = 16;

/// Mounts the cluster's files until a signal arrives or the folder is unmounted.
pub(crate) fn run(flags: &Mount) -> Result<(), Failure> {
    node::log::start("warn,note=info", None, None)
        .map_err(|error| Failure::usage(node::log::chain(&error)))?;
    let client = Arc::new(connect(&flags.cluster_args)?);
    // Fail early: without a cluster, the mount would only return errors.
    client.ring().or_fail()?;
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    let mut mount = match &flags.cache {
        Some(cache) => start(flags, cache, &client).map_err(|error| failure(flags, &error))?,
        None => start_with_own_cache(flags, &client)?,
    };
    if flags.way != "plain"
        && let Err(error) = mount.mount_trees()
    {
        let error = node::log::chain(&error);
        if flags.way == "erofs" {
            return Err(Failure::failed(format!("trees cannot be mounted as EROFS: {error}")));
        }
        tracing::info!(error, "trees are shown plainly");
    }
    let watchdog = Watchdog::start(mount.connections());
    let _watchdog = watchdog.context(|| "start a thread".into())?;
    let ended = stop.clone();
    mount.on_end(move || ended.request());
    let at = mount.at().display().to_string();
    eprintln!("mounted at {at}; interrupt this (Ctrl-C) to unmount it");
    output::note(Code::NextStep, "files/UUID and jobs/UUID can be opened but are not listed");
    stop.wait();
    let was_taken = !mount.is_alive();
    drop(mount);
    eprintln!("{at} is {}", if was_taken { "unmounted already" } else { "unmounted" });
    Ok(())
}

fn start(flags: &Mount, cache: &Path, client: &Arc<Client>) -> Result<::mount::Mount, MountError> {
    let config =
        MountConfig { at: &flags.dir, cache, cache_bytes: flags.cache_size, threads: THREADS };
    ::mount::Mount::start(config, Arc::clone(client))
}

/// Starts the mount with the user's first cache folder that no other mount uses.
fn start_with_own_cache(flags: &Mount, client: &Arc<Client>) -> Result<::mount::Mount, Failure> {
    let caches = user_caches()?;
    for number in 1..=CACHES {
        match start(flags, &caches.join(format!("mount-{number}")), client) {
            Err(MountError::Cache(CacheError::InUse { .. })) => {}
            started => return started.map_err(|error| failure(flags, &error)),
        }
    }
    Err(Failure::usage(format!("all {CACHES} cache folders in {} are in use", caches.display()))
        .hint("name another folder: --cache DIR"))
}

fn user_caches() -> Result<PathBuf, Failure> {
    node::user_folders::cache().ok_or_else(|| {
        Failure::usage("no cache folder: HOME is not set").hint("name a folder: --cache DIR")
    })
}

fn failure(flags: &Mount, error: &MountError) -> Failure {
    let text = node::log::chain(error);
    match error {
        MountError::Mounting(MountingError::Folder { .. } | MountingError::NotAFolder { .. }) => {
            Failure::usage(text)
                .hint(format!("make an empty folder: mkdir {}", flags.dir.display()))
        }
        MountError::Mounting(MountingError::Taken { .. }) => Failure::usage(text)
            .hint(format!("unmount it: umount {}; or name another folder", flags.dir.display())),
        MountError::Mounting(MountingError::NotEmpty { .. }) => {
            Failure::usage(text).hint("a mount would hide what is in it: name an empty folder")
        }
        MountError::CacheInside { .. } | MountError::Cache(CacheError::InUse { .. }) => {
            Failure::usage(text).hint("name another folder: --cache DIR")
        }
        _ => Failure::failed(text),
    }
}
