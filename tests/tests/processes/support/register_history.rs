//! Clients that read and write registers while a test disturbs the cluster.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use client::logic::registers::RegisterError;
use client::{Client, ClientError};
use cluster_tests::linear::{self, Action, Operation};
use cluster_tests::wait::until;
use node::clock::Clock;
use proto::time::Duration;

use crate::support::cluster::LONG;

/// The number of concurrent clients.
const CLIENTS: usize = 6;
const REGISTERS: u64 = 8;

/// The minimum number of reads, and of writes, in a history.
const EACH: u64 = 1_000;

/// The state that the clients of a history share.
pub(crate) struct Shared {
    clock: Clock,
    addresses: Vec<String>,
    longest_pause: Duration,
    history: Mutex<Vec<Operation>>,
    last_value: AtomicU64,
    writes: AtomicU64,
    reads: AtomicU64,
    is_over: AtomicBool,
}

impl Shared {
    fn note(&self, operation: Operation) {
        self.history.lock().expect("nobody panicked").push(operation);
        let count = match operation.action {
            Action::Write(_) => &self.writes,
            Action::Read(_) => &self.reads,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Runs one client, which reads and writes at random until the test ends.
    fn live(&self, client: usize) {
        let mut random = fastrand::Rng::with_seed(client as u64);
        let connected = Client::connect(self.addresses.clone()).expect("a client");
        while !self.is_over.load(Ordering::Relaxed) {
            let register = random.u64(0..REGISTERS);
            let begin = self.clock.now().0;
            let (action, is_known) = if random.bool() {
                let value = self.last_value.fetch_add(1, Ordering::Relaxed) + 1;
                let written = connected.register_write(register, value.to_le_bytes().as_slice());
                match written {
                    Ok(()) => (Action::Write(value), true),
                    Err(ClientError::Register(RegisterError::OutcomeUnknown { .. })) => {
                        (Action::Write(value), false)
                    }
                    // The write definitely failed, so no read may return its value.
                    Err(_) => continue,
                }
            } else {
                let Ok(found) = connected.register_read(register) else { continue };
                let value = found.map(|it| u64::from_le_bytes(it.try_into().expect("8 bytes")));
                (Action::Read(value), true)
            };
            let end = is_known.then(|| self.clock.now().0);
            self.note(Operation { client, register, action, begin, end });
            std::thread::sleep(Duration(random.u64(0..self.longest_pause.0)).to_std());
        }
    }

    fn done(&self) -> u64 {
        self.reads.load(Ordering::Relaxed).min(self.writes.load(Ordering::Relaxed))
    }

    /// Waits for `count` more reads and writes, which proves that the clients make progress.
    #[track_caller]
    pub(crate) fn advance(&self, count: u64) {
        let enough = self.done() + count;
        until("reads and writes", LONG, || (self.done() >= enough).then_some(()));
    }
}

/// Stops the clients on drop, even if the test fails, because the thread scope waits for them.
pub(crate) struct Ends<'a>(pub(crate) &'a AtomicBool);

impl Drop for Ends<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs clients during `disturb` and until there are enough reads and writes. Then checks that the
/// history is linearizable.
#[track_caller]
pub(crate) fn check_history(
    addresses: &[String],
    longest_pause: Duration,
    disturb: impl FnOnce(&Shared),
) {
    let shared = Shared {
        clock: Clock::start(),
        addresses: addresses.to_vec(),
        longest_pause,
        history: Mutex::default(),
        last_value: AtomicU64::new(0),
        writes: AtomicU64::new(0),
        reads: AtomicU64::new(0),
        is_over: AtomicBool::new(false),
    };
    std::thread::scope(|scope| {
        let _ends = Ends(&shared.is_over);
        for client in 0..CLIENTS {
            let shared = &shared;
            scope.spawn(move || shared.live(client));
        }
        shared.advance(100);
        disturb(&shared);
        until("all reads and writes", LONG, || (shared.done() >= EACH).then_some(()));
    });
    let history = shared.history.into_inner().expect("nobody panicked");
    let unknown = history.iter().filter(|it| it.end.is_none()).count();
    println!("{} operations, {unknown} writes of unknown outcome", history.len());
    if let Err(error) = linear::check(&history) {
        panic!("{error}");
    }
}
