//! Draws the world in which garbage collection runs while storage nodes are away in turn.

use proto::time::{Duration, Instant};

use crate::faults::{Death, Fault, Swarm};
use crate::pipeline::worker;
use crate::process::ProcessSpec;
use crate::random::{Stream, span, stream};
use crate::trace::Print;
use crate::world::World;

impl World {
    pub(crate) fn folders_of_seed(seed: u64, print: Print) -> World {
        let mut rng = stream(seed, Stream::Workload);
        let second = Duration::from_secs(1);
        let mut specs: Vec<ProcessSpec> =
            (0..3).map(|place| ProcessSpec::Master { place }).collect();
        specs.extend(
            (0..rng.usize(2..=3))
                .map(|place| ProcessSpec::Storage { place, after: Duration::ZERO }),
        );
        specs.extend([
            ProcessSpec::Balancer { place: 0 },
            worker(0, 1),
            ProcessSpec::FolderClient {
                has_checkpoints: seed % 4 == 2,
                has_planner: seed.is_multiple_of(4),
            },
        ]);
        let mut swarm = Swarm::calm();
        (swarm.grace, swarm.fewer_after) = (second.times(rng.u64(4..12)), Some(second));
        let mut world = World::of(seed, swarm, print, specs);
        let mut at = Instant(0) + second.times(6);
        let end = Instant(0) + second.times(55);
        for process in world.storage().into_iter().cycle() {
            let death = Death::Killed;
            let down = span(&mut rng, second.times(2), second.times(25));
            world.enter(at, Fault::Crash { process, death, down });
            // The next outage may begin before this one has ended.
            at += span(&mut rng, Duration(down.0 * 3 / 4), down + second);
            if at >= end {
                break;
            }
        }
        let others = [world.members(), world.balancers.clone(), world.workers.clone()].concat();
        let process = others[rng.usize(..others.len())];
        let death = Death::Killed;
        world.enter(
            Instant(rng.u64(5 * second.0..end.0)),
            Fault::Crash { process, death, down: second },
        );
        world
    }
}
