//! Tests removing auxiliaries, dissolving groups and moving workers.

use super::super::lost_groups::FIRST_BACKOFF;
use super::*;

const TIMEOUT_MS: u64 = 5_000;

/// The interval between renewals.
const STEP_MS: u64 = 250;

impl Scene {
    /// Creates a scene with the given numbers of balancers and workers. Each worker has four slots.
    fn with(balancers: u128, workers: u128) -> Scene {
        let mut scene = Scene::new();
        for node in 3..=balancers {
            scene.nodes.register(Registration::bare(NodeId(node), Role::Balancer), LogIndex(6));
        }
        for worker in 0..workers {
            let bare = Registration::bare(NodeId(100 + worker), Role::Worker);
            scene.nodes.register(Registration { slot_count: 4, ..bare }, LogIndex(7));
        }
        scene.nodes.check_invariants();
        scene
    }

    /// Sends a renewal from a balancer in its current role.
    fn speak(&mut self, node: u128, reachable_count: u32) {
        let node = NodeId(node);
        let known = &self.nodes.nodes[&node];
        let (number, incarnation) = (known.group, known.registration.incarnation);
        let Some(group) = self.nodes.groups.get(&number) else { return };
        let epoch = if group.primary == Some(node) { group.epoch } else { Epoch(0) };
        let renewal = Renewal { node, incarnation, epoch, reachable_count };
        self.leases.renewed(self.now, number, &renewal, &self.nodes);
    }

    /// Advances time while `balancers` renew, each with the number of workers that it reaches.
    fn pass(&mut self, span_ms: u64, balancers: &[(u128, u32)]) {
        for _ in 0..span_ms / STEP_MS {
            for &(node, reachable_count) in balancers {
                self.speak(node, reachable_count);
            }
            self.wait(STEP_MS);
        }
    }

    /// Applies the latest proposal.
    fn carry_out(&mut self) {
        let command = self.proposed.last().expect("something was proposed").clone();
        let number = match command {
            Command::LeaseExpired { group, epoch, successor, incarnation } => {
                self.nodes.expire_lease(group, epoch, (successor, incarnation), LogIndex(50));
                group
            }
            Command::AuxiliaryRemoved { group, epoch, node, incarnation } => {
                self.nodes.remove_auxiliary(group, epoch, (node, incarnation));
                group
            }
            Command::GroupLost { group, epoch, next_group } => {
                assert!(
                    self.nodes.dissolve_group(group, epoch, next_group, LogIndex(50)).is_some()
                );
                group
            }
            Command::WorkersMoved { moves } => {
                self.nodes.move_workers(&moves, LogIndex(50));
                ALL_GROUPS
            }
            other => panic!("not a matter of groups: {other:?}"),
        };
        let serial = *self.serials.last().expect("it has a serial");
        self.leases.settled(number, serial, ProposalOutcome::Applied);
        self.nodes.check_invariants();
    }

    fn may_renew(&self, number: u64) -> bool {
        self.leases.may_answer(self.now, number, self.nodes.groups[&number].epoch)
    }
}

fn lost(group: u64, epoch: u64, next_group: u64) -> Command {
    Command::GroupLost { group, epoch: Epoch(epoch), next_group }
}

fn vacated(group: u64, epoch: u64, node: u128) -> Command {
    let (epoch, node) = (Epoch(epoch), NodeId(node));
    Command::AuxiliaryRemoved { group, epoch, node, incarnation: Incarnation(1) }
}

#[test]
fn a_group_without_a_primary_is_lost_after_five_seconds() {
    let mut scene = Scene::with(3, 4);
    scene.pass(2_000, &[(1, 2), (2, 2), (3, 2)]);
    assert!(scene.proposed.is_empty(), "{:?}", scene.proposed);
    scene.pass(TIMEOUT_MS, &[(1, 2), (2, 2)]);
    assert!(scene.proposed.is_empty() && scene.may_renew(2) && !scene.leases.is_led(2));
    scene.pass(1_000, &[(1, 2), (2, 2)]);
    assert_eq!(scene.proposed, [lost(2, 2, 1)]);
    // A renewal is now too late, even while the outcome of the proposal is unknown.
    scene.pass(1_000, &[(1, 2), (2, 2), (3, 2)]);
    assert!(!scene.may_renew(2) && scene.proposed.len() == 1);
    let serial = *scene.serials.last().unwrap();
    scene.leases.settled(2, serial, ProposalOutcome::Unknown);
    scene.pass(STEP_MS, &[(1, 2), (2, 2), (3, 2)]);
    assert_eq!(scene.proposed, [lost(2, 2, 1), lost(2, 2, 1)], "it is proposed again");
    assert!(!scene.may_renew(2));
    scene.carry_out();
    scene.pass(2_000, &[(1, 4), (2, 4)]);
    assert_eq!(scene.proposed.len(), 2);
    assert_eq!(scene.nodes.groups[&1].slot_count, 16);
}

