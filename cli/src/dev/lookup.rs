//! Reads the plan of a local cluster from its folder, and connects to that cluster.

use std::path::Path;

use client::Client;
use proto::status::Role;
use proto::time::Duration;

use super::plan::{Plan, Planned};
use super::{record, roster};
use crate::commands::connect::OrFail;
use crate::failure::{Context, Failure};

/// Returns the processes and leaders that a folder's cluster is missing.
pub(crate) fn lacks(folder: &Path, client: &Client) -> Result<Vec<String>, Failure> {
    let nodes = client.nodes().or_fail()?;
    Ok(roster::lacks(&plan_of(folder)?, folder, &nodes))
}

/// Reads the plan of a folder, and fails if there is none.
pub(super) fn plan_of(folder: &Path) -> Result<Plan, Failure> {
    Plan::read(folder)?.ok_or_else(|| {
        Failure::usage(format!("{} holds no local cluster", folder.display()))
            .hint("name its folder with --dir, or start one: remuda dev --detach")
    })
}

/// Creates a client of the plan's masters with the timeout `timeout`. It tries running masters
/// first.
pub(super) fn client_of(plan: &Plan, folder: &Path, timeout: Duration) -> Result<Client, Failure> {
    let mut masters: Vec<&Planned> = plan.of(Role::Master).collect();
    masters.sort_by_key(|planned| !is_running(folder, &planned.name()));
    let masters = masters.into_iter().map(|planned| planned.listen.clone()).collect();
    let mut client = Client::connect(masters).context(|| "start a client".into())?;
    client.set_timeout(timeout);
    Ok(client)
}

/// Returns true if a process is running, according to the supervisor's record.
pub(crate) fn is_running(folder: &Path, name: &str) -> bool {
    record::read(folder).iter().any(|it| it.name == name && it.pid.is_some())
}
