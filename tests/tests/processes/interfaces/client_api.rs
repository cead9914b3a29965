//! A program written against version 0.1.0 of the `client` crate that calls every method.
//!
//! It must compile and pass unchanged with every later version. Only add to this file.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;

use client::find::{Found, Surroundings};
use client::logic::answers::{Answer, JobSummary};
use client::logic::jobs::{Change, Compare, JobSelector, Request, RingOrder, Submission, Write};
use client::{
    Client, ClientError, Draft, DraftInput, DraftProgram, FollowEvent, InputFrom, MEMORY_LIMIT,
    OutputAt, PATIENCE, Page, Piece, Referred, Resolved, Retried, Stored, Tasks, Times, Work,
};
use cluster_tests::wait::until;
use proto::description::{Array, JobDescription, NamedFile, Noop, Runtime};
use proto::ids::{BlockId, JobId, LogIndex, MachineId, TaskIndex};
use proto::status::{BlockKind, JobState, OutputKind, RingAction, Role, RootKind, TaskState};
use proto::time::Duration;

use crate::support::cluster::{Cluster, LONG, kill};

const TASK: TaskIndex = TaskIndex(0);

#[test]
fn every_method_of_the_first_release_works() {
    let cluster =
        Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "1", "--no-restart"]);
    let mut around = Surroundings::of_process(Some(cluster.folder().display().to_string()));
    around.registry = cluster.place().join("run/remuda");
    assert_eq!(around.running().unwrap().len(), 1);
    let Found { addresses, folder } = around.find().unwrap();
    assert_eq!(folder, Some(cluster.folder()));
    assert_eq!(client::survey(&addresses).unwrap().len(), 5);
    let mut client = Client::connect(addresses.clone()).unwrap();
    client.set_patience(PATIENCE);
    client.set_replicas(1);
    files(&cluster, &Client::connect_from(addresses, MachineId(1)).unwrap());
    trees_and_names(&cluster, &client);
    keys_and_registers(&client);
    let job = submission(&cluster, &client);
    results(&cluster, &client, job);
    changes(&client, job);
    live_output(&client);
    nodes(&cluster, &client);
}

fn files(cluster: &Cluster, client: &Client) {
    let [path, copy] = ["file", "copy"].map(|name| cluster.place().join(name));
    fs::write(&path, "hello").unwrap();
    let file = client.put_bytes(&b"hello"[..]).unwrap();
    assert_eq!(client.put_file(&path).unwrap(), file);
    assert_eq!(client.put_file_with(&path, &mut |_| {}).unwrap().pointer.file, file);
    let (same, mut begun) = client.begin_put_bytes(&b"hello"[..]).unwrap();
    assert_eq!((same, begun.wait_for(LONG).unwrap().unwrap().unwrap().block_count), (file, 1));
    let (same, length, mut begun) = client.begin_put_file(&path).unwrap();
    until("the report", LONG, || begun.try_take().unwrap()).unwrap();
    assert_eq!((same, length, client.file_length(file).unwrap()), (file, 5, 5));
    assert_eq!(client.get_bytes(file).unwrap(), b"hello");
    assert_eq!(client.get_range(file, 1..3).unwrap(), b"el");
    assert_eq!(client.begin_get(file, 3..9, MEMORY_LIMIT).wait().unwrap().unwrap(), b"lo");
    let (block, kind) = (BlockId(file.0), BlockKind::Content);
    assert_eq!(client.read_block(block, kind).unwrap(), b"hello");
    assert_eq!(client.begin_read_block(block, kind).wait().unwrap().unwrap(), b"hello");
    let mut pieces = client.stream(file, 0..5);
    assert_eq!(pieces.next_piece().unwrap(), Some(Piece { offset: 0, content: b"hello".into() }));
    assert_eq!(pieces.length(), Some(5));
    assert_eq!(client.get_file(file, &copy).unwrap(), 5);
    assert_eq!(client.get_file_with(file, &copy, &mut |_| {}).unwrap(), 5);
}

