//! Runs the script of `make demo` on a small folder, with the binary under test.

use std::process::{Command, Stdio};

use crate::interfaces::third_party::repository;
use crate::support::cluster::{Cluster, program};

/// The number of tasks, small enough for `make test`, and a pause that makes them outlast the four
/// kills.
const TASKS: (&str, &str) = ("96", "0.3");

#[test]
fn the_demo_gives_the_same_result_as_a_plain_script() {
    let home = Cluster::home();
    let place = home.place();
    let (sources, space) = (place.join("sources"), place.join("room"));
    std::fs::create_dir(&space).unwrap();
    let mut copy = Command::new("cp");
    assert!(copy.arg("-a").arg(repository("tests")).arg(&sources).status().unwrap().success());
    let output = Command::new(repository("scripts/demo"))
        .env("DEMO_PROGRAM", program())
        .env("DEMO_SOURCES", &sources)
        .env("DEMO_ROOM", &space)
        .env("DEMO_TASKS", TASKS.0)
        .env("DEMO_PAUSE", TASKS.1)
        .env("XDG_RUNTIME_DIR", place.join("run"))
        .env("REMUDA_SEARCH_ROOT", &space)
        .env_remove("REMUDA_CLUSTER")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let complaints = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}\n{complaints}");
    for what in [
        "killed the leading master",
        "killed the primary balancer",
        "killed a storage node",
        "killed a worker",
        "equal to the plain script",
        "dispatched under epochs",
        "nothing is left behind",
    ] {
        assert!(said.contains(what), "no {what:?} in:\n{said}\n{complaints}");
    }
    assert_eq!(std::fs::read_dir(&space).unwrap().count(), 0, "it leaves nothing behind");
}
