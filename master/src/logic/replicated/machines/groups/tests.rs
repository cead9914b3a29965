//! Tests how log entries assign balancers and workers to groups.

use proto::status::Role;

use super::*;
use crate::logic::replicated::machines::registration::Registration;

const FIRST: NodeId = NodeId(1);

const SECOND: NodeId = NodeId(2);

fn register(nodes: &mut Nodes, node: NodeId, incarnation: u64, index: u64) {
    let registration = Registration {
        incarnation: Incarnation(incarnation),
        address: format!("tcp://10.0.0.{}:1", node.0),
        ..Registration::bare(node, Role::Balancer)
    };
    nodes.register(registration, LogIndex(index));
    nodes.check_invariants();
}

fn pair() -> Nodes {
    let mut nodes = Nodes::default();
    register(&mut nodes, FIRST, 1, 5);
    register(&mut nodes, SECOND, 1, 6);
    nodes
}

#[test]
fn an_auxiliary_in_sync_is_promoted_with_its_state() {
    let mut nodes = pair();
    nodes.note_auxiliary(1, Epoch(1), Incarnation(1), true);
    assert!(nodes.expire_lease(1, Epoch(1), (SECOND, Incarnation(1)), LogIndex(9)));
    let group = nodes.groups[&1].clone();
    assert_eq!((group.primary, group.auxiliary), (Some(SECOND), Some(FIRST)));
    assert_eq!((group.epoch, group.epoch_index), (Epoch(2), LogIndex(9)));
    assert!(!group.is_all_dispatched);
    assert_eq!(nodes.auxiliary_of(&group), Some((FIRST, Incarnation(1))));
    // A leader that did not know of the first entry proposes it again.
    assert!(!nodes.expire_lease(1, Epoch(1), (SECOND, Incarnation(1)), LogIndex(10)));
    assert_eq!(nodes.groups[&1], group);
}

#[test]
fn promoting_an_auxiliary_out_of_sync_puts_all_tasks_in_doubt() {
    let mut nodes = pair();
    nodes.note_auxiliary(1, Epoch(1), Incarnation(1), true);
    nodes.note_auxiliary(1, Epoch(1), Incarnation(1), false);
    assert!(nodes.expire_lease(1, Epoch(1), (SECOND, Incarnation(1)), LogIndex(9)));
    assert!(nodes.groups[&1].is_all_dispatched);
}

#[test]
fn a_restarted_auxiliary_is_out_of_sync() {
    let mut nodes = pair();
    nodes.note_auxiliary(1, Epoch(1), Incarnation(1), true);
    register(&mut nodes, SECOND, 2, 7);
    let group = nodes.groups[&1].clone();
    assert_eq!(nodes.auxiliary_of(&group), Some((SECOND, Incarnation(2))));
    // A report about the auxiliary's previous incarnation is ignored.
    nodes.note_auxiliary(1, Epoch(1), Incarnation(1), true);
    assert!(!nodes.expire_lease(1, Epoch(1), (SECOND, Incarnation(1)), LogIndex(8)));
    assert!(nodes.expire_lease(1, Epoch(1), (SECOND, Incarnation(2)), LogIndex(9)));
    assert!(nodes.groups[&1].is_all_dispatched);
}

#[test]
fn a_restarted_primary_gets_a_new_epoch_with_all_tasks_in_doubt() {
    let mut nodes = pair();
    assert!(!nodes.groups[&1].is_all_dispatched, "nobody dispatched before the first");
    nodes.note_auxiliary(1, Epoch(1), Incarnation(1), true);
    register(&mut nodes, FIRST, 2, 7);
    let group = nodes.groups[&1].clone();
    assert_eq!(
        (group.primary, group.epoch, group.is_all_dispatched),
        (Some(FIRST), Epoch(2), true)
    );
    assert_eq!(nodes.auxiliary_of(&group), Some((SECOND, Incarnation(1))));
}

#[test]
fn a_report_from_an_old_epoch_is_ignored() {
    let mut nodes = pair();
    assert!(nodes.expire_lease(1, Epoch(1), (SECOND, Incarnation(1)), LogIndex(9)));
    let group = nodes.groups[&1].clone();
    nodes.note_auxiliary(1, Epoch(1), Incarnation(1), true);
    assert_eq!(nodes.groups[&1], group);
}

