//! Tests of the command runtime with real processes. The test binary itself acts as the spawn
//! helper.

mod hostile;
mod memory;
mod outputs;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use client::Client;
use node::clock::Clock;
use proto::description::{Array, JobDescription, Program, Retry, Runtime as RuntimeKind};
use proto::ids::{Incarnation, JobId, TaskIndex};
use proto::segment::{Output, OutputContent};
use proto::status::{Cause, TaskState};
use proto::time::{Duration, Instant};
use rustix::process::{Pid, Signal, kill_process};

use super::*;
use crate::config::{InputsWay, WorkerConfig};
use crate::inputs::Inputs;
use crate::logic::job::JobSpec;
use crate::logic::{EXIT_NOT_STARTED, Event, TaskEnd};
use crate::slots::Slots;
use crate::spawn::{HelperProgram, Spawner, helper_main};

#[test]
#[ignore = "is the helper of the tests below"]
fn helper_process() {
    // Returns immediately unless standard input is a socket, as it is for a helper.
    let _ = helper_main();
}

struct Fixture {
    data: tempfile::TempDir,
    spawner: Spawner,
}

impl Fixture {
    fn new() -> Fixture {
        let data = tempfile::tempdir().unwrap();
        let spawner = open(data.path());
        Fixture { data, spawner }
    }

    fn runtimes(&self) -> Runtimes {
        Runtimes::new(context(self.data.path(), &self.spawner))
    }

    fn execute(&self, spec: &JobSpec, index: u64) -> TaskEnd {
        let task = Task {
            spec,
            index: TaskIndex(index),
            attempt: 3,
            memory_bytes: spec.description.memory_bytes,
            may_overlap: false,
            devices: &[],
            slot: 0,
            started: Instant(0),
        };
        let cancel = Cancel::new(std::thread::current());
        self.runtimes().execute(task, Duration::ZERO, &cancel)
    }

    /// Executes a task on another thread.
    fn start(&self, spec: JobSpec) -> (Cancel, JoinHandle<TaskEnd>) {
        let mut runtimes = self.runtimes();
        let (send, receive) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let cancel = Cancel::new(std::thread::current());
            send.send(cancel.clone()).unwrap();
            let task = Task {
                spec: &spec,
                index: TaskIndex(0),
                attempt: 3,
                memory_bytes: spec.description.memory_bytes,
                may_overlap: false,
                devices: &[],
                slot: 0,
                started: Instant(0),
            };
            runtimes.execute(task, Duration::ZERO, &cancel)
        });
        (receive.recv().unwrap(), thread)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.data.path().join(name)
    }

    /// Returns the remaining task folders.
    fn folders(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.spawner.folder()).unwrap();
        entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()).collect()
    }

    fn kept(&self, index: u64) -> PathBuf {
        self.file("kept").join(format!("{}-{index}-3", JobId(1)))
    }
}

fn open(data: &Path) -> Spawner {
    Spawner::open(data, helper_program()).unwrap()
}

fn helper_program() -> HelperProgram {
    let arguments = ["--exact", "runtime::tests::helper_process", "--ignored", "--nocapture"];
    let program = std::env::current_exe().unwrap();
    let arguments = arguments.iter().map(|&argument| argument.into()).collect();
    HelperProgram { program, arguments, user: None }
}

/// Returns the equipment for tests. Their tasks use no storage, so no address is contacted.
fn context(data: &Path, spawner: &Spawner) -> RuntimeContext {
    let (clock, client) = (Clock::start(), Arc::new(Client::connect(Vec::new()).unwrap()));
    let settings = WorkerConfig { inputs: InputsWay::Materialise, ..WorkerConfig::default() };
    let inputs = Inputs::open(data, Incarnation(1), &settings, clock, client.clone()).unwrap();
    RuntimeContext::new(clock, spawner.clone(), client, inputs, &["tcp://127.0.0.1:1".to_owned()])
}

fn job(program: Program, arguments: &[&str]) -> JobSpec {
    let arguments = arguments.iter().map(|it| it.as_bytes().to_vec()).collect();
    let kind = RuntimeKind::Command { program, arguments };
    let mut description = JobDescription::new(kind);
    description.keep_scratch = true;
    JobSpec {
        may_hand_back: false,
        may_overlap: false,
        separates_people: false,
        owner: Default::default(),
        options: Default::default(),
        job: JobId(1),
        task_count: 1_000,
        program: Vec::new(),
        input_files: Vec::new(),
        description,
    }
}

