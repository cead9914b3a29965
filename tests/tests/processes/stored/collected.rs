//! Tests clients whose data is garbage collected, or nested deeply.

use std::collections::BTreeSet;

use client::logic::jobs::Write;
use client::{Client, ReferencedBlocks};
use cluster_tests::wait::until;
use proto::description::{JobDescription, NamedFile, Program, Runtime};
use proto::ids::{FileId, JobId, TaskIndex};
use proto::status::RootKind;
use proto::tree::{Entry, Folder, Node};

use crate::stored::merging::segments;
use crate::support::cluster::{Cluster, LONG};

fn connect(cluster: &Cluster) -> Client {
    let addresses = cluster.tier("master").into_iter().map(|it| it.address).collect();
    Client::connect(addresses).expect("connect to the cluster")
}

#[test]
fn a_long_script_that_was_collected_is_not_accepted() {
    let cluster = Cluster::small();
    let client = connect(&cluster);
    let script = [b"#!/bin/sh\n#".as_slice(), &[b'x'; 40 << 10]].concat();
    let description =
        JobDescription::new(Runtime::Command { program: Program::Inline, arguments: Vec::new() });
    let submission = client.submission(JobId(5 << 64), 1, description, script).unwrap();
    cluster.run(&["ring", "sweep", "--wait"]).ok();
    assert!(client.submit(submission).is_err_and(|error| error.is_lapsed()));
}

#[test]
fn readers_go_on_when_their_segments_are_merged_and_collected() {
    const TASKS: u64 = 13;
    let cluster = Cluster::small();
    cluster.allow_warning("they stay until the next round agrees");
    let task = "echo $REMUDA_TASK; until test -e $0-$REMUDA_TASK; do sleep 0.02; done";
    let submit = format!("remuda submit --array 1-{TASKS} --at-most 1 -- sh -c '{task}' $PWD/go");
    let (client, job) = (connect(&cluster), cluster.shell(&submit).ok().trim().parse().unwrap());
    let finish = |task: u64| {
        std::fs::write(cluster.place().join(format!("go-{task}")), "").unwrap();
        until("the segment of a task", LONG, || {
            client.accounting(job).unwrap().segment_of(TaskIndex(task))
        })
    };
    // Readers fetch a few segments ahead, so they need many. Tasks that end while a segment is
    // being stored would share the next one.
    let early: BTreeSet<FileId> = (0..TASKS - 1).map(finish).collect();
    assert_eq!(early.len() as u64, TASKS - 1);
    let (mut accounting, mut logs) = (client.accounting(job).unwrap(), client.job_logs(job));
    let mut outputs = client.outputs(job, 0..TASKS);
    assert!(logs.next_log().unwrap().is_some() && outputs.next_task().unwrap().is_some());

    let merge = Write { key: b"setting/fold_segments".to_vec(), value: Some(b"2".to_vec()) };
    client.transact(Vec::new(), vec![merge]).unwrap().unwrap();
    finish(TASKS - 1);
    cluster.run(&["wait", "last"]).ok();
    until("segments of eight, four and one tasks", LONG, || {
        (segments(&client, job).len() == 3).then_some(())
    });
    cluster.run(&["ring", "sweep", "--wait"]).ok();
    assert!(early.iter().all(|&segment| client.file_length(segment).is_err()), "all are deleted");
    let count = |next: &mut dyn FnMut() -> bool| (0..).take_while(|_| next()).count() as u64;
    assert_eq!(count(&mut || accounting.next_entry().unwrap().is_some()), TASKS - 1);
    assert_eq!(count(&mut || logs.next_log().unwrap().is_some()), TASKS - 1);
    assert_eq!(count(&mut || outputs.next_task().unwrap().is_some()), TASKS - 1);
}

#[test]
fn trees_that_are_nested_deeply_need_no_deep_stack() {
    const DEPTH: usize = 60;
    let cluster = Cluster::small();
    let client = connect(&cluster);
    let (mut entries, mut root, mut puts) = (Vec::new(), (FileId(0), 0), Vec::new());
    let entry = |name: String, node| Entry { name: name.into(), mode: 0o777, modified: None, node };
    for _ in 0..DEPTH {
        // Only a folder of more than 1 MiB has a tree file of its own.
        let link = |at| entry(format!("link{at}"), Node::Link { target: vec![b'x'; 4_000] });
        entries.extend((0..270).map(link));
        let tree = Folder::new(entries).unwrap().encode().unwrap().root;
        root = (tree.file, tree.bytes.len() as u64);
        puts.push(client.begin_put_bytes(tree.bytes).unwrap().1);
        let node = Node::Tree { tree: root.0, length: root.1 };
        let wrap = |node, _| Node::Folder(Folder::new(vec![entry("in".into(), node)]).unwrap());
        entries = vec![entry("in".into(), (0..50).fold(node, wrap))];
    }
    assert!(puts.into_iter().all(|put| put.wait().unwrap().is_ok()));
    let walk = move || {
        let mut count = 0;
        let root = NamedFile { file: root.0, kind: RootKind::Tree, length: root.1 };
        ReferencedBlocks::new(&client, &mut |_| count += 1).walk(&root).unwrap();
        count
    };
    let thread = std::thread::Builder::new().stack_size(128 << 10).spawn(walk);
    assert_eq!(thread.unwrap().join().unwrap(), DEPTH);
}
