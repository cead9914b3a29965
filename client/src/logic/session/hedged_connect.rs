//! Tries a second address in parallel if the first does not respond while a session is opened.
//!
//! The first master of a list may be dead, which only a timeout reveals. After a short delay, the
//! session therefore probes another address over a second link and uses the node that accepts
//! first. This is safe only during opening, when just a probe is in flight. The death of a master
//! later on costs [`super::ATTEMPT`].

use node::logic::calls::{CallPolicy, FailedCall};
use proto::messages::session::Ping;
use proto::record::encode;
use proto::time::{Duration, Instant};

use super::timeouts::{FOR_EVER, PROBE_ATTEMPT};
use super::{Session, lines};

/// The delay before the second address is tried. It is longer than an intercontinental connection
/// takes, and too short for a user to notice.
pub(super) const HEDGE_DELAY: Duration = Duration::from_millis(150);

impl Session {
    /// Schedules the second attempt, after a probe was sent to open the session.
    pub(super) fn schedule_hedge(&mut self, now: Instant) {
        if self.opened.is_none() && self.hedge.probe.is_none() {
            self.hedge.due = Some(now + HEDGE_DELAY);
        }
    }

    /// Probes a second address if the first has not responded in time. The two links use disjoint
    /// addresses, because no node may be connected twice.
    pub(super) fn scout(&mut self, now: Instant) {
        if self.hedge.due.is_none_or(|due| now < due) {
            return;
        }
        self.hedge.due = None;
        if self.opened.is_some() || self.probe.is_none() {
            return;
        }
        let mut all = lines(&self.masters, &self.addresses);
        let Some(first) = self.calls.address(self.link) else {
            return;
        };
        let at = all.iter().position(|it| *it == first).map_or(0, |at| at + 1);
        all.rotate_left(at);
        all.retain(|it| *it != first);
        if all.is_empty() {
            return;
        }
        self.calls.set_endpoint(self.link, vec![first]);
        self.calls.set_endpoint(self.hedge.link, all);
        let number = self.next_number();
        let policy =
            CallPolicy { timeout: PROBE_ATTEMPT, attempts: u32::MAX, total_timeout: FOR_EVER };
        let record = encode(&Ping::default(), &[]);
        let link = self.hedge.link;
        let called = self.calls.call(now, number, link, record, policy, &mut self.effects);
        self.hedge.probe = Some(number);
        if called.is_err() {
            self.cancel_hedge(&mut Vec::new());
        }
    }

    /// Moves on from a live node that named no masters. Probes the next address at once, or after a
    /// pause if all addresses were tried.
    pub(super) fn try_next_address(&mut self) {
        self.hedge.passed_over += 1;
        if self.is_hedging() {
            self.switch_to_hedge(&mut Vec::new());
            return;
        }
        let mut all = lines(&self.masters, &self.addresses);
        if self.hedge.passed_over >= all.len() {
            self.hedge.passed_over = 0;
            self.hedge.is_resting = true;
        }
        let address = self.calls.address(self.link);
        let at = all.iter().position(|it| Some(it) == address.as_ref()).map_or(0, |at| at + 1);
        all.rotate_left(at);
        // Close the connection even if this is the only address: the next `hello` may name masters.
        // Only the probe was in flight.
        self.calls.remove_endpoint(self.link, &mut self.effects, &mut Vec::new());
        self.calls.set_endpoint(self.link, all);
    }

    /// Moves the session to the second address.
    pub(super) fn switch_to_hedge(&mut self, failed: &mut Vec<FailedCall>) {
        std::mem::swap(&mut self.link, &mut self.hedge.link);
        self.probe = self.hedge.probe;
        self.cancel_hedge(failed);
    }

    /// Stops the second connection attempt.
    pub(super) fn cancel_hedge(&mut self, failed: &mut Vec<FailedCall>) {
        self.hedge.due = None;
        if self.hedge.probe.take().is_none() {
            return;
        }
        self.calls.remove_endpoint(self.hedge.link, &mut self.effects, failed);
        self.calls.set_endpoint(self.link, lines(&self.masters, &self.addresses));
    }