#[test]
fn a_primary_that_comes_back_in_time_keeps_its_group() {
    let mut scene = Scene::with(3, 4);
    for _ in 0..3 {
        scene.pass(TIMEOUT_MS - 500, &[(1, 2), (2, 2)]);
        scene.pass(1_000, &[(1, 2), (2, 2), (3, 2)]);
    }
    assert!(scene.proposed.is_empty(), "{:?}", scene.proposed);
}

#[test]
fn no_group_is_dissolved_unless_another_has_a_primary() {
    let mut scene = Scene::with(1, 4);
    scene.nodes.remove_auxiliary(1, Epoch(1), (AUXILIARY, Incarnation(1)));
    scene.pass(20_000, &[]);
    assert!(scene.proposed.is_empty(), "there is one group");
    let mut scene = Scene::with(3, 4);
    scene.pass(2_000, &[(1, 2), (3, 2)]);
    scene.pass(20_000, &[]);
    assert_eq!(scene.proposed, [vacated(1, 1, 2)], "all are silent");
    // The first group that comes back takes over.
    scene.carry_out();
    scene.pass(1_000, &[(3, 2)]);
    assert_eq!(scene.proposed[1..], [lost(1, 1, 2)]);
}

#[test]
fn a_new_balancer_without_workers_takes_over_from_a_dead_pair() {
    let mut scene = Scene::with(2, 4);
    scene.pass(1_000, &[(1, 4), (2, 4)]);
    scene.nodes.register(Registration::bare(NodeId(3), Role::Balancer), LogIndex(8));
    scene.pass(1_000, &[(3, 0)]);
    // Both died at once, so the auxiliary's last contact is still recent.
    assert!(scene.promotes(), "{:?}", scene.proposed);
    scene.carry_out();
    scene.pass(TIMEOUT_MS + 1_000, &[(3, 0)]);
    assert!(scene.proposed.contains(&lost(1, 3, 2)), "{:?}", scene.proposed);
}

#[test]
fn the_auxiliary_is_promoted_and_the_dead_primary_is_removed() {
    let mut scene = Scene::with(3, 4);
    scene.pass(1_000, &[(1, 2), (2, 2), (3, 2)]);
    scene.pass(1_000, &[(2, 2), (3, 2)]);
    assert!(scene.promotes(), "{:?}", scene.proposed);
    scene.carry_out();
    scene.pass(TIMEOUT_MS + 500, &[(2, 2), (3, 2)]);
    assert_eq!(scene.proposed[1..], [vacated(1, 3, 1)]);
    scene.carry_out();
    scene.pass(TIMEOUT_MS, &[(2, 2), (3, 2)]);
    assert_eq!(scene.proposed.len(), 2, "that is all");
}

#[test]
fn a_group_with_work_that_reaches_no_worker_is_lost_to_one_that_does() {
    let everybody = [(1, 2), (2, 2), (3, 0)];
    let mut scene = Scene::with(3, 4);
    scene.pass(10_000, &everybody);
    assert!(scene.proposed.is_empty(), "it has nothing to do");
    scene.grants = Grants::of(&[(2, 5)]);
    scene.pass(10_000, &[(1, 0), (2, 0), (3, 0)]);
    assert!(scene.proposed.is_empty(), "nobody would do better");
    scene.pass(TIMEOUT_MS - STEP_MS, &everybody);
    assert!(scene.may_renew(2));
    scene.pass(STEP_MS * 2, &everybody);
    assert!(!scene.may_renew(2), "its lease is not renewed any more");
    assert!(scene.proposed.is_empty(), "and lasts until it is over");
    scene.pass(1_000, &everybody);
    assert_eq!(scene.proposed, [lost(2, 2, 1)]);
    scene.carry_out();
    // Its balancer starts a new group, which gets none of the unreachable workers.
    scene.grants = Grants::default();
    scene.nodes.register(Registration::bare(NodeId(3), Role::Balancer), LogIndex(60));
    let dead: Vec<NodeId> = scene.leases.suspects.keys().copied().collect();
    assert_eq!(dead.len(), 2);
    scene.pass(FIRST_BACKOFF.as_millis() + 3_000, &everybody);
    let Some(Command::WorkersMoved { moves }) = scene.proposed.last().cloned() else {
        panic!("{:?}", scene.proposed);
    };
    assert_eq!(moves.len(), 1);
    assert!(moves.iter().all(|(worker, group)| !dead.contains(worker) && *group == 3));
    scene.carry_out();
    scene.pass(3_000, &[(1, 1), (2, 1), (3, 1)]);
    assert_eq!(scene.proposed.len(), 2, "it stays so while they are not reached");
    scene.pass(3_000, &[(1, 3), (2, 3), (3, 1)]);
    let Some(Command::WorkersMoved { moves }) = scene.proposed.last() else {
        panic!("{:?}", scene.proposed);
    };
    assert_eq!((scene.proposed.len(), moves.len()), (3, 1), "now they are");
}

