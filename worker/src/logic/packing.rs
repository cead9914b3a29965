//! Packs the outputs of tasks into shared segments, so that a million tasks do not create a million
//! files.
//!
//! The outcome of a task with outputs waits here until the segment with its outputs and accounting
//! is durable. Only then is it reported, with the segment's UUID (invariant 7). A lone task must
//! not wait for a timer, and many short tasks must not get a segment each, so:
//!
//! - One segment is stored at a time. Tasks that end in the meantime go into the next one. Each [`Lane`]
//!   has a queue of its own.
//! - An idle worker builds a segment immediately. For a job with many tasks it waits a moment,
//!   because more may be on the way.
//! - A client waits for the result of a call, so a call waits only a tenth of the time that its job
//!   has run here. So does a task of `remuda run`.
//! - Otherwise a segment is built one second after the previous one, or as soon as a megabyte is
//!   waiting.
//!
//! Outputs whose outcome the masters refuse stay in the segment unread, because readers use only
//! the accepted ranges. See `storing.rs` for storing segments and `accounting.rs` for tasks without
//! outputs.

use std::collections::VecDeque;
use std::collections::btree_map::{BTreeMap, Entry};

use proto::digest::Digest;
use proto::ids::{FileId, JobId};
use proto::limits::SEGMENT_BYTES;
use proto::segment::{
    self, AccountingEntry, MAGIC, NOTICE_PREFIX, NOTICES_OUTPUT, NewSection, Output, OutputContent,
    SegmentSection, TAIL_BYTES, TaskOutputs,
};
use proto::status::{BlockKind, Cause, OutputKind, TaskState};
use proto::time::{Duration, Instant};

use super::results::{AttemptId, Lane, Outcome};
use super::storing::NewSegment;

/// The interval between the segments of a busy worker. It keeps the number of segments low even if
/// a thousand tasks per second each print a line. See `docs/internals/decisions/tasks/segments.md`.
const INTERVAL: Duration = Duration::from_secs(1);

/// The shortest interval between the segments of a busy worker that runs calls.
const CALL_INTERVAL: Duration = Duration::from_millis(10);

/// How long a worker must be idle before it packs the outputs of a job with many tasks. This is
/// longer than the balancer needs to send more.
const IDLE_DELAY: Duration = Duration::from_millis(50);

/// The largest number of tasks for which a job may get one segment per task.
const FEW: u64 = 64;

/// The number of waiting bytes that triggers a segment immediately.
const ENOUGH: usize = 1 << 20;

/// The bytes of buffered outputs at which the worker stops accepting and starting tasks.
pub const OUTPUT_BYTES: usize = 32 << 20;

const NOT_KEPT: &str =
    "the large outputs of this cancelled attempt are not kept: storage was away or full";

/// A finished task with outputs.
#[derive(Clone, Debug)]
pub struct Written {
    /// The outcome of this one task, with its accounting entry and without a segment yet.
    pub outcome: Outcome,
    /// The task's outputs.
    pub outputs: Vec<Output>,
    /// The upload of its large outputs, until that has ended.
    pub upload: Option<u64>,
    /// The number of tasks in the job.
    pub job_task_count: u64,
    /// For a call or a task of `remuda run`, how long its job has run on this worker.
    pub job_age: Option<Duration>,
}

impl Written {
    /// Returns the task's size in a segment, which is about its size in memory.
    fn bytes(&self) -> usize {
        let outputs: usize = self.outputs.iter().map(Output::packed_bytes).sum();
        outputs + size_of::<AccountingEntry>() + size_of::<SegmentSection>()
    }
}

fn lost(outcome: Outcome, cause: Cause) -> Outcome {
    Outcome { state: TaskState::Lost, cause, exit_code: 0, segment: FileId(0), ..outcome }
}

/// The room for the notices of one task.
pub(crate) const NOTICES_BYTES: usize = 16 << 10;

/// Packs as many notices as have room.
pub(crate) fn notices_output(notices: &[String]) -> Output {
    let mut lines = String::new();
    for notice in notices {
        if lines.len() + notice.len() < NOTICES_BYTES {
            lines += &notice.replace(char::is_control, " ");
            lines.push('\n');
        }
    }
    Output {
        kind: OutputKind::File,
        name: NOTICES_OUTPUT.to_vec(),
        mode: segment::NOTICES_MODE,
        is_cut: false,
        content: OutputContent::Packed(lines.into_bytes()),
    }
}

