//! Supervises processes: starts them, restarts those that die, and stops them stage by stage.
//!
//! The supervisor knows nothing about tiers. It sends signals through a handle that it opens before
//! the process can be reaped, so a signal never reaches a process that reused the PID. The children
//! themselves arrange to exit with the supervisor (`serve --parent`).

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};

use node::clock::Clock;
use node::process::ProcessHandle;
use node::stop::Stop;
use proto::time::{Duration, Instant};
use rustix::process::{Pid, Signal};

/// The delay before a dead process is restarted, like `RestartSec=1` in systemd.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The same for a process that has refused its configuration.
const REFUSAL_DELAY: Duration = Duration::from_secs(10);

/// How long a node may take to exit after SIGTERM before it is killed.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(17);

/// A program to supervise.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    /// The name used in reports.
    pub(crate) name: String,
    pub(crate) executable: PathBuf,
    pub(crate) arguments: Vec<OsString>,
    /// The file to which its output is appended, or `None` for the supervisor's own streams.
    pub(crate) log: Option<PathBuf>,
    /// The shutdown stage. The highest stage stops first, and each stage waits for the one before
    /// it.
    pub(crate) stage: usize,
}

/// The restart policy for a process that dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Restart {
    AfterASecond,
    /// Do not restart it.
    Never,
}

/// A change in the state of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The process started.
    Started {
        /// The process ID.
        pid: u32,
    },
    /// The process exited, or could not be started.
    Ended {
        /// A description of the exit.
        how: String,
        /// True if the supervisor requested the exit.
        wanted: bool,
    },
}

/// A callback that receives a program's index and its change.
pub(crate) type Report = Box<dyn FnMut(usize, &Change)>;

struct Running {
    start: u64,
    process: ProcessHandle,
}

#[derive(Default)]
struct State {
    running: Option<Running>,
    /// The time of the pending restart.
    due: Option<Instant>,
}

enum SupervisorEvent {
    Exited { position: usize, start: u64, status: io::Result<ExitStatus> },
    Start { position: usize },
    Stop,
}

/// A handle for asking a supervisor to start a stopped program.
#[derive(Clone)]
pub(crate) struct Starter {
    sender: Sender<SupervisorEvent>,
}

impl Starter {
    /// Starts a program now, unless it is running.
    pub(crate) fn start(&self, position: usize) {
        // Sending fails only if the supervisor is gone.
        let _ = self.sender.send(SupervisorEvent::Start { position });
    }
}

/// A supervisor that starts and monitors programs.
pub(crate) struct Supervisor {
    programs: Vec<Program>,
    states: Vec<State>,
    restart: Restart,
    /// How long a process may take to exit after SIGTERM.
    timeout: Duration,
    report: Report,
    clock: Clock,
    starts: u64,
    sender: Sender<SupervisorEvent>,
    happened: Receiver<SupervisorEvent>,
}

impl Supervisor {
    /// Creates a supervisor without starting the programs.
    pub(crate) fn new(
        programs: Vec<Program>,
        restart: Restart,
        timeout: Duration,
        report: Report,
    ) -> Supervisor {
        let (sender, happened) = channel();
        let states = programs.iter().map(|_| State::default()).collect();
        let clock = Clock::start();
        let starts = 0;
        Supervisor { programs, states, restart, timeout, report, clock, starts, sender, happened }
    }

    /// Returns a handle for restarting programs.
    pub(crate) fn starter(&self) -> Starter {
        Starter { sender: self.sender.clone() }
    }