fn named(program: &str, arguments: &[&str]) -> JobSpec {
    job(Program::Path(program.into()), arguments)
}

fn shell(script: &str) -> JobSpec {
    named("sh", &["-c", script])
}

fn how(end: &TaskEnd) -> (TaskState, i32, Cause) {
    assert!(!end.has_notice, "{end:?}");
    (end.state, end.exit_code, end.cause)
}

fn assert_done_with_notice(end: &TaskEnd) {
    assert_eq!(
        (end.state, end.exit_code, end.cause, end.has_notice),
        (TaskState::Done, 0, Cause::None, true)
    );
}

/// Waits until a file has a complete line, and returns it.
fn line_of(path: &Path) -> String {
    let clock = Clock::start();
    let until = clock.now() + Duration::from_secs(60);
    loop {
        match fs::read_to_string(path) {
            Ok(text) if text.ends_with('\n') => return text.trim_end().to_owned(),
            _ => assert!(clock.now() < until, "{} is not written", path.display()),
        }
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
}

/// Waits until a process has exited. A zombie counts, because it may never be reaped.
fn expect_end(pid: &str) {
    let clock = Clock::start();
    let until = clock.now() + Duration::from_secs(60);
    let stat = format!("/proc/{pid}/stat");
    while fs::read_to_string(&stat).is_ok_and(|text| !text.contains(") Z ")) {
        assert!(clock.now() < until, "process {pid} runs on");
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
}

#[test]
fn exit_codes_and_signals_are_reported() {
    let fixture = Fixture::new();
    for (script, wanted) in [
        ("exit 0", (TaskState::Done, 0, Cause::None)),
        ("exit 7", (TaskState::Failed, 7, Cause::None)),
        ("exit 255", (TaskState::Failed, 255, Cause::None)),
        ("kill -TERM $$", (TaskState::Failed, -15, Cause::Signal)),
        ("kill -KILL $$", (TaskState::Failed, -9, Cause::Signal)),
    ] {
        assert_eq!(how(&fixture.execute(&shell(script), 0)), wanted, "{script}");
    }
}

#[test]
fn cpu_time_and_peak_memory_are_reported() {
    let fixture = Fixture::new();
    let end = fixture.execute(&shell("i=0; while [ $i -lt 20000 ]; do i=$((i+1)); done"), 0);
    assert_eq!(how(&end), (TaskState::Done, 0, Cause::None));
    assert!(end.cpu > Duration::ZERO && end.peak_memory_bytes > 100_000, "{end:?}");
}

#[test]
fn a_task_has_its_folder_arguments_and_environment() {
    let fixture = Fixture::new();
    let script = "pwd; echo $1; echo $REMUDA_JOB $REMUDA_TASK $REMUDA_ATTEMPT; echo $OWN; \
                  echo $REMUDA_INPUTS; echo $REMUDA_OUTPUTS; ls $REMUDA_OUTPUTS $REMUDA_INPUTS; \
                  echo $LC_ALL; echo $REMUDA_INDEX $REMUDA_CLUSTER; test -n \"$HOME\" && test -n \"$CARGO_MANIFEST_DIR\"; echo $?; cat; \
                  echo problem >&2";
    let mut spec = named("sh", &["-c", script, "sh", "no. {index}"]);
    spec.description.environment = vec![
        ("OWN".into(), "1".into()),
        ("OWN".into(), "2 3".into()),
        ("LC_ALL".into(), "C".into()),
    ];
    spec.description.array = Array { first: 100, step: 2 };
    assert_eq!(how(&fixture.execute(&spec, 5)), (TaskState::Done, 0, Cause::None));
    let folder = fixture.spawner.folder().join(format!("{}-5-3", JobId(1)));
    let folder = folder.display();
    let wanted = format!(
        "{folder}/scratch\nno. 110\n{} 5 3\n2 3\n{folder}/inputs\n{folder}/scratch/outputs\n\
         {folder}/inputs:\n\n{folder}/scratch/outputs:\nC\n110 tcp://127.0.0.1:1\n1\n",
        JobId(1)
    );
    assert_eq!(fs::read_to_string(fixture.kept(5).join("stdout")).unwrap(), wanted);
    assert_eq!(fs::read_to_string(fixture.kept(5).join("stderr")).unwrap(), "problem\n");
}

#[test]
fn a_retried_task_keeps_its_original_index() {
    let fixture = Fixture::new();
    let mut spec = named("sh", &["-c", "echo {index} $REMUDA_INDEX $REMUDA_TASK"]);
    spec.description.array = Array { first: 100, step: 2 };
    spec.description.retry = Some(Retry { job: JobId(9), tasks: vec![3..4, 7..9] });
    assert_eq!(how(&fixture.execute(&spec, 2)), (TaskState::Done, 0, Cause::None));
    assert_eq!(fs::read_to_string(fixture.kept(2).join("stdout")).unwrap(), "116 116 2\n");
    // A task without an original does not start.
    let ending = fixture.execute(&spec, 3);
    assert_eq!(how(&ending), (TaskState::Failed, EXIT_NOT_STARTED, Cause::NotStarted));
}

#[test]
fn folders_are_removed_regardless_of_their_permissions() {
    let fixture = Fixture::new();
    let mut spec = shell("mkdir -p a/b && touch a/b/c && chmod 500 a/b a . && exit 1");
    spec.description.keep_scratch = false;
    assert_eq!(how(&fixture.execute(&spec, 0)), (TaskState::Failed, 1, Cause::None));
    assert!(fixture.folders().is_empty() && !fixture.file("kept").exists());
}

#[test]
fn a_script_runs_with_its_shebang() {
    let fixture = Fixture::new();
    let mut spec = job(Program::Inline, &["{index}"]);
    spec.program = b"#!/bin/sh\necho \"script $1\"\nexit 4\n".to_vec();
    assert_eq!(how(&fixture.execute(&spec, 9)), (TaskState::Failed, 4, Cause::None));
    assert_eq!(fs::read_to_string(fixture.kept(9).join("stdout")).unwrap(), "script 9\n");
}

#[test]
fn a_program_that_cannot_start_ends_with_a_reason() {
    let fixture = Fixture::new();
    let plain = fixture.file("plain");
    fs::write(&plain, "text").unwrap();
    fs::set_permissions(&plain, fs::Permissions::from_mode(0o644)).unwrap();
    let mut text = job(Program::Inline, &[]);
    text.program = b"neither a script nor an executable".to_vec();
    for (spec, reason) in [
        (named("no-such-program-here", &[]), "no program \"no-such-program-here\""),
        (named("/no/such/program", &[]), "or not the interpreter"),
        (named(plain.to_str().unwrap(), &[]), "Permission denied"),
        (text, "Exec format error"),
        (job(Program::Inline, &[]), "is empty"),
    ] {
        let end = fixture.execute(&spec, 0);
        // Only an empty script fails on every worker.
        let state = if reason == "is empty" { TaskState::Failed } else { TaskState::Returned };
        assert_eq!(how(&end), (state, EXIT_NOT_STARTED, Cause::NotStarted), "{reason}");
        let reported = fs::read_to_string(fixture.kept(0).join("stderr")).unwrap();
        assert!(reported.contains(reason), "{reported}");
    }
}

#[test]
fn a_time_limit_kills_grandchildren_too() {
    let fixture = Fixture::new();
    let child = fixture.file("child");
    let mut spec = shell(&format!("sleep 3600 & echo $! > {}; wait", child.display()));
    // Long enough for the child to start first.
    spec.description.time_limit = Some(Duration::from_secs(2));
    let end = fixture.execute(&spec, 0);
    assert_eq!(how(&end), (TaskState::Failed, -15, Cause::TimeLimit));
    assert!(end.wall >= Duration::from_secs(2));
    expect_end(&line_of(&child));
}

#[test]
fn a_memory_limit_kills() {
    let fixture = Fixture::new();
    // The shell holds the whole value of the variable in memory.
    let mut spec =
        shell("x=0123456789abcdef; while [ ${#x} -lt 67108864 ]; do x=$x$x; done; sleep 3600");
    spec.description.memory_bytes = 32 << 20;
    let end = fixture.execute(&spec, 0);
    assert_eq!(how(&end), (TaskState::Failed, -9, Cause::MemoryLimit));
    assert!(end.peak_memory_bytes > 32 << 20);
}

#[test]
fn cancelling_kills_the_group() {
    let fixture = Fixture::new();
    let child = fixture.file("child");
    let script = format!("sleep 3600 & echo $! > {}; wait", child.display());
    let (cancel, thread) = fixture.start(shell(&script));
    let pid = line_of(&child);
    cancel.cancel();
    assert_eq!(how(&thread.join().unwrap()), (TaskState::Lost, -15, Cause::Cancelled));
    expect_end(&pid);
}

#[test]
fn cancelling_kills_a_leader_that_left_its_group() {
    let fixture = Fixture::new();
    let marker = fixture.file("marker");
    let perl =
        "setpgrp(0, getppid()) or die; open F, '>', shift; print F qq($$\\n); close F; sleep";
    let (cancel, thread) = fixture.start(named("perl", &["-e", perl, marker.to_str().unwrap()]));
    let pid = line_of(&marker);
    cancel.cancel();
    assert_eq!(how(&thread.join().unwrap()), (TaskState::Lost, -9, Cause::Cancelled));
    expect_end(&pid);
}

#[test]
fn processes_left_in_the_group_die_with_the_leader() {
    let fixture = Fixture::new();
    let child = fixture.file("child");
    let script = format!("sleep 3600 & echo $! > {}", child.display());
    // The child still had the streams open, so the task gets a notice.
    assert_done_with_notice(&fixture.execute(&shell(&script), 0));
    expect_end(&line_of(&child));
}

#[test]
fn a_process_that_left_its_group_and_environment_dies_with_its_task() {
    let fixture = Fixture::new();
    let child = fixture.file("child");
    let script = format!(
        "setsid env -i /bin/sh -c 'echo $$ > {child}; exec sleep 3600' & \
         while ! [ -s {child} ]; do sleep 0.01; done",
        child = child.display()
    );
    // The child still had the streams open, so the task gets a notice.
    assert_done_with_notice(&fixture.execute(&shell(&script), 0));
    expect_end(&line_of(&child));
}

#[test]
fn a_task_sees_nothing_of_the_previous_task() {
    let fixture = Fixture::new();
    let mut runtimes = fixture.runtimes();
    let cancel = Cancel::new(std::thread::current());
    let script = "ls -A . .. $REMUDA_OUTPUTS $REMUDA_INPUTS | tr '\\n' ' '; stat -c %a .; pwd";
    let changes =
        "case $REMUDA_TASK in 2|3) touch .a ../reports/b $TMPDIR/c;; 4|5) chmod 711 .;; esac";
    let mut spec = shell(&format!("{script}; ls -A ../reports $TMPDIR | wc -l; {changes}"));
    spec.description.keep_scratch = false;
    let mut printed = Vec::new();
    for index in 0..7 {
        let task = Task {
            spec: &spec,
            index: TaskIndex(index),
            attempt: 3,
            memory_bytes: spec.description.memory_bytes,
            may_overlap: false,
            devices: &[],
            slot: 0,
            started: Instant(0),
        };
        let end = runtimes.execute(task, Duration::ZERO, &cancel);
        assert_eq!(how(&end), (TaskState::Done, 0, Cause::None));
        let [Output { content: OutputContent::Packed(text), .. }] = end.outputs.as_slice() else {
            panic!("{end:?}")
        };
        let text = String::from_utf8(text.clone()).unwrap();
        printed.push(text.replace(&format!("{}-{index}-3", JobId(1)), "TASK"));
        // Only added files are removed from a folder. After another change, it goes as a whole.
        assert_eq!(fixture.folders().len(), usize::from(!matches!(index, 4 | 5)));
    }
    assert!(printed.iter().all(|text| text == &printed[0]), "{printed:?}");
    assert!(printed[0].contains("TASK/scratch\n"));
}

#[test]
fn a_dead_helper_loses_its_task_and_is_replaced() {
    let fixture = Fixture::new();
    let child = fixture.file("child");
    let script = format!("echo $$ > {}; exec sleep 3600", child.display());
    let (_, thread) = fixture.start(shell(&script));
    let pid = line_of(&child);
    kill_process(fixture.spawner.helper().unwrap(), Signal::KILL).unwrap();
    assert_eq!(how(&thread.join().unwrap()), (TaskState::Lost, 0, Cause::CutOff));
    expect_end(&pid);
    assert_eq!(how(&fixture.execute(&shell("exit 3"), 1)), (TaskState::Failed, 3, Cause::None));
}

#[test]
fn a_helper_exits_with_its_worker_and_kills_its_task() {
    let fixture = Fixture::new();
    let child = fixture.file("child");
    let script = format!("sleep 3600 & echo $! > {}; wait", child.display());
    let (_, thread) = fixture.start(shell(&script));
    let pid = line_of(&child);
    let helper = fixture.spawner.helper().unwrap();
    fixture.spawner.hang_up();
    assert_eq!(how(&thread.join().unwrap()), (TaskState::Lost, 0, Cause::CutOff));
    expect_end(&pid);
    expect_end(&helper.to_string());
}

/// Returns the parent and the state letter of a process.
fn parent_and_state(pid: &str) -> (String, String) {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let (_, fields) = stat.rsplit_once(") ").unwrap();
    let mut fields = fields.split(' ').map(str::to_owned);
    let state = fields.next().unwrap();
    (fields.next().unwrap(), state)
}

/// The environment variable with the data folder for `predecessor_process`.
const DATA: &str = "REMUDA_TEST_PREDECESSOR";

#[test]
#[ignore = "is the predecessor that the test below starts"]
fn predecessor_process() {
    let Some(data) = std::env::var_os(DATA) else { return };
    let spawner = open(Path::new(&data));
    let spec = shell("setsid sleep 3600 & echo $$ $! > ../../../child; wait");
    let task = Task {
        spec: &spec,
        index: TaskIndex(0),
        attempt: 3,
        memory_bytes: spec.description.memory_bytes,
        may_overlap: false,
        devices: &[],
        slot: 0,
        started: Instant(0),
    };
    let cancel = Cancel::new(std::thread::current());
    Runtimes::new(context(Path::new(&data), &spawner)).execute(task, Duration::ZERO, &cancel);
}

#[test]
fn a_starting_worker_kills_the_processes_of_its_predecessor() {
    let data = tempfile::tempdir().unwrap();
    let test = ["--exact", "runtime::tests::predecessor_process", "--ignored", "--nocapture"];
    let mut predecessor = std::process::Command::new(std::env::current_exe().unwrap())
        .args(test)
        .env(DATA, data.path())
        .stdout(std::process::Stdio::null())
        .spawn()
        .unwrap();
    // The second process left its group, and is found by its environment.
    let tasks = line_of(&data.path().join("child"));
    // Stop the helper so that it cannot clean up. Linux may still kill it, because it sends SIGHUP
    // to stopped processes whose parent exits.
    let (parent, _) = parent_and_state(tasks.split(' ').next().unwrap());
    let helper = &parent;
    kill_process(Pid::from_raw(helper.parse().unwrap()).unwrap(), Signal::STOP).unwrap();
    while parent_and_state(helper).1 != "T" {
        std::thread::yield_now();
    }
    predecessor.kill().unwrap();
    predecessor.wait().unwrap();
    let running = |pid: &str| fs::exists(format!("/proc/{pid}/fd/0")).unwrap();
    assert!(tasks.split(' ').all(running));
    let spawner = open(data.path());
    expect_end(helper);
    tasks.split(' ').for_each(expect_end);
    assert_eq!(fs::read_dir(spawner.folder()).unwrap().count(), 0);
}

#[test]
fn two_hundred_tasks_share_four_slots() {
    let fixture = Fixture::new();
    let (wake, woken) = mpsc::channel();
    let wake = move || {
        // The receiver may be gone while the slots are dropped.
        let _ = wake.send(());
    };
    let mut slots = Slots::start(4, &context(fixture.data.path(), &fixture.spawner), wake).unwrap();
    let mut spec = shell("exit $((REMUDA_TASK % 3))");
    spec.description.keep_scratch = false;
    let spec = Arc::new(spec);
    for slot in 0..4 {
        let first = 50 * u64::from(slot);
        slots.execute(slot, spec.clone(), first..first + 50, 1, Vec::new());
    }
    let mut ends = Vec::new();
    while ends.len() < 200 {
        woken.recv().unwrap();
        if let Some(Event::Ended { ends: more, .. }) = slots.take() {
            ends.extend(more);
        }
    }
    ends.sort_by_key(|end: &TaskEnd| end.task);
    for (end, index) in ends.iter().zip(0..) {
        assert_eq!((end.task, end.exit_code), (TaskIndex(index), (index % 3) as i32));
    }
    assert!(fixture.folders().len() <= 4, "one at most waits for the next task of a slot");
    let helper: Pid = fixture.spawner.helper().unwrap();
    drop(slots);
    assert!(fixture.folders().is_empty());
    drop(fixture);
    expect_end(&helper.to_string());
}
