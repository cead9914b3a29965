//! Tests that silence, drains and signals neither waste running work nor fake its end.

use rustix::process::Signal;

use crate::support::closed_site::Site;
use crate::support::cluster::Frozen;

/// A task that marks its start and its end, and runs until the file `marks.go` exists.
const TASK: &str = "-- sh -c 'echo start $REMUDA_ATTEMPT >>$MARKS; \
                    until test -e $MARKS.go; do sleep 0.1; done; echo end $REMUDA_ATTEMPT >>$MARKS'";

#[test]
fn an_attempt_survives_the_silence_of_its_worker() {
    let mut site = Site::closed();
    site.ok(&format!("remuda submit {} {TASK}; true", site.marks()));
    site.await_ok("grep start marks");
    site.invite("worker-2", "");
    site.await_count("worker", 2);
    let frozen = Frozen::freeze(site.pid("worker-1"));
    site.await_ok("test $(grep -c start marks) = 2");
    site.await_named("worker-1", "does not answer");
    drop(frozen);
    site.await_count("worker", 2);
    site.ok("sleep 2; remuda tasks last --running >running; grep worker-1 running");
    site.ok("touch marks.go; remuda wait last; test $(grep -c start marks) = 2");
}

#[test]
fn a_longer_worker_timeout_starts_no_second_attempt() {
    let mut site = Site::closed();
    site.ok("sed -i 's/^exec env/& REMUDA_BALANCER_WORKER_TIMEOUT=1m/' balancer-1.sh");
    site.restart("balancer-1");
    site.ok(&format!("remuda submit {} {TASK}", site.marks()));
    site.await_ok("grep start marks");
    site.invite("worker-2", "");
    site.await_count("worker", 2);
    let frozen = Frozen::freeze(site.pid("worker-1"));
    site.ok("sleep 5; touch marks.go");
    drop(frozen);
    site.prints("remuda wait last; grep -c start marks", "1\n");
}

#[test]
fn a_limit_holds_when_the_balancer_pauses_or_a_crowd_of_workers_falls_silent() {
    let mut site = Site::closed();
    let crowd = ["worker-2", "worker-3", "worker-4", "worker-5", "worker-6"];
    site.ok("remuda nodes drain worker-1");
    crowd.iter().for_each(|name| site.invite(name, "REMUDA_WORKER_SLOTS=1"));
    site.await_count("worker", 6);
    site.ok(&format!("remuda submit --array 1-8 --at-most 5 {} {TASK}", site.marks()));
    site.await_ok("test $(grep -c start marks) = 5");
    site.ok("remuda nodes resume worker-1");
    for names in [&["balancer-1"][..], &crowd] {
        let frozen: Vec<Frozen> = names.iter().map(|it| Frozen::freeze(site.pid(it))).collect();
        site.ok("sleep 4.5");
        drop(frozen);
        site.prints("sleep 1; grep -c start marks", "5\n");
    }
    site.prints("touch marks.go; remuda wait last; grep -c start marks", "8\n");
}

#[test]
fn a_drained_worker_finishes_its_tasks_and_starts_no_others_until_it_is_resumed() {
    let mut site = Site::closed();
    site.ok(&format!("remuda submit --name long --array 1-6 {} {TASK}", site.marks()));
    site.await_ok("test $(grep -c start marks) = 4");
    site.says("remuda nodes drain storage-1", 2, "is not a worker");
    site.ok("remuda nodes drain worker-1 --reason 'new kernel'; remuda nodes | grep 'new kernel'");
    site.says("timeout 2 remuda nodes drain worker-1 --wait", 124, "");
    site.prints("touch marks.go; remuda nodes drain worker-1 --wait >&2; grep -c end marks", "4\n");
    site.restart("worker-1");
    site.await_named("worker", "all are drained");
    site.ok("remuda nodes | grep 'new kernel'; remuda explain long | grep 'remuda nodes resume'");
    site.prints("sleep 1; grep -c start marks", "4\n");
    site.ok("remuda nodes resume worker-1; remuda wait long");
    site.prints("grep -c start marks", "6\n");
    site.await_health();
}