/// Registers `count` balancers in order, starting at log index 1.
fn balancers(count: u64) -> Nodes {
    let mut nodes = Nodes::default();
    for node in 1..=count {
        register(&mut nodes, NodeId(u128::from(node)), 1, node);
    }
    nodes
}

fn add_worker(nodes: &mut Nodes, number: u128, slot_count: u32, index: u64) -> u64 {
    let bare = Registration::bare(NodeId(100 + number), Role::Worker);
    let registration = Registration { slot_count, ..bare };
    nodes.register(registration, LogIndex(index));
    nodes.check_invariants();
    nodes.nodes[&NodeId(100 + number)].group
}

/// Returns `(number, primary, auxiliary)` for each group.
fn roles(nodes: &Nodes) -> Vec<(u64, u128, u128)> {
    let id = |seat: Option<NodeId>| seat.map_or(0, |node| node.0);
    nodes.groups.iter().map(|(&it, group)| (it, id(group.primary), id(group.auxiliary))).collect()
}

#[test]
fn balancers_form_groups_of_two() {
    assert_eq!(roles(&balancers(1)), [(1, 1, 0)]);
    assert_eq!(roles(&balancers(2)), [(1, 1, 2)]);
    assert_eq!(roles(&balancers(3)), [(1, 1, 2), (2, 3, 0)]);
    assert_eq!(roles(&balancers(4)), [(1, 1, 2), (2, 3, 4)]);
    assert_eq!(roles(&balancers(5)), [(1, 1, 2), (2, 3, 4), (3, 5, 0)]);
    let nodes = balancers(5);
    let epochs: Vec<u64> = nodes.groups.values().map(|group| group.epoch.0).collect();
    assert_eq!(epochs, [1, 2, 3], "one counter for all groups");
}

#[test]
fn a_restarted_balancer_keeps_its_role() {
    let mut nodes = balancers(5);
    let before = roles(&nodes);
    for (at, node) in [3, 4, 5, 1, 2].into_iter().enumerate() {
        register(&mut nodes, NodeId(node), 2, 10 + at as u64);
        assert_eq!(roles(&nodes), before);
    }
    assert_eq!(nodes.groups[&2].epoch, Epoch(4), "a primary has a new epoch");
    assert!(nodes.groups[&2].is_all_dispatched);
    assert_eq!(nodes.last_epoch, Epoch(6), "an auxiliary has none");
    // Registering the same incarnation again changes nothing.
    let same = nodes.clone();
    register(&mut nodes, NodeId(3), 2, 20);
    assert_eq!(nodes, same);
}

#[test]
fn a_removed_auxiliary_can_be_replaced_and_joins_another_group() {
    let mut nodes = balancers(2);
    nodes.note_auxiliary(1, Epoch(1), Incarnation(1), true);
    let same = nodes.clone();
    nodes.remove_auxiliary(1, Epoch(7), (SECOND, Incarnation(1)));
    nodes.remove_auxiliary(1, Epoch(1), (SECOND, Incarnation(7)));
    nodes.remove_auxiliary(1, Epoch(1), (FIRST, Incarnation(1)));
    nodes.remove_auxiliary(2, Epoch(1), (SECOND, Incarnation(1)));
    assert_eq!(nodes, same, "another epoch, incarnation, balancer or group is meant");
    nodes.remove_auxiliary(1, Epoch(1), (SECOND, Incarnation(1)));
    nodes.check_invariants();
    assert_eq!(roles(&nodes), [(1, 1, 0)]);
    assert!(nodes.nodes[&SECOND].has_lost_group());
    // A balancer that has left the group cannot be promoted.
    assert!(!nodes.expire_lease(1, Epoch(1), (SECOND, Incarnation(1)), LogIndex(8)));
    // The balancer returns in the same incarnation, and its role is still vacant.
    register(&mut nodes, SECOND, 1, 9);
    assert_eq!(roles(&nodes), [(1, 1, 2)]);
    assert_eq!(nodes.nodes[&SECOND].index, LogIndex(9));
    let group = nodes.groups[&1].clone();
    assert_eq!(nodes.auxiliary_of(&group), Some((SECOND, Incarnation(1))));
    // This time another balancer registers first.
    nodes.remove_auxiliary(1, Epoch(1), (SECOND, Incarnation(1)));
    register(&mut nodes, NodeId(3), 1, 10);
    register(&mut nodes, SECOND, 1, 11);
    assert_eq!(roles(&nodes), [(1, 1, 3), (2, 2, 0)]);
    // A removal that names the previous auxiliary is ignored.
    nodes.remove_auxiliary(1, Epoch(1), (SECOND, Incarnation(1)));
    assert_eq!(roles(&nodes), [(1, 1, 3), (2, 2, 0)]);
}

