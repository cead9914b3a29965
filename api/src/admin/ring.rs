//! Requests an operation on the ring, and waits for it.
//!
//! The cluster completes the operation by itself. Waiting only polls its progress.

use client::Client;
use client::logic::jobs::RingOrder;
use client::logic::rings::RingReport;
use node::stop::Stop;
use proto::ids::RingVersion;
use proto::status::RingAction;
use proto::time::Duration;

use super::pause::pause;
use crate::error::{Error, Result};

/// The interval between progress checks. Nodes report once a second.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// An operation that the masters have accepted.
#[derive(Clone, Debug)]
pub struct RingChange {
    /// The kind of the operation.
    pub action: RingAction,
    /// The ring just before the request.
    pub before: RingReport,
    /// The version of the ring that has the change.
    pub version: RingVersion,
}

impl RingChange {
    /// Requests an operation.
    pub fn request(client: &Client, order: RingOrder) -> Result<RingChange> {
        let before = client.ring_status()?;
        let action = order.action;
        Ok(RingChange { action, before, version: client.change_ring(order)? })
    }

    /// Waits until the operation is done, and returns the ring as it is then. `show` gets each earlier
    /// state, and `note` each new reason for which a sweep waits.
    pub fn wait(
        &self,
        client: &Client,
        stop: &Stop,
        show: &mut dyn FnMut(&RingReport),
        note: &mut dyn FnMut(&str),
    ) -> Result<RingReport> {
        let asked = client.ring_status()?;
        let mut report = asked.clone();
        let mut obstacles = (self.action == RingAction::Sweep).then(Obstacles::default);
        while !report.is_done(self.action, self.version, &asked) {
            obstacles.iter_mut().try_for_each(|it| it.watch(client, &report, note))?;
            show(&report);
            pause(POLL_INTERVAL, stop)?;
            report = client.ring_status()?;
        }
        Ok(report)
    }
}

/// The silence after which a storage node counts as the reason of a wait.
const AWAY: Duration = Duration::from_secs(10);

/// Says why a sweep waits.
#[derive(Debug, Default)]
struct Obstacles {
    /// The last check before the wait. Its findings may be outdated.
    first_check: Option<u64>,
    noted: String,
}

impl Obstacles {
    /// Fails if only a person can let the sweep go on.
    fn watch(
        &mut self,
        client: &Client,
        report: &RingReport,
        note: &mut dyn FnMut(&str),
    ) -> Result<()> {
        let (state, examples) = client.loss_state()?;
        let is_new = state.checked_index > *self.first_check.get_or_insert(state.checked_index);
        let awaited = if state.is_backing_up == 1 {
            "the running backup has ended".to_owned()
        } else if !is_new || state.is_incomplete == 0 {
            let is_away = |silent: Duration| silent > AWAY;
            let away = report.nodes.iter().find(|node| node.silent.is_some_and(is_away));
            let Some(away) = away else { return Ok(()) };
            format!("storage node {} answers again; see `remuda health`", away.node)
        } else if state.away_count > 0 {
            format!("the data of {examples} is back; see `remuda check`")
        } else {
            return Err(Error::failed(format!(
                "nothing is deleted, because data of {examples} is lost"
            ))
            .with_hint("bring it back or give it up; see: remuda check"));
        };
        if std::mem::replace(&mut self.noted, awaited) != self.noted {
            note(&format!("nothing is deleted until {}", self.noted));
        }
        Ok(())
    }
}