/// Dissolves the third balancer's group because it reaches no worker, and lets the balancer start a
/// new group. Returns the number of steps until that group gets workers.
fn rest_of_the_third(scene: &mut Scene, everybody: &[(u128, u32)]) -> u64 {
    let number = scene.nodes.nodes[&NodeId(3)].group;
    scene.grants = Grants::of(&[(number, 5)]);
    scene.proposed.clear();
    scene.pass(TIMEOUT_MS + 2_000, everybody);
    let epoch = scene.nodes.groups[&number].epoch;
    assert_eq!(scene.proposed, [lost(number, epoch.0, 1)]);
    scene.carry_out();
    scene.nodes.register(Registration::bare(NodeId(3), Role::Balancer), LogIndex(60));
    scene.grants = Grants::default();
    scene.proposed.clear();
    let mut steps = 0;
    while scene.proposed.is_empty() {
        scene.pass(STEP_MS, everybody);
        steps += 1;
        assert!(steps < 10_000, "it is never given workers again");
    }
    assert!(matches!(&scene.proposed[..], [Command::WorkersMoved { .. }]));
    scene.carry_out();
    steps
}

#[test]
fn the_backoff_of_a_balancer_that_reaches_no_worker_doubles() {
    // The other balancers reach all workers as soon as they take them over.
    let everybody = [(1, 4), (2, 4), (3, 0)];
    let mut scene = Scene::with(3, 4);
    scene.pass(1_000, &everybody);
    let first = FIRST_BACKOFF.as_millis() / STEP_MS;
    for times in 0..8u32 {
        let rest = rest_of_the_third(&mut scene, &everybody);
        let expected = first << times.min(6);
        assert!((expected - 8..expected + 8).contains(&rest), "{rest} steps after {times} times");
    }
    // Reaching a worker, even briefly, resets the backoff.
    scene.pass(STEP_MS, &[(1, 4), (2, 4), (3, 1)]);
    let rest = rest_of_the_third(&mut scene, &everybody);
    assert!((first - 8..first + 8).contains(&rest), "{rest} steps");
}

#[test]
fn a_backoff_applies_only_while_another_group_reaches_workers() {
    let mut scene = Scene::with(3, 4);
    scene.grants = Grants::of(&[(2, 5)]);
    scene.pass(TIMEOUT_MS + 2_000, &[(1, 4), (2, 4), (3, 0)]);
    assert_eq!(scene.proposed, [lost(2, 2, 1)]);
    scene.carry_out();
    scene.nodes.register(Registration::bare(NodeId(3), Role::Balancer), LogIndex(60));
    scene.pass(3_000, &[(1, 4), (2, 4), (3, 0)]);
    assert_eq!(scene.proposed.len(), 1, "there is another");
    scene.pass(2_000, &[(1, 0), (2, 0), (3, 0)]);
    let Some(Command::WorkersMoved { moves }) = scene.proposed.get(1) else {
        panic!("{:?}", scene.proposed);
    };
    assert!(moves.iter().all(|(_, group)| *group == 3));
}

#[test]
fn an_idle_group_that_cannot_reach_its_workers_gets_no_more() {
    let moves = |reached: u32| {
        let mut scene = Scene::with(3, 6);
        let moved: Vec<_> = (101..106).map(|worker| (NodeId(worker), 2)).collect();
        scene.nodes.move_workers(&moved, LogIndex(8));
        scene.pass(4_000, &[(1, reached), (2, reached), (3, 5)]);
        scene.proposed.len()
    };
    assert_eq!(moves(0), 0);
    assert!(moves(1) > 0, "one that reaches its worker gets more of them");
}

