//! The people of a chaos run. They submit jobs with known results, and take turns with a lock.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::Scope;

use client::{Client, LockMode};
use cluster_tests::wait::until;
use node::clock::Clock;
use proto::time::{Duration, Instant};

use crate::support::closed_site::Site;
use crate::support::cluster::{Cluster, LONG};

const TASKS: u64 = 12;

/// The variable of a worker on which every task fails. Tasks inherit it.
pub(super) const SICK: &str = "LD_LIBRARY_PATH=/sick";

/// A job that the masters acknowledged.
#[derive(Clone, Debug)]
pub(super) struct KnownJob {
    pub(super) id: String,
    /// Each task prints its index times this number, which it reads from its input.
    pub(super) factor: u64,
}

impl KnownJob {
    /// In every third job, task 5 fails after it has printed.
    fn failing_task(factor: u64) -> Option<u64> {
        factor.is_multiple_of(3).then_some(5)
    }

    /// Compares the job's outcomes and output with the known ones.
    pub(super) fn check(&self, site: &Site) -> Result<(), String> {
        let KnownJob { id, factor } = self;
        let failed = u64::from(KnownJob::failing_task(*factor).is_some());
        let status = site.home.run(&["status", id, "--json"]);
        let counts: serde_json::Value = serde_json::from_str(&status.stdout).unwrap_or_default();
        let logs = site.home.run(&["logs", id, "--stdout"]);
        let wanted: String = (0..TASKS).map(|index| format!("{}\n", index * factor)).collect();
        let is_right =
            counts["done"] == TASKS - failed && counts["failed"] == failed && logs.stdout == wanted;
        if is_right {
            Ok(())
        } else {
            Err(format!("{self:?}: {status:?} {logs:?} {:?}", site.home.run(&["tasks", id])))
        }
    }
}

/// A time in which a client was sure to hold the lock.
#[derive(Clone, Copy, Debug)]
struct Turn {
    begin: Instant,
    end: Instant,
    token: u64,
}

/// The users and their history.
pub(super) struct Users {
    /// The addresses of the first masters, and the admin's key.
    pub(super) addresses: Vec<String>,
    /// The working folder of the commands.
    home: Cluster,
    cluster_file: String,
    clock: Clock,
    jobs: Mutex<Vec<KnownJob>>,
    turns: Mutex<Vec<Turn>>,
}

fn locked<T>(list: &Mutex<T>) -> MutexGuard<'_, T> {
    list.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Users {
    pub(super) fn new(site: &Site) -> Users {
        let cluster_file = site.ok("echo -n $XDG_CONFIG_HOME/remuda/*.toml");
        let addresses = client::find::read_cluster_file(cluster_file.as_ref())
            .expect("the admin's file")
            .addresses;
        Users {
            addresses,
            home: Cluster::home(),
            cluster_file,
            clock: Clock::start(),
            jobs: Mutex::default(),
            turns: Mutex::default(),
        }
    }

    /// Starts the users' threads, which run until `is_over`.
    pub(super) fn work<'a>(&'a self, scope: &'a Scope<'a, '_>, is_over: &'a AtomicBool) {
        let goes_on = |_: &u64| !is_over.load(Ordering::Relaxed);
        for first in 1..=2 {
            scope.spawn(move || {
                (first..).step_by(2).take_while(goes_on).for_each(|it| self.run_job(it))
            });
            scope.spawn(move || {
                let client = Client::connect(self.addresses.clone()).expect("a client");
                (0..).take_while(goes_on).for_each(|_| self.take_turn(&client));
            });
        }
    }

    fn run_job(&self, factor: u64) {
        let failing = KnownJob::failing_task(factor).unwrap_or(TASKS);
        let task = format!(
            "echo $(({{index}} * $(cat $REMUDA_INPUTS/{factor}))); env | grep -q {SICK} && exit 9; \
             sleep 0.4; test {{index}} != {failing}"
        );
        let cluster = format!("--cluster {}", self.cluster_file);
        let submit = format!(
            "echo {factor} >{factor}; remuda submit {cluster} --array 0-{} --retries 1 --input {factor} -- sh -c '{task}'",
            TASKS - 1
        );
        let submitted = self.home.shell(&submit);
        if submitted.exit != 0 {
            return println!("a submission is refused: {}", submitted.stderr.trim());
        }
        let id = submitted.stdout.trim().to_owned();
        let waited = self.home.shell(&format!("remuda wait {cluster} {id}"));
        if waited.exit > 1 {
            println!("the wait for {id} fails: {waited:?}");
        }
        locked(&self.jobs).push(KnownJob { id, factor });
    }

    fn take_turn(&self, client: &Client) {
        let lock = client.lock("turns", LockMode::Exclusive);
        let Ok(lock) = lock.inspect_err(|error| println!("the lock is refused: {error}")) else {
            return;
        };
        let (token, begin) = (lock.token(), self.clock.now());
        std::thread::sleep(Duration::from_millis(100).to_std());
        let end = self.clock.now();
        if lock.token() == token
            && let Some(token) = token
        {
            locked(&self.turns).push(Turn { begin, end, token });
        }
    }

    /// Waits until another job has ended and the lock has had another holder.
    #[track_caller]
    pub(super) fn await_progress(&self) {
        let counts = || (locked(&self.jobs).len(), locked(&self.turns).len());
        let (jobs, turns) = counts();
        until("another job", LONG, || (counts().0 > jobs).then_some(()));
        until("another turn with the lock", LONG, || (counts().1 > turns).then_some(()));
    }

    /// Checks invariant 12.
    pub(super) fn check_locks(&self) {
        let mut turns = locked(&self.turns);
        turns.sort_by_key(|turn| turn.begin);
        for pair in turns.windows(2) {
            assert!(pair[0].end <= pair[1].begin && pair[0].token < pair[1].token, "{pair:?}");
        }
        println!("{} turns with the lock, one at a time", turns.len());
    }

    pub(super) fn into_jobs(self) -> Vec<KnownJob> {
        self.jobs.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}