    /// Runs all programs until a stop is requested, then stops them.
    ///
    /// Must be called on a thread that lives as long as the process, because the kernel signals the
    /// children when that thread exits.
    pub(crate) fn run(&mut self, stop: &Stop) {
        let sender = self.sender.clone();
        // Sending fails only if the supervisor is gone.
        stop.on_request(move || drop(sender.send(SupervisorEvent::Stop)));
        for position in 0..self.programs.len() {
            self.start(position);
        }
        while let Some(happened) = self.next() {
            match happened {
                SupervisorEvent::Stop => break,
                SupervisorEvent::Exited { position, start, status } => {
                    self.exited(position, start, &status, false);
                }
                SupervisorEvent::Start { position } => {
                    let state = self.states.get_mut(position);
                    if let Some(state) = state.filter(|state| state.running.is_none()) {
                        state.due = None;
                        self.start(position);
                    }
                }
            }
        }
        self.end_all();
    }

    /// Waits for the next event, and performs the restarts that become due meanwhile.
    fn next(&mut self) -> Option<SupervisorEvent> {
        loop {
            let due = self.states.iter().filter_map(|state| state.due).min();
            let Some(due) = due else {
                return self.happened.recv().ok();
            };
            match self.happened.recv_timeout(due.since(self.clock.now()).to_std()) {
                Ok(happened) => return Some(happened),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => self.start_due(),
            }
        }
    }

    fn start_due(&mut self) {
        let now = self.clock.now();
        for position in 0..self.states.len() {
            if self.states[position].due.is_some_and(|due| due <= now) {
                self.states[position].due = None;
                self.start(position);
            }
        }
    }

    fn start(&mut self, position: usize) {
        self.starts += 1;
        let start = self.starts;
        match spawn(&self.programs[position]) {
            Ok((mut child, process)) => {
                let pid = child.id();
                self.states[position].running = Some(Running { start, process });
                let sender = self.sender.clone();
                std::thread::spawn(move || {
                    let status = child.wait();
                    // Sending fails only if the supervisor is gone.
                    let _ = sender.send(SupervisorEvent::Exited { position, start, status });
                });
                (self.report)(position, &Change::Started { pid });
            }
            Err(error) => self.ended(position, format!("cannot be started: {error}"), false),
        }
    }

    fn exited(
        &mut self,
        position: usize,
        start: u64,
        status: &io::Result<ExitStatus>,
        wanted: bool,
    ) {
        let state = &mut self.states[position];
        if state.running.as_ref().is_some_and(|running| running.start == start) {
            state.running = None;
            self.ended(position, describe(status), wanted);
            if status.as_ref().is_ok_and(|it| it.code() == Some(2))
                && let Some(due) = &mut self.states[position].due
            {
                *due = self.clock.now() + REFUSAL_DELAY;
            }
        }
    }

    fn ended(&mut self, position: usize, how: String, wanted: bool) {
        if !wanted && self.restart == Restart::AfterASecond {
            self.states[position].due = Some(self.clock.now() + RESTART_DELAY);
        }
        (self.report)(position, &Change::Ended { how, wanted });
    }

    /// Stops all programs, the highest stage first.
    fn end_all(&mut self) {
        for state in &mut self.states {
            state.due = None;
        }
        let mut stages: Vec<usize> = self.programs.iter().map(|program| program.stage).collect();
        stages.sort_unstable();
        stages.dedup();
        for stage in stages.into_iter().rev() {
            self.signal(stage, Signal::TERM);
            if !self.wait_for(stage, Some(self.clock.now() + self.timeout)) {
                self.signal(stage, Signal::KILL);
                self.wait_for(stage, None);
            }
        }
    }

    fn signal(&self, stage: usize, signal: Signal) {
        for (program, state) in self.programs.iter().zip(&self.states) {
            if let Some(running) = &state.running
                && program.stage == stage
            {
                // This fails harmlessly if the process has just exited.
                let _ = running.process.signal(signal);
            }
        }
    }