#[test]
fn the_smallest_group_that_reaches_workers_takes_over() {
    let mut scene = Scene::with(7, 0);
    for (number, slot_count) in [(1, 8), (2, 4), (3, 6), (4, 4)] {
        let worker = NodeId(100 + u128::from(number));
        let bare = Registration::bare(worker, Role::Worker);
        scene.nodes.register(Registration { slot_count, ..bare }, LogIndex(7));
        scene.nodes.move_workers(&[(worker, number)], LogIndex(8));
    }
    let pairs: Vec<(u64, u128)> =
        scene.nodes.groups.iter().map(|(&it, group)| (it, group.primary.unwrap().0)).collect();
    assert_eq!(pairs, [(1, 1), (2, 3), (3, 5), (4, 7)]);
    let next_group =
        |scene: &Scene, is_left| scene.leases.next_group(scene.now, 4, is_left, &scene.nodes);
    scene.pass(1_000, &[(1, 1), (3, 0), (5, 1), (7, 1)]);
    assert_eq!(next_group(&scene, true), Some(3), "the second reaches none");
    scene.pass(1_000, &[(1, 0), (3, 0), (5, 0), (7, 1)]);
    assert_eq!((next_group(&scene, false), next_group(&scene, true)), (None, Some(2)));
}

#[test]
fn a_primary_that_reaches_workers_again_in_time_is_renewed_again() {
    let mut scene = Scene::with(3, 4);
    scene.grants = Grants::of(&[(2, 5)]);
    scene.pass(TIMEOUT_MS + STEP_MS, &[(1, 2), (2, 2), (3, 0)]);
    assert!(!scene.may_renew(2));
    scene.pass(STEP_MS, &[(1, 2), (2, 2), (3, 1)]);
    scene.pass(2_000, &[(1, 2), (2, 2), (3, 1)]);
    assert!(scene.may_renew(2) && scene.proposed.is_empty());
}

#[test]
fn an_unresponsive_auxiliary_is_removed_once() {
    let mut scene = Scene::with(2, 4);
    scene.pass(1_000, &[(1, 2), (2, 2)]);
    scene.pass(TIMEOUT_MS - 2 * STEP_MS, &[(1, 2)]);
    assert!(scene.proposed.is_empty());
    scene.pass(1_000, &[(1, 2)]);
    assert_eq!(scene.proposed, [vacated(1, 1, 2)]);
    scene.carry_out();
    scene.pass(20_000, &[(1, 2)]);
    assert_eq!(scene.proposed.len(), 1);
    // The auxiliary returns and gets the full timeout again.
    scene.nodes.register(Registration::bare(AUXILIARY, Role::Balancer), LogIndex(60));
    scene.pass(TIMEOUT_MS - 2 * STEP_MS, &[(1, 2)]);
    assert_eq!(scene.proposed.len(), 1);
    scene.pass(1_000, &[(1, 2)]);
    assert_eq!(scene.proposed.len(), 2);
}

#[test]
fn workers_are_balanced_once_all_groups_have_a_primary() {
    let mut scene = Scene::with(3, 0);
    for worker in 0..4 {
        let bare = Registration::bare(NodeId(100 + worker), Role::Worker);
        scene.nodes.register(Registration { slot_count: 4, ..bare }, LogIndex(7));
        scene.nodes.move_workers(&[(NodeId(100 + worker), 1)], LogIndex(8));
    }
    scene.pass(4_000, &[(1, 4), (2, 4)]);
    assert!(scene.proposed.is_empty(), "nobody leads the second group");
    scene.pass(750, &[(1, 4), (2, 4), (3, 0)]);
    assert!(scene.proposed.is_empty(), "it was led for a moment only");
    scene.pass(1_000, &[(1, 4), (2, 4), (3, 0)]);
    assert!(matches!(&scene.proposed[..], [Command::WorkersMoved { moves }] if moves.len() == 2));
    scene.pass(3_000, &[(1, 4), (2, 4), (3, 0)]);
    assert_eq!(scene.proposed.len(), 1, "one at a time");
    scene.carry_out();
    scene.pass(20_000, &[(1, 2), (2, 2), (3, 2)]);
    assert_eq!(scene.proposed.len(), 1, "and none once they are even");
}