fn trees_and_names(cluster: &Cluster, client: &Client) {
    let [tree, one, two] = ["tree", "one", "two"].map(|name| cluster.place().join(name));
    fs::create_dir(&tree).unwrap();
    fs::write(tree.join("a"), "hello").unwrap();
    let Stored { pointer, report } = client.put_tree(&tree, Times::Keep, &mut |_| {}).unwrap();
    let folder = client.read_tree(pointer.file).unwrap();
    assert_eq!(client.get_tree(pointer.file, &one, &mut |_| {}).unwrap().bytes, 5);
    assert_eq!(client.get_folder(&folder, &two, &mut |_| {}).unwrap().files, 1);
    assert!(matches!(client.resolve(pointer, b""), Ok(Resolved::Folder(it)) if it == folder));
    assert!(
        matches!(client.resolve_file(pointer.file, b"b"), Err(ClientError::NoEntry { path }) if path == "b")
    );
    let root = NamedFile { file: pointer.file, kind: RootKind::Tree, length: pointer.length };
    client.keep(&root).unwrap();
    let mut blocks = Vec::new();
    Referred::new(client, &mut |block| blocks.push(block)).walk(&root).unwrap();
    assert_eq!(blocks.len(), 2);
    client.set_name("tree", pointer, report.stamp).unwrap();
    let Page { items, next } = client.names("", "", 10).unwrap();
    assert_eq!((items, next), (vec![client.name("tree").unwrap()], None));
    assert_eq!(client.roots(client.sweep_round().unwrap(), 0, LogIndex(0)).unwrap().roots, [root]);
    client.remove_name("tree").unwrap();
    assert!(!client.name("tree").unwrap_err().is_lapsed());
}

fn keys_and_registers(client: &Client) {
    let absent = Compare { key: b"kv/a".into(), version: LogIndex(0) };
    let write = Write { key: b"kv/a".into(), value: Some(b"1".into()) };
    let version = client.transact(vec![absent], vec![write]).unwrap().unwrap();
    assert_eq!(client.keys(b"kv/", b"", 10).unwrap().items[0].version, version);
    client.register_write(7, "one").unwrap();
    client.begin_register_write(7, "two").wait().unwrap().unwrap();
    assert_eq!(client.register_read(7).unwrap().unwrap(), b"two");
    let found = client.begin_register_read(7).wait().unwrap().unwrap();
    let storage = client.storage().unwrap()[0].0.node;
    assert_eq!(client.register_local(7, storage).unwrap().unwrap().value, found.value);
}

fn shell(script: &str) -> Draft {
    let program = DraftProgram::Installed(b"sh".into());
    Draft::new(Work::Command { program, arguments: vec![b"-c".into(), script.into()] })
}

/// Submits a job whose first task prints its input and whose second task fails.
fn submission(cluster: &Cluster, client: &Client) -> JobId {
    let Draft { settings, work, mut inputs, tasks: _one } =
        shell("[ {index} = 0 ] && cat $REMUDA_INPUTS/it");
    let from = InputFrom::Local(cluster.place().join("file"));
    inputs.push(DraftInput { name: "it".into(), from, entry: String::new() });
    let tasks = Tasks::Array { array: Array { first: 0, step: 1 }, count: 2 };
    let settings = JobDescription { name: "api".into(), ..settings };
    let draft = Draft { settings, work, inputs, tasks }.check().unwrap();
    assert_eq!((draft.task_count(), draft.settings()), (2, &draft.draft().settings));
    assert_eq!(draft.survey().unwrap().whole().bytes, 5);
    client.look_up_inputs(&draft).unwrap();
    let id = client::new_job_id().unwrap();
    let accepted = client.upload_and_submit(&draft, id, &mut |_| {}).unwrap();
    assert_eq!(client.submit(client.upload(draft, id, &mut |_| {}).unwrap()).unwrap(), accepted);
    let JobSummary {
        job,
        name,
        state,
        index,
        task_count,
        done_count,
        failed_count,
        running_count,
        lost_attempts,
        submitted,
        age,
        finished,
        exit_code,
        segment_count,
        priority,
        is_held,
        crashed_attempts,
        retry_of,
        owner,
    } = client.wait(JobSelector::Text("api".into())).unwrap();
    assert_eq!((job, &*name, state, exit_code, &*owner), (id, "api", JobState::Failed, 1, ""));
    assert_eq!(
        [task_count, done_count, failed_count, running_count, crashed_attempts],
        [2, 1, 1, 0, 0]
    );
    assert_eq!((priority, is_held, retry_of), (0, false, None));
    assert!(
        index > accepted
            && finished > Some(submitted)
            && age.0 > 0
            && segment_count > 0
            && lost_attempts < 100
    );
    let description = client.describe(JobSelector::Id(id)).unwrap().description;
    assert_eq!(client.whole_description(description).unwrap().inputs.len(), 1);
    id
}

