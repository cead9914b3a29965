//! Tests workers that cannot start tasks, or fail them all.

use rustix::process::Signal;

use crate::support::closed_site::Site;

/// Installs a filter that refuses the system calls from Linux 5.3 on, and `PR_GET_AUXV` of 6.4, and
/// runs its arguments. These calls have the same numbers on all architectures.
const OLD_KERNEL: &str = r#"
import ctypes, os, struct, sys
step = lambda code, value, yes=0, no=0: struct.pack("HBBI", code, yes, no, value)
newer_calls = [step(0x20, 0), step(0x35, 434, 0, 1), step(6, 0x50000 | 38)]
get_auxv = [step(0x20, 16), step(0x15, 0x41555856, 0, 1), step(6, 0x50000 | 22)]
steps = newer_calls + get_auxv + [step(6, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(steps))
program = ctypes.create_string_buffer(struct.pack("HP", len(steps), ctypes.addressof(code)))
prctl, word = ctypes.CDLL(None).prctl, ctypes.c_ulong
assert prctl(38, word(1), word(0), word(0), word(0)) == 0
assert prctl(22, word(2), program, word(0), word(0)) == 0
os.execvp(sys.argv[1], sys.argv[1:])
"#;

/// Waits until two workers get tasks. `health` counts a new worker before its balancer has heard of it.
fn await_both_at_work(site: &Site) {
    site.await_count("worker", 2);
    site.await_ok(
        "remuda submit --wait --array 1-8 -- sleep 0.1 && remuda accounting last >ran &&
         grep ' worker-1  *index=' ran && grep ' worker-2  *index=' ran",
    );
}

#[test]
fn a_worker_that_cannot_start_a_program_hands_its_tasks_back() {
    let mut site = Site::closed();
    site.ok("mkdir bin; ln -s /bin/sh bin/lab-shell; printf '#!/usr/bin/env lab-shell\n' >bin/x");
    site.ok("printf '#!/bin/sh\nsleep 0.05\n' >bin/analyse; chmod -R 755 bin");
    site.invite("worker-2", "PATH=$PWD/bin:$PATH REMUDA_WORKER_SLOTS=1");
    await_both_at_work(&site);
    site.ok("submit --array 1-20 -- analyse");
    site.prints("remuda accounting last | grep -c ' worker-2  *index='", "20\n");
    site.await_log("worker-1", "cannot start a task");
    // With no fit worker, the job fails at once.
    site.says("timeout 20 remuda submit --wait --array 1-20 -- nowhere", 1, "20 of 20 tasks");
    site.says("remuda logs last/0", 0, "no program \"nowhere\"");
    site.ok("cp -p bin/analyse bin/nowhere; submit --array 1-4 -- nowhere");
}

#[test]
fn a_worker_that_fails_everything_is_avoided_named_and_set_aside() {
    let mut site = Site::closed();
    site.invite("worker-2", "LD_LIBRARY_PATH=/sick REMUDA_WORKER_SLOTS=4");
    await_both_at_work(&site);
    let task = "-- sh -c 'test \"$LD_LIBRARY_PATH\" != /sick && sleep 0.2'";
    site.says(&format!("submit --array 1-24 {task}"), 1, ") on worker-2");
    site.ok("remuda tasks last --failed | grep ' worker-2  *index='");
    site.await_named("worker-2", "keeps failing tasks");
    site.ok(&format!("for job in 1 2 3; do submit --array 1-12 --retries 1 {task}; done"));
    site.await_named("worker-2", "set aside");
    site.ok(&format!("submit --array 1-12 {task}"));
    site.ok("remuda submit --array 1-12 -- sleep 60");
    site.await_ok("remuda explain last | grep 'worker-2.* gets none of its tasks.*set aside'");
    site.ok("remuda cancel last; sed -i 's/LD_LIBRARY_PATH=.sick//' worker-2.sh");
    site.restart("worker-2");
    site.await_count("worker", 2);
}

#[test]
fn a_worker_runs_and_stops_tasks_without_the_system_calls_that_linux_4_18_lacks() {
    let mut site = Site::closed();
    std::fs::write(site.home.place().join("old.py"), OLD_KERNEL).unwrap();
    site.ok("sed -i 's/^exec env/exec python3 old.py env/' worker-1.sh");
    site.restart("worker-1");
    site.prints("echo text >in; run --input in -- sh -c 'cat $REMUDA_INPUTS/in'", "text\n");
    site.says("submit --time-limit 1s -- sh -c 'setsid sleep 60 & sleep 60'", 1, "time_limit");
    site.ok("python3 old.py remuda dev --detach --dir old --masters 1 --storage 1 --workers 1");
    site.ok("python3 old.py remuda dev stop --dir old");
}

#[test]
fn a_task_sees_no_more_gpus_than_its_worker_was_given() {
    let mut site = Site::closed();
    site.stop("worker-1", Signal::TERM);
    let allocation = "SLURM_JOB_ID=7 SLURM_JOB_END_TIME=4000000000";
    let show = "-- sh -c 'echo ${CUDA_VISIBLE_DEVICES-all}/$CUDA_DEVICE_ORDER/$LD_LIBRARY_PATH'";
    let given = "CUDA_VISIBLE_DEVICES=5,7 CUDA_DEVICE_ORDER=PCI_BUS_ID LD_LIBRARY_PATH=/cuda";
    site.invite("worker-2", &format!("{allocation} {given}"));
    site.prints(&format!("run {show}"), "5,7/PCI_BUS_ID//cuda\n");
    site.prints(&format!("run --resource gpu=1 {show}"), "5/PCI_BUS_ID//cuda\n");
    site.stop("worker-2", Signal::TERM);
    site.invite("worker-3", &format!("{allocation} LD_LIBRARY_PATH="));
    site.prints(&format!("run {show}"), "//\n");
}
