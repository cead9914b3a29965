//! A real local cluster for one test, which runs the `remuda` binary in its own folders.
//!
//! The binary must already be built. Dropping the cluster stops its processes, and kills them if
//! that fails. No other process is ever signalled.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::mpsc::channel;
use std::sync::{Mutex, PoisonError};

use cluster_tests::wait::until;
use node::keys::{KeyFile, KeyPair, NODE_FILE};
use proto::access::{PublicKey, key_of, with_key, without_key};
use proto::time::Duration;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde_json::Value;

/// A timeout that is long enough for a busy machine.
pub(crate) const LONG: Duration = Duration::from_secs(60);

/// The timeout of a command that should end on its own.
const LONGEST: Duration = Duration::from_secs(150);

/// The warning of a worker that restarts after being killed. It is always allowed, because only
/// tests kill workers here.
const KILLED: &str = "the worker died with tasks the last time";

/// The warning about the disk of the machine that runs the tests.
const FILLING: &str = "the disk is filling up";

/// Returns true if all local clusters get keys, as in `make test-closed`.
pub(crate) fn is_closed_run() -> bool {
    std::env::var_os("CLOSED_CLUSTERS").is_some()
}

/// Returns the path of the `remuda` binary, next to the folder of the test binaries.
pub(crate) fn program() -> PathBuf {
    let test = std::env::current_exe().expect("a test has a path");
    let deps = test.parent().expect("a test has a folder");
    let program = deps.parent().expect("that folder has a parent").join("remuda");
    static FAULT: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    if let Some(fault) = FAULT.get_or_init(|| build_fault(&program)) {
        panic!(
            "{} {fault}; run `make test-processes TESTS=NAME`, which builds it",
            program.display()
        );
    }
    program
}

/// Returns why `program` cannot be tested. `cargo test --test processes` does not build it, and a
/// test of an old program passes or fails for the wrong reason.
fn build_fault(program: &Path) -> Option<String> {
    let modified = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
    let Some(built) = modified(program) else { return Some("is missing".to_owned()) };
    // Cargo lists a program's sources in this file.
    let sources = std::fs::read_to_string(program.with_extension("d")).ok()?;
    let is_newer = |source: &&str| modified(Path::new(source)).is_some_and(|time| time > built);
    let newer = sources.split_whitespace().filter(|it| it.ends_with(".rs")).find(is_newer)?;
    Some(format!("is older than {newer}"))
}

/// The output and exit code of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) exit: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl CommandOutput {
    pub(crate) fn of(output: Output) -> CommandOutput {
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("it says UTF-8");
        CommandOutput {
            exit: output.status.code().unwrap_or(-1),
            stdout: text(output.stdout),
            stderr: text(output.stderr),
        }
    }

    /// Asserts success and returns the standard output.
    #[track_caller]
    pub(crate) fn ok(self) -> String {
        assert_eq!(self.exit, 0, "{self:?}");
        self.stdout
    }

    /// Asserts success and parses the standard output as JSON.
    #[track_caller]
    pub(crate) fn json(self) -> Value {
        let text = self.ok();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }
}

/// A process as `dev status` lists it.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub(crate) name: String,
    pub(crate) tier: String,
    pub(crate) node: String,
    pub(crate) pid: Option<u32>,
    pub(crate) address: String,
    pub(crate) leads: bool,
    pub(crate) starts: u64,
}

/// The address of a node. In a closed cluster, also the admin's key and the node's.
pub(crate) struct Port {
    address: String,
    keys: Option<(KeyPair, PublicKey)>,
}

impl Port {
    /// Returns the way to a node of a closed cluster, whose address names its key.
    pub(crate) fn with_key(address: &str, own: KeyPair) -> Port {
        let server = key_of(address).expect("an address with a key");
        Port { address: without_key(address).to_owned(), keys: Some((own, server)) }
    }

    /// Passes the address to a program, with the node's key, and the admin's key in `SECRET_KEY`.
    pub(crate) fn pass_to(&self, program: &mut Command) {
        let Some((own, server)) = &self.keys else {
            program.arg(&self.address);
            return;
        };
        program.arg(with_key(&self.address, *server)).env("SECRET_KEY", own.secret_text());
    }

    #[track_caller]
    pub(crate) fn connect(&self, socket: &zmq::Socket) {
        if let Some((own, server)) = &self.keys {
            own.secure(socket, Some(*server)).expect("options");
        }
        socket.connect(&self.address).expect("an address");
    }
}

