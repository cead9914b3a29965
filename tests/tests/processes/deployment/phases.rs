//! Tests the phases under `deploy/`: each starts the cluster that its README describes, and
//! survives the failures listed there.

use std::path::PathBuf;
use std::process::Command;

use cluster_tests::wait::until;
use serde_json::Value;

use crate::support::cluster::{Cluster, LONG, program};
use crate::support::ports::Ports;

/// The number of tasks in the job that runs during the failures.
const TASKS: u64 = 60;

const TIERS: &[&str] = &["worker", "storage", "balancer", "master"];

/// Returns the line that task `index` reads from its input and prints.
fn line(index: u64) -> String {
    format!("{}\n", index * index + 7)
}

/// A running phase with its own folder.
struct Phase {
    /// The test folder, which the tasks' user can enter. It contains no `remuda dev` cluster.
    place: Cluster,
    /// The script that starts and stops the phase, relative to `deploy/`.
    script: &'static str,
    _ports: Option<Ports>,
    /// The environment variables for the script.
    variables: Vec<(&'static str, String)>,
}

impl Phase {
    /// Starts a phase as local processes.
    #[track_caller]
    fn start(script: &'static str) -> Phase {
        let ports = Ports::claim_for_phase();
        let prefix = ports.first / 1_000;
        Phase::start_with(script, vec![("PORTS", prefix.to_string())], Some(ports))
    }

    #[track_caller]
    fn start_with(
        script: &'static str,
        variables: Vec<(&'static str, String)>,
        ports: Option<Ports>,
    ) -> Phase {
        let place = Cluster::home_in(&std::env::temp_dir());
        let everybody = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(place.place(), everybody).expect("make it passable");
        let phase = Phase { place, script, variables, _ports: ports };
        let started = phase.script("start", &[]);
        assert!(started.contains("nodes run"), "{started}");
        phase
    }

    fn folder(&self) -> PathBuf {
        self.place.place().join("phase")
    }

    /// Runs the phase's script and returns its standard output.
    #[track_caller]
    fn script(&self, what: &str, arguments: &[&str]) -> String {
        let deploy = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy");
        let mut command = Command::new("timeout");
        command.arg("120").arg(deploy.join(self.script)).arg(what).arg(self.folder());
        command.args(arguments).env("REMUDA", program());
        command.envs(self.variables.iter().map(|(name, value)| (name, value)));
        let output = command.output().expect("run the script");
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{what}: {said}{errors}");
        said
    }

    #[track_caller]
    fn run(&self, arguments: &[&str]) -> crate::support::cluster::CommandOutput {
        let cluster = self.script("addresses", &[]);
        let (command, rest) = arguments.split_first().expect("a command");
        self.place.run(&[&[*command, "--cluster", cluster.trim()], rest].concat())
    }

    /// Returns the names of a tier's nodes, leaders first.
    #[track_caller]
    fn tier(&self, tier: &str) -> Vec<String> {
        let nodes = self.run(&["nodes", "--json"]).json();
        let mut nodes: Vec<Value> = nodes.as_array().expect("a list of nodes").clone();
        nodes.retain(|node| node["tier"] == tier);
        nodes.sort_by_key(|node| node["leads"] != Value::Bool(true));
        // The port gives the node's number in every phase: 7203 is balancer 3.
        let name = |node: &Value| {
            let port: u32 = node["address"].as_str()?.rsplit(':').next()?.parse().ok()?;
            Some(format!("{tier}-{}", port % 100))
        };
        nodes.iter().map(|node| name(node).expect("an address of ours")).collect()
    }

    /// Submits a job whose tasks each print a line from their own input. Returns its UUID.
    #[track_caller]
    fn submit(&self) -> String {
        let input = self.place.place().join("input");
        std::fs::create_dir(&input).expect("make a folder");
        for index in 0..TASKS {
            std::fs::write(input.join(index.to_string()), line(index)).expect("write an input");
        }
        let input = format!("lines={}", input.display());
        let array = format!("0-{}", TASKS - 1);
        let task = "sleep 0.2; cat \"$REMUDA_INPUTS/lines/{index}\"";
        let submit = ["submit", "--array", &array, "--input", &input, "--", "/bin/sh", "-c", task];
        self.run(&submit).ok().trim().to_owned()
    }

    #[track_caller]
    fn done(&self, job: &str) -> u64 {
        self.run(&["status", job, "--json"]).json()["done"].as_u64().expect("a number")
    }

    /// Waits until some tasks are done, and asserts that the job is not nearly finished.
    #[track_caller]
    fn until_it_works(&self, job: &str) {
        let done = until("the first tasks", LONG, || Some(self.done(job)).filter(|&it| it >= 5));
        assert!(done < TASKS * 4 / 5, "the kill comes too late: {done} of {TASKS} are done");
    }

    /// Waits for the job to finish and checks the output of each task.
    #[track_caller]
    fn assert_ends(&self, job: &str) {
        self.run(&["wait", job]).ok();
        let results = self.place.place().join("results");
        let source = format!("job:{job}");
        self.run(&["get", &source, results.to_str().expect("UTF-8")]).ok();
        for index in 0..TASKS {
            let printed = std::fs::read_to_string(results.join(index.to_string()).join("stdout"));
            assert_eq!(printed.ok(), Some(line(index)), "task {index}");
        }
    }
}

impl Drop for Phase {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.folder().join("log");
            for entry in std::fs::read_dir(log).into_iter().flatten().flatten() {
                let text = std::fs::read_to_string(entry.path()).unwrap_or_default();
                let from = text.lines().count().saturating_sub(5);
                let name = entry.file_name();
                text.lines().skip(from).for_each(|line| eprintln!("{}: {line}", name.display()));
            }
        }
        self.script("stop", &[]);
    }
}

