//! Tests inputs with `{index}` or `{line}`. In every input mode, each task sees its own entry of a
//! folder, and unused entries are not fetched.

use std::fs;
use std::path::Path;

use cluster_tests::{Need, has};

use crate::support::cluster::Cluster;
use crate::tasks::images;

/// The size of a file that no task reads.
const LARGE: usize = 6 << 20;

fn bytes_in(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => bytes_in(&entry.path()),
        Ok(kind) if kind.is_file() => entry.metadata().map_or(0, |it| it.len()),
        _ => 0,
    });
    bytes.sum()
}

#[track_caller]
fn each_sees_its_own(way: &str) {
    let shape = ["--masters", "1", "--balancers", "1", "--storage", "1", "--workers", "1"];
    let cluster = Cluster::start(&[&shape[..], &["--slots", "2", "--inputs", way]].concat());
    let place = cluster.place();
    fs::create_dir_all(place.join("parts/b")).expect("make it");
    fs::create_dir(place.join("numbered")).expect("make it");
    for (name, content) in [
        ("parts/a.csv", "in a\n"),
        ("parts/b/c.csv", "in c\n"),
        ("numbered/1.txt", "one\n"),
        ("numbered/2.txt", "two\n"),
        ("single", "common\n"),
        ("lines", "a.csv\nb\nabsent.csv\n../single\n"),
    ] {
        fs::write(place.join(name), content).expect("make it");
    }
    fs::write(place.join("parts/large"), "unwanted".repeat(LARGE / 8)).expect("make it");
    for name in ["parts", "single"] {
        cluster.run(&["put", name, name]).ok();
    }
    let said = |job: &str, task: u64, stream: &str| {
        cluster.run(&["cat", &format!("job:{job}/{task}/{stream}")]).ok()
    };

    // Per-task files, folders and missing entries, in addition to an input that all tasks share.
    let read = "cd $REMUDA_INPUTS; cat deep/common; test -d part && cat part/c.csv || cat part";
    let inputs = ["--input", "part=name:parts/{line}", "--input", "deep/common=single"];
    let lines = ["--each-line", "lines", "--", "sh", "-c", read];
    let job = cluster.submit(&[&inputs[..], &lines].concat());
    assert_eq!(cluster.run(&["wait", &job]).exit, 1);
    assert_eq!([0, 1].map(|task| said(&job, task, "stdout")), ["common\nin a\n", "common\nin c\n"]);
    for (task, path) in [(2, "absent.csv"), (3, "../single")] {
        let why = format!("there is no \"{path}\" in the folder that is the input \"part\"");
        let stderr = said(&job, task, "stderr");
        assert!(stderr.contains(&why), "{stderr}");
        let reported = cluster.run(&["explain", &job, &task.to_string()]).ok();
        assert!(reported.contains("input"), "{reported}");
    }
    let worker = cluster.folder().join("worker-1");
    let fetched = ["inputs", "cache"].map(|folder| bytes_in(&worker.join(folder)));
    assert!(fetched.iter().sum::<u64>() < LARGE as u64, "{fetched:?}");

    // Retried tasks keep their lines.
    let again = cluster.run(&["retry", "--failed", &job]).ok();
    assert_eq!(cluster.run(&["wait", again.trim()]).exit, 1);
    assert!(said(again.trim(), 0, "stderr").contains("there is no \"absent.csv\""));

    // A local folder as a writable input, in a job whose description is large enough to be stored
    // as a file.
    let write = "cd $REMUDA_INPUTS/deep; echo more >> part; cat common part; ls";
    let long = format!("A={}", "x".repeat(10_000));
    let inputs = ["--input", "deep/part=numbered/{index}.txt", "--input", "deep/common=single"];
    let numbers = ["--array", "1-2", "--env", &long, "--writable-inputs", "--", "sh", "-c", write];
    let job = cluster.submit(&[&inputs[..], &numbers].concat());
    cluster.run(&["wait", &job]).ok();
    let wanted = ["one", "two"].map(|own| format!("common\n{own}\nmore\ncommon\npart\n"));
    assert_eq!([0, 1].map(|task| said(&job, task, "stdout")), wanted);
    assert_eq!(fs::read_to_string(place.join("numbered/1.txt")).expect("it is there"), "one\n");

    // A job with only read-only per-task inputs.
    let only = ["--array", "1-2", "--input", "part=numbered/{index}.txt", "--"];
    let job = cluster.submit(&[&only[..], &["sh", "-c", "cat $REMUDA_INPUTS/*"]].concat());
    cluster.run(&["wait", &job]).ok();
    assert_eq!([0, 1].map(|task| said(&job, task, "stdout")), ["one\n", "two\n"]);

    let shown = cluster.run(&[&["submit", "--dry-run"], &only[..], &["true"]].concat()).ok();
    assert!(shown.contains("part = numbered/{index}.txt (2 files, 8 bytes)"), "{shown}");
    let no_folder = ["submit", "--input", "part=name:single/{index}", "--", "true"];
    let refused = cluster.run(&no_folder);
    assert!(refused.stderr.contains("the name \"single\" is a file"), "{refused:?}");
}

#[test]
fn each_task_sees_its_own_entry_of_an_image() {
    if images::is_possible() {
        each_sees_its_own("erofs");
    }
}

#[test]
fn each_task_sees_its_own_entry_of_a_mount() {
    if has(Need::Fuse) {
        each_sees_its_own("plain");
    }
}

#[test]
fn each_task_sees_its_own_entry_without_a_mount() {
    each_sees_its_own("materialise");
}
