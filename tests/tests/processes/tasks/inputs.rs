//! Tests how tasks receive inputs, programs, lines and long descriptions, with real storage and
//! real workers.

use std::collections::BTreeSet;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use client::logic::answers::OutcomeRange;
use client::logic::jobs::{JobSelector, Submission};
use client::{Client, Times};
use cluster_tests::wait::until;
use cluster_tests::{Need, has};
use proto::description::{Input, InputSource, JobDescription, Lines, Program, Runtime};
use proto::ids::{FileId, JobId};
use proto::name::Pointer;
use proto::status::{Cause, JobState, TaskState};
use proto::time::Duration;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::cluster::{Cluster, LONG, kill};

const SMALL: &[&str] =
    &["--masters", "1", "--balancers", "1", "--storage", "2", "--workers", "2", "--slots", "2"];

/// A cluster, a client, and a folder that the tasks write to.
struct Fixture {
    cluster: Cluster,
    client: Client,
    reported: PathBuf,
    last_job: std::cell::Cell<u128>,
}

impl Fixture {
    #[track_caller]
    fn start(shape: &[&str]) -> Fixture {
        Fixture::of(Cluster::start(shape))
    }

    #[track_caller]
    fn of(cluster: Cluster) -> Fixture {
        let masters = cluster.tier("master").into_iter().map(|it| it.address);
        let client = Client::connect(masters.collect()).expect("a client");
        let reported = cluster.place().join("told");
        std::fs::create_dir(&reported).expect("make a folder");
        Fixture { cluster, client, reported, last_job: 0.into() }
    }

    /// Submits a job whose tasks get the path of the shared folder in `$TOLD`.
    #[track_caller]
    fn submit(&self, mut description: JobDescription, task_count: u64, program: &[u8]) -> JobId {
        let reported = self.reported.to_str().expect("UTF-8").to_owned();
        description.environment.push(("TOLD".to_owned(), reported));
        description.keep_scratch = true;
        self.last_job.set(self.last_job.get() + 1);
        let job = JobId(self.last_job.get());
        let submission = Submission::new(job, &description, task_count, program.to_vec());
        self.client.submit(submission.expect("it can be sent")).expect("it is accepted");
        job
    }

    #[track_caller]
    fn wait(&self, job: JobId) -> JobState {
        until("the end of a job", LONG, || {
            let job = self.client.status(JobSelector::Id(job)).expect("it is known");
            job.state.is_final().then_some(job.state)
        })
    }

    #[track_caller]
    fn outcomes(&self, job: JobId) -> Vec<OutcomeRange> {
        self.client.outcomes(job, 0, 1_000).expect("it ended").items
    }

    /// Runs a job and asserts that it succeeds. Shows the tasks' standard error on failure.
    #[track_caller]
    fn execute(&self, description: JobDescription, task_count: u64, program: &[u8]) {
        let job = self.submit(description, task_count, program);
        let state = self.wait(job);
        assert!(state == JobState::Done, "{:?}: {}", self.outcomes(job), self.complaints(job));
    }

    /// Returns the standard error of all tasks of a job.
    fn complaints(&self, job: JobId) -> String {
        let folders = std::fs::read_dir(self.cluster.folder()).expect("a cluster");
        let kept = folders.map(|entry| entry.expect("a folder").path().join("kept"));
        let tasks = kept.filter_map(|kept| std::fs::read_dir(kept).ok()).flatten();
        let tasks = tasks.map(|task| task.expect("a folder").path());
        let of_job = tasks.filter(|task| {
            let name = task.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with(&job.to_string())
        });
        of_job
            .map(|task| std::fs::read_to_string(task.join("stderr")).unwrap_or_default())
            .collect()
    }

    #[track_caller]
    fn put(&self, bytes: &[u8]) -> InputSource {
        let file = self.client.put_bytes(bytes).expect("it is stored");
        InputSource::File { file, length: bytes.len() as u64, is_executable: false }
    }

    fn reported(&self, name: &str) -> String {
        std::fs::read_to_string(self.reported.join(name)).unwrap_or_default()
    }
}

fn input(name: &str, source: InputSource) -> Input {
    Input::whole(name, source)
}

fn tree(pointer: Pointer) -> InputSource {
    InputSource::Tree { tree: pointer.file, length: pointer.length }
}

fn command(program: Program, arguments: &[&str]) -> JobDescription {
    let arguments = arguments.iter().map(|it| it.as_bytes().to_vec()).collect();
    JobDescription::new(Runtime::Command { program, arguments })
}

fn program(file: FileId) -> JobDescription {
    command(Program::File(file), &[])
}

