//! Packs the accounting of tasks without outputs into segments.
//!
//! An entry arrives only after the masters have recorded the task's outcome, so only the winning
//! attempt is kept. A segment is built after two seconds or at 64 KiB. While one segment is being
//! stored, entries accumulate for the next. The owners take turns, because no segment mixes them. See
//! `packing.rs` for tasks with outputs.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use proto::access::OwnerId;
use proto::digest::Digest;
use proto::ids::JobId;
use proto::messages::task::AttemptRange;
use proto::segment::{self, AccountingEntry, ENTRY_BYTES, NewSection};
use proto::status::BlockKind;
use proto::time::{Duration, Instant};

use super::results::{Lane, StoredSegment};
use super::storing::NewSegment;

/// The longest time that an entry waits for more entries.
const LONGEST_WAIT: Duration = Duration::from_secs(2);

/// The number of entries that triggers a segment immediately: 64 KiB.
const ENOUGH: usize = (64 << 10) / ENTRY_BYTES;

/// The maximum number of entries per segment: 3 MiB. Fewer, larger segments cost the storage nodes
/// less. Building and hashing this much blocks the event loop for a few milliseconds.
const MOST: usize = (3 << 20) / ENTRY_BYTES;

/// The maximum number of ranges per segment, so that its report fits in a status frame.
const MOST_RANGES: usize = 1_000;

/// The waiting entries and the segment that is being stored.
#[derive(Clone, Debug, Default)]
pub struct Accounting {
    /// The entries in arrival order, by lane and job. There may be a million, so
    /// never scan them all.
    waiting: BTreeMap<(Lane, JobId), VecDeque<AccountingEntry>>,
    waiting_count: usize,
    /// The owner whose turn it is at once, because another has just had one.
    next_owner: Option<OwnerId>,
    /// The time by which the oldest entry must be packed.
    due: Option<Instant>,
    /// The report to the masters for the segment that is being stored.
    storing: Option<StoredSegment>,
    is_urgent: bool,
    /// The time until which a master has asked for no report.
    paused_until: Instant,
}

impl Accounting {
    /// Adds entries of tasks whose outcome is recorded.
    pub fn add(&mut self, now: Instant, job: JobId, lane: Lane, entries: Vec<AccountingEntry>) {
        if entries.is_empty() {
            return;
        }
        self.due.get_or_insert((now + LONGEST_WAIT).max(self.paused_until));
        self.waiting_count += entries.len();
        self.waiting.entry((lane, job)).or_default().extend(entries);
    }

    /// Stops waiting for more entries from now on, because the worker is shutting down.
    pub fn flush_at_once(&mut self) {
        self.is_urgent = true;
    }

    /// Builds no small segment before `until`, unless its entries are overdue already.
    pub fn pause(&mut self, until: Instant) {
        self.paused_until = until;
    }

