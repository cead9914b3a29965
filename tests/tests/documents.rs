//! Checks the documentation and examples against the code.
//!
//! The configurations under `deploy/` must load and mention every setting. Every guarantee in
//! `docs/concepts/semantics.md` must name a test.

use std::path::{Path, PathBuf};

use master::logic::replicated::work::retention::{FINISHED_JOBS, RETENTION_US, YOUNGEST_US};
use node::config;
use proto::time::Duration;
use serde::Serialize;
use serde::de::DeserializeOwned;

fn example(tier: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(format!("{tier}.toml"))
}

/// Loads the tier's example and checks that it mentions every key of `T`.
fn check<T: DeserializeOwned + Serialize>(tier: &str) {
    let path = example(tier);
    let loaded = match config::load::<T>(Some(&path), &[], &[]) {
        Ok(loaded) => loaded,
        Err(error) => panic!("{tier}: {error}"),
    };
    let text = std::fs::read_to_string(&path).expect("an example");
    let settings = toml::Table::try_from(&loaded.settings).expect("settings are TOML");
    for (table, keys) in settings {
        for key in keys.as_table().expect("settings are tables").keys() {
            let is_mentioned = text.lines().map(|line| line.trim_start_matches("# ")).any(|line| {
                line.starts_with(&format!("{key} = ")) || line == format!("[{table}.{key}]")
            });
            assert!(is_mentioned, "{}: {table}.{key} is not mentioned", path.display());
        }
    }
}

#[test]
fn every_example_config_loads_and_mentions_every_setting() {
    check::<master::Config>("master");
    check::<balancer::config::Config>("balancer");
    check::<worker::config::Config>("worker");
    check::<storage::config::Config>("storage");
    check::<gateway::config::Config>("gateway");
}

#[test]
fn an_unknown_key_is_refused_with_a_suggestion() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("worker.toml");
    let text = std::fs::read_to_string(example("worker")).expect("an example");
    std::fs::write(&path, text.replace("slots = 0", "slotz = 0")).expect("written");
    let error = config::load::<worker::config::Config>(Some(&path), &[], &[])
        .expect_err("the key does not exist")
        .to_string();
    assert!(error.contains("slotz") && error.contains("slots"), "{error}");
}

#[test]
fn every_node_config_of_the_deployment_phases_loads() {
    let deploy = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    for (phase, node_count) in
        [("phase-1", 6), ("phase-2", 7), ("phase-3", 9), ("phase-4", 11), ("phase-5", 12)]
    {
        let files = std::fs::read_dir(deploy.join(phase)).expect("a folder");
        let files = files.map(|entry| entry.expect("an entry").path());
        let configs: Vec<PathBuf> =
            files.filter(|path| path.extension().is_some_and(|it| it == "toml")).collect();
        assert_eq!(configs.len(), node_count, "{phase}");
        for path in configs {
            let node = path.file_stem().and_then(|name| name.to_str()).expect("a name");
            let read = match node.split('-').next() {
                Some("master") => read::<master::Config>(&path),
                Some("balancer") => read::<balancer::config::Config>(&path),
                Some("worker") => read::<worker::config::Config>(&path),
                Some("gateway") => read::<gateway::config::Config>(&path),
                _ => read::<storage::config::Config>(&path),
            };
            assert_eq!(read, Ok(()), "{}", path.display());
        }
    }
}

fn read<T: DeserializeOwned + Serialize>(path: &Path) -> Result<(), String> {
    config::load::<T>(Some(path), &[], &[]).map(drop).map_err(|error| error.to_string())
}

/// The folders with the workspace's sources.
const PACKAGES: &[&str] = &[
    "balancer",
    "cli",
    "client",
    "consensus",
    "master",
    "mount",
    "node",
    "proto",
    "python/tests",
    "runner",
    "storage",
    "tests",
    "worker",
];

fn sources(folder: &Path, found: &mut String) {
    for entry in std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry"))
    {
        let path = entry.path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|it| it == "rs" || it == "py") {
            found.push_str(&std::fs::read_to_string(&path).expect("a source"));
        }
    }
}

#[test]
fn every_promise_names_a_test_that_exists() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = std::fs::read_to_string(top.join("docs/concepts/semantics.md")).expect("a page");
    let mut code = String::new();
    PACKAGES.iter().for_each(|package| sources(&top.join(package), &mut code));
    let promises =
        page.lines().filter(|line| line.starts_with("| ") && line.matches('|').count() > 3);
    let mut promise_count = 0;
    for promise in promises.filter(|line| !line.starts_with("| ---") && !line.ends_with("| test |"))
    {
        promise_count += 1;
        let tests = promise.rsplit('|').nth(1).expect("a column").split('`').skip(1).step_by(2);
        let tests: Vec<&str> = tests.collect();
        assert!(!tests.is_empty(), "no test: {promise}");
        for test in tests {
            let exists = ["fn", "def"].iter().any(|word| code.contains(&format!("{word} {test}(")));
            assert!(exists, "{test} does not exist: {promise}");
        }
    }
    assert!(promise_count > 20, "{promise_count} promises: the page is read wrongly");
}