/// Appends a line to the standard error among some packed outputs.
pub(crate) fn add_reason(outputs: &mut Vec<Output>, reason: &str) {
    let kind = OutputKind::Stderr;
    let mut text = match outputs.extract_if(.., |output| output.kind == kind).next() {
        Some(Output { content: OutputContent::Packed(text), .. }) => text,
        _ => Vec::new(),
    };
    if text.last().is_some_and(|last| *last != b'\n') {
        text.push(b'\n');
    }
    text.extend(format!("{NOTICE_PREFIX}{reason}\n").bytes());
    // The streams come first.
    let at = outputs.partition_point(|output| output.name.is_empty());
    let content = OutputContent::Packed(text);
    outputs.insert(at, Output { kind, name: Vec::new(), mode: 0, is_cut: false, content });
}

/// The tasks whose outputs are not durable yet.
#[derive(Clone, Debug, Default)]
pub struct OutputPacker {
    /// The tasks whose large outputs are not durable yet, by their upload. No segment may name those.
    uploading: BTreeMap<u64, Written>,
    /// The others.
    queues: BTreeMap<Lane, Queue>,
    is_urgent: bool,
    /// The time until which a master has asked for no report.
    paused_until: Instant,
}

/// The tasks that wait for a segment, and those in the segment being stored.
#[derive(Clone, Debug, Default)]
struct Queue {
    waiting: VecDeque<Written>,
    waiting_bytes: usize,
    /// The outcomes to report once the segment being stored is durable. Empty if none is being
    /// stored.
    storing: Vec<Outcome>,
    /// The time when the last segment was built.
    made_at: Option<Instant>,
    /// The shortest interval after the last segment that any waiting call requires.
    call_interval: Option<Duration>,
    /// True if the last segment holds a call.
    has_stored_call: bool,
}

impl OutputPacker {
    /// Adds a finished task.
    pub fn add(&mut self, mut written: Written) {
        if let Some(upload) = written.upload.take() {
            self.uploading.insert(upload, written);
            return;
        }
        self.queues.entry(written.outcome.lane()).or_default().add(written);
    }

    pub fn awaited_uploads(&self) -> impl Iterator<Item = u64> {
        self.uploading.keys().copied()
    }

    /// Lets a task go into a segment. Returns its outcome instead if it has nothing to store,
    /// which is a loss if the upload has failed.
    pub fn uploaded(
        &mut self,
        upload: u64,
        stamp: Option<u64>,
        outputs: Vec<Output>,
    ) -> Option<Outcome> {
        let mut written = self.uploading.remove(&upload)?;
        written.outputs.extend(outputs);
        if written.outputs.is_empty() {
            return Some(written.outcome);
        }
        let Some(stamp) = stamp else { return Some(lost(written.outcome, Cause::OutputFailed)) };
        written.outcome.stored_round = written.outcome.stored_round.min(stamp);
        self.add(written);
        None
    }

    /// Raises the stamps of large outputs whose segment is not durable yet.
    pub(super) fn renew(&mut self, stamps: &BTreeMap<AttemptId, u64>) {
        let outcomes = self.queues.values_mut().flat_map(|queue| {
            queue.waiting.iter_mut().map(|written| &mut written.outcome).chain(&mut queue.storing)
        });
        for outcome in outcomes {
            if let Some(&stamp) = stamps.get(&outcome.first_attempt()) {
                outcome.stored_round = stamp;
            }
        }
    }

    /// Returns the outcomes that wait only for their segment.
    pub(super) fn unstored(&self) -> impl Iterator<Item = &Outcome> {
        self.queues.values().flat_map(|queue| {
            queue.storing.iter().chain(queue.waiting.iter().map(|written| &written.outcome))
        })
    }