    /// Returns the size of the waiting entries in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.waiting_count * ENTRY_BYTES
    }

    /// Returns true if all entries are stored.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiting_count == 0 && self.storing.is_none()
    }

    /// Returns the next segment to store, if one is due. Call [`Accounting::stored`] when it is
    /// durable.
    pub fn next_segment(&mut self, now: Instant) -> Option<NewSegment> {
        let is_time = self.waiting_count >= ENOUGH
            || self.is_urgent
            || self.next_owner.is_some()
            || self.due.is_some_and(|due| now >= due);
        if self.storing.is_some() || !is_time || self.waiting_count == 0 {
            return None;
        }
        let (stored, segment) = self.make_segment(now);
        self.storing = Some(stored);
        Some(segment)
    }

    fn make_segment(&mut self, now: Instant) -> (StoredSegment, NewSegment) {
        let mut sections: Vec<(JobId, Vec<AccountingEntry>)> = Vec::new();
        let mut ranges: Vec<AttemptRange> = Vec::new();
        let mut space = MOST;
        let mut replica_count = 0;
        let first_owner = self.waiting.keys().next().map(|(lane, _)| lane.owner);
        let owner = self.next_owner.or(first_owner).unwrap_or_default();
        let first_key = (Lane { owner, replica_count: 0 }, JobId(0));
        let last_key = (Lane { owner, replica_count: u8::MAX }, JobId(u128::MAX));
        while space > 0
            && ranges.len() < MOST_RANGES
            && let Some((&(lane, id), of_job)) = self.waiting.range_mut(first_key..=last_key).next()
        {
            let mut entries: Vec<_> = of_job.drain(..space.min(of_job.len())).collect();
            entries.sort_unstable_by_key(|entry| (entry.task_index, entry.attempt));
            let mut fits = |entry: &AccountingEntry| extend(&mut ranges, id, entry.task_index);
            let taken = entries.iter().map_while(|entry| fits(entry).then_some(())).count();
            for entry in entries.drain(taken..).rev() {
                of_job.push_front(entry);
            }
            if of_job.is_empty() {
                self.waiting.remove(&(lane, id));
            }
            space -= taken;
            self.waiting_count -= taken;
            if taken == 0 {
                break;
            }
            replica_count = replica_count.max(lane.replica_count);
            sections.push((id, entries));
        }
        let mut later = self.waiting.range((Bound::Excluded(last_key), Bound::Unbounded));
        self.next_owner = later.next().map(|((lane, _), _)| lane.owner);
        self.due = (self.waiting_count > 0).then_some(now + LONGEST_WAIT);
        let parts: Vec<NewSection<'_>> = sections
            .iter()
            .map(|(job, entries)| NewSection { job: *job, entries, outputs: &[] })
            .collect();
        let content = segment::encode(&parts);
        let file = Digest::of(BlockKind::Content, &content).file_id();
        (
            StoredSegment { file, ranges, stored_round: 0 },
            NewSegment { file, content, lane: Lane { owner, replica_count } },
        )
    }

    /// Records that the segment is durable with this stamp. Returns the report for the masters.
    pub fn stored(&mut self, stamp: u64) -> Option<StoredSegment> {
        let segment = self.storing.take()?;
        Some(StoredSegment { stored_round: stamp, ..segment })
    }

    /// Returns the time at which [`Accounting::next_segment`] will have a segment.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        if self.storing.is_none() { self.due } else { None }
    }

    /// Checks the whole state and panics if an invariant is broken.
    pub fn check_invariants(&self) {
        let waiting: usize = self.waiting.values().map(VecDeque::len).sum();
        assert_eq!(waiting, self.waiting_count, "the count of entries");
        assert!(self.waiting.values().all(|entries| !entries.is_empty()), "a job without entries");
        assert_eq!(self.due.is_some(), waiting > 0, "entries that wait have a time to go");
    }
}

