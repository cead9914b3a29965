//! Tests `remuda doctor`.

use cluster_tests::{Need, has};
use rustix::process::Signal;
use serde_json::Value;

use crate::support::closed_site::Site;
use crate::support::false_clock;

/// Returns the findings of one check that are in this state, each as `NAME: TEXT`.
fn findings(diagnosis: &Value, check: &str, state: &str) -> Vec<String> {
    let all = diagnosis["findings"].as_array().expect("a list").iter();
    let wanted = all.filter(|it| it["check"] == check && it["state"] == state);
    let text = |it: &Value| it.as_str().unwrap_or_default().to_owned();
    wanted.map(|it| format!("{}: {}", text(&it["name"]), text(&it["text"]))).collect()
}

fn diagnose(site: &Site) -> (i32, Value) {
    let said = site.home.run(&["doctor", "--json"]);
    (said.exit, serde_json::from_str(&said.stdout).unwrap_or_else(|_| panic!("{said:?}")))
}

#[test]
fn the_doctor_tries_every_node_and_says_what_to_repair() {
    let mut site = Site::closed();
    site.ok("remuda nodes drain worker-1; remuda nodes resume worker-1");
    let (exit, well) = diagnose(&site);
    assert_eq!(exit, 0, "{well:#}");
    for (check, count) in [("task", 1), ("block", 1), ("clock", 4), ("kernel", 4), ("version", 1)] {
        assert_eq!(findings(&well, check, "ok").len(), count, "{check}: {well:#}");
    }
    assert!(findings(&well, "survival", "warning")[0].contains("majority of its masters"));
    site.prints("remuda jobs --json", "[]\n");
    site.welcome("anna");
    site.says("as anna remuda doctor", 1, "only an admin");

    let address = site.master_address(9);
    site.invite("storage-2", &format!("REMUDA_NODE_REACHABLE={address}"));
    site.invite("worker-2", "PATH=$(dirname $(command -v remuda))");
    site.await_ok("test $(remuda nodes | grep -c -E '(storage|worker)-2') = 2; sleep 2");
    site.stop("balancer-1", Signal::KILL);
    let (exit, sick) = diagnose(&site);
    let reach = findings(&sick, "reach", "fault");
    assert!(reach.iter().any(|it| it.starts_with("worker-1") && it.contains(&address)), "{sick:#}");
    assert!(reach.contains(&"balancer-1: it does not answer".to_owned()), "{sick:#}");
    assert!(findings(&sick, "task", "fault")[0].starts_with("worker-2"), "{sick:#}");
    let lacks_advice = |it: &&Value| it["state"] != "ok" && it["advice"] == "";
    assert_eq!((exit, sick["findings"].as_array().unwrap().iter().find(lacks_advice)), (1, None));
}

#[test]
fn without_a_leader_the_doctor_blames_the_masters_alone() {
    let mut site = Site::closed();
    site.invite("master-2", "");
    site.invite("master-3", "");
    site.await_count("master", 3);
    site.stop("worker-1", Signal::TERM);
    site.stop("master-2", Signal::KILL);
    site.stop("master-3", Signal::KILL);
    site.await_named("master", "no majority");
    let (exit, found) = diagnose(&site);
    assert!(findings(&found, "task", "fault")[0].contains("no master leads"), "{found:#}");
    assert_eq!((exit, findings(&found, "block", "fault")), (1, Vec::new()));
}

#[test]
fn the_doctor_finds_a_wrong_clock() {
    if !has(Need::Faketime) {
        return;
    }
    let mut site = Site::closed();
    let command = site.ok("remuda invite balancer");
    let clock = format!("{} FAKETIME=+90s", false_clock::wall());
    site.serve("balancer-2", &format!("{clock} REMUDA_NODE_DATA=b2 REMUDA_NODE_NAME=b2 {command}"));
    site.await_count("balancer", 2);
    let late = findings(&diagnose(&site).1, "clock", "warning");
    assert!(late.iter().any(|it| it.starts_with("b2: ")), "{late:?}");
}

#[test]
fn a_machine_is_checked_before_it_joins() {
    let mut site = Site::closed();
    let invitation = site.ok("remuda invite worker | cut -d' ' -f1");
    let local =
        format!("REMUDA_NODE_DATA=$PWD/new/worker {} remuda doctor --local", invitation.trim());
    site.ok(&format!("{local} | grep '^reach *ok'; test ! -e new"));
    site.says(
        "REMUDA_NODE_DATA=/proc/remuda remuda doctor --local >&2",
        1,
        "cannot write to /proc",
    );
    site.ok("REMUDA_NODE_DATA=relative remuda doctor --local");
    for (variable, words) in [
        ("REMUDA_NODE_DATA=master-1.toml/data", "Not a directory"),
        ("REMUDA_WORKER_USER=no-such-user", "no-such-user"),
        (&format!("REMUDA_NODE_LISTEN={}", site.master_address(1)), "cannot listen"),
    ] {
        site.says(&format!("{variable} remuda doctor --local >&2"), 1, words);
    }
    site.stop("worker-1", Signal::TERM);
    site.stop("master-1", Signal::KILL);
    site.says(&format!("{local} >&2"), 1, &format!("cannot reach {}", site.master_address(1)));
}