    /// Waits until all programs of a stage have exited. Returns false if the deadline passes first.
    fn wait_for(&mut self, stage: usize, deadline: Option<Instant>) -> bool {
        loop {
            let mut of_stage = self.programs.iter().zip(&self.states);
            if !of_stage.any(|(program, state)| program.stage == stage && state.running.is_some()) {
                return true;
            }
            let happened = match deadline {
                None => self.happened.recv().ok(),
                Some(deadline) => {
                    let wait = deadline.since(self.clock.now());
                    self.happened.recv_timeout(wait.to_std()).ok()
                }
            };
            match happened {
                Some(SupervisorEvent::Exited { position, start, status }) => {
                    self.exited(position, start, &status, true);
                }
                Some(SupervisorEvent::Start { .. } | SupervisorEvent::Stop) => {}
                None => return false,
            }
        }
    }
}

fn spawn(program: &Program) -> io::Result<(Child, ProcessHandle)> {
    let mut command = Command::new(&program.executable);
    // Only the supervisor should receive Ctrl-C. It then stops the children in order.
    command.args(&program.arguments).stdin(Stdio::null()).process_group(0);
    if let Some(log) = &program.log {
        let log = OpenOptions::new().create(true).append(true).open(log)?;
        command.stdout(log.try_clone()?).stderr(log);
    }
    // A variable meant for one daemon would change the settings of all of them.
    for (variable, _) in node::config::environment() {
        if variable != node::log::VARIABLE {
            command.env_remove(variable);
        }
    }
    let mut child = command.spawn()?;
    match ProcessHandle::open(Pid::from_child(&child)) {
        Ok(process) => Ok((child, process)),
        Err(error) => {
            child.kill()?;
            child.wait()?;
            Err(error)
        }
    }
}

