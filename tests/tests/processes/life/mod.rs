//! Lives with a cluster of real processes, and compares it with a plain model of what its user has.
//!
//! `steps.rs` has what users do, `mishaps.rs` what happens to machines, and `model.rs` the comparison.
//! `flow.rs` has three jobs that build on each other, and `flow_readers.rs` their comparison.
//! `sheet.rs` edits a sample sheet whose tasks are reused, and `long_task.rs` goes on from checkpoints.
//! `second_thoughts.rs` has undo, dated backups and preemption.
//! `LIFE_SEED` decides the steps, but not the timing of the processes. `make test` meets three mishaps,
//! `make test-long` lives for five minutes, and `make life` for `LIFE_MINUTES`.

mod flow;
mod flow_readers;
mod long_task;
mod mishaps;
mod model;
mod second_thoughts;
mod sheet;
mod steps;

use std::collections::BTreeMap;

use cluster_tests::length::short_or_long;
use cluster_tests::needs::{Need, has};
use node::clock::Clock;
use proto::time::Duration;

use self::model::Life;
use crate::chaos::number;
use crate::support::lab::Equipment;

type Step = (&'static str, fn(&mut Life));

const WORK: [Step; 9] = [
    ("checkpoint", Life::go_on_from_checkpoint),
    ("put", Life::put),
    ("change a folder", Life::change),
    ("rm", Life::remove),
    ("jobs", Life::run_jobs),
    ("retry", Life::retry),
    ("forget", Life::forget),
    ("flow", Life::work_on_flow),
    ("edit the sheet", Life::edit_sheet),
];

const MISHAPS: [Step; 14] = [
    ("nodes away in turn", Life::be_away_in_turn),
    ("full disks", Life::fill_disks),
    ("restore the master", Life::restore_master),
    ("sweep during an upload", Life::put_through_a_sweep),
    ("expiry", Life::let_a_week_pass),
    ("flipped bit", Life::flip_a_bit),
    ("all replicas destroyed", Life::destroy_a_block),
    ("drain", Life::drain),
    ("lost disk", Life::lose_a_disk),
    ("restore all", Life::restore_all),
    ("restarts", Life::restart),
    ("undo", Life::undo),
    ("dated backup", Life::back_up_at_night),
    ("preemption", Life::preempt),
];

#[test]
fn a_cluster_keeps_what_its_user_has_through_a_life() {
    let (seed, minutes) = (number("LIFE_SEED", 1), number("LIFE_MINUTES", short_or_long(0, 5)));
    let equipment =
        Equipment { has_small_disks: has(Need::Root), has_false_clock: has(Need::Faketime) };
    // The test runner shows these lines after a failure.
    println!("reproduce: make life SEED={seed} MINUTES={minutes}");
    let (mut life, clock) = (Life::begin(seed, equipment), Clock::start());
    let mut counts = BTreeMap::<&str, u64>::new();
    let mut take = |life: &mut Life, (name, step): Step| {
        println!("{:>7.1} s: {name}", Duration(clock.now().0).as_secs_f64());
        step(life);
        *counts.entry(name).or_default() += 1;
    };
    // The first mishaps are the same for every seed, so that a short life has the worst of them.
    let mut mishaps = MISHAPS;
    WORK.into_iter().for_each(|step| take(&mut life, step));
    for turn in (0..).take_while(|turn| *turn < 3 || clock.now().0 < minutes * 60_000_000) {
        if turn > 0 && turn % mishaps.len() == 0 {
            life.rng.shuffle(&mut mishaps);
        }
        for _ in 0..life.rng.usize(1..5) {
            let step = WORK[life.rng.usize(..WORK.len())];
            take(&mut life, step);
        }
        take(&mut life, mishaps[turn % mishaps.len()]);
        take(&mut life, WORK[0]);
        take(&mut life, ("quiet point", Life::compare));
    }
    println!("seed {seed}, steps: {counts:?}");
}

#[test]
fn every_reader_agrees_with_the_model_after_each_step_of_a_flow() {
    let equipment = Equipment { has_small_disks: false, has_false_clock: false };
    let mut life = Life::begin(number("LIFE_SEED", 1), equipment);
    (0..number("FLOW_TURNS", short_or_long(3, 30))).for_each(|_| life.work_on_flow());
}

#[test]
fn after_each_edit_of_a_sheet_exactly_the_predicted_tasks_run() {
    let equipment = Equipment { has_small_disks: false, has_false_clock: false };
    let mut life = Life::begin(number("LIFE_SEED", 1), equipment);
    (0..number("SHEET_EDITS", short_or_long(8, 75))).for_each(|_| life.edit_sheet());
}

#[test]
fn the_model_holds_through_undo_dated_backups_and_preemption() {
    let equipment = Equipment { has_small_disks: false, has_false_clock: false };
    let mut life = Life::begin(number("LIFE_SEED", 1), equipment);
    life.undo();
    life.preempt();
    (0..4).for_each(|_| life.back_up_at_night());
    life.compare();
}
