//! Named scenarios: each stages one exact sequence of events in an otherwise fault-free cluster.
//!
//! This file has the scenarios for the bank, lost records and disks. The submodules have the
//! others, grouped by topic, and `stage` has their shared setup.

pub mod changes;
pub mod groups;
pub mod large;
pub mod machines;
pub mod results;
pub mod stage;
pub mod takeover;

use proto::time::{Duration, Instant};

use crate::faults::{Death, Fault, Swarm};
use crate::pipeline;
use crate::pipeline::Loss;
use crate::process::ProcessId;
use crate::random::{Stream, stream};
use crate::report::Outcome;
use crate::trace::Print;
use crate::world::World;

fn second(second: u64) -> Instant {
    Instant(second * 1_000_000)
}

fn reported(seed: u64, faults: impl Fn(&[ProcessId]) -> Vec<(Instant, Fault)>) -> Outcome {
    let mut world = World::with(seed, Swarm::calm(), Print::Nothing);
    for (at, fault) in faults(&world.members()) {
        world.enter(at, fault);
    }
    world.run()
}

/// Runs the bank without faults.
#[must_use]
pub fn calm(seed: u64) -> Outcome {
    reported(seed, |_| Vec::new())
}

/// Drops the `nth` record of a type in a small cluster of all tiers.
///
/// Workers and a balancer die during the jobs, so that the messages that follow a death are sent
/// too. The run also fails if no such record arrives.
#[must_use]
pub fn one_record_is_lost(seed: u64, message_type: u8, nth: u64) -> Outcome {
    let specs = pipeline::small(&mut stream(seed, Stream::Workload), 300);
    let mut world = World::of(seed, Swarm::calm(), Print::Nothing, specs);
    world.lose(Loss::of(message_type, nth));
    let crashes = [("w1", 9, 1), ("b1", 12, 1), ("w2", 14, 6)];
    for (name, at, down) in crashes {
        let process = world.named(name).expect("the small cluster has it");
        let death = Death::Killed;
        let down = Duration::from_secs(down);
        world.enter(second(at), Fault::Crash { process, death, down });
    }
    world.run()
}

fn stored(
    seed: u64,
    storage_count: usize,
    faults: impl Fn(&[ProcessId]) -> Vec<(u64, Fault)>,
) -> Outcome {
    let specs = pipeline::storing(&mut stream(seed, Stream::Workload), storage_count);
    let mut world = World::of(seed, Swarm::calm(), Print::Nothing, specs);
    for (at, fault) in faults(&world.storage()) {
        world.enter(second(at), fault);
    }
    world.run()
}

/// Fills the disks of both storage nodes while the second of two files is being stored.
#[must_use]
pub fn all_disks_are_full(seed: u64) -> Outcome {
    let lasts = Duration::from_secs(20);
    let full = |&process: &ProcessId| (10, Fault::FullDisk { process, space: 0, lasts });
    stored(seed, 2, |nodes| nodes.iter().map(full).collect())
}

/// Replaces the disk of one storage node with an empty one between two uploads.
#[must_use]
pub fn a_storage_disk_is_lost(seed: u64) -> Outcome {
    // The seed decides which node may lose its disk. The others ignore the fault.
    let death = Death::DiskLoss;
    let down = Duration::from_secs(2);
    let lost = |&process: &ProcessId| (10, Fault::Crash { process, death, down });
    stored(seed, 2, |nodes| nodes.iter().map(lost).collect())
}

/// Removes a storage node permanently between two uploads.
#[must_use]
pub fn a_storage_node_is_gone(seed: u64) -> Outcome {
    let death = Death::Gone;
    let down = Duration::ZERO;
    let gone = |&process: &ProcessId| (10, Fault::Crash { process, death, down });
    stored(seed, 3, |nodes| nodes.iter().map(gone).collect())
}

/// Flips many bits on one storage node's disk after both files are stored, before and after a
/// restart.
#[must_use]
pub fn a_storage_disk_rots(seed: u64) -> Outcome {
    stored(seed, 2, |nodes| {
        let process = nodes[0];
        let folder = "/data/storage";
        let death = Death::Killed;
        let down = Duration::from_secs(1);
        let flips = [20, 40].into_iter().flat_map(|at| std::iter::repeat_n(at, 60));
        let mut faults: Vec<_> = flips.map(|at| (at, Fault::Rot { process, folder })).collect();
        faults.push((30, Fault::Crash { process, death, down }));
        faults
    })
}

/// Cuts the power of each member in turn, for 14 of the 15 seconds until the next one dies.
///
/// Each member therefore either led, or followed a leader that then stayed down.
#[must_use]
pub fn each_member_dies_in_turn(seed: u64) -> Outcome {
    reported(seed, |members| {
        let deaths = members.iter().zip([10, 25, 40]);
        let crash = |(&process, at): (&ProcessId, u64)| {
            let down = Duration::from_secs(14);
            (second(at), Fault::Crash { process, death: Death::PowerLoss, down })
        };
        deaths.map(crash).collect()
    })
}

/// Destroys the disk of the member that bootstrapped the cluster, which is then replaced.
#[must_use]
pub fn the_founder_loses_its_disk(seed: u64) -> Outcome {
    reported(seed, |members| {
        let death = Death::DiskLoss;
        let down = Duration::from_secs(2);
        vec![(second(20), Fault::Crash { process: members[0], death, down })]
    })
}

/// Flips a bit in a member's log while it is down. The member must refuse to start.
#[must_use]
pub fn a_bit_of_the_log_flips(seed: u64) -> Outcome {
    reported(seed, |members| {
        let process = members[1];
        let down = Duration::from_secs(2);
        vec![
            (second(20), Fault::Crash { process, death: Death::Killed, down }),
            (second(21), Fault::BitRot { process, file: "/log-", offset: 100 }),
        ]
    })
}
