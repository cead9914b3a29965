//! The runtime that checks the stored data, and builds the live set if a round waits for one.
//!
//! It walks all blocks that the keepers need, and reports what is missing. Only after a complete walk
//! does it store the sorted block prefixes. To bound memory, it spills sorted runs to the worker's
//! disk and merges them. After any failure, nothing is deleted and the masters retry.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use client::logic::check::Checkup;
use client::{Client, ClientError, Depth};
use proto::ids::{Incarnation, NodeId};
use proto::live_set::{LiveSetWriter, prefix};
use proto::messages::owner::OwnerBytes;
use proto::messages::sweep::SweepMark;
use proto::status::{Cause, TaskState};
use proto::wire::bytes_of;

use super::cancel::Cancel;
use super::merge::unnamed_file;
use super::task::{Ending, Runtime, Task};

/// The number of prefixes that are sorted in memory: 16 MiB.
const RUN_PREFIXES: usize = 1 << 21;

/// Builds live sets.
#[derive(Debug)]
pub(super) struct LiveSetRuntime {
    client: Arc<Client>,
    /// The worker that the live set is reported for.
    worker: NodeId,
    incarnation: Incarnation,
    /// A private folder on the worker's disk.
    place: PathBuf,
}

/// The reason why a live set was not built.
#[derive(Debug, thiserror::Error)]
enum LiveSetError {
    /// The task was cancelled.
    #[error("it was cancelled")]
    Cancelled,
    /// A request to the masters or to storage failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The worker's disk failed.
    #[error("the live set cannot be kept on this worker's disk")]
    Disk(#[from] io::Error),
}

impl LiveSetRuntime {
    pub(super) fn new(
        client: Arc<Client>,
        worker: (NodeId, Incarnation),
        place: PathBuf,
    ) -> LiveSetRuntime {
        let (worker, incarnation) = worker;
        LiveSetRuntime { client, worker, incarnation, place }
    }

    /// Reports the bytes of each person, if they have changed.
    fn report_bytes(&self, checkup: &Checkup) -> Result<(), ClientError> {
        for person in self.client.owners()?.iter().filter(|owner| owner.entry.is_person == 1) {
            let byte_count = checkup.owner_bytes.get(&person.name).copied().unwrap_or(0);
            if byte_count != person.entry.byte_count {
                let report = OwnerBytes { byte_count, ..OwnerBytes::default() };
                self.client.ask(&report, &[person.name.as_bytes()])?;
            }
        }
        Ok(())
    }

    fn walk(&self, cancel: &Cancel) -> Result<(), LiveSetError> {
        let go_on = || if cancel.is_cancelled() { Err(LiveSetError::Cancelled) } else { Ok(()) };
        let (keepers, may_report) = self.client.keepers()?;
        tracing::info!(keepers = keepers.keepers.len(), "checking the stored data");
        let mut live = PrefixSorter::new(self.place.clone());
        let checkup = self.client.check_keepers(&keepers, Depth::LiveSet, &mut |blocks| {
            if keepers.open_round.is_some() {
                blocks.iter().for_each(|(it, _)| live.add(prefix(it.block)));
            }
            go_on()
        })?;
        let harmed = checkup.harmed.len();
        let silent_nodes = checkup.silent_nodes.len();
        tracing::info!(harmed, silent_nodes, "checked the stored data");
        if may_report {
            self.client.report_checkup(&keepers, &checkup)?;
        }
        if self.client.credentials().is_some()
            && let Err(error) = self.report_bytes(&checkup)
        {
            tracing::warn!(error = node::log::chain(&error), "the bytes of owners are not counted");
        }
        let Some(round) = checkup.proven_round else { return Ok(()) };
        let mut pages = Vec::new();
        let count = live.write(&mut |page| {
            pages.push(self.client.put_live_set_page(round, page)?.to_wire());
            go_on()
        })?;
        let live_set = SweepMark {
            sweep_round: round,
            worker_uuid: self.worker.to_wire(),
            worker_incarnation: self.incarnation.0,
            is_proven: 1,
            ..SweepMark::default()
        };
        self.client.ask(&live_set, &[bytes_of(&pages)])?;
        tracing::info!(round, blocks = count, "built the live set");
        Ok(())
    }
}

impl Runtime for LiveSetRuntime {
    fn execute(&mut self, _: &Task<'_>, cancel: &Cancel) -> Ending {
        match self.walk(cancel) {
            Ok(()) => Ending::exit(0),
            Err(LiveSetError::Cancelled) => Ending::of(TaskState::Lost, 0, Cause::Cancelled),
            Err(error) => {
                let error = node::log::chain(&error);
                tracing::warn!(%error, "cannot build the live set; will try again");
                Ending::exit(1)
            }
        }
    }
}

/// An external sorter for block prefixes.
struct PrefixSorter {
    place: PathBuf,
    /// The prefixes in memory.
    newest: Vec<u64>,
    /// The sorted runs on disk, each with its number of prefixes.
    runs: Vec<(File, usize)>,
    /// The number of prefixes in memory at which they are spilled.
    limit: usize,
}

impl PrefixSorter {
    fn new(place: PathBuf) -> PrefixSorter {
        PrefixSorter { place, newest: Vec::new(), runs: Vec::new(), limit: RUN_PREFIXES }
    }