/// Kills one process of each of these tiers while a job runs. It kills the leader, if any.
#[track_caller]
fn assert_survives(phase: &Phase, tiers: &[&str]) {
    let job = phase.submit();
    phase.until_it_works(&job);
    let mut dead = Vec::new();
    for tier in tiers {
        let victim = phase.tier(tier).swap_remove(0);
        phase.script("kill", &[&victim]);
        dead.push(victim);
    }
    phase.assert_ends(&job);
    let status = phase.script("status", &[]);
    for node in dead {
        assert!(status.contains(&format!("{node} does not run")), "it stays dead: {status}");
    }
}

#[test]
fn phase_1_survives_a_worker() {
    let phase = Phase::start("phase-1/run");
    assert_eq!(phase.tier("worker").len(), 3);
    let job = phase.submit();
    phase.until_it_works(&job);
    phase.script("kill", &["worker-2"]);
    phase.assert_ends(&job);
    assert!(phase.script("status", &[]).contains("worker-2 does not run"), "it stays dead");
}

#[test]
fn phase_2_survives_the_primary_balancer() {
    assert_survives(&Phase::start("phase-2/run"), &["balancer"]);
}

#[test]
fn phase_3_survives_the_leading_master() {
    assert_survives(&Phase::start("phase-3/run"), &["master"]);
}

#[test]
fn phase_4_survives_one_process_of_each_tier() {
    assert_survives(&Phase::start("phase-4/run"), TIERS);
}

#[test]
fn phase_5_survives_a_zone_and_nodes_that_join_and_leave() {
    let phase = Phase::start("phase-5/run");
    let job = phase.submit();
    phase.run(&["hold", &job]).ok();
    phase.script("leave", &["worker-3"]);
    assert_eq!(phase.tier("worker").len(), 2);
    phase.script("start", &[]);
    phase.run(&["release", &job]).ok();
    phase.until_it_works(&job);
    for tier in TIERS {
        phase.script("kill", &[&format!("{tier}-1")]);
    }
    phase.assert_ends(&job);
}

#[test]
#[ignore = "it needs a Docker engine and the images: make test-containers"]
fn phase_4_survives_one_container_of_each_tier() {
    let network = format!("172.31.{}", std::process::id() % 256);
    let tag = "test".to_owned();
    let phase = Phase::start_with("images/phase-4", vec![("NETWORK", network), ("TAG", tag)], None);
    assert_survives(&phase, TIERS);
}
