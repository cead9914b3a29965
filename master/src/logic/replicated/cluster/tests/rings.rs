//! Tests the masters' ring state as storage nodes join, leave, fail and complete replica checks.

use consensus::StateMachine;
use proto::ids::{RingVersion, StoreId};
use proto::limits;
use proto::messages::node::{OlderRing, RegisterRange, RingMember, RingReply};
use proto::register::{self, Part};
use proto::ring::{Member, Ring};
use proto::status::{RingState, RingUse};

use super::*;
use crate::logic::replicated::applying::commands::RingChange;
use crate::logic::replicated::data::ring::ShardMove;

/// The contents of a `ring_reply`.
struct DecodedRing {
    newest: Ring,
    /// The older versions, newest first, each with the reason why it is kept.
    older: Vec<(Ring, RingUse)>,
    /// The active version of each register shard.
    parts: Vec<RingVersion>,
    addresses: String,
}

impl AppliedCluster {
    fn storage(&mut self, node: u128, store: u128, weight: u32, zone: &str) -> Output {
        let bare = Registration::bare(NodeId(node), Role::Storage);
        let (store, zone) = (StoreId(store), zone.to_owned());
        let address = format!("tcp://{node}/");
        let output =
            self.apply(Command::Register(Registration { store, weight, zone, address, ..bare }));
        assert!(matches!(output, Output::Registered { .. }), "{output:?}");
        output
    }

    /// Creates a settled ring of storage nodes 1 to `count`. Each node's store ID equals its
    /// number.
    fn with_storage(count: u128) -> AppliedCluster {
        let mut driven = AppliedCluster::new();
        for node in 1..=count {
            driven.storage(node, node, 100, "");
        }
        driven.pass_all();
        driven
    }

    fn pass(&mut self, passes: &[(u128, u64)]) {
        let pass = |&(node, version)| (NodeId(node), StoreId(node), RingVersion(version));
        self.apply(Command::RingPassed { passes: passes.iter().map(pass).collect() });
    }

    /// Reports a complete replica check of the newest version for every node, until the ring has
    /// settled.
    fn pass_all(&mut self) {
        for _ in 0..3 {
            let newest = self.cluster.rings.newest();
            let standings = self.cluster.rings.standings().map(|it| &it.place);
            let passes = standings.map(|place| (place.node, place.store, newest)).collect();
            self.apply(Command::RingPassed { passes });
        }
        let (oldest, newest) = self.versions();
        assert_eq!(oldest, newest, "all passed");
    }

    fn remove_silent(&mut self, nodes: &[u128]) {
        let nodes = nodes.iter().map(|&node| (NodeId(node), StoreId(node))).collect();
        self.apply(Command::RingRemoved { nodes });
    }

    fn readmit(&mut self, node: u128) {
        self.apply(Command::RingReturned { nodes: vec![(NodeId(node), StoreId(node))] });
    }

    fn ring(&mut self, change: RingChange, is_forced: bool) -> Output {
        let request = RequestId(self.index + 1);
        let requester = RequestKey { client: NodeId(3), request, session_index: LogIndex(0) };
        self.apply(Command::Client(requester, ClientChange::Ring { change, is_forced }))
    }

    /// Applies a change and asserts that it succeeds.
    #[track_caller]
    fn change(&mut self, change: RingChange) {
        let output = self.ring(change, false);
        assert!(matches!(output, Output::RingChanged { .. }), "{output:?}");
    }

    /// Tries a change, asserts that the ring is unchanged, and returns the refusal.
    #[track_caller]
    fn no_change(&mut self, change: RingChange, is_forced: bool) -> (ErrorCode, String) {
        let before = self.cluster.rings.clone();
        let output = self.ring(change, is_forced);
        assert_eq!(self.cluster.rings, before);
        match output {
            Output::Refused { code, text } => (code, text),
            other => panic!("it is refused: {other:?}"),
        }
    }

    fn forget_storage(&mut self, node: u128) -> Output {
        let request = RequestId(self.index + 1);
        let requester = RequestKey { client: NodeId(3), request, session_index: LogIndex(0) };
        let (node, incarnation) = (NodeId(node), Incarnation(1));
        self.apply(Command::Client(requester, ClientChange::ForgetNode { node, incarnation }))
    }

