//! Tests that reads and writes continue if a storage node dies or hangs during them.

use std::io::Read;
use std::process::Stdio;

use cluster_tests::wait::until;

use crate::support::cluster::{Cluster, Frozen, LONG, Listed, kill};

/// Twelve blocks, so that every node has some.
const BYTES: usize = 48 << 20;

/// Returns content in which no two blocks are equal.
fn content(seed: u64) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut bytes = vec![0; BYTES];
    random.fill(&mut bytes);
    bytes
}

/// The fault to apply to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProcessFault {
    Killed,
    Frozen,
}

#[track_caller]
fn strike(node: &Listed, fate: ProcessFault) -> Option<Frozen> {
    let pid = node.pid.expect("it runs");
    match fate {
        ProcessFault::Frozen => Some(Frozen::freeze(pid)),
        ProcessFault::Killed => {
            kill(pid);
            None
        }
    }
}

/// Reads a file and applies the fault to a node once the first bytes have arrived.
#[track_caller]
fn read_amid(
    cluster: &Cluster,
    source: &str,
    node: &Listed,
    fate: ProcessFault,
) -> (Vec<u8>, Option<Frozen>) {
    let mut reader = cluster
        .command(&["cat", source])
        .stdout(Stdio::piped())
        .spawn()
        .expect("start the program");
    let mut stdout = reader.stdout.take().expect("a pipe");
    // The reader blocks on the full pipe, so most of the file is not fetched yet.
    let mut bytes = vec![0; 1 << 20];
    stdout.read_exact(&mut bytes).expect("read the beginning");
    let frozen = strike(node, fate);
    stdout.read_to_end(&mut bytes).expect("read the rest");
    assert!(reader.wait().expect("it ends").success());
    (bytes, frozen)
}

/// Writes a file and applies the fault to a node once it has the first bytes. Returns the file's
/// source.
#[track_caller]
fn write_amid(
    cluster: &Cluster,
    file: &str,
    node: &Listed,
    fate: ProcessFault,
) -> (String, Option<Frozen>) {
    let folder = cluster.folder().join(&node.name);
    let before = size(&folder);
    let mut writer =
        cluster.command(&["put", file]).stdout(Stdio::piped()).spawn().expect("start the program");
    until("the first bytes of the file", LONG, || {
        (size(&folder) > before || writer.try_wait().expect("it ends").is_some()).then_some(())
    });
    let frozen = strike(node, fate);
    let mut source = String::new();
    writer.stdout.take().expect("a pipe").read_to_string(&mut source).expect("a pipe");
    assert!(writer.wait().expect("it ends").success());
    (source.trim().to_owned(), frozen)
}

/// Returns the allocated bytes of all files under a folder.
pub(crate) fn size(folder: &std::path::Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let size_of = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(it) if it.is_dir() => size(&entry.path()),
        Ok(it) => it.blocks() * 512,
        Err(_) => 0,
    };
    entries.map(size_of).sum()
}

#[test]
fn reads_and_writes_go_on_without_a_storage_node() {
    let cluster = Cluster::start(&["--masters", "1", "--workers", "0", "--no-restart"]);
    let first = content(1);
    std::fs::write(cluster.place().join("first"), &first).unwrap();
    let source = cluster.run(&["put", "first"]).ok();
    for (seed, fate) in [(2, ProcessFault::Killed), (3, ProcessFault::Frozen)] {
        let nodes = cluster.tier("storage");
        let (read, frozen) = read_amid(&cluster, source.trim(), &nodes[0], fate);
        assert!(read == first, "{fate:?}");
        drop(frozen);
        if fate == ProcessFault::Killed {
            cluster.start_again(&nodes[0].name);
        }
        let file = format!("file-{seed}");
        let written = content(seed);
        std::fs::write(cluster.place().join(&file), &written).unwrap();
        let (source, frozen) = write_amid(&cluster, &file, &nodes[1], fate);
        // The node is still down.
        cluster.run(&["get", &source, "copy"]).ok();
        assert!(std::fs::read(cluster.place().join("copy")).unwrap() == written, "{fate:?}");
        std::fs::remove_file(cluster.place().join("copy")).unwrap();
        drop(frozen);
        if fate == ProcessFault::Killed {
            cluster.start_again(&nodes[1].name);
        }
    }
}
