//! Tests of memory limits that the kernel enforces.
//!
//! They are skipped if this process may not create cgroups. See the parent module for measured
//! limits.

use proto::ids::NodeId;

use super::*;
use crate::cgroup::Cgroups;
use crate::spawn::TaskUser;

const LIMIT: u64 = 64 << 20;

/// `tail` buffers all 600 MB because no line ends, and does so within one sample interval.
const GREEDY: &str = "head -c 600M /dev/zero | tail";

const NOBODY: TaskUser = TaskUser { uid: 65_534, gid: 65_534 };

/// Returns a fixture with cgroups, or `None` if they are unavailable.
fn limited(user: Option<TaskUser>) -> Option<(Fixture, Cgroups)> {
    let cgroups = Cgroups::open(NodeId::from_random(fastrand::u128(..)));
    if cgroups.way() == "measured" {
        eprintln!("skipped: this process may not make cgroups with a memory limit");
        return None;
    }
    let data = tempfile::tempdir().unwrap();
    // A path that the other user can also execute.
    let program = HelperProgram { program: "/proc/self/exe".into(), user, ..helper_program() };
    let spawner = Spawner::open(data.path(), program).unwrap().with_cgroups(cgroups.clone());
    Some((Fixture { data, spawner }, cgroups))
}

fn of_limit(script: &str) -> JobSpec {
    let mut spec = shell(script);
    spec.description.memory_bytes = LIMIT;
    spec
}

#[test]
fn a_task_that_allocates_fast_cannot_exceed_its_limit() {
    let other = rustix::process::geteuid().is_root().then_some(NOBODY);
    for user in [None].into_iter().chain(other.map(Some)) {
        let Some((fixture, cgroups)) = limited(user) else { return };
        let end = fixture.execute(&of_limit(GREEDY), 0);
        assert_eq!(how(&end), (TaskState::Failed, -9, Cause::MemoryLimit), "{user:?}");
        assert!((LIMIT / 2..100 << 20).contains(&end.peak_memory_bytes), "{end:?}");
        assert!(cgroups.made().is_empty());
    }
}

#[test]
fn a_task_whose_child_reached_the_limit_is_killed() {
    let Some((fixture, _cgroups)) = limited(None) else { return };
    let wanted = (TaskState::Failed, -9, Cause::MemoryLimit);
    let went_on = fixture.file("went_on");
    let script = format!("{GREEDY}; sleep 60; touch {}", went_on.display());
    assert_eq!(how(&fixture.execute(&of_limit(&script), 0)), wanted);
    assert!(!went_on.exists());
    // The task also fails if it exits before the next sample.
    assert_eq!(how(&fixture.execute(&of_limit(&format!("{GREEDY}; exit 0")), 1)), wanted);
}

#[test]
fn a_task_below_its_limit_is_left_alone() {
    let Some((fixture, cgroups)) = limited(None) else { return };
    let end = fixture.execute(&of_limit("head -c 30M /dev/zero | tail | wc -c"), 0);
    assert_eq!(how(&end), (TaskState::Done, 0, Cause::None));
    assert!((30 << 20..LIMIT).contains(&end.peak_memory_bytes), "{end:?}");
    assert_eq!(fs::read_to_string(fixture.kept(0).join("stdout")).unwrap(), "31457280\n");
    // A limit does not change the cause of other failures.
    let killed = fixture.execute(&of_limit("kill -KILL $$"), 1);
    assert_eq!(how(&killed), (TaskState::Failed, -9, Cause::Signal));
    let mut spec = of_limit("true");
    spec.description.runtime = named("/no/such/program", &[]).description.runtime;
    let (state, _, cause) = how(&fixture.execute(&spec, 2));
    assert_eq!((state, cause), (TaskState::Returned, Cause::NotStarted));
    assert!(cgroups.made().is_empty());
}

#[test]
fn a_process_that_left_its_group_and_environment_dies_with_its_task() {
    let Some((fixture, cgroups)) = limited(None) else { return };
    let child = fixture.file("child");
    let script = format!(
        "setsid env -i /bin/sh -c 'echo $$ > {child}; exec sleep 3600' & \
         while ! [ -s {child} ]; do sleep 0.01; done",
        child = child.display()
    );
    // The child still had the streams open, so the task gets a notice.
    assert_done_with_notice(&fixture.execute(&of_limit(&script), 0));
    expect_end(&line_of(&child));
    assert!(cgroups.made().is_empty());
}
