//! Graceful shutdown of a process.
//!
//! Each running component gets a clone of a [`Stop`]. Any holder can request shutdown, as can
//! SIGTERM, SIGINT and SIGHUP. A tier's logic receives the request as an event and decides which
//! work to finish or return. A second signal exits the process at once.

use std::fmt;
use std::io;
use std::mem::MaybeUninit;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use proto::time::Duration;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::clock::Clock;
use crate::logic::network::Dismissal;

/// The time in which a further SIGTERM is the same request. `timeout` signals its child, and then its group.
const ECHO: Duration = Duration::from_millis(100);

type OnStop = Box<dyn FnOnce() + Send>;

/// A shared shutdown token. A request cannot be withdrawn.
#[derive(Clone, Default)]
pub struct Stop {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    requested: bool,
    signal: Option<i32>,
    dismissal: Option<Dismissal>,
    on_stop: Vec<OnStop>,
}

impl fmt::Debug for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stop").field("requested", &self.is_requested()).finish_non_exhaustive()
    }
}

impl Stop {
    /// Creates an unrequested token that is not tied to signals.
    #[must_use]
    pub fn new() -> Stop {
        Stop::default()
    }

    /// Requests shutdown. Wakes all waiters and runs the [`Stop::on_request`] callbacks on this
    /// thread. Later calls do nothing.
    pub fn request(&self) {
        let mut state = self.state();
        if state.requested {
            return;
        }
        state.requested = true;
        let on_stop = std::mem::take(&mut state.on_stop);
        drop(state);
        self.shared.changed.notify_all();
        for run in on_stop {
            run();
        }
    }

    /// Requests shutdown because the cluster has dismissed the node.
    pub fn dismiss(&self, dismissal: Dismissal) {
        self.state().dismissal.get_or_insert(dismissal);
        self.request();
    }

    /// Returns the dismissal that requested shutdown, if any.
    #[must_use]
    pub fn dismissal(&self) -> Option<Dismissal> {
        self.state().dismissal.clone()
    }