/// Returns the documented settings with their defaults from the code.
fn defaults() -> Vec<(&'static str, String)> {
    use proto::description::{
        DEFAULT_CPU_MILLI, DEFAULT_MAX_CRASHES, JobDescription, MAX_LOST_ATTEMPTS, Program, Runtime,
    };
    let runtime = Runtime::Command { program: Program::Inline, arguments: Vec::new() };
    let job = JobDescription::new(runtime);
    let none = |is_none: bool| if is_none { "none" } else { "some" }.to_owned();
    let hours = |us: u64| us / 3_600_000_000;
    let time = |it: Duration| match it.as_micros() {
        us if us % 1_000_000 == 0 => format!("{} s", us / 1_000_000),
        us => format!("{} ms", us / 1_000),
    };
    let raft = consensus::Config::default();
    let storage = storage::config::StorageConfig::default();
    vec![
        ("`--retries`", job.retries.to_string()),
        ("`--max-crashes`", DEFAULT_MAX_CRASHES.to_string()),
        ("lost attempts of a task", MAX_LOST_ATTEMPTS.to_string()),
        ("`--max-fails`", none(job.max_fails.is_none())),
        ("`--time-limit`", none(job.time_limit.is_none())),
        ("`--mem`", none(job.memory_bytes == 0)),
        ("`--cpus`", (DEFAULT_CPU_MILLI / 1000).to_string()),
        ("replicas of files", master::logic::replicated::data::ring::REPLICAS.to_string()),
        ("retention of finished jobs without a name", format!("{} days", hours(RETENTION_US) / 24)),
        ("finished jobs per owner, named and unnamed each", FINISHED_JOBS.to_string()),
        ("minimum retention of jobs above that quota", format!("{} hour", hours(YOUNGEST_US))),
        ("worker timeout", time(balancer::logic::WORKER_TIMEOUT)),
        (
            "wait for a missing replica (`fewer_replicas_after_s`)",
            format!("{} s", master::config::MasterConfig::default().fewer_replicas_after_s),
        ),
        ("worker heartbeat", time(worker::logic::HEARTBEAT)),
        (
            "timeout before a storage node is removed (`repair_grace_s`)",
            time(master::config::MasterConfig::default().repair_grace()),
        ),
        (
            "rate at which a storage node sends moving blocks to other nodes (`move_mib_per_s`)",
            format!("{} MiB/s", storage.move_mib_per_s),
        ),
        (
            "garbage collection interval while there may be garbage (`remuda cluster setting sweep_period_s`)",
            format!("{} hour", master::logic::replicated::data::collections::PERIOD_S / 3_600),
        ),
        (
            "replica check of all blocks of a storage node (`pass_period_s`)",
            format!("every {} minutes", storage.pass_period_s / 60),
        ),
        (
            "time to verify the digest of every block once (`scrub_period_s`)",
            format!("{} days", storage.scrub_period_s / (24 * 3600)),
        ),
        ("balancer lease", time(master::logic::LEASE)),
        ("renewal of the lease", time(balancer::logic::RENEW_INTERVAL)),
        ("Raft tick", time(raft.tick)),
        ("Raft election", format!("{} ticks", raft.election_ticks)),
    ]
}

#[test]
fn the_documented_defaults_match_the_code() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/defaults.md");
    let page = std::fs::read_to_string(page).expect("a page");
    let (_, table) = page.split_once("# Defaults\n").expect("the heading");
    let rows = table.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |"));
    let rows = rows.filter_map(|row| row.split_once(" | ")).skip(2);
    let written: Vec<(&str, String)> =
        rows.map(|(setting, default)| (setting, default.to_owned())).collect();
    assert_eq!(written, defaults());
}

#[test]
fn resources_are_devices_amounts_or_labels() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("worker.toml");
    let example = std::fs::read_to_string(example("worker")).expect("an example");
    let load = |lines: &str| {
        std::fs::write(&path, format!("{example}\n[worker.resources]\n{lines}\n"))
            .expect("written");
        let loaded = config::load::<worker::config::Config>(Some(&path), &[], &[]);
        loaded.map(|it| it.show().expect("TOML")).map_err(|error| node::log::chain(&error))
    };
    let shown = load("gpu = [\"0\", \"0\"]\r\nfpga = 1\r\na100 = true").expect("all three kinds");
    for line in ["[worker.resources]", "gpu = [\"0\", \"0\"]", "fpga = 1", "a100 = true"] {
        assert!(shown.contains(line), "{shown}");
    }
    let many: String = (0..16).map(|number| format!("r{number} = 1\n")).collect();
    for (lines, cause) in [
        ("gpu = \"0,1\"", "a list of devices"),
        ("gpu = [0, 1]", "a list of devices"),
        ("gpu = [\"0,1\"]", "one entry for each device"),
        ("gpu = true", "a list of devices"),
        ("fpga = -1", "an amount"),
        ("\"a b\" = 1", "needs a name"),
        (&many, "at most 15"),
    ] {
        let error = load(lines).expect_err(lines);
        assert!(error.contains(cause) && error.contains("worker.toml"), "{error}");
    }
}