    /// Returns the outcomes of all tasks whose outputs are not durable yet.
    pub(super) fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        self.uploading.values().map(|written| &written.outcome).chain(self.unstored())
    }

    /// Stops waiting for the uploads of the selected tasks. Their attempts are lost, and keep the outputs
    /// that are packed.
    pub(super) fn drop_uploads(&mut self, is_selected: impl Fn(&Outcome) -> bool) {
        let dropped = self.uploading.extract_if(.., |_, written| is_selected(&written.outcome));
        for (_, mut written) in Vec::from_iter(dropped) {
            written.outputs.retain(|output| matches!(output.content, OutputContent::Packed(_)));
            add_reason(&mut written.outputs, NOT_KEPT);
            self.add(Written { outcome: lost(written.outcome, Cause::Cancelled), ..written });
        }
    }

    /// Drops the outputs of the selected tasks, and returns their attempts as lost. The segment that
    /// is being stored goes only if all its tasks are selected.
    pub fn drop_outputs(
        &mut self,
        cause: Cause,
        is_selected: impl Fn(&Outcome) -> bool,
    ) -> Vec<Outcome> {
        let dropped = self.queues.values_mut().flat_map(|queue| queue.take(&is_selected));
        dropped.map(|outcome| lost(outcome, cause)).collect()
    }

    /// Returns true while a segment of this lane is being stored.
    #[must_use]
    pub fn is_storing(&self, lane: Lane) -> bool {
        self.queues.get(&lane).is_some_and(|queue| !queue.storing.is_empty())
    }

    /// Stops waiting for more tasks from now on, because the worker is shutting down.
    pub fn flush_at_once(&mut self) {
        self.is_urgent = true;
    }

    /// Builds no small segment before `until`.
    pub fn pause(&mut self, until: Instant) {
        self.paused_until = until;
    }

    /// Returns the bytes that wait for a segment.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let waiting: usize = self.queues.values().map(|queue| queue.waiting_bytes).sum();
        waiting + self.uploading.values().map(Written::bytes).sum::<usize>()
    }

    /// Returns true if all outputs are durable.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.task_count() == 0
    }

    /// Returns the number of tasks whose outputs are not durable yet.
    #[must_use]
    pub fn task_count(&self) -> usize {
        let counts = self.queues.values().map(|queue| queue.waiting.len() + queue.storing.len());
        self.uploading.len() + counts.sum::<usize>()
    }

    /// Returns the next segment to store, if one is due. Call [`OutputPacker::stored`] when it is
    /// durable.
    ///
    /// `idle_since` is set if no task is running or waiting.
    pub fn next_segment(
        &mut self,
        now: Instant,
        idle_since: Option<Instant>,
    ) -> Option<NewSegment> {
        // Otherwise each event would visit a queue for everybody who ever had a task here.
        self.queues.retain(|_, queue| queue.is_in_use(now) || now < self.paused_until);
        let is_time = |queue: &Queue| {
            self.is_urgent
                || queue.waiting_bytes >= ENOUGH
                || self.due(queue, idle_since).is_none_or(|due| now >= due)
        };
        let (&lane, _) =
            self.queues.iter().find(|(_, queue)| queue.has_next() && is_time(queue))?;
        Some(self.queues.get_mut(&lane)?.make_segment(now, lane))
    }

    /// Records that the segment is durable with this stamp. Returns the outcomes to report, ordered
    /// by job and task.
    pub fn stored(&mut self, lane: Lane, stamp: u64) -> Vec<Outcome> {
        let mut outcomes = std::mem::take(&mut self.queues.entry(lane).or_default().storing);
        for outcome in &mut outcomes {
            outcome.stored_round = outcome.stored_round.min(stamp);
        }
        outcomes
    }

    /// Returns true if the last segment of this lane holds the result of a call.
    #[must_use]
    pub fn has_stored_call(&self, lane: Lane) -> bool {
        self.queues.get(&lane).is_some_and(|queue| queue.has_stored_call)
    }

    /// Returns the time when the next segment is due, or `None` if it is due immediately.
    fn due(&self, queue: &Queue, idle_since: Option<Instant>) -> Option<Instant> {
        let is_of_many = |written: &Written| written.job_task_count > FEW;
        let lull = if queue.waiting.iter().any(is_of_many) { IDLE_DELAY } else { Duration::ZERO };
        let interval = queue.made_at? + queue.call_interval.unwrap_or(INTERVAL);
        Some(idle_since.map_or(interval, |since| interval.min(since + lull)).max(self.paused_until))
    }

    /// Returns the time at which [`OutputPacker::next_segment`] will have a segment if nothing else
    /// happens.
    #[must_use]
    pub fn next_deadline(&self, idle_since: Option<Instant>) -> Option<Instant> {
        let ready = self.queues.values().filter(|queue| queue.has_next());
        ready.filter_map(|queue| self.due(queue, idle_since)).min()
    }

    /// Checks the whole state and panics if an invariant is broken.
    pub fn check_invariants(&self) {
        self.queues.values().for_each(Queue::check_invariants);
    }
}

