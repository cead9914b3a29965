//! Runs many seeds in parallel on all cores, each seed on a single thread.
//!
//! A panic counts as a failure, like a violation. Both are reported with the seed.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

use crate::injected_bugs::InjectedBug;
use crate::kind::World;
use crate::report::{Outcome, Report, Summary};
use crate::trace::Print;
use crate::world::World as Simulated;

impl World {
    pub const ALL: [World; 3] = [World::Bank, World::Pipeline, World::Folders];

    /// Runs one seed.
    #[must_use]
    pub fn run(self, seed: u64, print: Print) -> Outcome {
        self.draw(seed, print).run()
    }

    fn draw(self, seed: u64, print: Print) -> Simulated {
        match self {
            World::Bank => Simulated::of_seed(seed, print),
            World::Pipeline => Simulated::pipeline_of_seed(seed, print),
            World::Folders => Simulated::folders_of_seed(seed, print),
        }
    }
}

impl std::fmt::Display for World {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            World::Bank => "bank",
            World::Pipeline => "pipeline",
            World::Folders => "folders",
        })
    }
}

/// A failed seed and the reason.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The kind of cluster.
    pub world: World,
    /// The injected bug, if any.
    pub planted: Option<InjectedBug>,
    pub seed: u64,
    /// A description of the failure.
    pub text: String,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "{} seed {}: {}", self.world, self.seed, self.text)?;
        match self.planted {
            None => write!(f, "reproduce: make sim WORLD={} SEED={}", self.world, self.seed),
            Some(mistake) => {
                write!(f, "reproduce: make sim PLANTED={} SEED={}", mistake.name(), self.seed)
            }
        }
    }
}

/// Runs one seed with an injected bug that the checkers must detect.
#[must_use]
pub fn run_with(mistake: InjectedBug, seed: u64, print: Print) -> Outcome {
    let mut world = mistake.world().draw(seed, print);
    world.plant(mistake);
    world.run()
}

/// Runs one seed; a panic becomes a failure.
fn guarded(world: World, seed: u64, run: impl Fn(u64) -> Outcome) -> Result<Report, Failure> {
    match catch_unwind(AssertUnwindSafe(|| run(seed))) {
        Ok(Outcome { failure: None, report, .. }) => Ok(report),
        Ok(Outcome { failure: Some(text), .. }) => {
            Err(Failure { world, planted: None, seed, text })
        }
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|&text| text.to_owned()));
            let text = format!("panicked: {}", text.unwrap_or_default());
            Err(Failure { world, planted: None, seed, text })
        }
    }
}

/// Runs seeds on all cores, starting at `first`, while `more` returns true for the next seed.
/// Returns the summary and the failures, ordered by seed.
pub fn run_while(
    world: World,
    first: u64,
    more: impl Fn(u64) -> bool + Sync,
    run: impl Fn(u64) -> Outcome + Sync,
) -> (Summary, Vec<Failure>) {
    let next = AtomicU64::new(first);
    let results = Mutex::new(Vec::new());
    let threads = thread::available_parallelism().map_or(1, |threads| threads.get());
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if !more(seed) {
                        break;
                    }
                    let result = guarded(world, seed, &run);
                    let mut results = results.lock().unwrap_or_else(PoisonError::into_inner);
                    results.push((seed, result));
                }
            });
        }
    });
    let mut results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
    results.sort_unstable_by_key(|(seed, _)| *seed);
    let mut summary = Summary::default();
    let mut failures = Vec::new();
    for (_, result) in results {
        match result {
            Ok(report) => summary.add(report),
            Err(failure) => failures.push(failure),
        }
    }
    (summary, failures)
}