fn shell(script: &str) -> JobDescription {
    command(Program::Path("sh".into()), &["-euxc", script])
}

/// Creates a folder with every kind of entry that a tree can hold.
fn make_folder(folder: &Path) {
    std::fs::create_dir_all(folder.join("empty")).expect("make it");
    std::fs::create_dir_all(folder.join("deep/er")).expect("make it");
    std::fs::write(folder.join("deep/er/file"), "deep").expect("make it");
    std::fs::write(folder.join("program"), "#!/bin/sh\necho \"I am $0\"\n").expect("make it");
    let mode = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(folder.join("program"), mode).expect("make it");
    symlink("deep/er/file", folder.join("link")).expect("make it");
    symlink("/no/where", folder.join("broken")).expect("make it");
    // This folder has enough entries to be stored as a separate tree file.
    std::fs::create_dir(folder.join("wide")).expect("make it");
    for number in 0..300 {
        let name = format!("{number:0>200}");
        std::fs::write(folder.join("wide").join(name), format!("{number}")).expect("make it");
    }
}

#[test]
fn tasks_see_files_and_trees_through_a_plain_mount() {
    if has(Need::Fuse) {
        check_inputs("plain", "test \"$(stat -f -c %T $REMUDA_INPUTS/tree/deep)\" = fuseblk");
    }
}

#[test]
fn tasks_see_files_and_trees_mounted_as_erofs() {
    if has(Need::Fuse) && has(Need::Root) && has(Need::Erofs) {
        check_inputs("erofs", "test \"$(stat -f -c %T $REMUDA_INPUTS/tree/deep)\" = erofs");
    }
}

#[test]
fn materialised_files_and_trees_are_read_only() {
    check_inputs("materialise", "test -z \"$(find -L $REMUDA_INPUTS ! -type l -perm /222)\"");
}

#[track_caller]
fn check_inputs(way: &str, beside: &str) {
    let fixture = Fixture::start(&[SMALL, &["--inputs", way]].concat());
    let folder = fixture.cluster.place().join("folder");
    make_folder(&folder);
    let stored = fixture.client.put_tree(&folder, Times::Without, &mut |_| {});
    let pointer = stored.expect("it is stored").pointer;
    let large: Vec<u8> = (0..9_500_000u32).map(|at| (at % 251) as u8).collect();
    std::fs::write(fixture.cluster.place().join("large"), &large).expect("it is written");
    let InputSource::File { file, length, .. } = fixture.put(b"#!/bin/sh\necho called\n") else {
        panic!("bytes are a file");
    };
    let mut description = shell(&format!(
        "cd $REMUDA_INPUTS
         cmp large $TOLD/../large
         test \"$(cat in/side/few)\" = few
         test ! -s none
         test \"$(in/tool)\" = called
         cd tree
         test \"$(cat link)\" = deep
         test \"$(readlink broken)\" = /no/where
         test -d empty && test -z \"$(ls empty)\"
         test \"$(./program)\" = 'I am ./program'
         test -z \"$(stat -c %a deep/er/file | tr -dc 1357)\"
         test \"$(stat -c %a program | tr -dc 1357 | wc -c)\" = 3
         test \"$(ls wide | wc -l)\" = 300
         test \"$(cat wide/*7 | wc -c)\" = 79
         {beside}
         find . -type f -print0 | sort -z | xargs -0 sha256sum > $TOLD/$REMUDA_INDEX"
    ));
    description.array.first = 100;
    description.inputs = vec![
        input("large", fixture.put(&large)),
        input("none", fixture.put(b"")),
        input("in/side/few", fixture.put(b"few")),
        input("in/tool", InputSource::File { file, length, is_executable: true }),
        input("tree", tree(pointer)),
    ];
    fixture.execute(description, 20, b"");
    let reported: BTreeSet<String> =
        (100..120).map(|it| fixture.reported(&it.to_string())).collect();
    assert_eq!(reported.len(), 1, "all see the same");
    assert_eq!(reported.first().expect("somebody told").lines().count(), 302);
}

#[test]
fn stored_and_inline_programs_run() {
    let fixture = Fixture::start(SMALL);
    let script = b"#!/bin/sh\necho \"$REMUDA_TASK $1\" >> $TOLD/lines\n";
    let InputSource::File { file, .. } = fixture.put(script) else { panic!("bytes are a file") };
    fixture.execute(command(Program::File(file), &["{index}"]), 40, b"");
    fixture.execute(command(Program::Inline, &["{index}"]), 40, script);
    let lines = fixture.reported("lines");
    let lines: BTreeSet<&str> = lines.lines().collect();
    assert_eq!(lines.len(), 40);
    // All slots start this real executable as soon as it is fetched.
    let program = std::fs::read("/bin/sh").unwrap();
    let InputSource::File { file, .. } = fixture.put(&program) else { panic!("bytes are a file") };
    fixture.execute(command(Program::File(file), &["-c", "exit 0"]), 40, b"");
}