impl Queue {
    fn add(&mut self, written: Written) {
        self.waiting_bytes += written.bytes();
        if let Some(age) = written.job_age {
            let interval = Duration(age.0 / 10).clamp(CALL_INTERVAL, INTERVAL);
            self.call_interval = Some(self.call_interval.map_or(interval, |it| it.min(interval)));
        }
        self.waiting.push_back(written);
    }

    /// Returns false once a new queue would do the same as this one.
    fn is_in_use(&self, now: Instant) -> bool {
        let is_recent = self.made_at.is_some_and(|made_at| now < made_at + INTERVAL);
        is_recent || !self.waiting.is_empty() || !self.storing.is_empty()
    }

    fn has_next(&self) -> bool {
        self.storing.is_empty() && !self.waiting.is_empty()
    }

    /// See [`OutputPacker::drop_outputs`].
    fn take(&mut self, is_selected: &impl Fn(&Outcome) -> bool) -> Vec<Outcome> {
        let dropped: VecDeque<Written>;
        (dropped, self.waiting) = self.waiting.drain(..).partition(|it| is_selected(&it.outcome));
        self.waiting_bytes -= dropped.iter().map(Written::bytes).sum::<usize>();
        let count = if self.storing.iter().all(is_selected) { self.storing.len() } else { 0 };
        self.storing.drain(..count).chain(dropped.into_iter().map(|it| it.outcome)).collect()
    }

    fn make_segment(&mut self, now: Instant, lane: Lane) -> NewSegment {
        self.made_at = Some(now);
        let mut jobs: BTreeMap<JobId, BTreeMap<u64, Written>> = BTreeMap::new();
        let mut space = SEGMENT_BYTES - MAGIC.len() - TAIL_BYTES;
        while let Some(written) = self.waiting.pop_front() {
            let bytes = written.bytes();
            let tasks = jobs.entry(written.outcome.job).or_default();
            // Two attempts of a task go into different segments, because only the segment's UUID
            // identifies the accepted one.
            match tasks.entry(written.outcome.tasks.start) {
                Entry::Vacant(place) if bytes <= space => place.insert(written),
                _ => {
                    self.waiting.push_front(written);
                    break;
                }
            };
            space -= bytes;
            self.waiting_bytes -= bytes;
        }
        self.has_stored_call = self.call_interval.is_some();
        if self.waiting.is_empty() {
            self.call_interval = None;
        }
        let mut sections = Vec::new();
        for (job, tasks) in jobs.into_iter().filter(|(_, tasks)| !tasks.is_empty()) {
            let mut entries = Vec::new();
            let mut outputs = Vec::new();
            for (task_index, written) in tasks {
                let Written { mut outcome, outputs: of_task, .. } = written;
                let attempt = outcome.attempt;
                entries.append(&mut outcome.entries);
                outputs.push(TaskOutputs { task_index, attempt, outputs: of_task });
                self.storing.push(outcome);
            }
            sections.push((job, entries, outputs));
        }
        let parts: Vec<NewSection<'_>> = sections
            .iter()
            .map(|(job, entries, outputs)| NewSection { job: *job, entries, outputs })
            .collect();
        let content = segment::encode(&parts);
        let file = Digest::of(BlockKind::Content, &content).file_id();
        for outcome in &mut self.storing {
            outcome.segment = file;
        }
        NewSegment { file, content, lane }
    }

    fn check_invariants(&self) {
        let waiting: usize = self.waiting.iter().map(Written::bytes).sum();
        assert_eq!(waiting, self.waiting_bytes, "the bytes that wait for a segment");
        for written in &self.waiting {
            let Outcome { tasks, segment, entries, .. } = &written.outcome;
            let is_one = tasks.end == tasks.start + 1 && entries.len() == 1;
            assert!(is_one && segment.is_nil(), "one task with its entry, in no segment");
            assert!(!written.outputs.is_empty(), "a task that wrote nothing waits for a segment");
        }
        let is_named = |outcome: &Outcome| !outcome.segment.is_nil() && outcome.entries.is_empty();
        assert!(self.storing.iter().all(is_named), "what is being stored is in a segment");
    }
}

#[cfg(test)]
mod tests {
    use proto::access::OwnerId;
    use proto::ids::TaskIndex;
    use proto::segment::{OutputContent, Segment};

    use super::*;

    fn lane(replica_count: u8) -> Lane {
        Lane { owner: OwnerId::NONE, replica_count }
    }