    /// Returns true once shutdown has been requested.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        self.state().requested
    }

    /// Returns the signal that requested shutdown, if any.
    #[must_use]
    pub fn signal(&self) -> Option<i32> {
        self.state().signal
    }

    /// Runs `run` once on the thread that requests shutdown, or at once if it was already
    /// requested. The callback is meant to wake an event loop and must be short.
    pub fn on_request(&self, run: impl FnOnce() + Send + 'static) {
        let mut state = self.state();
        if state.requested {
            drop(state);
            run();
        } else {
            state.on_stop.push(Box::new(run));
        }
    }

    /// Blocks until shutdown is requested.
    pub fn wait(&self) {
        let mut state = self.state();
        while !state.requested {
            state = self.shared.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Creates a token that SIGTERM, SIGINT and SIGHUP trigger. Call this once per process.
    ///
    /// SIGHUP stays ignored under `nohup`. A second signal exits at once with 128 plus the signal
    /// number, as a shell would report it.
    ///
    /// # Errors
    /// Fails if a handler cannot be installed or a thread cannot be spawned.
    pub fn on_signals() -> io::Result<Stop> {
        let stop = Stop::new();
        let mut wanted = vec![SIGTERM, SIGINT];
        if !ignored_from_the_start(SIGHUP) {
            wanted.push(SIGHUP);
        }
        // signal-hook drops a signal that arrives while it installs the handler. A blocked one waits.
        let mut signals = with_signals_blocked(|| Signals::new(wanted))?;
        let requested = stop.clone();
        std::thread::Builder::new().name("signals".into()).spawn(move || {
            let clock = Clock::start();
            let mut echo_end = None;
            for signal in signals.forever() {
                if signal == SIGTERM && echo_end.is_some_and(|end| clock.now() < end) {
                    continue;
                }
                if requested.is_requested() {
                    std::process::exit(128 + signal);
                }
                tracing::info!(signal, "stopping; a second signal ends the process at once");
                requested.state().signal = Some(signal);
                requested.request();
                echo_end = (signal == SIGTERM).then(|| clock.now() + ECHO);
            }
        })?;
        Ok(stop)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A panic cannot leave the state half updated, so ignore poisoning.
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Terminates the process with `signal`, so that a calling shell sees the interruption and exits
/// its loop.
pub fn die_of(signal: i32) -> ! {
    // This returns only if the signal does not terminate a process.
    let _ = signal_hook::low_level::emulate_default_handler(signal);
    std::process::exit(128 + signal)
}

/// Makes a write beyond the file size limit return an error instead of killing the process.
///
/// # Errors
/// Fails if the handler cannot be installed.
pub fn survive_file_size_limit() -> io::Result<()> {
    signal_hook::flag::register(signal_hook::consts::SIGXFSZ, Arc::default()).map(drop)
}

/// Runs `work` while this thread takes no signals.
fn with_signals_blocked<T>(work: impl FnOnce() -> T) -> T {
    let mut all = MaybeUninit::<libc::sigset_t>::zeroed();
    let mut before = MaybeUninit::<libc::sigset_t>::zeroed();
    // SAFETY: Both pointers lead to sets that outlive the calls.
    unsafe {
        libc::sigfillset(all.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_BLOCK, all.as_ptr(), before.as_mut_ptr());
    }
    let result = work();
    // SAFETY: The call above has filled `before`.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), std::ptr::null_mut()) };
    result
}

/// Returns true if the process started with `signal` ignored, as under `nohup`. Returns false if
/// `/proc` is unavailable.
fn ignored_from_the_start(signal: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_some_and(|mask| mask >> (signal - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Child, Command, Stdio};
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn a_request_wakes_waiters_and_runs_each_callback_once() {
        let stop = Stop::new();
        let runs = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&runs);
        stop.on_request(move || {
            counted.fetch_add(1, Ordering::SeqCst);
        });
        assert!(!stop.is_requested());
        let waiting = stop.clone();
        let waiter = std::thread::spawn(move || waiting.wait());
        stop.request();
        stop.request();
        waiter.join().unwrap();
        assert!(stop.is_requested());
        assert_eq!(runs.load(Ordering::SeqCst), 1);

        let counted = Arc::clone(&runs);
        stop.on_request(move || {
            counted.fetch_add(10, Ordering::SeqCst);
        });
        assert_eq!(runs.load(Ordering::SeqCst), 11);
    }

    /// The variable that sets how the helper process behaves after the first signal.
    const ROLE: &str = "REMUDA_TEST_STOP";

    #[test]
    #[ignore = "is the process that the tests below start"]
    fn process_that_gets_signals() {
        let Ok(role) = std::env::var(ROLE) else {
            return;
        };
        let stop = Stop::on_signals().unwrap();
        if role == "echoed" {
            // From the thread of signals, so that it comes at once on a busy machine too.
            stop.on_request(|| signal_hook::low_level::raise(SIGTERM).unwrap());
        }
        println!("ready");
        stop.wait();
        println!("stopping");
        if role == "echoed" {
            std::thread::sleep(std::time::Duration::from_millis(300));
            println!("survived");
        }
        if role == "polite" {
            std::process::exit(0);
        }
        // Simulate a hang: this token is never requested.
        Stop::new().wait();
    }

    struct Started {
        child: Child,
        output: BufReader<std::process::ChildStdout>,
    }

    impl Drop for Started {
        fn drop(&mut self) {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }

    impl Started {
        fn new(role: &str) -> Started {
            Started::under(Command::new(std::env::current_exe().unwrap()), role)
        }

        fn under(mut command: Command, role: &str) -> Started {
            let mut child = command
                .args(["--exact", "stop::tests::process_that_gets_signals"])
                .args(["--ignored", "--nocapture"])
                .env(ROLE, role)
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            let output = BufReader::new(child.stdout.take().unwrap());
            Started { child, output }
        }

        fn expect_line(&mut self, wanted: &str) {
            let mut line = String::new();
            // The test harness may have printed a prefix on the same line.
            while !line.trim_end().ends_with(wanted) {
                line.clear();
                assert_ne!(self.output.read_line(&mut line).unwrap(), 0, "no line {wanted}");
            }
        }

        fn signal(&self, signal: rustix::process::Signal) {
            let pid = rustix::process::Pid::from_child(&self.child);
            rustix::process::kill_process(pid, signal).unwrap();
        }
    }

    #[test]
    fn the_first_signal_requests_shutdown() {
        let mut process = Started::new("polite");
        process.expect_line("ready");
        process.signal(rustix::process::Signal::TERM);
        process.expect_line("stopping");
        assert_eq!(process.child.wait().unwrap().code(), Some(0));
    }

    #[test]
    fn the_second_signal_ends_a_process_that_hangs() {
        let mut process = Started::new("hangs");
        process.expect_line("ready");
        process.signal(rustix::process::Signal::TERM);
        process.expect_line("stopping");
        process.signal(rustix::process::Signal::INT);
        assert_eq!(process.child.wait().unwrap().code(), Some(128 + SIGINT));
    }

    #[test]
    fn only_a_sigterm_that_follows_at_once_is_the_same_request() {
        let mut process = Started::new("echoed");
        process.expect_line("ready");
        process.signal(rustix::process::Signal::TERM);
        process.expect_line("survived");
        process.signal(rustix::process::Signal::TERM);
        assert_eq!(process.child.wait().unwrap().code(), Some(128 + SIGTERM));
    }

    #[test]
    fn nohup_is_respected() {
        let mut command = Command::new("nohup");
        command.arg(std::env::current_exe().unwrap()).stdin(Stdio::null()).stderr(Stdio::null());
        let mut process = Started::under(command, "hangs");
        process.expect_line("ready");
        process.signal(rustix::process::Signal::HUP);
        process.signal(rustix::process::Signal::TERM);
        process.expect_line("stopping");
        process.signal(rustix::process::Signal::INT);
        // Had SIGHUP counted, SIGTERM would have been the second signal.
        assert_eq!(process.child.wait().unwrap().code(), Some(128 + SIGINT));
    }
}
