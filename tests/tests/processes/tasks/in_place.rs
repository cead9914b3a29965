//! Tests that two attempts do not write into one folder of `--in-place` without a word.

use crate::support::cluster::Frozen;
use crate::support::lab::{Equipment, Lab};
use rustix::process::Signal;

#[test]
fn a_task_in_place_stays_with_its_paused_worker_and_a_later_overlap_is_reported() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok("mkdir -m 777 shared");
    // Attempt N of a job ends when the file JOB.N exists.
    let submit = |lab: &Lab, name: &str, flags: &str| {
        lab.site.ok(&format!(
            "cd shared; remuda submit --name {name} {flags} --env HERE=$PWD -- sh -c 'cd $HERE; echo >>{name}
               end={name}.$(wc -l <{name}); until test -e $end; do sleep 0.5; done'"
        ));
        lab.site.await_ok(&format!("test -s shared/{name}"));
    };
    for name in ["short", "first", "second"] {
        submit(&lab, name, "--in-place");
    }
    submit(&lab, "elsewhere", "");
    lab.serve("worker-2", "REMUDA_WORKER_SLOTS=4");

    let paused = Frozen::freeze(lab.site.pid("worker-1"));
    lab.site.ok("touch shared/elsewhere.2; remuda wait elsewhere");
    drop(paused);
    lab.site.prints("touch shared/short.1; remuda wait short 2>&1; wc -l <shared/short", "1\n");

    let paused = Frozen::freeze(lab.site.pid("worker-1"));
    lab.site.says("touch shared/second.2; remuda wait second", 0, "two attempts");
    lab.site.ok("touch shared/first.1");
    drop(paused);
    lab.site.says("remuda wait first", 0, "two attempts");
}

#[test]
fn a_task_in_place_stays_with_its_paused_worker_through_a_restart_of_the_balancer() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok("mkdir -m 777 shared; cd shared
        echo >data; remuda submit --name long --in-place --input data -- sh -c 'echo >>runs; until test -e end; do sleep 0.5; done'");
    lab.site.await_ok("test -s shared/runs");
    lab.serve("worker-2", "");
    let paused = Frozen::freeze(lab.site.pid("worker-1"));
    lab.site.restart("balancer-1");
    lab.site.await_log("balancer-1", "under epoch 2");
    // A new job outlasts the usual wait for the workers' lists, and that of the mount's watchdog.
    lab.site.ok("submit -- sleep 13");
    drop(paused);
    lab.site.prints("touch shared/end; remuda wait long 2>&1; wc -l <shared/runs", "1\n");
}

#[test]
fn a_retry_in_place_begins_after_the_last_write_of_the_cancelled_attempt() {
    let lab = Lab::start(1, Equipment::default());
    lab.site.ok(r#"mkdir -m 777 shared; cd shared; remuda submit --name long --in-place --grace 1m -- sh -c '
        if test -e log; then echo second >>log; exit; fi
        trap "sleep 4; echo last >>log; exit 1" TERM; echo first >log; sleep 600 & wait'"#);
    lab.site.await_ok("test -s shared/log");
    // Of two retries that wait, only one may take the task.
    lab.site.ok("remuda cancel long; remuda retry long --cancelled & sleep 1; kill -STOP $!
        remuda retry long --cancelled || :; kill -CONT $!; wait $! || :; remuda wait long");
    lab.site.prints("cat shared/log", "first\nlast\nsecond\n");
}

#[test]
fn retries_from_several_machines_take_a_task_once() {
    let lab = Lab::start(1, Equipment::default());
    lab.site.prints(
        "mkdir -m 777 shared; cd shared
        remuda submit --name job --in-place --wait -- sh -c 'echo >>runs; test -e mended' >../said 2>&1 || touch mended
        for machine in 1 2 3 4 5 6; do XDG_CACHE_HOME=$PWD/../cache-$machine remuda retry job --failed >../said 2>&1 & done
        wait; remuda wait job; wc -l <runs",
        "2\n",
    );
}

/// Submits a job that writes for a while after its cancellation, until the file `go` exists.
const SLOW_TO_STOP: &str = r#"mkdir -m 777 shared other; ln -s shared link; cd shared
    remuda submit --name old --in-place --grace 5m -- sh -c '
        trap "until test -e go; do sleep 0.1; done; echo last >>log; exit 1" TERM; echo first >log; sleep 600 & wait'"#;

#[test]
fn later_jobs_wait_for_the_last_write_of_a_cancelled_task_in_place() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok(SLOW_TO_STOP);
    lab.site.await_ok("test -s shared/log");
    // The later jobs may go to another group, which has never seen the cancelled task.
    for name in ["balancer-2", "balancer-3", "worker-2"] {
        lab.serve(name, "");
    }
    lab.site.ok(
        "cd shared; remuda submit --name after --after-any old -- cat $PWD/log
        remuda submit --name held --hold --in-place -- cat log; remuda cancel old; remuda release held
        cd ../link; remuda submit --name same --in-place -- cat log
        cd ../other; remuda submit --name other --in-place -- true; remuda release other; remuda wait other; submit -- true",
    );
    lab.site.ok("remuda explain same | grep 'until the cancelled tasks of job'");
    lab.site.prints("remuda explain same | grep -c 'on hold' || :", "0\n");
    lab.site.restart("master-1");
    lab.site.restart("balancer-1");
    lab.site.prints(
        "touch shared/go; for job in after same held; do remuda wait $job 2>&1; remuda logs $job | xargs; done",
        "first last\nfirst last\nfirst last\n",
    );
}

#[test]
fn a_forgotten_job_in_place_holds_the_next_one_back_only_until_its_worker_has_stopped() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok(SLOW_TO_STOP);
    lab.site.await_ok("test -s shared/log");
    lab.serve("worker-2", "");
    lab.site.ok("cd shared; remuda cancel old; remuda forget old; remuda submit --name new --in-place -- true");
    lab.site.ok("remuda explain new | grep 'until the cancelled tasks of job'");
    lab.site.stop("worker-1", Signal::TERM);
    lab.site.prints("timeout 60 remuda wait new 2>&1", "");
}