    /// Returns the oldest and the newest version.
    fn versions(&self) -> (u64, u64) {
        (self.cluster.rings.oldest().0, self.cluster.rings.newest().0)
    }

    /// Returns the nodes and weights of the newest version.
    fn members(&self) -> Vec<(u128, u32)> {
        let members = self.cluster.rings.members(self.cluster.rings.newest());
        members.iter().map(|place| (place.node.0, place.weight)).collect()
    }

    fn state(&self, node: u128) -> RingState {
        self.cluster.rings.state(NodeId(node))
    }

    fn reported(&self) -> DecodedRing {
        let bytes = self.cluster.rings.reply(&self.cluster.nodes, 1);
        let record = Records::of(&bytes).next().unwrap().unwrap();
        let (reply, [members, addresses, older, older_members, ranges]) =
            record.open::<RingReply, 5>().unwrap();
        let ring = |version: u64, members: &[RingMember]| {
            let members: Vec<Member> = members.iter().map(Member::from).collect();
            Ring::new(RingVersion(version), reply.partition_count, members).unwrap()
        };
        let mut rest = items_of::<RingMember>(older_members).unwrap();
        let mut read = |item: &OlderRing| {
            let (own, behind) = rest.split_at(item.member_count as usize);
            rest = behind;
            (ring(item.ring_version, own), RingUse::from_wire(item.holds_blocks).unwrap())
        };
        let older = items_of::<OlderRing>(older).unwrap().iter().map(&mut read).collect();
        assert!(rest.is_empty());
        let ranges = items_of::<RegisterRange>(ranges).unwrap();
        let parts = ranges.iter().flat_map(|range| {
            std::iter::repeat_n(RingVersion(range.ring_version), range.part_count as usize)
        });
        DecodedRing {
            newest: ring(reply.ring_version, items_of::<RingMember>(members).unwrap()),
            older,
            parts: parts.collect(),
            addresses: String::from_utf8(addresses.to_vec()).unwrap(),
        }
    }

    /// Moves all register shards to the newest version.
    fn move_parts(&mut self) {
        let to = self.cluster.rings.newest();
        let active = self.reported().parts;
        let part = |(part, from)| ShardMove { part, from, to };
        let moves = (0..).zip(active).map(part).collect();
        self.apply(Command::RegistersActivated { moves });
    }
}

/// Returns the older versions, each with the reason why it is kept.
fn uses(driven: &AppliedCluster) -> Vec<(u64, RingUse)> {
    driven.reported().older.iter().map(|(ring, by_it)| (ring.version().0, *by_it)).collect()
}

fn add(node: u128) -> RingChange {
    RingChange::Add { node: NodeId(node), weight: 0, zone: None }
}

fn drain(node: u128) -> RingChange {
    RingChange::Drain { node: NodeId(node) }
}

fn remove(node: u128) -> RingChange {
    RingChange::Remove { node: NodeId(node) }
}

#[test]
fn nodes_join_automatically_and_a_spare_waits_to_be_added() {
    let mut driven = AppliedCluster::new();
    assert_eq!(driven.versions(), (0, 0));
    assert_eq!(driven.reported().newest.members(), []);
    driven.storage(1, 1, 100, "");
    assert_eq!((driven.versions(), driven.members()), ((1, 1), vec![(1, 100)]));
    driven.storage(2, 2, 0, "");
    assert_eq!(driven.versions(), (1, 1), "it owns nothing");
    assert_eq!(driven.state(2), RingState::Spare);
    // Registering again, even at another address, keeps the same member.
    driven.storage(1, 1, 100, "");
    let moved = Registration {
        incarnation: Incarnation(2),
        address: "tcp://elsewhere".into(),
        store: StoreId(1),
        weight: 100,
        ..Registration::bare(NodeId(1), Role::Storage)
    };
    driven.apply(Command::Register(moved));
    assert_eq!(driven.versions(), (1, 1));
    assert_eq!(driven.reported().addresses, "tcp://elsewhere");
    let (code, text) = driven.no_change(add(2), false);
    assert_eq!(code, ErrorCode::Invalid);
    assert!(text.contains("--weight"), "{text}");
    driven.change(RingChange::Add { node: NodeId(2), weight: 50, zone: None });
    assert_eq!((driven.versions(), driven.members()), ((1, 2), vec![(1, 100), (2, 50)]));
    assert_eq!(driven.state(2), RingState::Member);
}

