//! Runs simulated clusters with fixed seeds and injected faults.
//!
//! These tests also check the simulator itself: it must be deterministic, and find the bugs that
//! `planted` injects. `registers` checks linearizability, and `stories` runs scripted failure
//! scenarios.

mod planted;
mod registers;
mod stories;
mod years;

use cluster_tests::kind::World;
use cluster_tests::length::{is_long, short_or_long};
use cluster_tests::report::{Counter, Outcome};
use cluster_tests::runs::run_while;
use cluster_tests::scenarios;
use cluster_tests::trace::Print;

fn quietly(seed: u64) -> Outcome {
    World::Bank.run(seed, Print::Nothing)
}

#[test]
fn the_bank_simulation_keeps_every_invariant() {
    let (summary, failures) =
        run_while(World::Bank, 1, |seed| seed <= short_or_long(4, 60), quietly);
    println!("{summary}");
    for failure in &failures {
        println!("{failure}");
    }
    assert!(failures.is_empty(), "{} seeds failed, see above", failures.len());
    let of_pipelines = [
        "take-overs",
        "jobs accepted",
        "changes of jobs",
        "jobs forgotten",
        "states compared",
        "stayed dead",
        "all masters killed",
        "everything killed",
        "firewalls",
        "clones",
        "rollbacks",
        "dismissals",
        "lossy links",
        "files stored",
        "files read",
        "whole files read",
        "reads failed",
        "files refused",
        "blocks refused",
        "busy refusals",
        "segments committed",
        "keys revoked",
        "requests denied",
        "locks held",
        "segments merged",
        "results read back",
        "tasks re-queued",
        "groups lost",
        "ranges moved",
        "workers moved",
        "tasks dispatched after a move",
        "tasks preempted",
        "tasks crashed",
        "duplicate completions",
        "refused epochs",
        "flipped bits",
        "damaged blocks",
        "ring versions",
        "rings drained",
        "ring changes ordered",
        "silent nodes removed",
        "blocks moved",
        "moved blocks deleted",
        "unused blocks deleted",
        "offers expected",
        "offers refused",
        "stale ring refusals",
        "blocks repaired",
    ];
    if is_long() {
        assert_eq!(summary.missing(), of_pipelines, "what never happened was not tested");
    }
}

#[test]
fn the_pipeline_simulation_keeps_every_invariant() {
    let world = World::Pipeline;
    // With fewer than 100, some rare faults never occur.
    let seed_count = short_or_long(6, 100);
    let (summary, failures) =
        run_while(world, 1, |seed| seed <= seed_count, |seed| world.run(seed, Print::Nothing));
    println!("{summary}");
    for failure in &failures {
        println!("{failure}");
    }
    assert!(failures.is_empty(), "{} seeds failed, see above", failures.len());
    let of_the_bank = [
        "answered reads",
        "duplicate requests",
        // A full disk makes a storage node refuse, not stop.
        "stopped by a disk",
        // The world of folders collects garbage, and its nodes refuse blocks that may be garbage.
        "unused blocks deleted",
        "offers refused",
        // All candidate nodes would have to be full at once, which a separate scenario covers.
        "files refused",
        // Only about one seed in 200 repairs a block, so the disk corruption scenario covers this.
        "blocks repaired",
        // It takes long tasks on full workers and a higher priority, which a separate scenario has.
        "tasks preempted",
    ];
    let missing: Vec<&str> =
        summary.missing().into_iter().filter(|name| !of_the_bank.contains(name)).collect();
    assert!(missing.is_empty() || !is_long(), "what never happened was not tested: {missing:?}");
}

#[test]
fn garbage_collection_spares_a_named_folder_while_nodes_are_away_in_turn() {
    let world = World::Folders;
    let (summary, failures) = run_while(
        world,
        1,
        |seed| seed <= short_or_long(4, 30),
        |seed| world.run(seed, Print::Nothing),
    );
    assert!(failures.is_empty(), "{}", failures[0]);
    let rare: &[&str] = if is_long() { &["silent nodes removed", "offers refused"] } else { &[] };
    for &happening in ["unused blocks deleted"].iter().chain(rare) {
        assert!(!summary.missing().contains(&happening), "{summary}");
    }
}

