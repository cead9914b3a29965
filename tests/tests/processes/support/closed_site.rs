//! A cluster of separate `remuda serve` processes, set up with the commands that an admin types.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Child;

use cluster_tests::wait::until;
use node::clock::Clock;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::cluster::{Cluster, LONG, program};
use crate::support::ports::Ports;

/// `as NAME COMMAND…` runs a command with the home of a person. The admin's home is the default.
const AS: &str = r#"as() { local name=$1; shift; XDG_CONFIG_HOME=$PWD/home-$name "$@"; }
"#;

/// The nodes by name, such as `worker-1`. Each has a data folder and a log of that name.
pub(crate) struct Site {
    pub(crate) home: Cluster,
    ports: Ports,
    nodes: BTreeMap<String, Child>,
}

impl Site {
    pub(crate) fn empty() -> Site {
        let home = Cluster::home_in(&std::env::temp_dir());
        fs::set_permissions(home.place(), PermissionsExt::from_mode(0o755)).expect("open it");
        Site { home, ports: Ports::claim(), nodes: BTreeMap::new() }
    }

    /// Starts a closed cluster with one node of each tier. The admin is called ada.
    pub(crate) fn closed() -> Site {
        let mut site = Site::empty();
        site.configure_master(1, "");
        let made = site.home.shell("remuda cluster init --closed --config master-1.toml");
        site.serve("master-1", "remuda serve master --config master-1.toml");
        let join =
            made.stderr.lines().find(|it| it.contains("remuda join")).expect("an invitation");
        site.ok(&format!("{join} --name ada"));
        site.invite("storage-1", "");
        site.invite("balancer-1", "");
        site.invite("worker-1", "REMUDA_WORKER_SLOTS=4");
        site.await_health();
        site
    }

    pub(crate) fn master_address(&self, number: u16) -> String {
        format!("tcp://127.0.0.1:{}", self.ports.first + number)
    }

    pub(crate) fn configure_master(&self, number: u16, more: &str) {
        let address = self.master_address(number);
        let text = format!("[node]\ndata = 'master-{number}'\nlisten = '{address}'\n{more}\n");
        fs::write(self.home.place().join(format!("master-{number}.toml")), text).expect("write");
    }

    /// Starts a node with the command that `remuda invite` prints.
    pub(crate) fn invite(&mut self, name: &str, variables: &str) {
        let (tier, number) = name.split_once('-').expect("a name such as worker-1");
        let listen = match tier {
            "master" => format!(
                "REMUDA_NODE_LISTEN={}",
                self.master_address(number.parse().expect("a number"))
            ),
            _ => String::new(),
        };
        let command = self.ok(&format!("remuda invite {tier}"));
        self.serve(
            name,
            &format!(
                "REMUDA_NODE_DATA={name} REMUDA_NODE_NAME={name} {listen} {variables} {command}"
            ),
        );
    }

    /// Runs a command line as a node, and keeps it for [`Site::restart`].
    pub(crate) fn serve(&mut self, name: &str, line: &str) {
        fs::write(self.home.place().join(format!("{name}.sh")), format!("exec env {line}"))
            .expect("write");
        self.restart(name);
    }

    pub(crate) fn restart(&mut self, name: &str) {
        self.stop(name, Signal::TERM);
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.home.place().join(format!("{name}.log")));
        let mut command = self.home.command_of(Path::new("/bin/sh"), &[&format!("{name}.sh")]);
        let folder = program().parent().expect("a folder").display().to_string();
        command.env("PATH", format!("{folder}:{}", std::env::var("PATH").expect("a PATH")));
        let child = command.stderr(log.expect("a log")).spawn().expect("start a node");
        self.nodes.insert(name.to_owned(), child);
    }

    pub(crate) fn stop(&mut self, name: &str, signal: Signal) {
        let Some(mut child) = self.nodes.remove(name) else { return };
        // The process may have ended by itself.
        let _ = kill_process(Pid::from_child(&child), signal);
        for _ in 0..1_500 {
            if !matches!(child.try_wait(), Ok(None)) {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        let _ = (child.kill(), child.wait());
    }

    /// Returns the process ID of a node that runs.
    pub(crate) fn pid(&self, name: &str) -> u32 {
        self.nodes[name].id()
    }

    /// Returns the names of the nodes that have exited by themselves.
    pub(crate) fn exited(&mut self) -> Vec<String> {
        let exited =
            |(name, child): (&String, &mut Child)| child.try_wait().ok()?.map(|_| name.clone());
        self.nodes.iter_mut().filter_map(exited).collect()
    }

    pub(crate) fn log(&self, name: &str) -> String {
        fs::read_to_string(self.home.place().join(format!("{name}.log"))).unwrap_or_default()
    }

    #[track_caller]
    pub(crate) fn await_log(&self, name: &str, words: &str) {
        until(&format!("{words:?} from {name}"), LONG, || {
            self.log(name).contains(words).then_some(())
        });
    }

    /// Waits until a script succeeds.
    #[track_caller]
    pub(crate) fn await_ok(&self, script: &str) {
        let clock = Clock::start();
        until(script, LONG + LONG, || {
            let said = self.home.shell(&format!("{AS}{script}"));
            assert!(said.exit == 0 || clock.now().0 < LONG.0, "{script}\n{said:?}");
            (said.exit == 0).then_some(())
        });
    }

    #[track_caller]
    pub(crate) fn await_health(&self) {
        self.await_ok(
            "remuda health && test \"$(remuda ring status --json | grep -c member)\" = 1",
        );
    }

    #[track_caller]
    pub(crate) fn ok(&self, script: &str) -> String {
        self.home.shell(&format!("{AS}{script}")).ok()
    }

    #[track_caller]
    pub(crate) fn prints(&self, script: &str, wanted: &str) {
        self.home.prints(&format!("{AS}{script}"), wanted);
    }

    #[track_caller]
    pub(crate) fn says(&self, script: &str, exit: i32, words: &str) {
        self.home.says(&format!("{AS}{script}"), exit, words);
    }

    /// Builds a `remuda` command with the home of a person.
    pub(crate) fn command_as(&self, name: &str, arguments: &[&str]) -> std::process::Command {
        let mut command = self.home.command(arguments);
        command.env("XDG_CONFIG_HOME", self.home.place().join(format!("home-{name}")));
        command
    }

    /// Lets a person join.
    #[track_caller]
    pub(crate) fn welcome(&self, name: &str) {
        self.ok(&format!("remuda invite {name} | as {name} remuda join"));
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // Workers come last by name and must stop first, while their results have a place to go.
        for name in self.nodes.keys().rev().cloned().collect::<Vec<_>>() {
            if std::thread::panicking() {
                let log = self.log(&name);
                let from = log.lines().count().saturating_sub(8);
                log.lines().skip(from).for_each(|line| eprintln!("{name}: {line}"));
            }
            self.stop(&name, if name.starts_with("worker") { Signal::TERM } else { Signal::KILL });
        }
        // A worker that a test has killed leaves its mounts.
        for entry in fs::read_dir(self.home.place()).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().contains("worker") && entry.path().is_dir() {
                worker::inputs::clean(&entry.path()).iter().for_each(|it| eprintln!("{it}"));
            }
        }
    }
}