#[test]
fn a_version_is_dropped_only_after_all_replica_checks() {
    let mut driven = AppliedCluster::with_storage(3);
    let (_, before) = driven.versions();
    driven.storage(4, 4, 100, "");
    let newest = before + 1;
    assert_eq!(driven.versions(), (before, newest));
    driven.pass(&[(1, newest), (2, newest), (3, newest)]);
    assert_eq!(driven.versions(), (before, newest), "the new one has not passed");
    driven.pass(&[(4, newest - 1)]);
    assert_eq!(driven.versions(), (before, newest), "not under the newest");
    driven
        .apply(Command::RingPassed { passes: vec![(NodeId(4), StoreId(9), RingVersion(newest))] });
    assert_eq!(driven.versions(), (before, newest), "of another store");
    driven.pass(&[(4, newest + 1)]);
    assert_eq!(driven.versions(), (before, newest), "a version that there is not");
    driven.pass(&[(4, newest)]);
    assert_eq!(driven.versions(), (newest, newest));
    assert!(driven.reported().older.iter().all(|(_, by_it)| *by_it == RingUse::Registers));
}

#[test]
fn a_second_change_needs_new_replica_checks_from_all_nodes() {
    let mut driven = AppliedCluster::with_storage(3);
    let (_, first) = driven.versions();
    driven.storage(4, 4, 100, "");
    driven.pass(&[(1, first + 1), (2, first + 1), (3, first + 1)]);
    // The next change comes before the last node has finished, so all nodes must check again.
    driven.storage(5, 5, 100, "");
    driven.pass(&[(4, first + 1), (5, first + 2), (4, first + 2)]);
    assert_eq!(driven.versions(), (first, first + 2));
    driven.pass(&[(1, first + 2), (2, first + 2), (3, first + 2)]);
    assert_eq!(driven.versions(), (first + 2, first + 2));
}

#[test]
fn a_hundred_nodes_that_register_at_once_create_few_versions() {
    let mut driven = AppliedCluster::new();
    for node in 1..=100 {
        driven.storage(node, node, 100, "");
    }
    assert_eq!(driven.versions(), (1, 8));
    assert_eq!((driven.members().len(), driven.state(100)), (8, RingState::Spare));
    let passes: Vec<(u128, u64)> = (1..=8).map(|node| (node, 8)).collect();
    driven.pass(&passes);
    assert_eq!((driven.versions(), driven.members().len()), ((8, 9), 100));
    assert_eq!(driven.state(100), RingState::Member);
    driven.pass_all();
    assert_eq!(driven.versions(), (9, 9));
}

#[test]
fn an_unresponsive_member_blocks_draining_until_it_is_removed() {
    let mut driven = AppliedCluster::with_storage(3);
    driven.storage(4, 4, 100, "");
    let (oldest, newest) = driven.versions();
    driven.pass(&[(1, newest), (2, newest), (3, newest)]);
    driven.remove_silent(&[4]);
    assert_eq!(driven.versions(), (oldest, newest + 1));
    assert_eq!(driven.state(4), RingState::Removed);
    // A repeated removal has no effect, nor has one for another store.
    driven.remove_silent(&[4]);
    driven.apply(Command::RingRemoved { nodes: vec![(NodeId(3), StoreId(9))] });
    assert_eq!(driven.versions(), (oldest, newest + 1));
    driven.pass(&[(1, newest + 1), (2, newest + 1), (3, newest + 1)]);
    assert_eq!(driven.versions(), (newest + 1, newest + 1));
}

