//! Warns before a change leaves workers without tasks, because they cannot keep people apart.

use client::Client;
use proto::access::MIXING_REMEDIES;

use crate::error::{Error, Result};

/// Refuses the first person who is no admin while the cluster has such workers.
pub fn refuse_idling(client: &Client, person: &str) -> Result<()> {
    let caller = client.caller("")?;
    // The masters refuse anybody else for a better reason.
    if !caller.is_private || !caller.is_admin {
        return Ok(());
    }
    let roster = client.roster()?;
    let mixing = client.mixing_workers_among(&roster.nodes)?;
    if mixing.are_idle || mixing.workers.is_empty() {
        return Ok(());
    }
    let text = format!(
        "tasks of {person} could read everybody's jobs and files on {}, which would therefore get no \
         more tasks",
        roster.listed(Vec::from_iter(mixing.workers))
    );
    Err(Error::new(crate::ErrorKind::NotAllowed, text).with_hint(MIXING_REMEDIES))
}

/// Works like [`refuse_idling`] for a new key, which leaves a known person as they are.
pub fn refuse_idling_by_newcomer(client: &Client, person: &str) -> Result<()> {
    let is_known = |it: &client::OwnerUsage| it.name == person && it.entry.is_person == 1;
    if person.is_empty() || client.owners()?.iter().any(is_known) {
        return Ok(());
    }
    refuse_idling(client, person)
}
