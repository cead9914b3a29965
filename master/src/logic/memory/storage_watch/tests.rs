//! Tests which storage nodes the leader removes, and which reports become log entries.

use proto::ids::LogIndex;
use proto::status::Role;

use super::*;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::machines::registration::Registration;

const GRACE: Duration = Duration::from_secs(300);

const TERM: Option<Term> = Some(Term(4));

/// A leader that watches storage nodes. Each node's store ID equals its number.
struct Watched {
    cluster: Cluster,
    watch: StorageWatch,
    now: Instant,
    index: u64,
}

impl Watched {
    fn new(count: u128) -> Watched {
        let cluster = Cluster::default();
        let watch = StorageWatch::new(GRACE);
        let mut watched = Watched { cluster, watch, now: Instant(1), index: 0 };
        for node in 1..=count {
            watched.register(node);
        }
        watched
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        self.cluster.apply(LogIndex(self.index), 0, command);
        self.cluster.check_invariants();
    }

    fn register(&mut self, node: u128) {
        let bare = Registration::bare(NodeId(node), Role::Storage);
        let registration = Registration { store: StoreId(node), weight: 100, ..bare };
        self.apply(Command::Register(registration));
    }

    fn report(&mut self, node: u128, passed_version: u64) {
        let progress = StorageProgress { passed_version, block_count: 7, ..Default::default() };
        let who = (NodeId(node), StoreId(node));
        self.watch.reported(self.now, who, progress, &self.cluster.rings);
    }

    fn tick(&mut self) -> Vec<(StorageProposal, Command)> {
        self.watch.tick(self.now, TERM, &self.cluster.rings)
    }

    /// Advances time while the given nodes report every second. Returns the proposed commands.
    fn pass_time(&mut self, seconds: u64, reporting: &[u128]) -> Vec<Command> {
        let mut proposed = Vec::new();
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            for &node in reporting {
                self.report(node, 0);
            }
            proposed.extend(self.tick().into_iter().map(|(_, command)| command));
        }
        proposed
    }
}

fn removed(nodes: &[u128]) -> Command {
    let nodes = nodes.iter().map(|&node| (NodeId(node), StoreId(node))).collect();
    Command::RingRemoved { nodes }
}

#[test]
fn only_an_unresponsive_member_is_removed_after_the_grace_period() {
    let mut watched = Watched::new(3);
    assert_eq!(watched.tick(), []);
    assert_eq!(watched.pass_time(299, &[1, 2]), []);
    assert_eq!(watched.watch.removal(NodeId(3)), Some(Duration::from_secs(1)));
    assert_eq!(watched.watch.removal(NodeId(1)), None);
    assert_eq!(watched.watch.silence(NodeId(3)), None, "this leader never heard it");
    assert_eq!(watched.pass_time(1, &[1, 2]), [removed(&[3])]);
    // The removal is not repeated while it is in flight, only after it failed.
    assert_eq!(watched.pass_time(5, &[1, 2]), []);
    watched.watch.settled(StorageProposal::Removal);
    assert_eq!(watched.pass_time(1, &[1, 2]), [removed(&[3])]);
    watched.apply(removed(&[3]));
    watched.watch.settled(StorageProposal::Removal);
    assert_eq!(watched.pass_time(1_000, &[1, 2]), []);
}

#[test]
fn no_node_is_removed_while_most_are_unresponsive() {
    let mut watched = Watched::new(5);
    watched.tick();
    assert_eq!(watched.pass_time(1_000, &[1, 2]), []);
    assert_eq!(watched.pass_time(1, &[1, 2, 3]), [removed(&[4, 5])]);

    let mut only = Watched::new(1);
    only.tick();
    assert_eq!(only.pass_time(1_000, &[]), []);
    let mut pair = Watched::new(2);
    pair.tick();
    assert_eq!(pair.pass_time(301, &[1]), [removed(&[2])]);
}

#[test]
fn a_removal_without_effect_is_not_proposed() {
    let mut watched = Watched::new(2);
    let draining = Registration {
        store: StoreId(2),
        incarnation: proto::ids::Incarnation(2),
        ..Registration::bare(NodeId(2), Role::Storage)
    };
    watched.apply(Command::Register(draining));
    watched.tick();
    assert_eq!(watched.pass_time(1_000, &[2]), [], "the last one with a weight");
    assert_eq!(watched.watch.silence(NodeId(2)), Some(Duration::ZERO));
}

#[test]
fn a_new_or_stalled_leader_gives_the_full_grace_period() {
    let mut watched = Watched::new(3);
    watched.tick();
    assert_eq!(watched.pass_time(200, &[1, 2]), []);
    watched.watch.tick(watched.now, None, &watched.cluster.rings);
    assert_eq!(watched.pass_time(299, &[1, 2]), []);
    // The leader stalled, so reports from the third node may still be queued.
    watched.now += Duration::from_secs(100);
    assert_eq!(watched.tick(), []);
    assert_eq!(watched.pass_time(299, &[1, 2]), []);
    assert_eq!(watched.pass_time(1, &[1, 2]), [removed(&[3])]);
    // A node that has just joined also gets the full grace period.
    let mut young = Watched::new(2);
    young.tick();
    assert_eq!(young.pass_time(1_000, &[1, 2]), []);
    young.register(3);
    assert_eq!(young.pass_time(300, &[1, 2]), []);
    assert_eq!(young.pass_time(1, &[1, 2]), [removed(&[3])]);
}