#[test]
fn the_last_node_with_a_weight_stays() {
    let mut driven = AppliedCluster::with_storage(2);
    driven.storage(3, 3, 0, "");
    for change in [drain(1), remove(1)] {
        let mut driven = AppliedCluster { cluster: driven.cluster.clone(), index: driven.index };
        driven.change(change);
        for change in [drain(2), remove(2)] {
            let (code, text) = driven.no_change(change, true);
            assert_eq!(code, ErrorCode::NotAllowed);
            assert!(text.contains("the last one with a weight"), "{text}");
        }
    }
    driven.remove_silent(&[1, 2]);
    assert_eq!(driven.members(), [(2, 100)], "one of the two");
    driven.remove_silent(&[2]);
    assert_eq!(driven.members(), [(2, 100)]);
}

#[test]
fn concurrent_ring_changes_need_force() {
    let mut driven = AppliedCluster::with_storage(4);
    driven.change(remove(4));
    let (code, text) = driven.no_change(remove(3), false);
    assert_eq!(code, ErrorCode::NotAllowed);
    assert!(text.contains("an earlier change is under way"), "{text}");
    // A change to the current state is allowed. Rebalance and scrub rounds create no ring version.
    driven.change(add(1));
    driven.change(RingChange::Rebalance);
    driven.change(RingChange::Scrub);
    assert_eq!(driven.cluster.rings.rounds(), (1, 1));
    let (_, newest) = driven.versions();
    let output = driven.ring(remove(3), true);
    let version = RingVersion(newest + 1);
    assert_eq!(output, Output::RingChanged { version, index: LogIndex(driven.index) });
    // Even forced changes must leave enough versions for removing dead nodes.
    for weight in 1.. {
        let heavier = RingChange::Add { node: NodeId(1), weight, zone: None };
        if driven.versions().1 - driven.versions().0 == 11 {
            let (_, text) = driven.no_change(heavier, true);
            assert!(text.contains("12 versions of the ring are not drained"), "{text}");
            break;
        }
        driven.ring(heavier, true);
    }
    driven.storage(6, 6, 100, "");
    assert_eq!(driven.state(6), RingState::Spare, "it waits");
    driven.remove_silent(&[2]);
    assert_eq!((driven.state(2), driven.state(6)), (RingState::Removed, RingState::Member));
}

#[test]
fn no_node_is_removed_at_the_version_limit() {
    let mut driven = AppliedCluster::with_storage(4);
    let most = limits::RING_VERSIONS as u64;
    for round in 0..most {
        driven.remove_silent(&[4]);
        driven.readmit(4);
        driven.storage(1, 100 + u128::from(round), 100, "");
    }
    let (oldest, newest) = driven.versions();
    assert_eq!(newest - oldest + 1, most);
    driven.remove_silent(&[2, 3]);
    assert_eq!((driven.versions(), driven.state(2)), ((oldest, newest), RingState::Member));
}

#[test]
fn changes_to_non_members_are_refused() {
    let mut driven = AppliedCluster::with_storage(3);
    driven.apply(Command::Register(Registration::bare(NodeId(50), Role::Worker)));
    for node in [50, 51] {
        for change in [add(node), drain(node), remove(node)] {
            assert_eq!(driven.no_change(change, false).0, ErrorCode::NotFound);
        }
    }
    driven.change(remove(3));
    driven.pass_all();
    for change in [drain(3), remove(3)] {
        let (code, text) = driven.no_change(change, true);
        assert_eq!(code, ErrorCode::Invalid);
        assert!(text.contains("is removed: only a member"), "{text}");
    }
    let zone = Some("z".repeat(256));
    let change = RingChange::Add { node: NodeId(1), weight: 0, zone };
    assert_eq!(driven.no_change(change, false).0, ErrorCode::TooLarge);
}

#[test]
fn a_repeated_change_takes_effect_once() {
    let mut driven = AppliedCluster::with_storage(3);
    let requester =
        RequestKey { client: NodeId(3), request: RequestId(900), session_index: LogIndex(0) };
    let change = ClientChange::Ring { change: RingChange::Rebalance, is_forced: false };
    let first = driven.apply(Command::Client(requester, change.clone()));
    assert_eq!(driven.apply(Command::Client(requester, change)), first);
    assert_eq!(driven.cluster.rings.rounds(), (1, 0));
}

