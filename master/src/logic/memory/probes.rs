//! Finds out whether a node answers at an address, by opening a link to it and closing it again.
//!
//! This is soft state without timers. An address is probed only while requests ask for it.

use std::collections::BTreeMap;

use node::logic::network::{Link, NetworkEffect, NetworkEvent};
use node::logic::pace::{WRITERS_PER_S, paced};
use proto::ids::NodeId;
use proto::time::{Duration, Instant};

use crate::logic::effects::Effect;

/// The first link number of probes. The links to masters are below it.
const FIRST_LINK: u32 = 1 << 31;

/// The time from an answer to the next probe.
const INTERVAL: Duration = Duration::from_secs(5);

/// How long a probe may stay unanswered before the address counts as unreachable.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The time without a request after which a probe is dropped.
const UNWANTED: Duration = Duration::from_secs(5);

/// The result of probing an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// The first probe is in flight.
    Unknown,
    Reached,
    Unreachable,
}

#[derive(Debug)]
struct Probe {
    reach: Reach,
    /// The time of the first request.
    began: Instant,
    /// The time of the last request.
    wanted: Instant,
    /// The time when the next link is opened.
    due: Instant,
    /// The open link, and the time when it has failed.
    link: Option<(Link, Instant)>,
}

type Target = (NodeId, String);

/// The probes of one master.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    probes: BTreeMap<Target, Probe>,
    links: BTreeMap<Link, Target>,
    opened: u32,
    tidy_due: Instant,
    /// The number of workers, behind whose connections a probe may have to wait.
    pub(crate) worker_count: u64,
}

impl Probes {
    /// Returns whether `node` answers at `address`, and since when that is being asked. Opens a
    /// link if a probe is due.
    pub(crate) fn reach(
        &mut self,
        now: Instant,
        node: NodeId,
        address: &str,
        effects: &mut Vec<Effect>,
    ) -> (Reach, Instant) {
        let target = (node, address.to_owned());
        let new = Probe { reach: Reach::Unknown, began: now, wanted: now, due: now, link: None };
        let probe = self.probes.entry(target.clone()).or_insert(new);
        probe.wanted = now;
        if let Some((link, _)) = probe.link.take_if(|(_, until)| now >= *until) {
            probe.reach = Reach::Unreachable;
            self.links.remove(&link);
            effects.push(NetworkEffect::Close { link }.into());
        }
        if probe.link.is_none() && now >= probe.due {
            self.opened = self.opened.wrapping_add(1);
            let link = Link(FIRST_LINK | self.opened);
            probe.link = Some((link, now + paced(TIMEOUT, self.worker_count, WRITERS_PER_S)));
            self.links.insert(link, target);
            effects.push(NetworkEffect::Open { link, address: address.to_owned() }.into());
        }
        (probe.reach, probe.began)
    }

    /// Returns the nodes and addresses that were asked for lately, and are unreachable.
    pub(crate) fn unreachable(&self, now: Instant) -> impl Iterator<Item = &Target> {
        let is_current =
            move |it: &Probe| it.reach == Reach::Unreachable && now < it.wanted + TIMEOUT;
        self.probes.iter().filter(move |(_, it)| is_current(it)).map(|(target, _)| target)
    }

    /// Handles an event on the link of a probe. Returns false for other events.
    pub(crate) fn handle(
        &mut self,
        now: Instant,
        event: &NetworkEvent<'_>,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let (NetworkEvent::Connected { link, .. }
        | NetworkEvent::Refused { link, .. }
        | NetworkEvent::Masters { link, .. }) = *event
        else {
            return false;
        };
        // A refusal, or another node at the address, ends in the timeout.
        if let NetworkEvent::Connected { sender, .. } = event
            && let Some(target) = self.links.get(&link).filter(|(node, _)| *node == sender.node)
            && let Some(probe) = self.probes.get_mut(target)
        {
            (probe.reach, probe.due, probe.link) = (Reach::Reached, now + INTERVAL, None);
            self.links.remove(&link);
            effects.push(NetworkEffect::Close { link }.into());
        }
        link.0 >= FIRST_LINK
    }

    /// Drops the probes that no request asks for any more.
    pub(crate) fn tidy(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if now < self.tidy_due {
            return;
        }
        self.tidy_due = now + Duration::from_secs(1);
        let unwanted = self.probes.extract_if(.., |_, probe| now >= probe.wanted + UNWANTED);
        for (link, _) in unwanted.filter_map(|(_, probe)| probe.link) {
            self.links.remove(&link);
            effects.push(NetworkEffect::Close { link }.into());
        }
    }
}
