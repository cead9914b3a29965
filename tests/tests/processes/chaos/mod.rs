//! Disturbs a closed cluster of real processes while people use it, and then checks the history.
//!
//! `make test` causes three kinds of fault, and `make test-long` each once. `make chaos` goes on for `CHAOS_MINUTES`. `CHAOS_SEED`
//! decides the order, victims and lengths of the faults, but not the timing of the processes.

mod faults;
mod machines;
mod users;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;

use cluster_tests::needs::{Need, has};
use fastrand::Rng;
use node::clock::Clock;
use proto::time::Duration;

use self::faults::Fault;
use self::machines::Machines;
use self::users::{KnownJob, Users};
use crate::support::namespaces::Network;
use crate::support::register_history::{Ends, check_history};

pub(crate) fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |it| it.parse().expect("a whole number"))
}

fn in_network(test: fn(Network)) {
    let Some(network) = has(Need::Faketime).then(Network::new).flatten() else { return };
    // This thread enters the clients' namespace, so it must not be a thread of the test runner.
    std::thread::spawn(move || test(network)).join().expect("the run passes");
}

#[test]
fn a_closed_cluster_keeps_its_promises_under_every_kind_of_fault() {
    in_network(run);
}

fn run(network: Network) {
    let (seed, length) =
        (number("CHAOS_SEED", 1), Duration::from_secs(60 * number("CHAOS_MINUTES", 0)));
    let (mut rng, mut counts) = (Rng::with_seed(seed), BTreeMap::<Fault, u64>::new());
    let mut machines = Machines::start(network);
    let (users, is_over) = (Users::new(&machines.site), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _ends = Ends(&is_over);
        users.work(scope, &is_over);
        check_history(&users.addresses, Duration::from_millis(60), |registers| {
            let clock = Clock::start();
            while counts.is_empty() || clock.now().0 < length.0 {
                let mut faults = Fault::ALL;
                rng.shuffle(&mut faults);
                let is_whole = cluster_tests::length::is_long() || length > Duration::ZERO;
                for fault in faults.into_iter().take(if is_whole { faults.len() } else { 3 }) {
                    print!("{:>7.1} s: ", Duration(clock.now().0).as_secs_f64());
                    fault.cause(&mut machines, &mut rng);
                    *counts.entry(fault).or_default() += 1;
                    machines.await_health();
                    registers.advance(5);
                    users.await_progress();
                }
            }
        });
    });
    println!("seed {seed}, faults: {counts:?}");
    users.check_locks();
    let jobs = users.into_jobs();
    for job in &jobs {
        job.check(&machines.site).unwrap_or_else(|error| panic!("{error}"));
    }
    println!("{} jobs have their known results", jobs.len());
    let lost =
        KnownJob { id: "0198a4a2-0000-7000-8000-000000000000".to_owned(), ..jobs[0].clone() };
    assert!(lost.check(&machines.site).is_err(), "the check misses a lost job");
}

#[test]
fn health_names_a_worker_that_reaches_no_balancer() {
    in_network(|network| {
        let mut machines = Machines::start(network);
        let (worker, balancers) = (machines.names("worker").remove(0), machines.names("balancer"));
        machines.network.cut(&worker, &[&balancers[0], &balancers[1]]);
        let address = machines.network.address(&worker);
        machines.site.await_named(&format!("{address}:"), "reaches none of its balancers");
        machines.network.heal(&worker);
        machines.await_health();
    });
}
