//! Tests the file descriptor limits of daemons and their tasks.

use std::process::Command;

use crate::support::cluster::{Cluster, CommandOutput, program};

/// The soft limit with which the cluster starts. A worker with this many slots needs more.
const SOFT_LIMIT: u64 = 200;

const SHAPE: &[&str] =
    &["--masters", "1", "--balancers", "1", "--storage", "1", "--workers", "1", "--slots", "24"];

/// Returns the soft and hard limit of a process.
fn limits(pid: u32) -> (u64, u64) {
    let text = std::fs::read_to_string(format!("/proc/{pid}/limits")).expect("it runs");
    let line = text.lines().find(|line| line.starts_with("Max open files")).expect("a limit");
    let mut numbers = line.split_whitespace().skip(3);
    // An absent limit is shown as "unlimited".
    let mut next = || numbers.next().and_then(|it| it.parse().ok()).unwrap_or(u64::MAX);
    (next(), next())
}

#[test]
fn daemons_use_the_hard_limit_and_tasks_keep_the_soft_limit() {
    let cluster = Cluster::home();
    let script = format!("ulimit -Sn {SOFT_LIMIT} && exec \"$0\" dev --detach \"$@\"");
    let mut dev = Command::new("sh");
    dev.args(["-c", &script]).arg(program()).args(SHAPE).current_dir(cluster.place());
    for (name, value) in cluster.command(&[]).get_envs() {
        match value {
            Some(value) => dev.env(name, value),
            None => dev.env_remove(name),
        };
    }
    CommandOutput::of(dev.output().expect("run a shell")).ok();
    for it in cluster.status() {
        let (soft, hard) = limits(it.pid.expect("it runs"));
        assert_eq!(soft, hard.min(1 << 20), "{}", it.name);
    }
    // All slots run a process at the same time.
    let script = "touch $PLACE/$REMUDA_TASK
                  until test $(ls $PLACE | wc -l) = 24; do sleep 0.1; done
                  ulimit -Sn; ulimit -Hn";
    let reported = cluster.place().join("told");
    std::fs::create_dir(&reported).unwrap();
    let place = format!("PLACE={}", reported.display());
    let submit = ["--array", "0-23", "--wait", "--env", &place, "--", "sh", "-c", script];
    let job = cluster.submit(&submit);
    let (_, hard) = limits(std::process::id());
    let hard = if hard == u64::MAX { "unlimited".to_owned() } else { hard.to_string() };
    for task in [0, 23] {
        let said = cluster.run(&["cat", &format!("job:{job}/{task}/stdout")]).ok();
        assert_eq!(said, format!("{SOFT_LIMIT}\n{hard}\n"));
    }
}