#[test]
fn a_draining_node_is_a_member_until_it_has_handed_over_everything() {
    let mut driven = AppliedCluster::with_storage(4);
    driven.move_parts();
    driven.change(drain(4));
    let newest = driven.versions().1;
    assert_eq!(driven.members(), [(1, 100), (2, 100), (3, 100), (4, 0)]);
    assert_eq!(driven.state(4), RingState::Draining);
    driven.pass(&[(1, newest), (2, newest), (3, newest)]);
    assert_eq!(driven.state(4), RingState::Draining, "it has not passed");
    driven.pass(&[(4, newest)]);
    assert_eq!(driven.versions(), (newest, newest));
    assert_eq!(driven.state(4), RingState::Draining, "it still has registers");
    driven.move_parts();
    assert_eq!(driven.state(4), RingState::Drained);
    assert_eq!(driven.members(), [(1, 100), (2, 100), (3, 100)]);
    // The node stays out of the ring, even after a restart.
    driven.storage(4, 4, 100, "");
    driven.storage(4, 44, 100, "");
    driven.readmit(4);
    assert_eq!((driven.versions(), driven.state(4)), ((newest, newest), RingState::Drained));
    driven.change(add(4));
    assert_eq!(driven.members().last(), Some(&(4, 100)));
}

#[test]
fn adding_a_draining_node_keeps_it_in_the_ring() {
    let mut driven = AppliedCluster::with_storage(3);
    driven.change(drain(3));
    assert!(matches!(driven.ring(add(3), true), Output::RingChanged { .. }));
    assert_eq!(driven.members(), [(1, 100), (2, 100), (3, 100)]);
    driven.pass_all();
    assert_eq!(driven.state(3), RingState::Member);
}

#[test]
fn an_unresponsive_node_rejoins_but_one_removed_by_a_user_does_not() {
    let mut driven = AppliedCluster::with_storage(4);
    driven.remove_silent(&[4]);
    driven.pass_all();
    let (_, newest) = driven.versions();
    assert!(driven.cluster.rings.should_readmit(NodeId(4), StoreId(4)));
    driven.readmit(4);
    assert_eq!((driven.state(4), driven.versions()), (RingState::Member, (newest, newest + 1)));
    // A replica check from before the node's removal does not count.
    driven.pass(&[(1, newest + 1), (2, newest + 1), (3, newest + 1), (4, newest)]);
    assert_eq!(driven.versions(), (newest, newest + 1));
    driven.pass_all();
    driven.remove_silent(&[4]);
    driven.storage(4, 4, 100, "");
    assert_eq!(driven.state(4), RingState::Member, "it registered");
    driven.pass_all();

    driven.change(remove(4));
    driven.pass_all();
    let versions = driven.versions();
    driven.readmit(4);
    driven.storage(4, 4, 100, "");
    assert_eq!((driven.state(4), driven.versions()), (RingState::Removed, versions));
}

#[test]
fn blocks_on_unresponsive_nodes_are_unavailable_until_return_or_removal() {
    let mut driven = AppliedCluster::with_storage(6);
    driven.move_parts();
    let (_, before) = driven.versions();
    // A node that leaves alone, followed by a replica check, takes no last replica with it.
    driven.remove_silent(&[6]);
    driven.pass_all();
    driven.move_parts();
    assert_eq!(uses(&driven), []);
    driven.readmit(6);
    driven.pass_all();
    driven.move_parts();
    // The version in which all nodes are members again.
    let before = before + 2;
    driven.remove_silent(&[5, 6]);
    assert_eq!(uses(&driven), [(before, RingUse::Blocks)]);
    driven.pass_all();
    driven.move_parts();
    assert_eq!(uses(&driven), [(before, RingUse::Absent)]);
    assert_eq!(driven.cluster.rings.missed().len(), 2);

    // One node returns. Its blocks are available again after its replica check.
    let mut back = AppliedCluster { cluster: driven.cluster.clone(), index: driven.index };
    back.readmit(5);
    assert_eq!(uses(&back), [(before + 1, RingUse::Blocks), (before, RingUse::Absent)]);
    back.pass_all();
    back.move_parts();
    assert_eq!(uses(&back), []);

    // A user gives up one node, by either command. Blocks that only this node had are lost, and the
    // ring stops waiting for it.
    for is_forgotten in [true, false] {
        let mut given_up = AppliedCluster { cluster: driven.cluster.clone(), index: driven.index };
        if is_forgotten {
            let output = given_up.forget_storage(5);
            assert!(matches!(output, Output::NodeForgotten { .. }), "{output:?}");
        } else {
            given_up.change(remove(5));
        }
        assert_eq!(uses(&given_up), [(before, RingUse::Absent)], "the other one may be back");
        given_up.change(remove(6));
        assert_eq!(uses(&given_up), []);
    }
}

