//! Measures registers on three storage nodes: the read and write latency of one client, and the
//! throughput of many writers.

use client::Client;
use node::clock::Clock;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::Failure;

use super::cluster::BenchCluster;
use super::report::{Line, Printer, ms, quantile};
use super::turns::interleaved;

const ROUNDS: usize = 1_000;

/// The number of concurrent writers, each with its own register.
const WRITERS: u64 = 16;

const WRITES: u64 = 200;

const VALUE_BYTES: usize = 64;

/// The number of replicas that must reply to an operation.
const MAJORITY: usize = 2;

const WRITE_LIMIT: &str = "2 of ZeroMQ's round trips to two peers + 1 fdatasync";

const READ_LIMIT: &str = "1 of ZeroMQ's round trips to two peers";

/// Runs the measurements. `sync` is the disk's median sync time.
pub(super) fn run(cluster: &BenchCluster, sync: Duration, printer: Printer) -> Result<(), Failure> {
    let client = cluster.client();
    let clock = Clock::start();
    let round = |round| one_round(client, clock, round as u64);
    let (trip, times) = interleaved(ROUNDS, VALUE_BYTES, MAJORITY, round)?;
    let trip = ms(trip);
    let (mut writes, mut reads): (Vec<_>, Vec<_>) = times.into_iter().unzip();
    let of = [
        ("write_p50_ms", "write_p99_ms", &mut writes, 2.0 * trip + ms(sync), WRITE_LIMIT),
        ("read_p50_ms", "read_p99_ms", &mut reads, trip, READ_LIMIT),
    ];
    for (p50, p99, times, limit, limit_name) in of {
        times.sort_unstable();
        for (metric, share) in [(p50, 0.5), (p99, 0.99)] {
            let time = ms(quantile(times, share).unwrap_or_default());
            let line = Line::new("registers", metric, time, "ms").beside(limit, limit_name);
            printer.line(&line)?;
        }
    }
    let seconds = many_writers(client, clock)?.as_secs_f64();
    let rate = (WRITERS * WRITES) as f64 / seconds;
    printer.line(&Line::new("registers", "writes_per_s_16", rate, "1/s"))
}

/// Times a write, and a read that must return the written value.
fn one_round(client: &Client, clock: Clock, round: u64) -> Result<(Duration, Duration), Failure> {
    let mut value = round.to_le_bytes().to_vec();
    value.resize(VALUE_BYTES, 7);
    // Use a different register each time, to cover all register shards.
    let begin = clock.now();
    client.register_write(round, value.clone()).or_fail()?;
    let between = clock.now();
    let found = client.register_read(round).or_fail()?;
    let end = clock.now();
    if found != Some(value) {
        return Err(Failure::failed(format!("register {round} does not hold what was written")));
    }
    Ok((between.since(begin), end.since(between)))
}

fn many_writers(client: &Client, clock: Clock) -> Result<Duration, Failure> {
    let writer = |at: u64| {
        (0..WRITES).try_for_each(|round| {
            client.register_write(1 << 32 | at, [round as u8; VALUE_BYTES].as_slice())
        })
    };
    let begin = clock.now();
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS).map(|at| scope.spawn(move || writer(at))).collect();
        writers.into_iter().try_for_each(|writer| match writer.join() {
            Ok(result) => result.or_fail(),
            Err(_) => Err(Failure::failed("a writer panicked")),
        })
    })?;
    Ok(clock.now().since(begin))
}