#[test]
fn neither_a_late_tick_nor_a_stall_makes_a_report_newer() {
    let mut watched = Watched::new(3);
    watched.tick();
    watched.pass_time(1, &[1, 2]);
    let since = watched.now + Duration::from_millis(1);
    for pause in [Duration::from_millis(50), STALL] {
        watched.now += pause;
        watched.report(1, 0);
        let reporters = |watched: &Watched| {
            [1, 2, 3].map(|node| watched.watch.has_reported_after(NodeId(node), since))
        };
        assert_eq!(reporters(&watched), [true, false, false]);
        watched.tick();
        assert_eq!(reporters(&watched), [true, false, false]);
    }
}

#[test]
fn replica_checks_are_batched_with_one_entry_in_flight() {
    let mut watched = Watched::new(3);
    watched.tick();
    assert_eq!(watched.cluster.rings.newest(), RingVersion(3));
    let pass = |node| (NodeId(node), StoreId(node), RingVersion(3));
    for passed in [0, 2, 4] {
        watched.report(1, passed);
        assert_eq!(watched.tick(), [], "not under the newest version");
    }
    watched.report(1, 3);
    let first = Command::RingPassed { passes: vec![pass(1)] };
    assert_eq!(watched.tick(), [(StorageProposal::Passes, first.clone())]);
    for node in [1, 2, 3, 9] {
        watched.report(node, 3);
    }
    assert_eq!(watched.tick(), []);
    watched.apply(first);
    watched.watch.settled(StorageProposal::Passes);
    let rest = Command::RingPassed { passes: vec![pass(1), pass(2), pass(3)] };
    assert_eq!(watched.tick(), [(StorageProposal::Passes, rest.clone())]);
    watched.apply(rest);
    watched.watch.settled(StorageProposal::Passes);
    for node in [1, 2, 3] {
        watched.report(node, 3);
    }
    assert_eq!(watched.tick(), [], "nothing is logged while nothing moves");
    assert_eq!(watched.cluster.rings.oldest(), RingVersion(3));
}

#[test]
fn a_node_removed_as_unresponsive_rejoins_when_it_reports() {
    let mut watched = Watched::new(3);
    watched.tick();
    watched.apply(removed(&[3]));
    assert_eq!(watched.pass_time(2, &[1, 2]), []);
    watched.report(3, 0);
    let nodes = vec![(NodeId(3), StoreId(3))];
    let back = Command::RingReturned { nodes };
    assert_eq!(watched.tick(), [(StorageProposal::Return, back.clone())]);
    watched.report(3, 0);
    assert_eq!(watched.tick(), [], "that is under way");
    watched.apply(back);
    watched.watch.settled(StorageProposal::Return);
    watched.watch.returns.clear();
    watched.report(3, 0);
    assert_eq!(watched.tick(), []);
}

#[test]
fn members_have_a_lease_and_one_that_is_being_removed_has_none() {
    let mut watched = Watched::new(3);
    watched.tick();
    let lease = |watched: &Watched, node, store| {
        let of = (NodeId(node), StoreId(store));
        watched.watch.lease_of(of.0, of.1, &watched.cluster.rings)
    };
    assert_eq!(lease(&watched, 3, 3), LEASE);
    assert_eq!((lease(&watched, 3, 4), lease(&watched, 4, 4)), (Duration::ZERO, Duration::ZERO));
    assert_eq!(watched.pass_time(300, &[1, 2]), [removed(&[3])]);
    assert_eq!(lease(&watched, 3, 3), Duration::ZERO);
    let short = StorageWatch::new(Duration::from_secs(4));
    let rings = &watched.cluster.rings;
    assert_eq!(short.lease_of(NodeId(1), StoreId(1), rings), Duration::from_secs(2));
}

#[test]
fn a_new_leader_knows_all_lease_holders_after_one_lease() {
    let mut watched = Watched::new(2);
    watched.tick();
    assert!(!watched.watch.knows_all_leases());
    watched.pass_time(9, &[1]);
    assert!(!watched.watch.knows_all_leases());
    watched.pass_time(1, &[1]);
    assert!(watched.watch.knows_all_leases());
    assert!(watched.watch.has_lease(NodeId(1)) && !watched.watch.has_lease(NodeId(2)));
    assert_eq!({ watched.watch.progress(NodeId(1), StoreId(1)).block_count }, 7);
    assert_eq!({ watched.watch.progress(NodeId(1), StoreId(2)).block_count }, 0);
    watched.pass_time(9, &[]);
    assert!(watched.watch.has_lease(NodeId(1)));
    watched.pass_time(1, &[]);
    assert!(!watched.watch.has_lease(NodeId(1)));
    assert_eq!(watched.watch.silence(NodeId(1)), Some(LEASE));
}

#[test]
fn an_unresponsive_node_that_waits_for_a_version_is_removed() {
    let mut watched = Watched::new(4);
    watched.tick();
    watched.apply(removed(&[4]));
    // Lose enough stores that no version is available for returning nodes.
    for store in [100, 101, 102, 1] {
        let bare = Registration::bare(NodeId(1), Role::Storage);
        let registration = Registration { store: StoreId(store), weight: 100, ..bare };
        watched.apply(Command::Register(registration));
    }
    watched.apply(Command::RingReturned { nodes: vec![(NodeId(4), StoreId(4))] });
    assert!(watched.cluster.rings.place(NodeId(4)).is_none(), "it waits");
    assert_eq!(watched.pass_time(299, &[1, 2, 3]), []);
    assert_eq!(watched.pass_time(1, &[1, 2, 3]), [removed(&[4])]);
}
