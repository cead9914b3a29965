//! Tests garbage collection on a real cluster: unreferenced data is deleted, and data that is or
//! will soon be referenced stays.

use std::path::Path;

use cluster_tests::wait::until;

use crate::support::cluster::{Cluster, LONG};

const SHAPE: &[&str] = &[
    "--masters",
    "1",
    "--balancers",
    "1",
    "--storage",
    "3",
    "--workers",
    "1",
    "--slots",
    "2",
    "--no-restart",
];

const MIB: usize = 1 << 20;

fn write(path: &Path, content: &[u8]) {
    std::fs::create_dir_all(path.parent().expect("a folder")).expect("make a folder");
    std::fs::write(path, content).expect("write a file");
}

/// Returns random bytes that are unique to `seed`.
fn noise(length: usize, seed: u64) -> Vec<u8> {
    let mut content = vec![0; length];
    fastrand::Rng::with_seed(seed).fill(&mut content);
    content
}

/// Returns the total bytes used on all storage nodes.
fn used(cluster: &Cluster) -> u64 {
    let space = cluster.run(&["df", "--json"]).json();
    let nodes = space["nodes"].as_array().expect("a list of nodes").iter();
    nodes.map(|node| node["used_bytes"].as_u64().expect("bytes")).sum()
}

fn until_three_members(cluster: &Cluster) {
    until("a ring of three", LONG, || {
        let status = cluster.run(&["ring", "status", "--json"]).json();
        let nodes = status["nodes"].as_array()?.iter();
        let members = nodes.filter(|it| it["state"] == "member").count();
        (members == 3 && status["version"] == status["oldest_version"]).then_some(())
    });
}

#[test]
fn unreferenced_data_is_deleted_and_all_other_data_stays() {
    let cluster = Cluster::start(SHAPE);
    until_three_members(&cluster);
    let place = cluster.place();
    for at in 0..30 {
        write(&place.join(format!("kept/inner/{at}")), format!("file {at}").as_bytes());
    }
    // A file of several blocks, so that it has a manifest.
    write(&place.join("kept/large"), &noise(9 * MIB, 1));
    write(&place.join("waste"), &noise(10 * MIB, 2));
    cluster.run(&["put", "kept", "kept"]).ok();
    let waste = cluster.run(&["put", "waste", "waste"]).ok();
    // One output is packed into a segment. The other is a separate file that the segment refers to,
    // and shares no blocks with the input.
    let script =
        "#!/bin/sh\necho \"$1\"; tail -c 5000000 \"$REMUDA_INPUTS/$1\" > $REMUDA_OUTPUTS/half\n";
    write(&place.join("script"), script.as_bytes());
    let submit = |input: &str, argument: &str| {
        let said = cluster
            .run(&["submit", "--wait", "--script", "script", "--input", input, "--", argument]);
        said.ok().lines().next().expect("a job").to_owned()
    };
    let kept_job = submit("kept", "kept/large");
    let forgotten = submit("waste", "waste");
    let before = used(&cluster);
    cluster.run(&["rm", "waste"]).ok();
    cluster.run(&["forget", &forgotten]).ok();
    let said = cluster.run(&["ring", "sweep", "--wait"]).ok();
    assert!(said.contains("were deleted"), "{said}");
    until("room that is given back", LONG, || {
        let freed = before.saturating_sub(used(&cluster));
        // Two replicas each of the file and of the output made from half of it.
        (freed >= 2 * (10 * MIB as u64 + 5_000_000)).then_some(())
    });
    // An unreferenced file stays for a while, and a job that uses it in that time keeps it.
    write(&place.join("unnamed"), b"of nobody");
    let unnamed = cluster.run(&["put", "unnamed"]).ok();
    let input = format!("it={}", unnamed.trim());
    let line = ["submit", "--wait", "--input", &input, "--", "sh", "-c", "cat $REMUDA_INPUTS/it"];
    let reader = cluster.run(&line).ok();
    cluster.run(&["ring", "sweep", "--wait"]).ok();
    let reader = reader.lines().next().expect("a job");
    assert_eq!(cluster.run(&["logs", reader]).ok(), "of nobody");
    assert_eq!(cluster.run(&["cat", unnamed.trim()]).ok(), "of nobody");
    let gone = cluster.run(&["cat", waste.trim()]);
    assert!(gone.exit != 0 && gone.stderr.contains("no storage node has"), "{gone:?}");

    cluster.run(&["get", "name:kept", "copy"]).ok();
    let read = |path: &str| std::fs::read(place.join(path)).expect("a file");
    assert!(read("copy/large") == read("kept/large"));
    for at in 0..30 {
        assert_eq!(read(&format!("copy/inner/{at}")), format!("file {at}").as_bytes());
    }
    assert_eq!(cluster.run(&["logs", &kept_job]).ok(), "kept/large\n");
    cluster.run(&["get", &format!("job:{kept_job}"), "outputs"]).ok();
    let half = until("the output", LONG, || {
        let found = [place.join("outputs/half"), place.join("outputs/0/half")];
        found.into_iter().find(|path| path.is_file())
    });
    assert!(std::fs::read(half).expect("a file") == read("kept/large")[9 * MIB - 5_000_000..]);
}

/// Runs rounds back to back while submitting jobs, whose inputs and outputs are not yet referenced
/// when the live sets are made.
#[test]
fn nothing_is_deleted_that_jobs_are_about_to_refer_to() {
    /// The number of `ring sweep` runs, each of which takes two rounds.
    const COLLECTIONS: usize = 3;
    let cluster = Cluster::start(SHAPE);
    until_three_members(&cluster);
    std::thread::scope(|scope| {
        let collections = scope.spawn(|| {
            for _ in 0..COLLECTIONS {
                cluster.run(&["ring", "sweep", "--wait"]).ok();
            }
        });
        let mut number = 0;
        while number == 0 || !collections.is_finished() {
            number += 1;
            let name = format!("input-{number}");
            write(&cluster.place().join(&name), format!("only of {number}\n").as_bytes());
            let input = format!("it={name}");
            let line = ["submit", "--wait", "--array", "0-9", "--input", &input, "--"];
            let command =
                ["sh", "-c", "cat $REMUDA_INPUTS/it; cat $REMUDA_INPUTS/it > $REMUDA_OUTPUTS/it"];
            let job = cluster.run(&[&line[..], &command].concat()).ok();
            let job = job.lines().next().expect("a job");
            assert_eq!(
                cluster.run(&["logs", job]).ok().matches(&format!("only of {number}\n")).count(),
                10
            );
        }
        assert!(number > 2, "{number} jobs raced with the sweeps");
    });
    let jobs = cluster.run(&["jobs", "--json"]).json();
    for job in jobs.as_array().or(jobs["jobs"].as_array()).expect("a list of jobs") {
        let id = job["job"].as_str().expect("a job");
        let said = cluster.run(&["logs", id]).ok();
        assert_eq!(said.matches("only of").count(), 10, "{id}: {said}");
    }
}
