//! Overload tests: a thousand clients, clients that never read, ten thousand jobs, and an endless
//! job.
//!
//! Memory must stay bounded, other clients must make progress, and every acknowledged job must
//! finish. For larger runs, set `REMUDA_SUBMISSIONS` (per client, default 2) or `REMUDA_JOBS`
//! (default 10,000).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use client::Client;
use client::logic::jobs::{Request, Submission};
use cluster_tests::wait::until;
use node::clock::Clock;
use proto::description::{JobDescription, Noop, Runtime};
use proto::ids::{JobId, LogIndex, NodeId};
use proto::limits::CLIENT_WINDOW;
use proto::messages::job::{JobAccepted, JobList};
use proto::messages::session::ErrorReply;
use proto::record::{Message, Records, encode};
use proto::status::{ErrorCode, JobState};
use proto::time::{Duration, Instant};

use crate::support::cluster::{Cluster, Frozen, LONG, Port, kill};
use crate::support::strangers::{RawClient, count, most_memory_mib, submission};

const CLIENTS: usize = 1_000;

/// The number of clients per hundred that ignore the request window. Each submits `GREED` times as
/// many jobs.
const GREEDY: usize = 1;
const GREED: usize = 150;

/// The number of threads that simulate the clients.
const THREADS: usize = 10;

/// The timeout after which an unanswered submission is sent again.
const AGAIN: Duration = Duration::from_secs(10);

/// The memory limit per process in an unoptimized build. It is above normal use and below the use
/// of an unbounded queue.
const BOUND_MIB: u64 = 400;

fn description() -> Vec<u8> {
    JobDescription::new(Runtime::Noop(Noop::default())).encode().expect("short")
}

fn client(cluster: &Cluster) -> Client {
    let addresses = cluster.tier("master").into_iter().map(|it| it.address).collect();
    let mut client = Client::connect(addresses).expect("a client");
    client.set_timeout(LONG);
    client
}

/// Prints the peak memory of each process and asserts that it is below the limit.
#[track_caller]
fn assert_bounded(cluster: &Cluster, when: &str) {
    for it in cluster.status() {
        let most = most_memory_mib(it.pid.expect("it runs"));
        println!("{when}: {} had {most} MiB at most", it.name);
        assert!(most < BOUND_MIB, "{}: {most} MiB", it.name);
    }
}

/// Waits until all of these jobs are listed as done.
#[track_caller]
fn assert_done(cluster: &Cluster, jobs: &BTreeSet<JobId>) {
    let client = client(cluster);
    until("all that was acknowledged is done", Duration::from_secs(240), || {
        let mut left = jobs.clone();
        let mut before = Some(LogIndex(0));
        while let Some(index) = before {
            let page = client.jobs(index, 1_000).ok()?;
            for job in page.items {
                assert!(job.state != JobState::Failed, "{job:?}");
                if job.state == JobState::Done {
                    left.remove(&job.job);
                }
            }
            before = page.next;
        }
        left.is_empty().then_some(())
    });
}

/// The results of the submissions of some clients.
#[derive(Default)]
struct SubmitResults {
    accepted: BTreeSet<JobId>,
    busy: usize,
}

/// A client that submits a series of jobs.
struct Submitter {
    stranger: RawClient,
    window: usize,
    left: usize,
    next_request: u64,
    under_way: BTreeMap<u64, (JobId, Instant)>,
}

impl Submitter {
    /// Sends the submissions that are due. Returns false if all have been accepted.
    fn send(&mut self, now: Instant, random: &mut fastrand::Rng, description: &[u8]) -> bool {
        while self.left > 0 && self.under_way.len() < self.window {
            self.left -= 1;
            self.begin(now, JobId(random.u128(..)), description);
        }
        let due = self.under_way.iter().filter(|(_, (_, due))| *due <= now);
        for (request, job) in due.map(|(&request, &(job, _))| (request, job)).collect::<Vec<_>>() {
            self.under_way.insert(request, (job, now + AGAIN));
            self.stranger.send(submission(job, description), request);
        }
        !self.under_way.is_empty()
    }

    fn begin(&mut self, now: Instant, job: JobId, description: &[u8]) {
        self.next_request += 1;
        self.under_way.insert(self.next_request, (job, now + AGAIN));
        self.stranger.send(submission(job, description), self.next_request);
    }

