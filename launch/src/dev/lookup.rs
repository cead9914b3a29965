//! Reads the plan of a local cluster from its folder, and connects to that cluster.

use std::path::Path;

use client::Client;
use node::keys::KEY_ENTRY;
use proto::status::Role;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::plan::Plan;
use super::{keys, record, roster};

/// Returns the processes and leaders that a folder's cluster is missing.
pub fn lacks(folder: &Path, client: &Client) -> Result<Vec<String>, Failure> {
    let nodes = client.nodes().or_fail()?;
    Ok(roster::lacks(&plan_of(folder)?, folder, &nodes))
}

/// Reads the plan of a folder, and fails if there is none.
pub(super) fn plan_of(folder: &Path) -> Result<Plan, Failure> {
    Plan::read(folder)?.ok_or_else(|| {
        // It is not taken unasked: scripts start a cluster here if `status` fails, and later stop it.
        let here = std::env::current_dir().unwrap_or_default();
        let mut above = here.ancestors().skip(1).map(|above| above.join(folder));
        let hint = match above.find(|other| matches!(Plan::read(other), Ok(Some(_)))) {
            Some(other) => format!(
                "a folder above has one: add --dir {}",
                node::text::quoted(&other.to_string_lossy())
            ),
            None => "name its folder with --dir, or start one: remuda dev --detach".to_owned(),
        };
        Failure::usage(format!("{} holds no local cluster", folder.display())).hint(hint)
    })
}

/// Returns the addresses of the masters, and the key file of a closed cluster.
pub(super) fn addresses(plan: &Plan, folder: &Path) -> Vec<String> {
    let key = plan.closed.then(|| format!("{KEY_ENTRY}{}", keys::user_file(folder).display()));
    plan.masters().into_iter().chain(key).collect()
}

/// Creates a client of the plan's masters with the timeout `timeout`. It tries running masters
/// first.
pub(super) fn client_of(plan: &Plan, folder: &Path, timeout: Duration) -> Result<Client, Failure> {
    let mut masters = addresses(plan, folder);
    masters.sort_by_key(|address| {
        !plan.of(Role::Master).any(|it| it.listen == *address && is_running(folder, &it.name()))
    });
    let mut client = Client::connect(masters).context(|| "start a client".into())?;
    client.set_timeout(timeout);
    Ok(client)
}

/// Returns true if a process is running, according to the supervisor's record.
pub fn is_running(folder: &Path, name: &str) -> bool {
    record::read(folder).iter().any(|it| it.name == name && it.pid.is_some())
}