/// Adds a task to the last range, or starts a new range. Returns false if that would exceed
/// `MOST_RANGES`.
fn extend(ranges: &mut Vec<AttemptRange>, job: JobId, task: u64) -> bool {
    let job_uuid = job.to_wire();
    if let Some(range) = ranges.last_mut()
        && range.job_uuid == job_uuid
        && range.first_task + range.task_count == task
    {
        range.task_count += 1;
        return true;
    }
    let has_space = ranges.len() < MOST_RANGES;
    if has_space {
        ranges.push(AttemptRange {
            job_uuid,
            first_task: task,
            task_count: 1,
            ..AttemptRange::default()
        });
    }
    has_space
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use proto::segment::Segment;

    use super::*;

    fn lane(replica_count: u8) -> Lane {
        Lane { owner: OwnerId::NONE, replica_count }
    }

    fn entries(tasks: Range<u64>) -> Vec<AccountingEntry> {
        let entry = |task_index| AccountingEntry { task_index, ..Default::default() };
        tasks.map(entry).collect()
    }

    fn tasks(stored: &StoredSegment) -> Vec<(u64, u64)> {
        stored.ranges.iter().map(|range| (range.first_task, range.task_count)).collect()
    }

    #[test]
    fn few_entries_wait_two_seconds_and_many_do_not() {
        let mut accounting = Accounting::default();
        accounting.add(Instant(5), JobId(2), lane(0), entries(0..10));
        assert_eq!(accounting.next_segment(Instant(5)), None);
        let due = accounting.next_deadline().unwrap();
        assert_eq!(due.since(Instant(5)), LONGEST_WAIT);
        let segment = accounting.next_segment(due).unwrap();
        assert_eq!(Segment::open(&segment.content).unwrap().sections().len(), 1);

        // While a segment is being stored, entries accumulate regardless of their number.
        accounting.add(due, JobId(2), lane(0), entries(100..1_500));
        accounting.add(due, JobId(1), lane(0), entries(7..8));
        assert_eq!(accounting.next_segment(due + LONGEST_WAIT), None);
        let stored = accounting.stored(1).unwrap();
        assert_eq!((stored.file, tasks(&stored)), (segment.file, vec![(0, 10)]));
        assert!(accounting.next_segment(due).is_some());
        let stored = accounting.stored(1).unwrap();
        assert_eq!(tasks(&stored), [(7, 1), (100, 1_400)]);
        assert!(accounting.is_empty());
        assert_eq!((accounting.bytes(), accounting.next_deadline()), (0, None));
    }

    #[test]
    fn a_segment_gets_the_highest_number_of_replicas_among_its_jobs() {
        let mut accounting = Accounting::default();
        accounting.flush_at_once();
        for (counts, wanted) in [([0, 4, 3], 4), ([0, 0, 0], 0)] {
            for (job, count) in (1..).zip(counts) {
                accounting.add(Instant(5), JobId(job), lane(count), entries(0..1));
            }
            assert_eq!(accounting.next_segment(Instant(5)).unwrap().lane.replica_count, wanted);
            assert!(accounting.stored(1).is_some());
        }
    }

    #[test]
    fn owners_take_turns_and_share_no_segment() {
        let mut accounting = Accounting::default();
        let owners = ["anna", "bob"].map(OwnerId::of);
        let mut turns = Vec::new();
        for round in 0..4 {
            for (job, owner) in (0..).zip(owners) {
                let tasks = entries(round * 10_000..(round + 1) * 10_000);
                accounting.add(Instant(5), JobId(job), Lane { owner, replica_count: 0 }, tasks);
            }
            let segment = accounting.next_segment(Instant(5)).unwrap();
            let read = Segment::open(&segment.content).unwrap();
            let [section] = read.sections() else { panic!("several jobs") };
            assert_eq!(owners[section.job.0 as usize], segment.lane.owner);
            turns.push(section.job.0);
            accounting.stored(1).unwrap();
        }
        assert!(turns == [0, 1, 0, 1] || turns == [1, 0, 1, 0], "{turns:?}");
    }

    #[test]
    fn segments_are_bounded_in_entries_and_ranges_and_lose_no_entry() {
        let mut accounting = Accounting::default();
        let now = Instant(5);
        for job in 0..3 {
            accounting.add(now, JobId(job), lane(0), entries(0..20_000));
        }
        let scattered = (0..5_000).flat_map(|n| entries(3 * n..3 * n + 1)).rev().collect();
        accounting.add(now, JobId(9), lane(0), scattered);
        accounting.flush_at_once();
        let mut seen = 0;
        while let Some(segment) = accounting.next_segment(now) {
            let read = Segment::open(&segment.content).unwrap();
            let count: usize = read.sections().iter().map(|section| section.entries.len()).sum();
            let stored = accounting.stored(1).unwrap();
            let named: u64 = stored.ranges.iter().map(|range| range.task_count).sum();
            assert_eq!(named, count as u64);
            assert!(count <= MOST && stored.ranges.len() <= MOST_RANGES);
            seen += count;
            accounting.check_invariants();
        }
        assert_eq!(seen, 65_000);
    }
}
