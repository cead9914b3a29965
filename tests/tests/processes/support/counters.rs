//! Reads the block counters of storage nodes, and the kernel's byte counters of a process's
//! sockets.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use proto::messages::file::StorageCounters;
use proto::time::Duration;

use crate::support::cluster::Cluster;

/// The interval between samples of the sockets.
const PAUSE: Duration = Duration::from_millis(200);

/// Returns the sum of the counters of all storage nodes.
#[track_caller]
pub(crate) fn storage_counters(cluster: &Cluster) -> StorageCounters {
    let mut sum = StorageCounters::default();
    let masters = cluster.tier("master").into_iter().map(|it| it.address).collect();
    let client = client::Client::connect(masters).expect("a client");
    for (_, state) in client.storage().expect("the masters answer") {
        let of = state.expect("a storage node answers").counters;
        sum.block_count += of.block_count;
        sum.block_bytes += of.block_bytes;
        sum.put_count += of.put_count;
        sum.put_bytes += of.put_bytes;
        sum.get_count += of.get_count;
        sum.get_bytes += of.get_bytes;
        sum.damaged_count += of.damaged_count;
    }
    sum
}

/// Both ends of a connection, as `ss` prints them.
type Ends = (String, String);

/// Samples the byte counters of the sockets of some processes.
///
/// A connection that opens and closes between two samples is missed, but Remuda's connections last
/// longer.
pub(crate) struct SocketBytes {
    stop: Sender<()>,
    looking: JoinHandle<BTreeMap<Ends, (u64, u64)>>,
}

impl SocketBytes {
    /// Starts sampling.
    pub(crate) fn of(pids: Vec<u32>) -> SocketBytes {
        let (stop, stopped) = channel();
        let looking = std::thread::spawn(move || look(&pids, &stopped));
        SocketBytes { stop, looking }
    }

    /// Stops sampling. Returns the bytes sent and received since the start, and the number of
    /// connections.
    pub(crate) fn end(self) -> (u64, usize) {
        self.stop.send(()).expect("it looks");
        let seen = self.looking.join().expect("it looked");
        (seen.values().map(|(first, last)| last - first).sum(), seen.len())
    }
}

/// Returns each connection's bytes at its first and last sample. A connection opened later starts
/// at zero.
fn look(pids: &[u32], stopped: &Receiver<()>) -> BTreeMap<Ends, (u64, u64)> {
    let mut seen: BTreeMap<Ends, (u64, u64)> =
        connections(pids).into_iter().map(|(ends, bytes)| (ends, (bytes, bytes))).collect();
    loop {
        let is_last = stopped.recv_timeout(PAUSE.to_std()).is_ok();
        for (ends, bytes) in connections(pids) {
            let (_, last) = seen.entry(ends).or_insert((0, 0));
            *last = bytes.max(*last);
        }
        if is_last {
            return seen;
        }
    }
}

/// Returns the connections of the processes, each with its bytes sent and received.
fn connections(pids: &[u32]) -> Vec<(Ends, u64)> {
    let output = Command::new("ss").args(["-t", "-i", "-n", "-p", "-H", "-O"]).output();
    let output = output.expect("`make setup` installs ss");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let is_wanted = |line: &&str| pids.iter().any(|pid| line.contains(&format!("pid={pid},")));
    text.lines()
        .filter(is_wanted)
        .map(|line| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let bytes = words.iter().filter_map(|word| {
                let number =
                    word.strip_prefix("bytes_sent:").or(word.strip_prefix("bytes_received:"));
                number.and_then(|number| number.parse::<u64>().ok())
            });
            // The columns are the state, two queues, and both ends.
            ((words[3].to_owned(), words[4].to_owned()), bytes.sum())
        })
        .collect()
}
