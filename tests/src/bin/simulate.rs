//! `make sim`: runs the simulator on a set of seeds and reports what happened.
//!
//! If a check fails, prints the command that reproduces the failure and exits with 1. Exits with 2
//! on a usage error.

use std::process::ExitCode;

use cluster_tests::injected_bugs::InjectedBug;
use cluster_tests::kind::World;
use cluster_tests::report::{Outcome, Summary};
use cluster_tests::runs::{Failure, run_while, run_with};
use cluster_tests::trace::Print;

const USAGE: &str = "usage: simulate [--bank | --pipeline | --folders | --planted MISTAKE] \
                     (--seeds N [--first S] | --seed N [--trace] | --minutes M)";

/// A kind of cluster and the bug injected into it, if any.
type Cluster = (World, Option<InjectedBug>);

enum SeedChoice {
    Seeds { first: u64, count: u64 },
    One { seed: u64, print: Print },
    Minutes(u64),
}

/// Parses the arguments into the clusters and seeds to run. Selects both clusters by default.
fn wanted(mut arguments: impl Iterator<Item = String>) -> Option<(Vec<Cluster>, SeedChoice)> {
    let mut clusters = Vec::new();
    let mut seeds = None;
    let mut first = 1;
    let mut seed = None;
    let mut minutes = None;
    let mut print = Print::Nothing;
    while let Some(argument) = arguments.next() {
        let mut number = || arguments.next()?.parse::<u64>().ok();
        match argument.as_str() {
            "--seeds" => seeds = Some(number()?),
            "--first" => first = number()?,
            "--seed" => seed = Some(number()?),
            "--minutes" => minutes = Some(number()?),
            "--bank" => clusters.push((World::Bank, None)),
            "--pipeline" => clusters.push((World::Pipeline, None)),
            "--folders" => clusters.push((World::Folders, None)),
            "--planted" => {
                let name = arguments.next()?;
                let Some(mistake) = InjectedBug::named(&name) else {
                    let names: Vec<&str> = InjectedBug::ALL.iter().map(|it| it.name()).collect();
                    eprintln!("{name} is none of the mistakes {}", names.join(", "));
                    return None;
                };
                clusters.push((mistake.world(), Some(mistake)));
            }
            "--trace" => print = Print::Lines,
            _ => return None,
        }
    }
    if clusters.is_empty() {
        clusters = World::ALL.map(|world| (world, None)).to_vec();
    }
    let wanted = match (seeds, seed, minutes) {
        (Some(count), None, None) => Some(SeedChoice::Seeds { first, count }),
        (None, Some(seed), None) => Some(SeedChoice::One { seed, print }),
        (None, None, Some(minutes)) => Some(SeedChoice::Minutes(minutes)),
        _ => None,
    };
    wanted.map(|wanted| (clusters, wanted))
}

/// Runs one seed of a cluster, with its injected bug if it has one.
fn run((world, mistake): Cluster, seed: u64, print: Print) -> Outcome {
    match mistake {
        None => world.run(seed, print),
        Some(mistake) => run_with(mistake, seed, print),
    }
}

fn show_one(cluster: Cluster, seed: u64, print: Print) -> bool {
    let world = cluster.0;
    let Outcome { trace, events, report, failure } = run(cluster, seed, print);
    print!("{report}");
    println!("{world}: seed {seed}: {events} events, trace {trace:016x}");
    if let Some(text) = &failure {
        println!("{}", Failure { world, planted: cluster.1, seed, text: text.clone() });
    }
    failure.is_none()
}

fn show((world, planted): Cluster, (summary, failures): (Summary, Vec<Failure>)) -> bool {
    print!("{summary}");
    println!("{world}: {} seeds kept every promise, {} did not", summary.runs(), failures.len());
    let is_good = failures.is_empty();
    for failure in failures {
        println!("{}", Failure { planted, ..failure });
    }
    is_good
}

fn simulate(cluster: Cluster, wanted: &SeedChoice, share: u64) -> bool {
    let world = cluster.0;
    let quietly = |seed| run(cluster, seed, Print::Nothing);
    match *wanted {
        SeedChoice::One { seed, print } => show_one(cluster, seed, print),
        SeedChoice::Seeds { first, count } => {
            let more = |seed| seed < first.saturating_add(count);
            show(cluster, run_while(world, first, more, quietly))
        }
        SeedChoice::Minutes(minutes) => {
            let clock = node::clock::Clock::start();
            let span = minutes.saturating_mul(60) / share;
            let end = clock.now() + proto::time::Duration::from_secs(span);
            // Use the wall clock so that each invocation runs new seeds.
            let first = node::clock::time_of_day().as_micros();
            println!("{world}: seeds from {first} on");
            show(cluster, run_while(world, first, |_| clock.now() < end, quietly))
        }
    }
}

fn main() -> ExitCode {
    let Some((clusters, wanted)) = wanted(std::env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let mut is_good = true;
    for &cluster in &clusters {
        is_good &= simulate(cluster, &wanted, clusters.len() as u64);
    }
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