/// A local cluster and a working folder for its user.
pub(crate) struct Cluster {
    home: tempfile::TempDir,
    /// Substrings of the warnings that this test expects.
    provoked: Mutex<Vec<&'static str>>,
}

impl Cluster {
    /// Starts a cluster. `shape` contains flags for `remuda dev`.
    #[track_caller]
    pub(crate) fn start(shape: &[&str]) -> Cluster {
        let cluster = Cluster::home();
        cluster.dev(shape).ok();
        cluster
    }

    /// Creates the working folder without starting a cluster.
    pub(crate) fn home() -> Cluster {
        // Use a real disk, because /tmp is in memory on many machines.
        Cluster::home_in(Path::new(env!("CARGO_TARGET_TMPDIR")))
    }

    /// Creates the working folder inside `space`.
    pub(crate) fn home_in(space: &Path) -> Cluster {
        let home = tempfile::Builder::new().prefix("remuda-test-").tempdir_in(space);
        let home = home.expect("make a folder");
        std::fs::create_dir(home.path().join("run")).expect("make a folder");
        Cluster { home, provoked: Mutex::default() }
    }

    /// Allows warnings that contain `words`. Any other warning, and any error, in the cluster's
    /// logs fails the test at its end.
    pub(crate) fn allow_warning(&self, words: &'static str) {
        self.provoked.lock().unwrap_or_else(PoisonError::into_inner).push(words);
    }

    /// Returns the errors and unexpected warnings in the logs.
    fn unexpected_log_lines(&self) -> Vec<String> {
        let provoked = self.provoked.lock().unwrap_or_else(PoisonError::into_inner);
        let is_surprise = |line: &&str| {
            let is_provoked =
                provoked.iter().chain([&KILLED, &FILLING]).any(|words| line.contains(words));
            line.contains(" ERROR ") || (line.contains(" WARN ") && !is_provoked)
        };
        let folders = std::fs::read_dir(self.folder()).into_iter().flatten().flatten();
        let names = folders.map(|entry| entry.file_name().to_string_lossy().into_owned());
        names
            .flat_map(|name| {
                let log = self.log(&name);
                let lines = log.lines().filter(is_surprise);
                lines.map(|line| format!("{name}: {line}")).collect::<Vec<String>>()
            })
            .collect()
    }

    /// Returns the working folder, which is removed with the cluster.
    pub(crate) fn place(&self) -> &Path {
        self.home.path()
    }

    pub(crate) fn folder(&self) -> PathBuf {
        self.home.path().join(".remuda")
    }