#[test]
fn a_job_that_reuses_all_its_tasks_waits_for_no_cancelled_task_and_can_be_forgotten() {
    let lab = Lab::start(1, Equipment::default());
    let reusing = "remuda submit --name reusing --reuse --in-place --wait -- true";
    lab.site.ok(SLOW_TO_STOP);
    lab.site.await_ok("test -s shared/log");
    lab.site
        .ok(&format!("cd shared; {reusing}; remuda cancel old; {reusing}; remuda forget reusing"));
    lab.site.prints(
        "cd shared; touch go; remuda submit --in-place --wait -- cat log >../said; remuda logs last | xargs",
        "first last\n",
    );
}

#[test]
fn a_worker_that_left_before_a_restart_delays_no_job_after_a_later_cancellation() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.serve("worker-2", "");
    lab.site.await_ok("remuda nodes | grep worker-2");
    lab.site.stop("worker-2", Signal::TERM);
    lab.site.restart("master-1");
    lab.site.restart("balancer-1");
    lab.site.ok("submit -- true");
    lab.site.ok(SLOW_TO_STOP);
    lab.site.await_ok("test -s shared/log");
    lab.site.prints(
        "cd shared; touch go; remuda cancel old >../said 2>&1; timeout 60 remuda submit --in-place --wait -- true 2>&1 >../said | grep -c 'two attempts' || :
        remuda wait last",
        "0\n",
    );
}

#[test]
fn a_job_says_that_it_may_have_met_a_cancelled_task_of_a_silent_worker() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok(SLOW_TO_STOP);
    lab.site.await_ok("test -s shared/log");
    lab.serve("worker-2", "");
    let paused = Frozen::freeze(lab.site.pid("worker-1"));
    // The task starts again elsewhere, and that attempt stops at once.
    lab.site.ok(
        "until test $(remuda status old --json | grep -c 'lost_attempts.:1') = 1; do sleep 1; done",
    );
    lab.site.ok("touch shared/go; remuda cancel old");
    lab.site.says("cd shared; remuda submit --in-place --wait -- true", 0, "two attempts");
    lab.site.ok("remuda nodes forget worker-1");
    lab.site.await_ok(
        "cd shared; test -z \"$(remuda submit --in-place --wait -- true 2>&1 >../said)\"",
    );
    drop(paused);
}

#[test]
fn a_new_balancer_does_not_wait_for_a_worker_that_has_stopped() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok("mkdir -m 777 shared; cd shared; submit -- true; remuda submit --name later --hold --in-place -- true");
    lab.site.stop("worker-1", Signal::TERM);
    lab.site.ok("remuda release later");
    lab.site.restart("balancer-1");
    lab.site.await_log("balancer-1", "under epoch 2");
    lab.serve("worker-2", "");
    lab.site.prints(
        "remuda wait later >&2; remuda logs later 2>&1 | grep -c 'two attempts' || true",
        "0\n",
    );
}

#[test]
fn a_new_balancer_learns_from_the_masters_that_an_attempt_in_place_was_lost() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok(
        "mkdir -m 777 shared; cd shared
        remuda submit --name long --in-place -- sh -c 'test -e runs || { echo >runs; sleep 600; }'",
    );
    lab.site.await_ok("test -s shared/runs");
    // The masters do not record why an attempt was lost, so a stop can stand for a silence of 90 s.
    lab.site.stop("worker-1", Signal::TERM);
    lab.site.restart("balancer-1");
    lab.site.await_log("balancer-1", "under epoch 2");
    lab.serve("worker-2", "");
    lab.site.prints("remuda wait long 2>&1 | grep -c 'two attempts'", "1\n");
}
