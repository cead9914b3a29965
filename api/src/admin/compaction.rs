//! Makes all storage nodes rewrite the volumes that hold deleted blocks.

use client::Client;
use node::stop::Stop;
use proto::messages::space::CompactState;
use proto::status::Role;
use proto::time::Duration;

use super::nodes::described;
use super::pause::pause;
use crate::error::{Error, Result};

const LOOK_INTERVAL: Duration = Duration::from_millis(300);

/// Returns when all nodes have finished. Fails if any may still have deleted bytes.
pub fn compact(client: &Client) -> Result<()> {
    let roster = client.roster()?;
    let nodes = Vec::from_iter(roster.nodes.iter().filter(|it| it.role == Role::Storage).cloned());
    let mut states = client.order_compaction(&nodes, true)?;
    while states.contains(&Some(CompactState::AT_WORK)) {
        pause(LOOK_INTERVAL, &Stop::new())?;
        states = client.order_compaction(&nodes, false)?;
    }
    let unfinished =
        nodes.iter().zip(states).find(|(_, state)| *state != Some(CompactState::FINISHED));
    let Some((node, state)) = unfinished else { return Ok(()) };
    let reason = match state {
        Some(CompactState::UNORDERED) => "has restarted",
        Some(_) => "cannot rewrite its volumes",
        None => "does not answer, or runs an older version",
    };
    Err(Error::failed(format!(
        "{} {reason}, and may still have deleted bytes",
        described(&roster, node)
    ))
    .with_hint("see `remuda health`, and repeat the command"))
}