#[test]
fn every_task_gets_its_line() {
    let fixture = Fixture::start(SMALL);
    let mut lines: Vec<Vec<u8>> = (0..200).map(|it| format!("line {it}").into_bytes()).collect();
    lines[3] = b"raw \xff $HOME `false` {index}".to_vec();
    lines[4].clear();
    // These lines cross the end of the text's first block.
    lines.extend((0..80).map(|it| vec![b'a' + it % 26; 60_000]));
    let (mut text, mut offsets) = (Vec::new(), Vec::new());
    for line in &lines {
        offsets.extend((text.len() as u64).to_le_bytes());
        text.extend_from_slice(line);
        text.push(b'\n');
    }
    // The last line has no line feed.
    text.pop();
    offsets.extend((text.len() as u64).to_le_bytes());
    assert!(text.len() > 4 << 20);
    let text_length = text.len() as u64;
    let text = fixture.client.put_bytes(text).unwrap();
    let offsets = fixture.client.put_bytes(offsets).unwrap();
    let script = "test \"$1\" = \"$REMUDA_LINE\"; printf %s \"$1\" > $TOLD/$REMUDA_INDEX";
    let mut description = command(Program::Path("sh".into()), &["-euc", script, "sh", "{line}"]);
    description.lines = Some(Lines { text, text_length, offsets });
    let count = lines.len() as u64;
    fixture.execute(description.clone(), count, b"");
    for (line, number) in lines.iter().zip(0..) {
        assert!(
            &std::fs::read(fixture.reported.join(format!("{number}"))).unwrap() == line,
            "{number}"
        );
    }
    // An extra task has no line and fails.
    let job = fixture.submit(description, count + 1, b"");
    assert_eq!(fixture.wait(job), JobState::Failed);
    let last = fixture.outcomes(job).pop().unwrap();
    assert_eq!((last.tasks, last.cause), (count..count + 1, Cause::InputFailed));
    let said = fixture.complaints(job);
    assert_eq!(said, format!("remuda: line {} of the list does not exist\n", count + 1));
}

#[test]
fn a_long_description_is_fetched() {
    let fixture = Fixture::start(SMALL);
    let mut stored = shell("test \"$(cat $REMUDA_INPUTS/one/few)\" = few; echo $LONG > $TOLD/$1");
    let Runtime::Command { arguments, .. } = &mut stored.runtime else { panic!("it is a shell") };
    arguments.extend([b"sh".to_vec(), b"{index}".to_vec()]);
    stored.environment = vec![
        ("LONG".to_owned(), "x".repeat(20_000)),
        ("TOLD".to_owned(), fixture.reported.to_str().unwrap().to_owned()),
    ];
    stored.inputs = vec![input("one/few", fixture.put(b"few"))];
    let encoded = stored.encode().unwrap();
    let length = encoded.len() as u64;
    let file = fixture.client.put_bytes(encoded).unwrap();
    let description = JobDescription::new(Runtime::Stored { file, length });
    fixture.execute(description, 3, b"");
    assert_eq!(fixture.reported("2"), "x".repeat(20_000) + "\n");
}

#[test]
fn a_missing_or_invalid_input_fails_the_task_with_a_message() {
    check_missing("materialise");
    if has(Need::Fuse) {
        check_missing("mount");
    }
}