    /// Builds a `remuda` command that runs in the working folder.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        self.command_of(&program(), arguments)
    }

    /// Like `command`, with another program.
    pub(crate) fn command_of(&self, program: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        command
            .args(arguments)
            .current_dir(self.home.path())
            .env("XDG_RUNTIME_DIR", self.home.path().join("run"))
            .env("XDG_CONFIG_HOME", self.home.path().join("config"))
            .env("XDG_CACHE_HOME", self.home.path().join("cache"))
            .env("REMUDA_SEARCH_ROOT", self.home.path())
            // The folder lies in this repository, which is no test's project.
            .env("GIT_CEILING_DIRECTORIES", self.home.path().parent().expect("a folder"))
            .env("_REMUDA_USER_RECORDS", self.home.path().join("userdb"))
            .env_remove("REMUDA_CLUSTER")
            .env_remove("COLUMNS")
            .stdin(Stdio::null());
        // A joined cluster is named, because any local cluster of this machine would come first.
        if self.place().join("config/remuda/default.toml").exists() && !self.folder().exists() {
            command.env("REMUDA_CLUSTER", "default");
        }
        command
    }

    /// Runs a command to completion.
    #[track_caller]
    pub(crate) fn run(&self, arguments: &[&str]) -> CommandOutput {
        let mut command = self.command(arguments);
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let child = child.expect("run the program");
        let process = pidfd_open(Pid::from_child(&child), PidfdFlags::empty()).expect("it runs");
        let (sender, ended) = channel();
        std::thread::spawn(move || sender.send(child.wait_with_output()));
        match ended.recv_timeout(LONGEST.to_std()) {
            Ok(output) => CommandOutput::of(output.expect("hear from the program")),
            Err(_) => {
                // It may have ended just now.
                let _ = pidfd_send_signal(&process, Signal::KILL);
                panic!("{arguments:?} takes longer than {LONGEST}");
            }
        }
    }

    /// Starts or restarts the cluster and waits until it responds.
    #[track_caller]
    pub(crate) fn dev(&self, shape: &[&str]) -> CommandOutput {
        if !is_closed_run() {
            return self.run(&[&["dev", "--detach"], shape].concat());
        }
        let is_new = !self.folder().join("dev.toml").exists() && !shape.contains(&"--closed");
        let closed: &[&str] = if is_new { &["--closed"] } else { &[] };
        let started = self.run(&[&["dev", "--detach"], closed, shape].concat());
        for path in self.key_copies() {
            std::fs::create_dir_all(path.parent().expect("a folder")).expect("make a folder");
            // A cluster that did not start has no key.
            let _ = std::fs::copy(self.folder().join(NODE_FILE), path);
        }
        started
    }

    /// Returns the places where commands, and clients in this process, look for an address's key.
    fn key_copies(&self) -> [PathBuf; 2] {
        let name = self.place().file_name().map(Path::new).expect("a name").with_extension("toml");
        let shared = client::credentials::config_folder().expect("XDG_CONFIG_HOME is set");
        [self.place().join("config/remuda").join(&name), shared.join(&name)]
    }

    /// Returns the line of table `[node]` that lets another node into a cluster with keys.
    #[track_caller]
    pub(crate) fn join_setting(&self, tier: &str) -> String {
        if !is_closed_run() {
            return String::new();
        }
        let command = self.run(&["invite", tier]).ok();
        format!("join = '{}'\n", command.split('\'').nth(1).expect("an invitation"))
    }

    /// Returns the value of `--cluster` that reaches the cluster through a node. With keys, a
    /// client finds the masters only through its file.
    pub(crate) fn through(&self, address: &str) -> String {
        if is_closed_run() {
            self.key_copies()[0].display().to_string()
        } else {
            address.to_owned()
        }
    }

    /// Returns the way of raw sockets to the node at `address`.
    #[track_caller]
    pub(crate) fn port(&self, address: &str) -> Port {
        let key = |folder: PathBuf| KeyFile::read(&folder.join(NODE_FILE)).ok()?.key;
        let keys = key(self.folder()).map(|own| {
            let node = self.status().into_iter().find(|it| it.address == address).expect("a node");
            (own, key(self.folder().join(node.name)).expect("its key").public())
        });
        Port { address: address.to_owned(), keys }
    }

    #[track_caller]
    pub(crate) fn stop(&self) {
        self.run(&["dev", "stop"]).ok();
    }

    /// Returns the cluster's processes.
    #[track_caller]
    pub(crate) fn status(&self) -> Vec<Listed> {
        let list = self.run(&["dev", "status", "--json"]).json();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let listed = |it: &Value| Listed {
            name: text(&it["name"]),
            tier: text(&it["tier"]),
            node: text(&it["node"]),
            pid: it["pid"].as_u64().and_then(|pid| u32::try_from(pid).ok()),
            address: text(&it["address"]),
            leads: it["leads"] == Value::Bool(true),
            starts: it["starts"].as_u64().unwrap_or_default(),
        };
        list.as_array().expect("a list of processes").iter().map(listed).collect()
    }

    /// Returns the processes of a tier.
    #[track_caller]
    pub(crate) fn tier(&self, tier: &str) -> Vec<Listed> {
        self.status().into_iter().filter(|it| it.tier == tier).collect()
    }

    /// Waits for a tier to have a leader and returns it.
    #[track_caller]
    pub(crate) fn leader(&self, tier: &str) -> Listed {
        until(&format!("a leading {tier}"), LONG, || {
            self.tier(tier).into_iter().find(|it| it.leads)
        })
    }

    /// Returns the log of a process.
    pub(crate) fn log(&self, name: &str) -> String {
        let tier = name.split('-').next().unwrap_or_default();
        let path = self.folder().join(name).join(format!("{tier}.log"));
        std::fs::read_to_string(path).unwrap_or_default()
    }

    /// Restarts a dead process and waits until the roster has its new incarnation.
    #[track_caller]
    pub(crate) fn start_again(&self, name: &str) {
        self.run(&["dev", "start", name]).ok();
        until(&format!("{name} among the nodes"), LONG, || {
            let it = self.status().into_iter().find(|it| it.name == name)?;
            let nodes = self.run(&["nodes", "--json"]);
            let nodes: Value = serde_json::from_str(&nodes.stdout).ok()?;
            let is_it = |node: &&Value| node["node"] == it.node.as_str();
            let known = nodes.as_array()?.iter().find(is_it)?["incarnation"].as_u64()?;
            (it.pid.is_some() && Some(known) == self.incarnation(name)).then_some(())
        });
    }

    /// Returns the incarnation stored in a node's data folder.
    fn incarnation(&self, name: &str) -> Option<u64> {
        let text = std::fs::read_to_string(self.folder().join(name).join("identity")).ok()?;
        let identity: toml::Table = text.parse().ok()?;
        u64::try_from(identity.get("incarnation")?.as_integer()?).ok()
    }

    /// Returns the PID of the supervisor, which keeps the other processes running.
    pub(crate) fn supervisor(&self) -> Option<u32> {
        let text = std::fs::read_to_string(self.folder().join("lock")).ok()?;
        text.trim().parse().ok()
    }

    /// Submits a job and returns its UUID.
    #[track_caller]
    pub(crate) fn submit(&self, arguments: &[&str]) -> String {
        self.run(&[&["submit"], arguments].concat()).ok().trim().to_owned()
    }

    /// Returns the status of a job.
    #[track_caller]
    pub(crate) fn job(&self, job: &str) -> Value {
        self.run(&["status", job, "--json"]).json()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the logs of {}:", self.folder().display());
            for entry in std::fs::read_dir(self.folder()).into_iter().flatten().flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                let log = self.log(&name);
                for line in log.lines().rev().take(5).collect::<Vec<_>>().into_iter().rev() {
                    eprintln!("{name}: {line}");
                }
            }
            // No log says why a task has failed.
            if let Ok(report) = self.command(&["report", "last"]).output() {
                eprintln!("{}", String::from_utf8_lossy(&report.stdout));
            }
        }
        let Ok(true) = self.folder().join("dev.toml").try_exists() else { return };
        let stopped = self.command(&["dev", "stop"]).output();
        if is_closed_run() {
            // Another cluster may get the same addresses.
            self.key_copies().iter().for_each(|path| drop(std::fs::remove_file(path)));
        }
        let is_stopped = stopped.is_ok_and(|output| output.status.success());
        if !is_stopped && let Some(pid) = self.supervisor() {
            kill(pid);
        }
        if !std::thread::panicking() {
            let unexpected_log_lines = self.unexpected_log_lines();
            assert!(
                unexpected_log_lines.is_empty(),
                "nobody expected in the logs: {unexpected_log_lines:#?}"
            );
        }
    }
}

