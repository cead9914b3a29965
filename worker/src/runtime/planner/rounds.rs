//! Stores what a round of a planner names, and sends the round to the masters.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use client::planning::Round;
use client::{Client, ClientError};
use proto::ids::JobId;
use proto::messages::open::{AppendedTasks, PageEntry, TaskAppend};
use proto::wire::bytes_of;

use super::stop::Stop;
use crate::logic::job::JobSpec;

/// A page of this size is merged with no other, because every worker would fetch it again.
const FULL_PAGE_BYTES: u64 = 1 << 20;

pub(super) struct Rounds {
    client: Client,
    planner: JobId,
    round_count: u64,
    logs: BTreeMap<JobId, Log>,
}

/// The pages of one job.
#[derive(Default)]
struct Log {
    lengths: Vec<u64>,
    /// The bytes of those behind the last full one.
    tail: Vec<u8>,
}

impl Log {
    fn read(client: &Client, pages: &[PageEntry]) -> Result<Log, ClientError> {
        let full_count =
            pages.iter().rposition(|page| page.length >= FULL_PAGE_BYTES).map_or(0, |at| at + 1);
        Ok(Log {
            lengths: pages.iter().map(|page| page.length).collect(),
            tail: client.read_pages(&pages[full_count..], 0)?,
        })
    }

    /// Returns the number of pages that stay, and the new one. It takes in those that are not much larger, so a
    /// job has few pages, and each byte is written a few times.
    fn add(&mut self, bytes: &[u8]) -> (usize, Vec<u8>) {
        self.tail.extend(bytes);
        let mut length = bytes.len() as u64;
        while let Some(last) =
            self.lengths.pop_if(|last| *last < FULL_PAGE_BYTES && *last <= 2 * length)
        {
            length += last;
        }
        let page = self.tail[self.tail.len() - length as usize..].to_vec();
        if length >= FULL_PAGE_BYTES {
            self.tail.clear();
        }
        self.lengths.push(length);
        (self.lengths.len() - 1, page)
    }
}

impl Rounds {
    /// Also returns the planner's record.
    pub(super) fn load(client: &Client, spec: &JobSpec) -> Result<(Rounds, Vec<u8>), ClientError> {
        // A round may have been refused because this worker knew an old round of garbage collection.
        client.ring()?;
        let pages = client.pages(spec.job)?;
        let rounds = Rounds {
            client: client.with_replicas(spec.description.output_replicas()),
            planner: spec.job,
            round_count: pages.round_count,
            logs: [(spec.job, Log::read(client, &pages.entries)?)].into(),
        };
        Ok((rounds, client.read_pages(&pages.entries, 0)?))
    }

    /// Returns false if the round changes nothing. After an error, this must be loaded again.
    pub(super) fn send(&mut self, round: &Round) -> Result<bool, Stop> {
        if round.jobs.is_empty() && round.record.is_empty() {
            return Ok(false);
        }
        let client = self.client.protecting();
        let stamp = client.sweep_round()?;
        let mut jobs = Vec::new();
        let mut ranges = Vec::new();
        let mut lost = Vec::new();
        for new in &round.jobs {
            let copied = client.copy_reused(new)?;
            let added = AppendedTasks {
                job_uuid: new.job.to_wire(),
                task_count: new.reused.len() as u64,
                run_count: copied.ranges.len() as u64,
                oldest_us: copied.oldest_us,
                closing: new.closing as u8,
                ..AppendedTasks::default()
            };
            jobs.push((added, &new.plans));
            ranges.extend(copied.ranges);
            lost.extend(copied.lost);
        }
        if !lost.is_empty() {
            return Err(Stop::Lost(lost));
        }
        let job_uuid = self.planner.to_wire();
        jobs.push((AppendedTasks { job_uuid, ..AppendedTasks::default() }, &round.record));
        let mut puts = Vec::new();
        for (added, bytes) in jobs.iter_mut().filter(|(_, bytes)| !bytes.is_empty()) {
            let log = match self.logs.entry(added.job_uuid.into()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let pages = client.pages(*new.key())?;
                    new.insert(Log::read(&client, &pages.entries)?)
                }
            };
            let (kept_count, page) = log.add(bytes);
            added.kept_page_count = kept_count as u64;
            added.page_length = page.len() as u64;
            let (file, put) = client.begin_put_bytes(page)?;
            added.page_uuid = file.to_wire();
            puts.push(put);
        }
        for put in puts {
            put.wait().map_err(ClientError::from)??;
        }
        let append = TaskAppend {
            job_uuid,
            round_count: self.round_count,
            stored_round: client.renewed(stamp),
            ..TaskAppend::default()
        };
        let jobs = Vec::from_iter(jobs.into_iter().map(|(added, _)| added));
        client.ask(&append, &[bytes_of(&jobs), bytes_of(&ranges)])?;
        self.round_count += 1;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_stay_few_and_have_all_bytes_in_order() {
        let mut log = Log::default();
        let mut pages = Vec::new();
        let mut all = Vec::new();
        for round in 0..2_000_usize {
            let bytes = vec![round as u8; if round % 500 == 7 { 700_000 } else { 2_001 - round }];
            let (kept_count, page) = log.add(&bytes);
            pages.truncate(kept_count);
            pages.push(page);
            all.extend(bytes);
            assert!(pages.len() < 24, "{} pages after {round} rounds", pages.len());
        }
        assert!(pages.concat() == all);
    }
}