#[test]
fn a_drain_ignores_a_dead_namesake_and_notices_a_resume() {
    let mut site = Site::closed();
    site.stop("worker-1", Signal::KILL);
    site.invite("worker-2", "REMUDA_NODE_NAME=worker-1");
    site.await_named("worker-1", "a namesake does.*remuda nodes forget");
    site.ok("remuda nodes drain WORKER-1 --wait; remuda nodes resume worker-1");
    site.ok(&format!("remuda submit {} {TASK}", site.marks()));
    site.await_ok("grep start marks");
    let resume = "(sleep 4; remuda nodes resume worker-1) & remuda nodes drain worker-1 --wait";
    site.says(resume, 1, "was resumed");
    site.ok("touch marks.go");
}

#[test]
fn tasks_that_are_signalled_before_their_worker_are_neither_done_nor_failed() {
    let mut site = Site::closed();
    site.ok("sed -i 's/^exec env/& SLURM_JOB_ID=7 SLURM_JOB_END_TIME=4000000000/' worker-1.sh");
    site.restart("worker-1");
    let task = "trap \"exit $((REMUDA_TASK % 2))\" TERM; test -e $MARKS.go && exit; \
                echo $$ >>$MARKS; sleep 60 & wait";
    site.ok(&format!("remuda submit --array 1-4 {} -- sh -c '{task}'", site.marks()));
    site.await_ok("test $(wc -l <marks) = 4");
    site.ok(&format!("sleep 1; kill $(cat marks); sleep 0.1; kill {}", site.pid("worker-1")));
    site.await_log("worker-1", "ended");
    site.stop("worker-1", Signal::TERM);
    site.prints("remuda status last | grep -c -E '^(done|failed) +0$'", "2\n");
    site.ok("touch marks.go");
    site.invite("worker-2", "");
    site.ok("remuda wait last");
}

#[test]
fn workers_that_are_gone_are_forgotten_together_and_temporary_ones_do_not_count() {
    let mut site = Site::closed();
    site.serve("worker-own", "TMPDIR=$PWD remuda serve worker --cluster default");
    site.await_count("worker", 2);
    site.stop("worker-own", Signal::KILL);
    site.await_count("worker", 1);
    ["worker-2", "worker-3"].iter().for_each(|name| site.invite(name, ""));
    site.await_count("worker", 3);
    site.says("remuda nodes forget worker-2", 1, "still responds");
    ["worker-2", "worker-3"].iter().for_each(|name| site.stop(name, Signal::KILL));
    site.await_named("worker-3", "does not answer");
    site.prints("remuda nodes forget --silent | grep -c forgotten", "3\n");
    site.await_count("worker", 1);
    site.stop("balancer-1", Signal::KILL);
    site.says("remuda nodes forget --silent", 1, "no balancer answers");
}

#[test]
fn a_temporary_worker_is_forgotten_with_its_key() {
    let mut site = Site::closed();
    let keys = site.ok("remuda access");
    for signal in [Signal::TERM, Signal::KILL] {
        site.serve("worker-own", "TMPDIR=$PWD remuda serve worker --cluster default");
        site.await_count("worker", 2);
        assert_ne!(site.ok("remuda access").lines().count(), keys.lines().count());
        site.stop("worker-own", signal);
        site.await_count("worker", 1);
        site.ok("remuda nodes forget --silent");
        site.await_ok(&format!("test $(remuda access | wc -l) = {}", keys.lines().count()));
    }
    assert!(!site.log("worker-own").contains("still list"), "{}", site.log("worker-own"));
}

#[test]
fn a_second_attempt_that_fails_on_the_lock_of_the_first_does_not_fail_the_task() {
    let mut site = Site::closed();
    let task = "-- sh -c 'exec 3>>$MARKS; flock -n 3 || { echo locked >&3; exit 1; }; echo start >&3; \
                until test -e $MARKS.go; do sleep 0.1; done'";
    site.ok(&format!("remuda submit {} {task}", site.marks()));
    site.await_ok("grep start marks");
    site.invite("worker-2", "");
    let frozen = Frozen::freeze(site.pid("worker-1"));
    site.await_ok("grep locked marks");
    drop(frozen);
    // This is longer than one order to wait.
    site.prints("sleep 6; touch marks.go; remuda wait last; cat marks", "start\nlocked\n");
}