fn signal(pid: u32, signal: Signal) {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).expect("a process");
    let process = pidfd_open(pid, PidfdFlags::empty()).expect("the process runs");
    pidfd_send_signal(&process, signal).expect("it may be signalled");
}

/// Kills a process with SIGKILL.
pub(crate) fn kill(pid: u32) {
    signal(pid, Signal::KILL);
}

/// A process stopped with SIGSTOP, as if its machine hung. It resumes on drop.
pub(crate) struct Frozen {
    process: OwnedFd,
}

impl Frozen {
    /// Stops the process.
    pub(crate) fn freeze(pid: u32) -> Frozen {
        let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).expect("a process");
        let process = pidfd_open(pid, PidfdFlags::empty()).expect("the process runs");
        pidfd_send_signal(&process, Signal::STOP).expect("it may be signalled");
        Frozen { process }
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // The process may have ended with the cluster.
        let _ = pidfd_send_signal(&self.process, Signal::CONT);
    }
}

/// Returns a check of whether a process has ended since this call. Its ID would not tell: beside the test
/// of fork bombs, that is reused within seconds.
pub(crate) fn watch_end(pid: u32) -> impl Fn() -> bool {
    let pid = rustix::process::Pid::from_raw(pid.cast_signed()).expect("no process has the ID 0");
    let process = node::process::ProcessHandle::open(pid).expect("the process runs");
    move || process.wait(proto::time::Duration::ZERO)
}

/// Returns true if a process is running. A zombie is not.
pub(crate) fn runs(pid: u32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = status.rsplit(')').next().and_then(|rest| rest.trim_start().chars().next());
    state.is_some_and(|state| state != 'Z' && state != 'X')
}