#[test]
fn an_unresponsive_node_may_hold_the_last_replicas_after_a_store_loss() {
    let mut driven = AppliedCluster::with_storage(4);
    driven.move_parts();
    let (_, before) = driven.versions();
    driven.storage(1, 11, 100, "");
    driven.remove_silent(&[2]);
    let newest = driven.versions().1;
    let passes = [(1, 11), (3, 3), (4, 4)];
    let pass = |(node, store)| (NodeId(node), StoreId(store), RingVersion(newest));
    driven.apply(Command::RingPassed { passes: passes.map(pass).to_vec() });
    driven.move_parts();
    assert_eq!(uses(&driven), [(before, RingUse::Absent)]);
    driven.storage(2, 22, 100, "");
    driven.pass_all();
    driven.move_parts();
    assert_eq!(uses(&driven), [], "its store is lost as well");
}

#[test]
fn a_node_with_a_new_store_is_a_new_member() {
    let mut driven = AppliedCluster::with_storage(3);
    let (_, before) = driven.versions();
    driven.storage(3, 33, 100, "");
    assert_eq!(driven.versions(), (before, before + 1));
    let newest = RingVersion(before + 1);
    assert_eq!(driven.cluster.rings.members(newest)[2].store, StoreId(33));
    driven.pass(&[(1, before + 1), (2, before + 1), (3, before + 1)]);
    assert_eq!(driven.versions(), (before, before + 1), "that was the lost store");
    let passes = vec![(NodeId(3), StoreId(33), newest)];
    driven.apply(Command::RingPassed { passes });
    assert_eq!(driven.versions(), (before + 1, before + 1));

    // A node loses its store a hundred times while older versions are still draining.
    for round in 0..100 {
        driven.storage(2, 200 + round, 100, "");
    }
    driven.pass_all();
    let rings = &driven.cluster.rings;
    assert_eq!(rings.place(NodeId(2)).map(|place| place.store), Some(StoreId(299)));
}

#[test]
fn changed_weight_and_zone_in_a_nodes_configuration_take_effect() {
    let mut driven = AppliedCluster::with_storage(3);
    driven.change(RingChange::Add { node: NodeId(1), weight: 70, zone: Some("a".into()) });
    driven.pass_all();
    let restart = |driven: &mut AppliedCluster, incarnation, weight, zone: &str| {
        let bare = Registration::bare(NodeId(1), Role::Storage);
        let (store, zone, incarnation) = (StoreId(1), zone.to_owned(), Incarnation(incarnation));
        let registration = Registration { store, zone, incarnation, weight, ..bare };
        driven.apply(Command::Register(registration));
    };
    restart(&mut driven, 2, 100, "");
    assert_eq!(driven.members()[0], (1, 70), "nothing changed there");
    restart(&mut driven, 3, 200, "b");
    let place = driven.cluster.rings.place(NodeId(1)).expect("a member");
    assert_eq!((place.weight, place.zone.as_str()), (200, "b"));
    driven.pass_all();
    restart(&mut driven, 4, 0, "b");
    assert_eq!(driven.state(1), RingState::Draining);
}