#[track_caller]
fn check_missing(way: &str) {
    let fixture = Fixture::start(&[SMALL, &["--inputs", way]].concat());
    let absent = FileId(u128::from_be_bytes(
        *b"\x01\x02\x03\x04\x05\x06\x87\x08\x89\x0a\x0b\x0c\x0d\x0e\x0f\x01",
    ));
    let few = fixture.client.put_bytes(b"few".as_slice()).expect("it is stored");
    let with = |source| {
        let mut description = shell("exit 0");
        description.inputs = vec![input("data/x", source)];
        description
    };
    let file = |file, length| InputSource::File { file, length, is_executable: false };
    for (description, cause, said) in [
        (
            with(file(absent, 3)),
            Cause::InputFailed,
            "the input \"data/x\" cannot be fetched: no st",
        ),
        (with(file(few, 4)), Cause::InputFailed, "has 3 bytes, and the job was submitted with 4"),
        (
            with(InputSource::Tree { tree: few, length: 3 }),
            Cause::InputFailed,
            "the input \"data/x\" cannot be fetched: not a tree",
        ),
        (program(absent), Cause::NotStarted, "the program "),
        (
            JobDescription::new(Runtime::Stored { file: few, length: 3 }),
            Cause::NotStarted,
            "the description ",
        ),
    ] {
        let job = fixture.submit(description, 3, b"");
        assert_eq!(fixture.wait(job), JobState::Failed);
        for run in fixture.outcomes(job) {
            assert_eq!((run.state, run.cause), (TaskState::Failed, cause), "{said}");
        }
        let complaints = fixture.complaints(job);
        assert_eq!(complaints.lines().count(), 3, "{complaints}");
        assert!(complaints.lines().all(|line| line.starts_with("remuda: ")), "{complaints}");
        assert!(complaints.contains(said), "{said}: {complaints}");
    }
}

/// Returns the input folders of the first worker.
fn fetched(fixture: &Fixture) -> Vec<PathBuf> {
    let inputs = fixture.cluster.folder().join("worker-1/inputs");
    let incarnations = std::fs::read_dir(inputs).into_iter().flatten();
    let jobs = incarnations.filter_map(|it| std::fs::read_dir(it.ok()?.path()).ok());
    jobs.flatten().map(|it| it.expect("a folder").path()).collect()
}

#[test]
fn killing_a_worker_during_a_fetch_retries_the_task_and_cleans_up() {
    let shape = ["--masters", "1", "--balancers", "1", "--storage", "1", "--workers", "1"];
    let fixture = Fixture::start(&shape);
    let large: Vec<u8> = (0..9_500_000u32).map(|at| (at % 251) as u8).collect();
    let mut description = shell("wc -c < $REMUDA_INPUTS/large > $TOLD/told");
    description.inputs = vec![input("large", fixture.put(&large))];
    let storage = fixture.cluster.tier("storage").remove(0).pid.unwrap();
    let storage = Pid::from_raw(i32::try_from(storage).unwrap()).unwrap();
    // Freeze the storage node, so that the fetch stays in progress.
    kill_process(storage, Signal::STOP).unwrap();
    let job = fixture.submit(description, 1, b"");
    let before = until("a fetch", LONG, || fetched(&fixture).pop());
    let worker = fixture.cluster.tier("worker").remove(0);
    kill(worker.pid.unwrap());
    until("another start", LONG, || {
        let again = fixture.cluster.tier("worker").remove(0);
        (again.starts > worker.starts && again.pid.is_some()).then_some(())
    });
    kill_process(storage, Signal::CONT).unwrap();
    assert_eq!(fixture.wait(job), JobState::Done, "{}", fixture.complaints(job));
    assert_eq!(fixture.reported("told"), "9500000\n");
    until("what was left is removed", LONG, || (!before.exists()).then_some(()));
    assert_eq!(fetched(&fixture).len(), 1, "what the second start fetched is there");
}

#[test]
fn a_task_that_cannot_read_a_mounted_input_waits() {
    if !has(Need::Fuse) {
        return;
    }
    let shape = ["--masters", "1", "--balancers", "1", "--storage", "1", "--workers", "1"];
    // The task uses a direct read so that it reads only once. EROFS does not support direct reads.
    let fixture = Fixture::start(&[&shape[..], &["--inputs", "plain"]].concat());
    fixture.cluster.allow_warning("a block cannot be read");
    let large: Vec<u8> = (0..13_000_000u32).map(|at| (at % 251) as u8).collect();
    let mut description = shell(
        "echo begun >> $TOLD/begun
         until test -e $TOLD/go; do sleep 0.05; done
         dd if=$REMUDA_INPUTS/large of=$TOLD/head bs=4096 count=1 iflag=direct
         cmp $REMUDA_INPUTS/large $TOLD/../large",
    );
    std::fs::write(fixture.cluster.place().join("large"), &large).unwrap();
    description.inputs = vec![input("large", fixture.put(&large))];
    let storage = fixture.cluster.tier("storage").remove(0).pid.unwrap();
    let storage = Pid::from_raw(i32::try_from(storage).unwrap()).unwrap();
    let job = fixture.submit(description, 1, b"");
    until("the task", LONG, || (fixture.reported("begun") == "begun\n").then_some(()));

    kill_process(storage, Signal::STOP).unwrap();
    std::fs::write(fixture.reported.join("go"), "").unwrap();
    until("a failed try", Duration::from_secs(120), || {
        fixture.cluster.log("worker-1").contains("a block cannot be read").then_some(())
    });
    kill_process(storage, Signal::CONT).unwrap();
    assert_eq!(fixture.wait(job), JobState::Done, "{}", fixture.complaints(job));
    assert_eq!(fixture.reported("begun"), "begun\n");
    assert_eq!(std::fs::read(fixture.reported.join("head")).unwrap(), large[..4096]);
}