fn describe(status: &io::Result<ExitStatus>) -> String {
    match status {
        Ok(status) => match (status.code(), status.signal()) {
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) => format!("killed by signal {signal}"),
            (None, None) => "ended".into(),
        },
        Err(error) => format!("cannot be watched: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::thread::JoinHandle;

    use super::*;

    /// A supervisor of shell scripts on its own thread. It stops on drop.
    struct Supervised {
        stop: Stop,
        changes: Receiver<(usize, Change)>,
        starter: Starter,
        thread: Option<JoinHandle<()>>,
    }

    impl Supervised {
        fn scripts(folder: &Path, restart: Restart, scripts: &[&str]) -> Supervised {
            let program = |(position, script): (usize, &&str)| Program {
                name: format!("script-{position}"),
                executable: "/bin/sh".into(),
                arguments: vec!["-c".into(), (*script).into()],
                log: Some(folder.join(format!("{position}.log"))),
                stage: position,
            };
            let programs: Vec<Program> = scripts.iter().enumerate().map(program).collect();
            let (sender, changes) = channel();
            let stop = Stop::new();
            let asked = stop.clone();
            let (starters, started) = channel();
            let thread = std::thread::spawn(move || {
                let report: Report =
                    Box::new(move |position, change| drop(sender.send((position, change.clone()))));
                let timeout = Duration::from_millis(300);
                let mut supervisor = Supervisor::new(programs, restart, timeout, report);
                starters.send(supervisor.starter()).unwrap();
                supervisor.run(&asked);
            });
            let starter = started.recv().unwrap();
            Supervised { stop, changes, starter, thread: Some(thread) }
        }

        fn next(&self) -> (usize, Change) {
            self.changes.recv_timeout(std::time::Duration::from_secs(20)).unwrap()
        }

        /// Stops the supervisor and returns the remaining changes.
        fn end(mut self) -> Vec<(usize, Change)> {
            self.stop.request();
            self.thread.take().unwrap().join().unwrap();
            self.changes.try_iter().collect()
        }
    }

    impl Drop for Supervised {
        fn drop(&mut self) {
            self.stop.request();
            if let Some(thread) = self.thread.take() {
                let _ = thread.join();
            }
        }
    }

    fn ended(how: &str, wanted: bool) -> Change {
        Change::Ended { how: how.into(), wanted }
    }

    #[test]
    fn a_dead_process_is_restarted_and_its_output_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let script = "echo one more; kill -9 $$";
        let supervised = Supervised::scripts(folder.path(), Restart::AfterASecond, &[script]);
        for _ in 0..2 {
            assert!(matches!(supervised.next(), (0, Change::Started { .. })));
            assert_eq!(supervised.next(), (0, ended("killed by signal 9", false)));
        }
        supervised.end();
        let log = std::fs::read_to_string(folder.path().join("0.log")).unwrap();
        assert!(log.starts_with("one more\none more\n"), "{log}");
    }

    #[test]
    fn without_restart_dead_processes_stay_dead_and_others_run() {
        let folder = tempfile::tempdir().unwrap();
        let scripts = ["exit 7", "sleep 1.5; exit 8", "exec sleep 60"];
        let supervised = Supervised::scripts(folder.path(), Restart::Never, &scripts);
        let mut starts = 0;
        let mut exits = Vec::new();
        while exits.len() < 2 {
            match supervised.next() {
                (_, Change::Started { .. }) => starts += 1,
                exit => exits.push(exit),
            }
        }
        assert_eq!(exits, [(0, ended("exit code 7", false)), (1, ended("exit code 8", false))]);
        assert_eq!(supervised.end(), [(2, ended("killed by signal 15", true))]);
        assert_eq!(starts, 3);
    }

    #[test]
    fn a_start_request_starts_a_dead_process_and_ignores_a_running_one() {
        let folder = tempfile::tempdir().unwrap();
        let scripts = ["exit 7", "exec sleep 60"];
        let supervised = Supervised::scripts(folder.path(), Restart::Never, &scripts);
        let next = || loop {
            match supervised.next() {
                (1, Change::Started { .. }) => {}
                other => return other,
            }
        };
        for _ in 0..2 {
            assert!(matches!(next(), (0, Change::Started { .. })));
            assert_eq!(next(), (0, ended("exit code 7", false)));
            supervised.starter.start(1);
            supervised.starter.start(9);
            supervised.starter.start(0);
        }
        let starts = supervised.end();
        assert!(!starts.iter().any(|it| matches!(it, (1, Change::Started { .. }))), "{starts:?}");
    }

    #[test]
    fn shutdown_goes_by_stage_and_kills_processes_that_ignore_sigterm() {
        let folder = tempfile::tempdir().unwrap();
        let stubborn = "trap '' TERM; echo deaf; while :; do sleep 1; done";
        let polite = "trap 'exit 3' TERM; echo ready; while :; do sleep 0.05; done";
        let scripts = [polite, stubborn, polite];
        let supervised = Supervised::scripts(folder.path(), Restart::AfterASecond, &scripts);
        for _ in 0..3 {
            supervised.next();
        }
        // Wait until the scripts report that their traps are set.
        for position in 0..3 {
            let log = folder.path().join(format!("{position}.log"));
            while std::fs::read_to_string(&log).unwrap_or_default().is_empty() {
                std::thread::yield_now();
            }
        }
        let exits = supervised.end();
        assert_eq!(
            exits,
            [
                (2, ended("exit code 3", true)),
                (1, ended("killed by signal 9", true)),
                (0, ended("exit code 3", true)),
            ]
        );
    }

    #[test]
    fn a_missing_executable_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let (sender, changes) = channel();
        let report: Report = Box::new(move |_, change| drop(sender.send(change.clone())));
        let program = Program {
            name: "nothing".into(),
            executable: folder.path().join("nothing"),
            arguments: Vec::new(),
            log: None,
            stage: 0,
        };
        let stop = Stop::new();
        stop.request();
        Supervisor::new(vec![program], Restart::Never, Duration::ZERO, report).run(&stop);
        let change = changes.recv().unwrap();
        let Change::Ended { how, wanted: false } = change else {
            panic!("{change:?}");
        };
        assert!(how.starts_with("cannot be started: No such file"), "{how}");
    }
}