    pub(super) fn is_hedging(&self) -> bool {
        self.hedge.probe.is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use node::logic::network::{NetworkEffect, NetworkEvent, Peer, Sender};
    use proto::ids::{ClusterId, Incarnation, LogIndex, NodeId};
    use proto::messages::node::NodeList;
    use proto::messages::session::Ping;
    use proto::record::{Message, Records};
    use proto::status::{ErrorCode, Role};

    use super::*;
    use crate::logic::jobs::Request;
    use node::logic::network::Link;

    const LINKS: [Link; 2] = [Link(3), Link(4)];
    const TIMEOUT: Duration = Duration::from_secs(30);
    const START: Instant = Instant(1_000_000);

    /// A session with one pending request, and a record of its effects.
    struct Scene {
        session: Session,
        now: Instant,
        open: BTreeMap<Link, String>,
        sent: Vec<(Link, u8)>,
    }

    impl Scene {
        fn new(addresses: &[&str]) -> Scene {
            let addresses = addresses.iter().map(|&it| it.to_owned()).collect();
            let session = Session::new(LINKS, addresses, fastrand::Rng::with_seed(1));
            let open = BTreeMap::new();
            let sent = Vec::new();
            let mut scene = Scene { session, now: START, open, sent };
            let mut effects = Vec::new();
            scene.session.call(START, Request::Nodes, TIMEOUT, &mut effects).unwrap();
            scene.perform(effects);
            scene
        }

        fn perform(&mut self, effects: Vec<NetworkEffect>) {
            for effect in effects {
                match effect {
                    NetworkEffect::Open { link, address } => {
                        assert!(!self.open.values().any(|it| *it == address), "twice to {address}");
                        self.open.insert(link, address);
                    }
                    NetworkEffect::Close { link } => {
                        self.open.remove(&link);
                    }
                    NetworkEffect::Send { to: Peer::Link(link), record } => {
                        let record = Records::of(&record).next().unwrap().unwrap();
                        self.sent.push((link, record.message_type()));
                    }
                    NetworkEffect::Send { .. } => panic!("nobody connected to it"),
                }
            }
            self.session.check_invariants();
        }

        /// Advances time to the next deadline.
        fn step(&mut self) {
            self.now = self.now.max(self.session.next_deadline().expect("something to do"));
            assert!(self.now < START + TIMEOUT, "it never happens");
            let mut effects = Vec::new();
            self.session.tick(self.now, &mut effects);
            self.perform(effects);
        }

        /// Advances time until this many links are open.
        fn wait_for(&mut self, links: usize) {
            while self.open.len() != links {
                self.step();
            }
        }

        fn hear(&mut self, event: &NetworkEvent<'_>) {
            let mut effects = Vec::new();
            assert!(self.session.handle(self.now, event, &mut effects));
            self.perform(effects);
        }

        fn connected(&mut self, link: Link, role: Role, masters: &str) {
            let peer = Peer::Link(link);
            let incarnation = Incarnation(1);
            self.hear(&NetworkEvent::Connected {
                link,
                sender: Sender { peer, node: NodeId(9), role, incarnation, permit: None },
                cluster: ClusterId(5),
                applied_index: LogIndex(7),
                revived_index: Default::default(),
                window: 64,
                masters: masters.to_owned(),
                again: false,
            });
        }

        /// Returns the links on which the request was sent, ignoring probes.
        fn asked(&self) -> Vec<Link> {
            let asked = self.sent.iter().filter(|(_, what)| *what == NodeList::TYPE);
            asked.map(|(link, _)| *link).collect()
        }
    }

    #[test]
    fn a_dead_first_master_causes_only_a_short_delay() {
        let mut scene = Scene::new(&["dead", "alive", "other"]);
        scene.wait_for(2);
        assert_eq!(scene.now.since(START), HEDGE_DELAY);
        assert_eq!(scene.open[&LINKS[1]], "alive");
        assert_eq!(scene.sent, [(LINKS[0], Ping::TYPE), (LINKS[1], Ping::TYPE)]);
        scene.connected(LINKS[1], Role::Master, "alive,other,dead");
        assert_eq!(scene.open, BTreeMap::from([(LINKS[1], "alive".to_owned())]));
        assert_eq!(scene.asked(), [LINKS[1]]);
        assert_eq!(scene.session.masters(), ["alive", "other", "dead"]);
    }

    #[test]
    fn a_slow_first_master_may_still_be_the_first_to_accept() {
        let mut scene = Scene::new(&["slow", "dead"]);
        scene.wait_for(2);
        scene.connected(LINKS[0], Role::Master, "slow,dead");
        assert_eq!(scene.open, BTreeMap::from([(LINKS[0], "slow".to_owned())]));
        assert_eq!(scene.asked(), [LINKS[0]]);
    }

    #[test]
    fn an_address_is_never_connected_twice_at_a_time() {
        let mut scene = Scene::new(&["dead", "dead too", "alive"]);
        scene.wait_for(2);
        // `Scene::perform` panics if two links are open to one address.
        while scene.open.get(&LINKS[1]).is_none_or(|address| address != "alive") {
            scene.step();
        }
        scene.connected(LINKS[1], Role::Master, "");
        assert_eq!(scene.asked(), [LINKS[1]]);
    }

    #[test]
    fn the_second_address_is_used_if_the_first_refuses() {
        let mut scene = Scene::new(&["stranger", "alive"]);
        scene.wait_for(2);
        let code = ErrorCode::OtherCluster;
        let text = "another cluster".to_owned();
        scene.hear(&NetworkEvent::Refused { link: LINKS[0], code, text });
        assert!(scene.session.next_ended().is_none());
        scene.connected(LINKS[1], Role::Master, "alive");
        assert_eq!(scene.asked(), [LINKS[1]]);
    }

    #[test]
    fn the_masters_that_another_tier_names_may_be_dead_as_well() {
        let mut scene = Scene::new(&["worker"]);
        scene.connected(LINKS[0], Role::Worker, "dead,alive");
        assert_eq!(scene.open[&LINKS[0]], "dead");
        let began = scene.now;
        scene.wait_for(2);
        assert_eq!((scene.now.since(began), &*scene.open[&LINKS[1]]), (HEDGE_DELAY, "alive"));
    }

    #[test]
    fn no_second_address_is_tried_if_none_exists_or_is_needed() {
        let mut scene = Scene::new(&["only"]);
        for _ in 0..5 {
            scene.step();
            assert!(!scene.open.contains_key(&LINKS[1]));
        }
        let mut scene = Scene::new(&["quick", "other"]);
        scene.connected(LINKS[0], Role::Master, "quick,other");
        assert_eq!((scene.open.len(), scene.asked()), (1, vec![LINKS[0]]));
        assert_eq!(scene.session.hedge.due, None);
    }
}
