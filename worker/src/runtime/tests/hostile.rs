//! Tests of tasks that attack their helper or the slot that waits for them.

use super::*;
use crate::spawn::TaskUser;

/// Waits, with a timeout, for a task that could hold its slot forever.
fn joined(thread: JoinHandle<TaskEnd>) -> TaskEnd {
    let clock = Clock::start();
    let until = clock.now() + Duration::from_secs(60);
    while !thread.is_finished() {
        assert!(clock.now() < until, "the task holds its slot");
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    thread.join().unwrap()
}

#[test]
fn a_task_that_stops_its_helper_does_not_keep_its_slot() {
    let Fixture { data, spawner } = Fixture::new();
    let fixture = Fixture { data, spawner: spawner.with_timeout(Duration::from_millis(300)) };
    let marker = fixture.file("marker");
    let script = format!(
        "echo $$ > {}; while kill -STOP $PPID; do sleep 0.01; done; exec sleep 3600",
        marker.display()
    );
    let (cancel, thread) = fixture.start(shell(&script));
    let pid = line_of(&marker);
    let helper = fixture.spawner.helper().unwrap();
    cancel.cancel();
    // The helper may have read the request between two stops.
    let (state, _, cause) = how(&joined(thread));
    assert_eq!(state, TaskState::Lost);
    assert!(matches!(cause, Cause::CutOff | Cause::Cancelled), "{cause:?}");
    expect_end(&pid);
    if cause == Cause::CutOff {
        expect_end(&helper.to_string());
    }
    assert_eq!(how(&fixture.execute(&shell("exit 3"), 1)), (TaskState::Failed, 3, Cause::None));
}

#[test]
fn a_helper_that_was_stopped_while_idle_starts_the_next_task() {
    let fixture = Fixture::new();
    assert_eq!(how(&fixture.execute(&shell("exit 0"), 0)), (TaskState::Done, 0, Cause::None));
    let helper = fixture.spawner.helper().unwrap();
    kill_process(helper, Signal::STOP).unwrap();
    // The task has no time limit, so it would hold its slot forever unless the helper is resumed.
    let (_cancel, thread) = fixture.start(shell("exit 0"));
    assert_eq!(how(&joined(thread)), (TaskState::Done, 0, Cause::None));
    assert_eq!(fixture.spawner.helper(), Some(helper), "the same one");
}

#[test]
fn a_helper_that_is_stopped_repeatedly_is_replaced() {
    let fixture = Fixture::new();
    let (_cancel, thread) =
        fixture.start(shell("while kill -STOP $PPID; do sleep 0.01; done; exec sleep 3600"));
    assert_eq!(how(&joined(thread)), (TaskState::Lost, 0, Cause::CutOff));
    assert_eq!(how(&fixture.execute(&shell("exit 3"), 1)), (TaskState::Failed, 3, Cause::None));
}

#[test]
fn a_task_traced_by_its_own_child_can_be_cancelled() {
    let fixture = Fixture::new();
    let marker = fixture.file("marker");
    // PTRACE_SEIZE, which stops nothing.
    let perl = format!(
        "my $is_ours = syscall({}, 0x4206, $ARGV[0] + 0, 0, 0) == 0; \
         open F, '>', $ARGV[1]; print F qq($$ $is_ours\\n); close F; sleep",
        libc::SYS_ptrace
    );
    let script = "setsid perl -e \"$1\" $$ \"$2\" & wait";
    let spec = named("sh", &["-c", script, "sh", &perl, marker.to_str().unwrap()]);
    let (cancel, thread) = fixture.start(spec);
    let reported = line_of(&marker);
    if !reported.ends_with(" 1") {
        eprintln!("skipped: a process may not trace its parent here");
    }
    cancel.cancel();
    assert_eq!(how(&joined(thread)), (TaskState::Lost, -9, Cause::Cancelled));
    expect_end(reported.split(' ').next().unwrap());
}

#[test]
fn a_task_cannot_inspect_its_helper() {
    let data = tempfile::tempdir().unwrap();
    let is_root = rustix::process::geteuid().is_root();
    let user = is_root.then_some(TaskUser { uid: 65_534, gid: 65_534 });
    let program = HelperProgram { program: "/proc/self/exe".into(), user, ..helper_program() };
    let spawner = Spawner::open(data.path(), program).unwrap();
    let fixture = Fixture { data, spawner };
    let script = "cat /proc/$$/environ > /dev/null || exit 4; \
                  if cat /proc/$PPID/environ > /dev/null; then exit 5; fi";
    assert_eq!(how(&fixture.execute(&shell(script), 0)), (TaskState::Done, 0, Cause::None));
}