#[test]
fn a_storage_node_can_be_forgotten_only_when_it_holds_no_data() {
    let mut driven = AppliedCluster::with_storage(4);
    driven.move_parts();
    let refusal = |driven: &mut AppliedCluster| match driven.forget_storage(4) {
        Output::Refused { code: ErrorCode::NotAllowed, text } => text,
        other => panic!("it stays: {other:?}"),
    };
    assert!(refusal(&mut driven).contains("has a place in the ring"));
    driven.change(remove(4));
    assert!(refusal(&mut driven).contains("still being moved"));
    driven.pass_all();
    assert!(refusal(&mut driven).contains("still being moved"), "registers go by its version");
    driven.move_parts();
    assert!(matches!(driven.forget_storage(4), Output::NodeForgotten { .. }));
    // A forgotten node that returns joins as a new node.
    driven.storage(4, 4, 100, "");
    assert_eq!(driven.state(4), RingState::Member);
}

#[test]
fn a_storage_node_cannot_change_its_role() {
    let mut driven = AppliedCluster::with_storage(2);
    let worker = Registration::bare(NodeId(2), Role::Worker);
    let output = driven.apply(Command::Register(worker));
    assert!(matches!(output, Output::Refused { code: ErrorCode::NotAllowed, .. }), "{output:?}");
    assert_eq!(driven.state(2), RingState::Member);
}

#[test]
fn zones_have_the_same_numbers_in_all_versions_of_a_reply() {
    let mut driven = AppliedCluster::new();
    for (node, zone) in [(1, "m"), (2, "z"), (3, "a"), (4, "m")] {
        driven.storage(node, node, 100, zone);
    }
    let reported = driven.reported();
    assert_eq!(reported.older.len(), 3);
    let all = reported.older.iter().map(|(ring, _)| ring).chain([&reported.newest]);
    for member in all.flat_map(Ring::members) {
        let zone = [1, 2, 0, 1][member.node.0 as usize - 1];
        assert_eq!(member.zone, zone, "{member:?}");
    }
    // The reply has an address for each member of each version, newest version first.
    let newest = "tcp://1/tcp://2/tcp://3/tcp://4/";
    let older = "tcp://1/tcp://2/tcp://3/tcp://1/tcp://2/tcp://1/";
    assert_eq!(reported.addresses, format!("{newest}{older}"));
}

#[test]
fn only_shards_with_unchanged_replicas_switch_version_at_once() {
    let mut driven = AppliedCluster::with_storage(3);
    driven.move_parts();
    let before = driven.reported();
    assert!(before.parts.iter().all(|version| *version == before.newest.version()));
    driven.storage(4, 4, 100, "");
    let reported = driven.reported();
    let mut stays = 0;
    for (part, active) in (0..).map(Part).zip(&reported.parts) {
        let replicas = |ring: &Ring| {
            let mut nodes = register::replicas(ring, part);
            nodes.sort_unstable();
            nodes
        };
        let is_same = replicas(&before.newest) == replicas(&reported.newest);
        let expected = if is_same { &reported.newest } else { &before.newest };
        assert_eq!(*active, expected.version(), "{part:?}");
        stays += usize::from(is_same);
    }
    assert!((1..reported.parts.len()).contains(&stays), "{stays} stay");
    let elsewhere = driven.cluster.rings.unmoved_shard_count();
    assert_eq!(elsewhere, (reported.parts.len() - stays) as u64);

    // The nodes are the same, but one has lost its store.
    driven.pass_all();
    driven.move_parts();
    driven.storage(1, 11, 100, "");
    let lost = driven.reported();
    for (part, active) in (0..).map(Part).zip(&lost.parts) {
        let has_lost = register::replicas(&lost.newest, part).contains(&NodeId(1));
        assert_eq!(*active < lost.newest.version(), has_lost, "{part:?}");
    }
}

