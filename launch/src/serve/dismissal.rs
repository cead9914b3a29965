//! Reacts when the cluster dismisses a node, because its data folder is a copy or was rolled back.
//!
//! A node that stores nothing of value starts again. The others leave a marker that prevents every
//! further start: a service manager would otherwise restart a clone until it replaces its original.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use node::config::NodeConfig;
use node::keys::NODE_FILE;
use node::text::quoted;
use proto::status::Role;
use terminal::failure::{Context, Failure};

/// Returns the path of the marker. A master's is removed with its log, which it must not use again.
fn marker(data: &Path, tier: Role) -> PathBuf {
    data.join(if tier == Role::Master { "consensus/dismissed" } else { "dismissed" })
}

/// Fails if the node was dismissed, and nobody has followed the advice.
pub(super) fn refuse_marked(data: &Path, tier: Role) -> Result<(), Failure> {
    if !marker(data, tier).exists() {
        return Ok(());
    }
    let reason = fs::read_to_string(marker(data, tier)).unwrap_or_else(|error| error.to_string());
    let [folder, log, marker] = [data, &data.join("consensus"), &marker(data, tier)]
        .map(|path| quoted(&path.display().to_string()));
    let otherwise = match tier {
        Role::Master => format!(
            "and `remuda cluster masters` shows that most masters answer, let it fetch their log: \
             rm -r {log}\n      otherwise keep the log, which may be the last one: stop all copies \
             of the cluster, and start the masters again after: rm {marker}"
        ),
        _ => format!("make sure that no copy of it runs, and start it again after: rm {marker}"),
    };
    Err(Failure::usage(format!("the cluster has dismissed this {tier}: {}", reason.trim())).hint(
        format!(
            "if this machine is a clone, and `remuda nodes` shows that its original answers, let it \
             join as a new node: rm -r {folder}, and start it with an invitation\n      if it is \
             the original, or was restored, {otherwise}"
        ),
    ))
}

/// Starts this program again with a repaired identity, or marks the folder and fails.
pub(super) fn obey(
    reason: &str,
    is_outdated: bool,
    settings: &NodeConfig,
    tier: Role,
) -> Result<(), Failure> {
    let failed = || format!("handle the dismissal of this {tier}");
    let folder = node::daemon::open_folder(settings, tier).context(failed)?;
    let key = settings.data.join(NODE_FILE);
    let can_join = settings.join.is_some() || !key.exists();
    match tier {
        Role::Worker | Role::Balancer if is_outdated => {
            tracing::warn!("{reason}: the data folder was rolled back, so the {tier} starts again");
            folder.leap().context(failed)?;
        }
        Role::Worker if can_join => {
            tracing::warn!(
                "{reason}: the data folder is a copy, so this worker gets a new identity"
            );
            // A key belongs to one node.
            key.exists().then(|| fs::remove_file(&key)).transpose().context(failed)?;
            folder.renew().context(failed)?;
        }
        _ => {
            let mut file = fs::File::create(marker(&settings.data, tier)).context(failed)?;
            std::io::Write::write_all(&mut file, reason.as_bytes()).context(failed)?;
            file.sync_all().context(failed)?;
            is_outdated.then(|| folder.leap()).transpose().context(failed)?;
            return refuse_marked(&settings.data, tier);
        }
    }
    let program = std::env::current_exe().context(failed)?;
    Err(Command::new(program).args(std::env::args_os().skip(1)).exec()).context(failed)
}
