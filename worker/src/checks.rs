//! The checks of `remuda doctor` for a worker: FUSE, cgroups, and a trial task.

use std::fs::OpenOptions;
use std::path::Path;

use node::checks::Finding;
use proto::access::OwnerId;
use proto::description::{Input, InputSource, JobDescription, Options, Program, Runtime};
use proto::ids::{FileId, JobId, NodeId, TaskIndex};
use proto::segment::OutputContent;
use proto::status::{OutputKind, TaskState};
use proto::time::Duration;

use crate::cgroup::{Cgroups, ProcessLimit};
use crate::config::TASK_PROCESSES;
use crate::logic::job::JobSpec;
use crate::runtime::{Cancel, RuntimeContext, Runtimes, Task};
use crate::spawn::TaskUser;

/// The trial task. Its output differs from every earlier one, so it must really be stored.
const SCRIPT: &str =
    r#"{ cat "$REMUDA_INPUTS/input" && echo "$REMUDA_JOB"; } >"$REMUDA_OUTPUTS/copy""#;

const TIME_LIMIT: Duration = Duration::from_secs(5);

/// Checks whether this machine can run a worker with its data below `folder`, and with this setting
/// of `user`.
#[must_use]
pub fn before_joining(folder: &Path, user: &str) -> Vec<Finding> {
    let node = NodeId::from_random(node::random::bits().unwrap_or_default());
    let limit = ProcessLimit { each: TASK_PROCESSES, together: TASK_PROCESSES.into() };
    let fuse = match OpenOptions::new().read(true).write(true).open("/dev/fuse") {
        Ok(_) => Finding::ok("fuse", "/dev/fuse can be opened"),
        Err(error) => without_mount(&format!("cannot open /dev/fuse: {error}")),
    };
    let user = TaskUser::of_setting(user).and_then(|user| match user {
        Some(user) => user.closed(folder),
        None => Ok(None),
    });
    let user = match user {
        Ok(None) => Finding::ok("user", "the user of tasks can reach the data folder"),
        Ok(Some(closed)) => {
            let text = format!("the user of tasks cannot pass through {}", closed.display());
            Finding::fault("user", text, "run `chmod o+x` on it, or set `data` to another folder")
        }
        Err(error) => Finding::fault("user", error.to_string(), "set `user` in table [worker]"),
    };
    vec![fuse, limits(&Cgroups::open(node).with_process_limit(node, limit)), user]
}

/// Checks a running worker. Its trial task reads the stored file `input`, unless that is nil.
pub(crate) fn while_running(context: &RuntimeContext, input: FileId, length: u64) -> Vec<Finding> {
    let fuse = match context.inputs.status().way {
        way if way.starts_with("materiali") => without_mount("inputs are not mounted"),
        way => Finding::ok("fuse", format!("inputs are mounted ({way})")),
    };
    let task = (!input.is_nil()).then(|| try_task(context, input, length));
    [fuse, limits(context.spawner.cgroups())].into_iter().chain(task).collect()
}

fn without_mount(reason: &str) -> Finding {
    let text = format!("{reason}, so tasks wait until their inputs are fetched in full");
    Finding::warning("fuse", text, "install fuse3, and give the worker access to /dev/fuse")
}

fn limits(cgroups: &Cgroups) -> Finding {
    let advice = "it needs root and a cgroup of its own: `remuda serve worker --install` or \
                  `remuda up` as root, worker.mount in the chart; batch systems give none";
    match (cgroups.way(), cgroups.pids_cgroups().limit()) {
        ("measured", _) => Finding::warning("cgroups", "memory is measured, not enforced", advice),
        (_, None) => {
            Finding::warning("cgroups", "tasks have no process limit of their own", advice)
        }
        (way, Some(_)) => Finding::ok("cgroups", format!("{way} limits memory and processes")),
    }
}

/// Runs a task outside the slots, so that a busy or drained worker can be checked too.
fn try_task(context: &RuntimeContext, file: FileId, length: u64) -> Finding {
    let arguments = vec![b"-c".to_vec(), SCRIPT.into()];
    let runtime = Runtime::Command { program: Program::Path(b"/bin/sh".to_vec()), arguments };
    let source = InputSource::File { file, length, is_executable: false };
    let spec = JobSpec {
        job: JobId::from_random(node::random::bits().unwrap_or_default()),
        task_count: 1,
        program: Vec::new(),
        input_files: Vec::new(),
        description: JobDescription {
            inputs: vec![Input { name: "input".into(), source, entry: String::new() }],
            time_limit: Some(TIME_LIMIT),
            ..JobDescription::new(runtime)
        },
        options: Options::default(),
        may_hand_back: false,
        may_overlap: false,
        separates_people: false,
        owner: OwnerId::NONE,
    };
    let started = context.clock.now();
    let task = Task {
        spec: &spec,
        index: TaskIndex(0),
        attempt: 1,
        memory_bytes: spec.description.memory_bytes,
        may_overlap: false,
        devices: &[],
        slot: 0,
        started,
    };
    let cancel = Cancel::new(std::thread::current());
    let end = Runtimes::new(context.clone()).execute(task, Duration::ZERO, &cancel);
    let output = |kind| end.outputs.iter().find(|it| it.kind == kind);
    if end.state == TaskState::Done && output(OutputKind::File).is_some() {
        return Finding::ok("task", format!("read an input and stored an output in {}", end.wall));
    }
    let printed = match output(OutputKind::Stderr).map(|it| &it.content) {
        Some(OutputContent::Packed(bytes)) => {
            format!(": {}", String::from_utf8_lossy(bytes).trim())
        }
        _ => String::new(),
    };
    let text = format!("a trial task ended as {} ({}){printed}", end.state, end.cause);
    Finding::fault("task", text, "read the worker's log, and drain it until it is repaired")
}