    fn written(job: u128, task: u64, attempt: u64, length: usize) -> Written {
        let content = OutputContent::Packed(vec![task as u8; length]);
        let kind = OutputKind::Stdout;
        let name = Vec::new();
        let output = Output { kind, name, mode: 0, is_cut: false, content };
        let entry = AccountingEntry { task_index: task, attempt, ..AccountingEntry::default() };
        let outcome = Outcome {
            job: JobId(job),
            tasks: task..task + 1,
            attempt,
            state: TaskState::Done,
            exit_code: 0,
            cause: Cause::None,
            has_notice: false,
            segment: FileId(0),
            stored_round: u64::MAX,
            owner: OwnerId::NONE,
            replica_count: 0,
            entries: vec![entry],
        };
        Written { outcome, outputs: vec![output], upload: None, job_task_count: FEW, job_age: None }
    }

    fn packing(all: impl IntoIterator<Item = Written>) -> OutputPacker {
        let mut packing = OutputPacker::default();
        all.into_iter().for_each(|written| packing.add(written));
        packing
    }

    /// Returns the job, index and output length of each task in a segment.
    fn tasks(segment: &NewSegment) -> Vec<(u128, u64, usize)> {
        let segment = Segment::open(&segment.content).unwrap();
        let mut tasks = Vec::new();
        for section in segment.sections() {
            for entry in section.entries {
                let outputs = section.outputs_of(TaskIndex(entry.task_index));
                let length: usize = outputs.map(|output| output.content.unwrap().len()).sum();
                tasks.push((section.job.0, entry.task_index, length));
            }
        }
        tasks
    }

    #[test]
    fn an_idle_worker_packs_at_once_and_a_busy_one_after_a_second() {
        let now = Instant(5);
        let mut packing = packing([written(1, 0, 1, 20)]);
        assert_eq!(packing.next_deadline(None), None, "the first one waits for nothing");
        let segment = packing.next_segment(now, None).unwrap();
        assert_eq!(tasks(&segment), [(1, 0, 20)]);
        packing.add(written(1, 1, 1, 20));
        assert_eq!(packing.next_segment(now + INTERVAL, Some(now)), None, "one at a time");
        assert_eq!(packing.stored(lane(0), 1)[0].segment, segment.file);
        assert_eq!(packing.next_segment(now, None), None);
        let due = packing.next_deadline(None).unwrap();
        assert_eq!(due, now + INTERVAL);
        assert!(packing.clone().next_segment(due, None).is_some());
        assert!(
            packing.clone().next_segment(now, Some(now)).is_some(),
            "nobody else would fill it"
        );
        let mut stopping = packing.clone();
        stopping.flush_at_once();
        assert!(stopping.next_segment(now, None).is_some());
        packing.add(written(1, 2, 1, ENOUGH));
        let segment = packing.next_segment(now, None).unwrap();
        assert_eq!(tasks(&segment), [(1, 1, 20), (1, 2, ENOUGH)]);
        packing.check_invariants();
        assert_eq!((packing.bytes(), packing.stored(lane(0), 1).len()), (0, 2));
        assert!(packing.is_empty());
    }

    #[test]
    fn tasks_of_a_large_job_share_a_segment_even_if_they_end_one_by_one() {
        let of_many = |task| Written { job_task_count: FEW + 1, ..written(1, task, 1, 20) };
        let mut packing = packing([of_many(0)]);
        let now = Instant(5);
        let soon = Instant(5) + Duration::from_millis(7);
        assert!(packing.next_segment(now, Some(now)).is_some(), "the first one waits for nothing");
        packing.stored(lane(0), 1);
        packing.add(of_many(1));
        assert_eq!(packing.next_segment(soon, Some(soon)), None, "more may be on the way");
        assert_eq!(packing.next_deadline(Some(soon)), Some(soon + IDLE_DELAY));
        packing.add(of_many(2));
        let segment = packing.next_segment(soon + IDLE_DELAY, Some(soon)).unwrap();
        assert_eq!(tasks(&segment).len(), 2);
    }

    #[test]
    fn each_task_is_in_one_segment_and_no_segment_exceeds_a_block() {
        let length = proto::limits::PACKED_TASK_BYTES - 100;
        let all = (0..40).map(|task| written(u128::from(task % 3), 100 - task, 1, length));
        let mut packing = packing(all);
        let mut seen = Vec::new();
        while let Some(segment) = packing.next_segment(Instant(5), Some(Instant(5))) {
            assert!(segment.content.len() <= SEGMENT_BYTES);
            let reported = packing.stored(lane(0), 1);
            let named = reported.iter().map(|it| (it.job.0, it.tasks.start, length));
            assert!(named.eq(tasks(&segment)), "outcomes of a segment are those of its entries");
            assert!(reported.iter().all(|outcome| outcome.segment == segment.file));
            packing.check_invariants();
            seen.extend(tasks(&segment));
        }
        seen.sort_unstable();
        let mut wanted: Vec<_> =
            (0..40).map(|task| (u128::from(task % 3), 100 - task, length)).collect();
        wanted.sort_unstable();
        assert_eq!(seen, wanted);
    }