    fn receive(&mut self, now: Instant, reported: &mut SubmitResults, description: &[u8]) {
        while let Some(frame) = self.stranger.receive() {
            for record in Records::of(&frame).flatten() {
                let request = record.request_id().0;
                if record.message_type() == JobAccepted::TYPE {
                    if let Some((job, _)) = self.under_way.remove(&request) {
                        reported.accepted.insert(job);
                    }
                } else if let Ok(error) = record.read::<ErrorReply>() {
                    self.refused(now, request, &error, reported, description);
                }
            }
        }
    }

    fn refused(
        &mut self,
        now: Instant,
        request: u64,
        error: &ErrorReply,
        reported: &mut SubmitResults,
        description: &[u8],
    ) {
        let Some(&(job, _)) = self.under_way.get(&request) else { return };
        let code = ErrorCode::from_wire(error.code).expect("a code of ours");
        if code == ErrorCode::TooOld {
            // The request number left the window while waiting. A new request is safe, because the
            // job UUID makes it idempotent.
            self.under_way.remove(&request);
            return self.begin(now, job, description);
        }
        let wait = error.retry_after_ms;
        assert!(code.is_retryable() && wait > 0, "{code}: {wait} ms");
        reported.busy += usize::from(code == ErrorCode::Busy);
        self.under_way.insert(request, (job, now + Duration::from_millis(u64::from(wait))));
    }
}

/// Runs one thread's share of the clients until they finish.
fn play(thread: usize, masters: &[Port], each: usize) -> SubmitResults {
    let (context, clock, description) = (zmq::Context::new(), Clock::start(), description());
    let mut random = fastrand::Rng::with_seed(thread as u64 + 1);
    let mut submitters: Vec<Submitter> = (0..CLIENTS / THREADS)
        .map(|number| {
            let node = NodeId((thread as u128) << 64 | (number as u128 + 1) << 16 | 0xc11e);
            let stranger = RawClient::connect(&context, &masters[number % masters.len()], node);
            let is_greedy = number < GREEDY;
            Submitter {
                stranger,
                window: if is_greedy { each * GREED } else { 1 },
                left: if is_greedy { each * GREED } else { each },
                // The `hello` used request number 1.
                next_request: 1,
                under_way: BTreeMap::new(),
            }
        })
        .collect();
    let mut reported = SubmitResults::default();
    loop {
        let now = clock.now();
        let mut is_busy = false;
        for submitter in &mut submitters {
            is_busy |= submitter.send(now, &mut random, &description);
            submitter.receive(now, &mut reported, &description);
        }
        if !is_busy {
            return reported;
        }
        assert!(
            now.0 < Duration::from_secs(300).0,
            "{} are accepted only",
            reported.accepted.len()
        );
        std::thread::sleep(Duration::from_millis(5).to_std());
    }
}

#[test]
#[ignore = "make test-long"]
fn a_thousand_clients_submit_and_each_acknowledged_job_is_done() {
    node::descriptors::raise().expect("a socket for each client");
    let cluster = Cluster::start(&["--masters", "3", "--balancers", "1", "--storage", "1"]);
    let addresses: Vec<Port> =
        cluster.tier("master").iter().map(|it| cluster.port(&it.address)).collect();
    let each = count("REMUDA_SUBMISSIONS", 2);
    let (reported, longest) = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS)
            .map(|thread| {
                scope.spawn({
                    let addresses = &addresses;
                    move || play(thread, addresses, each)
                })
            })
            .collect();
        // Another client must still get replies during the load.
        let (clock, mut longest) = (Clock::start(), Duration::ZERO);
        while threads.iter().any(|thread| !thread.is_finished()) {
            let begin = clock.now();
            cluster.run(&["jobs", "--limit", "5"]).ok();
            longest = longest.max(clock.now().since(begin));
            std::thread::sleep(Duration::from_millis(500).to_std());
        }
        let mut all = SubmitResults::default();
        for thread in threads {
            let reported = thread.join().expect("it does not panic");
            all.accepted.extend(reported.accepted);
            all.busy += reported.busy;
        }
        (all, longest)
    });
    let wanted = THREADS * (GREEDY * GREED + CLIENTS / THREADS - GREEDY) * each;
    println!(
        "{} accepted, {} answered busy, `remuda jobs` took {longest} at most",
        reported.accepted.len(),
        reported.busy
    );
    assert_eq!(reported.accepted.len(), wanted);
    assert_done(&cluster, &reported.accepted);
    assert_bounded(&cluster, "a thousand clients");
}