    fn add(&mut self, prefix: u64) {
        self.newest.push(prefix);
        if self.newest.len() >= self.limit {
            self.sort();
            // Many files are referenced several times, so spill only if many prefixes remain after
            // deduplication.
            if self.newest.len() >= self.limit / 2 && self.keep().is_err() {
                // The worker may share a full disk with the storage node that waits for this walk.
                self.limit *= 2;
            }
        }
    }

    fn sort(&mut self) {
        self.newest.sort_unstable();
        self.newest.dedup();
    }

    /// Spills the prefixes in memory to a new run on disk.
    fn keep(&mut self) -> io::Result<()> {
        let mut run = unnamed_file(&self.place)?;
        let bytes: Vec<u8> = self.newest.iter().flat_map(|prefix| prefix.to_le_bytes()).collect();
        run.write_all(&bytes)?;
        self.runs.push((run, self.newest.len()));
        self.newest.clear();
        Ok(())
    }

    /// Passes the pages of the live set to `each`, in order. Returns the number of distinct
    /// prefixes.
    fn write(
        mut self,
        each: &mut dyn FnMut(Vec<u8>) -> Result<(), LiveSetError>,
    ) -> Result<u64, LiveSetError> {
        self.sort();
        let mut runs: Vec<Box<dyn Iterator<Item = io::Result<u64>>>> = Vec::new();
        for (file, count) in self.runs {
            let mut reader = BufReader::new(FromStart { file, at: 0 });
            runs.push(Box::new((0..count).map(move |_| {
                let mut bytes = [0; 8];
                reader.read_exact(&mut bytes)?;
                Ok(u64::from_le_bytes(bytes))
            })));
        }
        runs.push(Box::new(self.newest.into_iter().map(Ok)));
        let mut heads = BinaryHeap::new();
        for (number, run) in runs.iter_mut().enumerate() {
            if let Some(prefix) = run.next() {
                heads.push(Reverse((prefix?, number)));
            }
        }
        let mut writer = LiveSetWriter::default();
        let mut last = None;
        let mut count = 0;
        while let Some(Reverse((prefix, number))) = heads.pop() {
            if last != Some(prefix) {
                if let Some(page) = writer.add(prefix) {
                    each(page)?;
                }
                (last, count) = (Some(prefix), count + 1);
            }
            if let Some(next) = runs.get_mut(number).and_then(|run| run.next()) {
                heads.push(Reverse((next?, number)));
            }
        }
        each(writer.finish())?;
        Ok(count)
    }
}

/// A reader that starts at the beginning of a file, regardless of the file's cursor.
struct FromStart {
    file: File,
    at: u64,
}

impl Read for FromStart {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.at)?;
        self.at += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proto::live_set::LiveSetPage;

    use super::*;

    fn pages(live: PrefixSorter) -> (Vec<Vec<u8>>, u64) {
        let mut pages = Vec::new();
        let count = live.write(&mut |page| {
            pages.push(page);
            Ok(())
        });
        (pages, count.unwrap())
    }

    #[test]
    fn prefixes_are_merged_from_runs_without_duplicates() {
        let mut live = PrefixSorter::new(std::env::temp_dir());
        let mut rng = fastrand::Rng::with_seed(7);
        let mut wanted = BTreeSet::new();
        for _ in 0..4 {
            for _ in 0..500 {
                let prefix = rng.u64(..3_000);
                wanted.insert(prefix);
                live.add(prefix);
            }
            live.sort();
            live.keep().unwrap();
        }
        live.add(5_000);
        wanted.insert(5_000);
        let (pages, count) = pages(live);
        assert_eq!((pages.len(), count), (1, wanted.len() as u64));
        let page = LiveSetPage::read(&pages[0]).unwrap();
        assert!((0..6_000).all(|prefix| page.has(prefix) == wanted.contains(&prefix)));
    }

    #[test]
    fn an_empty_live_set_is_one_empty_page() {
        let (pages, count) = pages(PrefixSorter::new(std::env::temp_dir()));
        assert_eq!((pages.len(), count), (1, 0));
        assert!(!LiveSetPage::read(&pages[0]).unwrap().has(0));
    }
}