#[test]
fn a_lost_groups_workers_move_and_its_balancers_register_again() {
    let mut nodes = balancers(5);
    let groups: Vec<u64> = (0..6).map(|it| add_worker(&mut nodes, it, 4, 20 + it as u64)).collect();
    assert_eq!(groups, [1, 2, 3, 1, 2, 3], "a new worker goes to the lightest group");
    let same = nodes.clone();
    for (epoch, next_group) in [(1, 1), (9, 1), (2, 2), (2, 7)] {
        assert_eq!(nodes.dissolve_group(2, Epoch(epoch), next_group, LogIndex(30)), None);
        assert_eq!(nodes, same, "epoch {epoch}, next group {next_group}");
    }
    assert_eq!(nodes.dissolve_group(2, Epoch(2), 1, LogIndex(30)), Some(Epoch(4)));
    nodes.check_invariants();
    assert_eq!(roles(&nodes), [(1, 1, 2), (3, 5, 0)]);
    let slots: Vec<u64> = nodes.groups.values().map(|group| group.slot_count).collect();
    assert_eq!((slots, nodes.last_move), (vec![16, 8], LogIndex(30)));
    for (worker, index) in [(101, 30), (104, 30), (100, 20), (102, 22)] {
        assert_eq!(nodes.nodes[&NodeId(worker)].index, LogIndex(index), "worker {worker}");
    }
    // A leader that did not know of the first entry proposes it again.
    let same = nodes.clone();
    assert_eq!(nodes.dissolve_group(2, Epoch(2), 1, LogIndex(31)), None);
    assert_eq!(nodes, same);
    // Both balancers return in the same incarnation and fill the vacancies in order.
    register(&mut nodes, NodeId(4), 1, 32);
    register(&mut nodes, NodeId(3), 1, 33);
    assert_eq!(roles(&nodes), [(1, 1, 2), (3, 5, 4), (4, 3, 0)], "no number is given twice");
    let group = &nodes.groups[&4];
    assert_eq!((group.epoch, group.is_all_dispatched), (Epoch(5), false));
    assert_eq!(nodes.dissolve_group(2, Epoch(2), 1, LogIndex(34)), None, "that was another one");
}

#[test]
fn a_moved_worker_gets_the_index_of_the_entry() {
    let mut nodes = balancers(3);
    add_worker(&mut nodes, 0, 4, 20);
    let moves = [(NodeId(100), 2), (NodeId(1), 2), (NodeId(55), 2), (NodeId(100), 9)];
    nodes.move_workers(&moves, LogIndex(30));
    nodes.check_invariants();
    let worker = &nodes.nodes[&NodeId(100)];
    assert_eq!((worker.group, worker.index), (2, LogIndex(30)));
    assert_eq!(nodes.nodes[&NodeId(1)].group, 1, "a balancer is not moved");
    // Repeating the entry changes nothing.
    let same = nodes.clone();
    nodes.move_workers(&moves, LogIndex(31));
    assert_eq!(nodes, same);
    // The worker restarts with more slots and keeps its group.
    let bare = Registration::bare(NodeId(100), Role::Worker);
    let again = Registration { slot_count: 6, incarnation: Incarnation(2), ..bare };
    nodes.register(again, LogIndex(32));
    nodes.check_invariants();
    assert_eq!((nodes.nodes[&NodeId(100)].group, nodes.groups[&2].slot_count), (2, 6));
}

#[test]
fn workers_registered_before_any_balancer_join_the_first_group() {
    let mut nodes = Nodes::default();
    assert_eq!(add_worker(&mut nodes, 0, 4, 1), 1);
    assert_eq!(add_worker(&mut nodes, 1, 4, 2), 1);
    register(&mut nodes, FIRST, 1, 3);
    assert_eq!(nodes.groups[&1].slot_count, 8);
}