#[test]
#[ignore = "make test-long"]
fn clients_that_never_read_use_bounded_memory_and_block_no_others() {
    let shape = ["--masters", "1", "--balancers", "1", "--storage", "1", "--workers", "1"];
    let cluster = Cluster::start(&shape);
    let client = client(&cluster);
    let jobs: BTreeSet<JobId> = submit(&client, 500);
    assert_done(&cluster, &jobs);
    let master = cluster.leader("master");
    let context = zmq::Context::new();
    let deaf: Vec<RawClient> = (0..6)
        .map(|number| {
            let mut stranger = RawClient::connect(
                &context,
                &cluster.port(&master.address),
                NodeId(0xdeaf + number),
            );
            for request in 0..1_500 {
                let list = JobList { limit: 500, ..JobList::default() };
                stranger.send(encode(&list, &[]), request + 2);
            }
            stranger
        })
        .collect();
    // Add a client that follows a task's output and then hangs.
    let script = "head -c 100000000 /dev/zero | tr '\\0' a | fold -w 1000; sleep 600";
    let loud = cluster.submit(&["--", "sh", "-c", script]);
    let mut command = cluster.command(&["logs", "--follow", &format!("{loud}/0")]);
    let mut follower =
        command.stdout(std::process::Stdio::piped()).spawn().expect("run the program");
    let frozen = Frozen::freeze(follower.id());
    for _ in 0..3 {
        let job = cluster.submit(&["--noop", "3", "--array", "0-99"]);
        cluster.run(&["wait", &job]).ok();
    }
    assert_bounded(&cluster, "deaf clients");
    cluster.run(&["cancel", &loud]).ok();
    drop(frozen);
    kill(follower.id());
    follower.wait().expect("it is a child");
    drop(deaf);
}

/// Submits the given number of one-task jobs, with half a window of requests in flight.
#[track_caller]
fn submit(client: &Client, jobs: usize) -> BTreeSet<JobId> {
    let description = JobDescription::new(Runtime::Noop(Noop::default()));
    let mut random = fastrand::Rng::with_seed(jobs as u64);
    let ids: BTreeSet<JobId> = (0..jobs).map(|_| JobId(random.u128(..))).collect();
    let mut begun = VecDeque::new();
    for &job in &ids {
        if begun.len() == CLIENT_WINDOW as usize / 2 {
            let first: client::PendingResult<_> = begun.pop_front().expect("some were begun");
            first.wait().expect("an answer").expect("it is accepted");
        }
        let submission = Submission::new(job, &description, 1, Vec::new()).expect("short");
        begun.push_back(client.begin(Request::Submit(submission)));
    }
    for one in begun {
        one.wait().expect("an answer").expect("it is accepted");
    }
    ids
}

#[test]
fn many_jobs_finish_and_stay_listed_after_a_restart() {
    let cluster = Cluster::start(&["--masters", "1", "--balancers", "1", "--storage", "1"]);
    let wanted = count("REMUDA_JOBS", cluster_tests::length::short_or_long(1_000, 10_000) as usize);
    let (clock, client) = (Clock::start(), client(&cluster));
    let before = most_memory_mib(cluster.leader("master").pid.expect("it runs"));
    let jobs = submit(&client, wanted);
    let submitted = clock.now();
    assert_done(&cluster, &jobs);
    let done = clock.now();
    let master = cluster.leader("master");
    let most = most_memory_mib(master.pid.expect("it runs"));
    println!(
        "{wanted} jobs: submitted in {}, done in {}, {} bytes for each in the master",
        submitted.since(Instant(0)),
        done.since(Instant(0)),
        most.saturating_sub(before) * (1 << 20) / wanted as u64
    );
    assert_bounded(&cluster, "many jobs");
    let begin = clock.now();
    kill(master.pid.expect("it runs"));
    assert_done(&cluster, &jobs);
    println!("all are listed again {} after the kill", clock.now().since(begin));
}

#[test]
fn small_jobs_finish_while_an_endless_job_runs() {
    let cluster = Cluster::start(&["--masters", "1", "--balancers", "1", "--storage", "1"]);
    let endless = ["--noop", "3", "--noop-shortest", "2000", "--noop-longest", "4000"];
    let endless = cluster.submit(&[&endless[..], &["--array", "0-99999999"]].concat());
    until("tasks of it that are done", LONG, || {
        cluster.job(&endless)["done"].as_u64().filter(|&done| done > 0)
    });
    let clock = Clock::start();
    for _ in 0..5 {
        let begin = clock.now();
        let job = cluster.submit(&["--noop", "3", "--array", "0-9"]);
        cluster.run(&["wait", &job]).ok();
        let took = clock.now().since(begin);
        println!("a job of ten tasks took {took}");
        assert!(took < Duration::from_secs(20), "{took}");
    }
    assert_bounded(&cluster, "an endless job");
    cluster.run(&["cancel", &endless]).ok();
}