/// The message types whose loss the cluster must recover from: all that the pipeline's processes
/// exchange in the scenario. Telemetry may be lost, and a client that watches running tasks repeats
/// its request.
const LOST: &[u8] = &[
    0x01, 0x02, 0x03, 0x04, 0x08, 0x09, 0x0a, 0x0b, 0x0c, 0x10, 0x11, 0x12, 0x13, 0x14, 0x15, 0x16,
    0x17, 0x18, 0x19, 0x1a, 0x1b, 0x1c, 0x20, 0x21, 0x22, 0x23, 0x30, 0x31, 0x32, 0x33, 0x34, 0x35,
    0x38, 0x39, 0x3a, 0x3b, 0x3c, 0x3d, 0x40, 0x41, 0x42, 0x43, 0x44, 0x45, 0x46, 0x47, 0x55, 0x56,
    0x60, 0x61, 0x62, 0x63, 0x64, 0x65, 0x66, 0x67, 0x80, 0x81, 0x82,
];

#[test]
fn a_job_finishes_whichever_record_is_lost() {
    let mut failures = Vec::new();
    for &number in LOST.iter().step_by(short_or_long(8, 1) as usize) {
        let outcome = scenarios::one_record_is_lost(1, number, 1);
        let name = proto::catalogue::name(number);
        failures.extend(outcome.failure.map(|failure| format!("{name}: {failure}")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_name_may_change_just_before_a_round_of_garbage_collection() {
    for seed in [1_798_729_478_116_816, 1_798_729_478_116_819, 1_798_731_744_671_184] {
        let run = |seed| World::Folders.run(seed, Print::Nothing);
        let (_, failures) = run_while(World::Folders, seed, |it| it == seed, run);
        assert!(failures.is_empty(), "{}", failures[0]);
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in [3, 77, 1_000_003] {
        assert_eq!(quietly(seed), quietly(seed));
    }
    let pipeline = || World::Pipeline.run(2, Print::Nothing);
    assert_eq!(pipeline(), pipeline());
    assert_ne!(quietly(1).trace, quietly(2).trace);
}

#[test]
fn a_calm_cluster_elects_one_leader_and_answers_everything_the_first_time() {
    let outcome = scenarios::calm(1);
    assert_eq!(outcome.failure, None);
    assert_eq!(outcome.report.count(Counter::FailOvers), 0);
    assert_eq!(outcome.report.count(Counter::Duplicates), 0);
    assert!(outcome.report.count(Counter::Acknowledged) > 500, "{}", outcome.report);
}

#[test]
fn a_leader_that_stays_dead_is_replaced() {
    let outcome = scenarios::each_member_dies_in_turn(1);
    assert_eq!(outcome.failure, None);
    assert!(outcome.report.count(Counter::FailOvers) > 0, "{}", outcome.report);
    assert_eq!(outcome.report.count(Counter::PowerLosses), 3);
}

#[test]
fn a_member_that_lost_its_disk_is_replaced_by_a_new_one() {
    let outcome = scenarios::the_founder_loses_its_disk(1);
    assert_eq!(outcome.failure, None);
    assert_eq!(outcome.report.count(Counter::Replacements), 1);
}

#[test]
fn full_storage_nodes_refuse_and_stay_readable() {
    let Outcome { failure, report, .. } = scenarios::all_disks_are_full(1);
    assert_eq!(failure, None);
    assert!(report.count(Counter::FilesRefused) > 0, "{report}");
    assert!(report.count(Counter::PutsRefused) > 0, "{report}");
    assert_eq!(report.count(Counter::ReadsFailed), 0, "{report}");
    assert_eq!(report.count(Counter::FilesStored), 2);
}

#[test]
fn files_survive_the_loss_of_a_storage_node() {
    let stories = [scenarios::a_storage_disk_is_lost(1), scenarios::a_storage_node_is_gone(1)];
    for Outcome { failure, report, .. } in stories {
        assert_eq!(failure, None);
        assert_eq!(report.count(Counter::EmptyDisks), 1);
        assert_eq!(report.count(Counter::FilesStored), 2);
    }
}

#[test]
fn corrupted_blocks_are_detected_and_read_from_another_replica() {
    let Outcome { failure, report, .. } = scenarios::a_storage_disk_rots(1);
    assert_eq!(failure, None);
    assert!(report.count(Counter::DamagedBlocks) > 0, "{report}");
    assert!(report.count(Counter::FilesRead) > 10, "{report}");
    let repairs = |seed| scenarios::a_storage_disk_rots(seed).report.count(Counter::BlocksRepaired);
    assert!((1..=5).any(|seed| repairs(seed) > 0), "no block was repaired");
}

#[test]
fn a_flipped_bit_in_the_log_is_reported_with_its_offset() {
    let failure = scenarios::a_bit_of_the_log_flips(1).failure.unwrap_or_default();
    assert!(failure.contains("is damaged at byte"), "{failure}");
}
