//! Tests of inputs that need no storage node: waiting, errors and cleanup. The contents of inputs
//! are tested against a real cluster.

use proto::description::{Input, InputSource, JobDescription};
use proto::ids::{FileId, TaskIndex};
use proto::status::Cause;

use super::*;

fn spec(job: u128, runtime: Runtime) -> JobSpec {
    JobSpec {
        may_hand_back: false,
        may_overlap: false,
        separates_people: false,
        owner: Default::default(),
        options: Default::default(),
        job: JobId(job),
        task_count: 10,
        program: Vec::new(),
        input_files: Vec::new(),
        description: JobDescription::new(runtime),
    }
}

fn command(program: Program) -> Runtime {
    Runtime::Command { program, arguments: Vec::new() }
}

struct Fixture {
    inputs: Inputs,
    cancel: Cancel,
    data: tempfile::TempDir,
}

impl Fixture {
    fn new(limit: u64) -> Fixture {
        let data = tempfile::tempdir().unwrap();
        let inputs = open(data.path(), 1, limit);
        Fixture { inputs, cancel: Cancel::new(std::thread::current()), data }
    }

    fn prepare(&self, spec: &JobSpec) -> Result<Prepared, InputError> {
        self.inputs.prepare(spec, &self.cancel)
    }

    fn folders(&self) -> usize {
        fs::read_dir(self.data.path().join("inputs/1")).unwrap().count()
    }
}

fn open(data: &Path, incarnation: u64, limit: u64) -> Inputs {
    let client = Arc::new(Client::connect(Vec::new()).unwrap());
    let settings = WorkerConfig {
        inputs: InputsWay::Materialise,
        inputs_bytes: limit,
        ..WorkerConfig::default()
    };
    Inputs::open(data, Incarnation(incarnation), &settings, Clock::start(), client).unwrap()
}

#[test]
fn contradictory_settings_are_refused_at_startup() {
    let data = tempfile::tempdir().unwrap();
    let client = Arc::new(Client::connect(Vec::new()).unwrap());
    let settings = WorkerConfig {
        inputs: InputsWay::Materialise,
        mount_way: MountWay::Erofs,
        ..WorkerConfig::default()
    };
    let opened = Inputs::open(data.path(), Incarnation(1), &settings, Clock::start(), client);
    let error = opened.unwrap_err().to_string();
    assert!(error.starts_with("mount_way = \"erofs\" demands a mount"), "{error}");
}

#[test]
fn a_job_that_needs_nothing_does_not_wait() {
    let fixture = Fixture::new(0);
    let prepared = fixture.prepare(&spec(1, command(Program::Path("sh".into())))).unwrap();
    assert!(prepared.view().is_none() && fixture.folders() == 0);
    assert_eq!(prepared.line(TaskIndex(0), &fixture.cancel), Ok(None));
    assert!(fixture.inputs.status().limit > 0);
}

#[test]
fn an_inline_program_is_written_once_for_all_tasks() {
    let fixture = Fixture::new(0);
    let mut spec = spec(1, command(Program::Inline));
    spec.program = b"#!/bin/sh\n".to_vec();
    let (first, second) = (fixture.prepare(&spec).unwrap(), fixture.prepare(&spec).unwrap());
    let path = |prepared: &Prepared| prepared.view().unwrap().program.clone().unwrap();
    assert_eq!(path(&first), path(&second));
    assert_eq!(fs::read(path(&first)).unwrap(), spec.program);
    assert_eq!(fixture.folders(), 1);
    let state = |fixture: &Fixture| fixture.inputs.owner.0.state().jobs[&JobId(1)].user_count;
    assert_eq!(state(&fixture), 2);
    drop((first, second));
    assert_eq!(state(&fixture), 0);
}

#[test]
fn a_cancelled_task_stops_waiting_for_its_inputs() {
    let fixture = Fixture::new(0);
    let spec = spec(1, command(Program::File(FileId(7))));
    let (inputs, cancel) = (fixture.inputs.clone(), fixture.cancel.clone());
    let waiting = std::thread::spawn(move || inputs.prepare(&spec, &cancel).map(|_| ()));
    while fixture.inputs.status().jobs == 0 {
        std::thread::yield_now();
    }
    fixture.cancel.cancel();
    assert_eq!(waiting.join().unwrap(), Err(InputError::Cancelled));
}

#[test]
fn an_error_of_the_job_is_reported_to_all_its_tasks() {
    let fixture = Fixture::new(0);
    let mut spec = spec(1, command(Program::Path("sh".into())));
    let source = InputSource::Name("data".to_owned());
    spec.description.inputs = vec![Input::whole("a/b", source)];
    for _ in 0..2 {
        let Err(InputError::Job(Cause::InputFailed, text)) = fixture.prepare(&spec) else {
            panic!("a name is an input");
        };
        assert!(text.contains("\"a/b\" is still the name \"data\""), "{text}");
    }
    assert_eq!(fixture.folders(), 0);
}

#[test]
fn an_empty_program_does_not_start() {
    let fixture = Fixture::new(0);
    let missing = fixture.prepare(&spec(1, command(Program::Inline))).unwrap_err();
    let wanted = "the program of the job is empty".to_owned();
    assert_eq!(missing, InputError::Job(Cause::NotStarted, wanted));
}

#[test]
fn only_idle_inputs_are_evicted() {
    let fixture = Fixture::new(100);
    let mut spec = spec(1, command(Program::Inline));
    spec.program = b"#!/bin/sh\n".to_vec();
    let used = fixture.prepare(&spec).unwrap();
    let shared = &fixture.inputs.owner.0;
    let number = shared.state().jobs[&JobId(1)].number;
    shared.reserve(JobId(1), number, 90).unwrap();
    let Err(InputError::Trouble(text)) = shared.reserve(JobId(2), 7, 20) else {
        panic!("more than the limit is kept");
    };
    assert!(text.contains("90 of 100 bytes"), "{text}");
    drop(used);
    shared.reserve(JobId(2), 7, 20).unwrap();
    assert_eq!((fixture.inputs.status().bytes, fixture.folders()), (20, 0));
}

#[test]
fn a_new_incarnation_removes_leftover_inputs() {
    let data = tempfile::tempdir().unwrap();
    let left = data.path().join("inputs/1/left/inputs/folder");
    fs::create_dir_all(&left).unwrap();
    fs::write(left.join("file"), "").unwrap();
    fs::set_permissions(&left, std::os::unix::fs::PermissionsExt::from_mode(0o555)).unwrap();
    let _second = open(data.path(), 2, 0);
    while data.path().join("inputs/1").exists() {
        std::thread::yield_now();
    }
    assert!(data.path().join("inputs/2").exists());
}