/// A worker that is started separately from the local cluster, as an operator would start it.
struct Worker(std::process::Child);

impl Drop for Worker {
    fn drop(&mut self) {
        let pid = Pid::from_child(&self.0);
        // The worker may have exited already, in which case the test has noticed.
        let _ = kill_process(pid, Signal::TERM);
        let _ = self.0.wait();
    }
}

#[test]
fn a_root_worker_runs_tasks_as_another_user() {
    if !has(Need::Root) {
        return;
    }
    // Other users may be unable to traverse the folder that contains this repository.
    let cluster = Cluster::home_in(&std::env::temp_dir());
    cluster.dev(&["--masters", "1", "--balancers", "1", "--storage", "1", "--workers", "0"]).ok();
    let fixture = Fixture::of(cluster);
    let master = fixture.cluster.tier("master").remove(0).address;
    let data = fixture.cluster.place().join("worker");
    let config = fixture.cluster.place().join("worker.toml");
    let text = format!(
        "[node]\ndata = {data:?}\nlisten = \"tcp://127.0.0.1:0\"\n\
         telemetry = \"tcp://127.0.0.1:0\"\nmasters = [{master:?}]\n{}[worker]\nslots = 2\n",
        fixture.cluster.join_setting("worker")
    );
    std::fs::write(&config, text).unwrap();
    let mut command = fixture.cluster.command(&["serve", "worker", "--config"]);
    command.arg(&config).stderr(std::process::Stdio::null());
    // The worker refuses to start if other users cannot traverse its folder.
    let closed = std::fs::Permissions::from_mode(0o700);
    std::fs::set_permissions(fixture.cluster.place(), closed).unwrap();
    let status = command.status().unwrap();
    assert!(!status.success());
    let passable = std::fs::Permissions::from_mode(0o711);
    std::fs::set_permissions(fixture.cluster.place(), passable).unwrap();
    let all = std::fs::Permissions::from_mode(0o777);
    std::fs::set_permissions(&fixture.reported, all).unwrap();
    let worker = Worker(command.spawn().unwrap());

    let InputSource::File { file, .. } = fixture.put(b"#!/bin/sh\nid -u\nid -G\n") else {
        panic!("bytes are a file")
    };
    let mut description = shell(
        "test \"$(id -u)\" = 65534
         test \"$(id -G)\" = 65534
         test \"$(cat $REMUDA_INPUTS/few)\" = few
         test -w . && test -w $HOME && test $HOME = $(pwd)
         test ! -w $REMUDA_INPUTS && test ! -w ..
         echo out; echo err >&2
         echo 40% > $REMUDA_PROGRESS
         echo kept > $REMUDA_OUTPUTS/kept
         echo done > $TOLD/$REMUDA_TASK",
    );
    description.inputs = vec![input("few", fixture.put(b"few"))];
    fixture.execute(description, 4, b"");
    assert_eq!(fixture.reported("3"), "done\n");

    // A file that only its owner can read works like any other input.
    let closed = fixture.cluster.place().join("closed");
    std::fs::create_dir(&closed).unwrap();
    std::fs::write(closed.join("file"), "closed").unwrap();
    for (path, mode) in [(closed.join("file"), 0o600), (closed, 0o700)] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    }
    let read = "test \"$(cat $REMUDA_INPUTS/closed/file)\" = closed";
    let submit = ["submit", "--wait", "--input", "closed", "--", "/bin/sh", "-c", read];
    fixture.cluster.run(&submit).ok();
    let write = "cd $REMUDA_INPUTS; echo more >> closed/file && echo > closed/new && echo > beside";
    let submit = ["submit", "--wait", "--writable-inputs", "--input", "closed", "--", "sh", "-c"];
    fixture.cluster.run(&[&submit[..], &[write]].concat()).ok();
    fixture.execute(program(file), 1, b"");
    // The time limit also stops processes that run as the other user.
    let mut description = shell("sleep 3600 & wait");
    description.time_limit = Some(Duration::from_secs(1));
    let job = fixture.submit(description, 1, b"");
    assert_eq!(fixture.wait(job), JobState::Failed);
    assert_eq!(fixture.outcomes(job)[0].cause, Cause::TimeLimit);
    drop(worker);
}
