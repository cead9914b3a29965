//! Finds out whether a node answers at an address, by opening a link to it and closing it again.
//!
//! This is soft state without timers. An address is probed only while requests ask for it.

use std::collections::BTreeMap;

use node::logic::network::{Link, NetworkEffect, NetworkEvent};
use node::logic::pace::{WRITERS_PER_S, paced};
use proto::ids::NodeId;
use proto::status::ErrorCode;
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
    /// The time when the probe in flight has failed.
    deadline: Option<Instant>,
    link: Option<Link>,
}

type Target = (NodeId, String);

impl Probe {
    fn close(&mut self, links: &mut BTreeMap<Link, Target>, effects: &mut Vec<Effect>) {
        if let Some(link) = self.link.take() {
            links.remove(&link);
            effects.push(NetworkEffect::Close { link }.into());
        }
    }
}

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
        let probe = self.probes.entry(target.clone()).or_insert(Probe {
            reach: Reach::Unknown,
            began: now,
            wanted: now,
            due: now,
            deadline: None,
            link: None,
        });
        probe.wanted = now;
        if probe.deadline.take_if(|deadline| now >= *deadline).is_some() {
            probe.reach = Reach::Unreachable;
            probe.close(&mut self.links, effects);
        }
        if probe.link.is_none() && now >= probe.due {
            self.opened = self.opened.wrapping_add(1);
            let link = Link(FIRST_LINK | self.opened);
            probe.link = Some(link);
            probe.deadline.get_or_insert(now + paced(TIMEOUT, self.worker_count, WRITERS_PER_S));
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
        if let Some(target) = self.links.get(&link)
            && let Some(probe) = self.probes.get_mut(target)
        {
            match event {
                NetworkEvent::Connected { sender, .. } if sender.node == target.0 => {
                    probe.reach = Reach::Reached;
                    probe.due = now + INTERVAL;
                    probe.deadline = None;
                    probe.close(&mut self.links, effects);
                }
                // A new node refuses everybody until its access list arrives, which the probe may
                // overtake. The next request opens another link.
                NetworkEvent::Refused { code: ErrorCode::Unavailable, .. } => {
                    probe.close(&mut self.links, effects);
                }
                // Another refusal, or another node at the address, ends in the timeout.
                _ => {}
            }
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
        for (_, mut probe) in unwanted {
            probe.close(&mut self.links, effects);
        }
    }
}

#[cfg(test)]
mod tests {
    use node::logic::network::{Peer, Sender};
    use proto::ids::{ClusterId, Incarnation, LogIndex};
    use proto::status::Role;

    use super::*;

    const NODE: NodeId = NodeId(7);

    /// Asks at a time in milliseconds. Returns the result, and the link that was opened.
    fn ask(probes: &mut Probes, at_ms: u64) -> (Reach, Option<Link>) {
        let mut effects = Vec::new();
        let (reach, _) = probes.reach(Instant(at_ms * 1_000), NODE, "there", &mut effects);
        let opened = effects.iter().find_map(|effect| match effect {
            Effect::Network(NetworkEffect::Open { link, .. }) => Some(*link),
            _ => None,
        });
        (reach, opened)
    }

    fn refuse_for_now(probes: &mut Probes, link: Option<Link>) {
        let link = link.expect("a new link");
        let event = NetworkEvent::Refused { link, code: ErrorCode::Unavailable, text: "".into() };
        assert!(probes.handle(Instant(0), &event, &mut Vec::new()));
    }

    #[test]
    fn a_node_that_was_not_ready_is_tried_again_before_the_timeout() {
        let mut probes = Probes::default();
        let (_, first) = ask(&mut probes, 0);
        refuse_for_now(&mut probes, first);
        let (reach, second) = ask(&mut probes, 100);
        assert_eq!(reach, Reach::Unknown);
        let link = second.expect("a new link");
        let sender = Sender {
            peer: Peer::Link(link),
            node: NODE,
            role: Role::Storage,
            incarnation: Incarnation(1),
            permit: None,
        };
        let connected = NetworkEvent::Connected {
            link,
            sender,
            cluster: ClusterId(1),
            applied_index: LogIndex(0),
            revived_index: LogIndex(0),
            window: 1,
            masters: String::new(),
            again: false,
        };
        probes.handle(Instant(100_000), &connected, &mut Vec::new());
        assert_eq!(ask(&mut probes, 3_000), (Reach::Reached, None));
    }

    #[test]
    fn a_node_that_is_never_ready_is_unreachable_after_the_timeout() {
        let mut probes = Probes::default();
        for at_ms in [0, 1_000, 2_999] {
            let (reach, link) = ask(&mut probes, at_ms);
            assert_eq!(reach, Reach::Unknown);
            refuse_for_now(&mut probes, link);
        }
        assert_eq!(ask(&mut probes, 3_000).0, Reach::Unreachable);
    }
}