#[test]
fn a_stale_activation_is_refused() {
    let mut driven = AppliedCluster::with_storage(3);
    driven.move_parts();
    driven.storage(4, 4, 100, "");
    driven.storage(5, 5, 100, "");
    let parts = driven.reported().parts;
    let (first, newest) = (RingVersion(3), RingVersion(5));
    assert_eq!((parts.iter().min(), driven.versions()), (Some(&first), (3, 5)));
    let part = parts.iter().position(|version| *version == first).unwrap();
    let mut activate = |from: u64, to: u64| {
        let (from, to) = (RingVersion(from), RingVersion(to));
        let moves = vec![
            ShardMove { part: part as u32, from, to },
            ShardMove { part: 256, from, to },
            ShardMove { part: u32::MAX, from, to },
        ];
        let output = driven.apply(Command::RegistersActivated { moves });
        assert_eq!(output, Output::RegistersActivated { index: LogIndex(driven.index) });
        driven.reported().parts[part]
    };
    for (from, to) in [(2, 5), (4, 5), (3, 2), (3, 3), (3, 6), (3, 1)] {
        assert_eq!(activate(from, to), first, "{from} to {to}");
    }
    assert_eq!(activate(3, 5), newest);
    // A node that moved the shard to the intermediate version is too late.
    for (from, to) in [(3, 4), (5, 4)] {
        assert_eq!(activate(from, to), newest);
    }
}

#[test]
fn a_version_is_kept_while_register_shards_use_it() {
    let mut driven = AppliedCluster::with_storage(3);
    driven.move_parts();
    driven.storage(4, 4, 100, "");
    driven.pass_all();
    assert_eq!(uses(&driven), [(3, RingUse::Registers)]);
    driven.move_parts();
    assert_eq!(driven.reported().older.len(), 0);
    assert_eq!(driven.cluster.rings.unmoved_shard_count(), 0);
}

#[test]
fn a_snapshot_contains_the_whole_ring() {
    let mut driven = AppliedCluster::with_storage(4);
    driven.move_parts();
    driven.storage(5, 5, 100, "zone");
    driven.remove_silent(&[2]);
    driven.ring(drain(1), true);
    driven.change(RingChange::Scrub);
    let bytes = Cluster::encode(&StateMachine::snapshot(&driven.cluster));
    let mut restored = Cluster::restore(&bytes).expect("what was encoded is read");
    restored.check_invariants();
    assert_eq!(restored, driven.cluster);
    assert_eq!(restored.digest(), driven.cluster.digest());
    let command = Command::RingReturned { nodes: vec![(NodeId(2), StoreId(2))] };
    for cluster in [&mut restored, &mut driven.cluster] {
        cluster.apply(LogIndex(900), 0, command.clone());
    }
    assert_eq!(restored.digest(), driven.cluster.digest());
}

/// Generates the steps of a random walk: an action, a node and the force flag.
fn steps() -> impl Strategy<Value = Vec<(u8, u128, bool)>> {
    prop::collection::vec((0u8..10, 1u128..8, any::<bool>()), 1..120)
}

proptest! {
    #[test]
    fn random_changes_keep_the_invariants_and_eventually_drain(steps in steps()) {
        let mut driven = AppliedCluster::new();
        driven.storage(1, 1, 100, "");
        let mut stores = 100;
        for (what, node, is_forced) in steps {
            let newest = driven.versions().1;
            match what {
                0 | 1 => drop(driven.storage(node, node, 100, ["", "z"][usize::from(is_forced)])),
                2 => {
                    stores += 1;
                    driven.storage(node, stores, 100, "");
                }
                3 => driven.remove_silent(&[node, node + 1]),
                4 => driven.readmit(node),
                5 => drop(driven.ring(drain(node), is_forced)),
                6 => drop(driven.ring(remove(node), is_forced)),
                7 => drop(driven.ring(add(node), is_forced)),
                8 => driven.pass(&[(node, newest), (node + 1, newest.saturating_sub(1))]),
                _ => driven.move_parts(),
            }
        }
        driven.pass_all();
        driven.move_parts();
        for node in driven.cluster.rings.missed() {
            let output = driven.ring(remove(node.0), false);
            prop_assert!(matches!(output, Output::RingChanged { .. }), "{output:?}");
        }
        let (oldest, newest) = driven.versions();
        prop_assert_eq!(oldest, newest);
        prop_assert_eq!(driven.reported().older.len(), 0);
        let rings = &driven.cluster.rings;
        prop_assert!(rings.standings().all(|it| rings.state(it.place.node) != RingState::Draining));
    }
}