    #[test]
    fn a_task_is_in_no_segment_before_its_large_outputs_are_durable() {
        let uploading = |task| Written { upload: Some(task), ..written(1, task, 1, 5) };
        let mut packing = packing([uploading(7), uploading(8), written(1, 9, 1, 5)]);
        let next = |it: &mut OutputPacker| it.next_segment(Instant(5), Some(Instant(5)));
        assert_eq!(tasks(&next(&mut packing).unwrap()), [(1, 9, 5)]);
        packing.stored(lane(0), 1);
        assert!(next(&mut packing).is_none() && !packing.is_empty());
        let lost = packing.uploaded(7, None, Vec::new()).unwrap();
        assert_eq!((lost.tasks, lost.state), (7..8, TaskState::Lost));
        assert!(packing.uploaded(8, Some(3), Vec::new()).is_none());
        assert_eq!(tasks(&next(&mut packing).unwrap()), [(1, 8, 5)]);
        assert_eq!(packing.stored(lane(0), 4)[0].stored_round, 3);
        assert!(packing.is_empty());
    }

    #[test]
    fn a_segment_that_waits_for_a_third_replica_holds_back_no_other() {
        let mut of_three = written(1, 0, 1, 5);
        of_three.outcome.replica_count = 3;
        let mut packing = packing([of_three]);
        let next = |it: &mut OutputPacker| it.next_segment(Instant(5), Some(Instant(5))).unwrap();
        assert_eq!(next(&mut packing).lane.replica_count, 3);
        packing.add(written(2, 0, 1, 5));
        let segment = next(&mut packing);
        assert_eq!((segment.lane.replica_count, tasks(&segment)), (0, vec![(2, 0, 5)]));
        assert_eq!(packing.stored(lane(0), 1)[0].job, JobId(2));
        assert!(packing.is_storing(lane(3)));
    }

    #[test]
    fn each_number_of_replicas_gets_its_turn_on_a_busy_worker() {
        let mut packing = OutputPacker::default();
        for round in 0..3 {
            for replica_count in [0, 3] {
                let mut one = written(replica_count.into(), round, 1, 5);
                one.outcome.replica_count = replica_count;
                packing.add(one);
            }
            let now = Instant(round * INTERVAL.0);
            for replica_count in [0, 3] {
                assert_eq!(
                    packing.next_segment(now, None).unwrap().lane.replica_count,
                    replica_count
                );
                packing.stored(lane(replica_count), 1);
            }
        }
    }

    #[test]
    fn no_segment_has_the_outputs_of_two_owners() {
        let of = |owner, job, task| {
            let mut one = written(job, task, 1, 5);
            one.outcome.owner = OwnerId::of(owner);
            one
        };
        let mut packing = packing([of("anna", 1, 0), of("bob", 2, 0), of("anna", 3, 0)]);
        let segments = std::iter::from_fn(|| packing.next_segment(Instant(5), None));
        let mut found = Vec::from_iter(segments.map(|segment| tasks(&segment)));
        found.sort_unstable();
        assert_eq!(found, [vec![(1, 0, 5), (3, 0, 5)], vec![(2, 0, 5)]]);
    }

    #[test]
    fn two_attempts_of_a_task_are_in_two_segments() {
        let mut packing = packing([written(1, 7, 1, 5), written(1, 8, 1, 5), written(1, 7, 2, 5)]);
        packing.add(written(1, 9, 2, 5));
        let segment = packing.next_segment(Instant(5), Some(Instant(5))).unwrap();
        assert_eq!(tasks(&segment), [(1, 7, 5), (1, 8, 5)]);
        assert_eq!(packing.stored(lane(0), 1).len(), 2);
        let segment = packing.next_segment(Instant(5), Some(Instant(5))).unwrap();
        assert_eq!(tasks(&segment), [(1, 7, 5), (1, 9, 5)]);
        assert!(packing.stored(lane(0), 1).iter().all(|outcome| outcome.attempt == 2));
    }
}