fn results(cluster: &Cluster, client: &Client, job: JobId) {
    assert_eq!(client.outcomes(job, 1, 10).unwrap().items[0].state, TaskState::Failed);
    let outputs = client.task_outputs(job, TASK).unwrap();
    assert_eq!(client.outputs(job, 0..1).next_task().unwrap().unwrap().outputs, outputs);
    let OutputAt::One(stdout) = client.output_at(job, TASK, b"stdout").unwrap() else { panic!() };
    assert_eq!((client::output_path(&stdout), client::output_length(&stdout)), (&b"stdout"[..], 5));
    assert_eq!(client.read_output(&stdout).unwrap(), b"hello");
    let _: fn(&proto::segment::OutputRef<'_>) -> proto::segment::Output = client::owned_output;
    let [all, some] = ["all", "some"].map(|name| cluster.place().join(name));
    assert_eq!(client.get_job_outputs(job, &all, &mut |_| {}).unwrap().bytes, 5);
    assert_eq!(client.get_outputs(&outputs, &some, &mut |_| {}).unwrap().bytes, 5);
    let mut logs = client.job_logs(job);
    assert_eq!(logs.next_log().unwrap().unwrap().outputs, outputs);
    logs.look_again();
    assert!(logs.next_log().unwrap().is_none());
    let mut sections = client.sections(job, 0..1);
    let section = sections.next_section().unwrap().unwrap();
    assert_eq!((section.entries().unwrap().len(), section.outputs().unwrap().len()), (1, 1));
    assert!(sections.listed_count() > 0);
    assert!(client.fold_sections(job, 99).next_section().unwrap().is_none());
    let mut accounting = client.accounting(job).unwrap();
    accounting.look_again().unwrap();
    assert!(accounting.listed_count() > 0);
    let listed = client.segments(job, 0).unwrap().items;
    assert!(listed.iter().any(|it| Some(it.segment) == accounting.segment_of(TASK)));
    assert_eq!(accounting.next_entry().unwrap(), accounting.entries_of(TASK).unwrap().pop());
}

fn changes(client: &Client, failed: JobId) {
    let [job, noop] = [(); 2].map(|()| client::new_job_id().unwrap());
    let retried = client.retry(failed, &[TaskState::Failed], job, |it| it.is_held = true);
    let Retried { of, submission } = retried.unwrap().unwrap();
    assert_eq!((of, submission.task_count), (failed, 1));
    client.submit(submission).unwrap();
    assert_eq!(client.change(job, Change::Priority(3)).unwrap().priority, 3);
    assert!(client.explain(JobSelector::Id(job), Some(TASK)).unwrap().job.is_held);
    assert!(client.explained_by_masters(job, None).unwrap().index.0 > 0);
    assert_eq!(client.cancel(job).unwrap().state, JobState::Cancelled);
    assert_eq!(client.status(JobSelector::Id(job)).unwrap().retry_of, Some(failed));
    let description = JobDescription::new(Runtime::Noop(Noop::default()));
    let request = Request::Submit(Submission::new(noop, &description, 1, Vec::new()).unwrap());
    assert!(request.is_changing() && request.is_repeatable() && !request.is_parked());
    assert!(request.encode(LogIndex(0), LogIndex(0)).is_ok());
    let Answer::Accepted { job, index } = client.begin(request).wait().unwrap().unwrap() else {
        panic!()
    };
    assert_eq!((job, client.jobs(index, 10).unwrap().items.len()), (noop, 2));
}

fn live_output(client: &Client) {
    let job = client::new_job_id().unwrap();
    let draft = shell("echo live; sleep 600").check().unwrap();
    client.upload_and_submit(&draft, job, &mut |_| {}).unwrap();
    let mut workers = client.workers().unwrap();
    let worker = until("its worker", LONG, || workers.find(job, TASK, 0).unwrap());
    until("its output", LONG, || {
        let (offsets, mut printed) =
            ([(OutputKind::Stdout, 0), (OutputKind::Stderr, 0)], Vec::new());
        workers.wait(Duration::from_millis(1));
        workers.pull(&worker, job, TASK, offsets, &mut |chunk| {
            printed.extend_from_slice(chunk.content)
        });
        (printed == b"live\n" && workers.activities(Some(job)).unwrap().tasks.len() == 1)
            .then_some(())
    });
    let mut follow = client.follow_task(job, TASK).unwrap();
    until("the same by following", LONG, || follow.so_far().unwrap().pop());
    assert_eq!(follow.worker(), Some(&worker));
    client.cancel(job).unwrap();
    assert!(
        matches!(follow.next_event(), Ok(Some(FollowEvent::Ended(it))) if it.state == TaskState::Cancelled)
    );
}

fn nodes(cluster: &Cluster, client: &Client) {
    let nodes = client.nodes().unwrap();
    until("all answers", LONG, || {
        let has_statuses = client.statuses(&nodes).unwrap().iter().all(Option::is_some);
        (has_statuses && client.answering(&nodes).unwrap() == [true; 5]).then_some(())
    });
    assert_eq!(client.lacking(&nodes).unwrap().total, 0);
    assert_eq!(client.ring().unwrap().sweep_round, client.ring_status().unwrap().sweep_round);
    assert!(client.change_ring(RingOrder::new(RingAction::Scrub, None)).unwrap().0 > 0);
    kill(cluster.tier("worker")[0].pid.unwrap());
    let worker = nodes.iter().find(|node| node.role == Role::Worker).unwrap();
    client.forget_node(worker.node, worker.incarnation).unwrap();
    assert_eq!(client.nodes().unwrap().len(), 4);
}

/// Asserts that an enum has exactly these variants. Programs match these enums without a wildcard,
/// so they must not gain a variant.
macro_rules! closed {
    ($type:ty: $($variant:ident)+) => {
        const _: fn(&$type) = |value| {
            type Closed = $type;
            let ($(Closed::$variant { .. })|+) = value;
        };
    };
}

closed! {
    Request: Submit Job Describe Explain Jobs Cancel Change Outcomes Segments Fold Roots Mark Nodes
    ForgetNode Transaction Keys Ring ChangeRing RingStatus
}
closed! {
    Answer: Accepted Job Description Explained Jobs Outcomes Segments Folded Nodes NodeForgotten
    Transaction Keys Ring RingChanged RingStatus Roots Marked
}
closed! {
    ClientError: Network Start Call NotSendable Transfer Register File TooLong TooLarge At
    NotStorable Tree Segment Description TooScattered NoTask OtherLength Path NoEntry NotEnded
    NoOutput OutputNames IsLink Name NoName NameChanged Stopped OtherAnswer
}
closed! {
    client::DraftError: Unreadable OtherKind NoLineForInput NotExecutable NotAProgram NoInterpreter
    NoLines TooManyLines ReadLines TaskCount Invalid
}
closed! {
    client::find::FindError: Stopped Several None Unknown Read File NotOurs
}
closed! {
    client::logic::session::CallFailure: Refused Unreachable OutcomeUnknown BadAnswer
}
