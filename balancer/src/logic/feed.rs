//! Pulls the group's feed from the masters and tracks how far it has been read.
//!
//! One pull is always outstanding. It is a long poll, and it acknowledges all earlier items. The
//! balancer ignores batches that it did not request and items that it already knows.

use proto::access::OwnerId;
use proto::description::Start;
use proto::description::{DEFAULT_CPU_MILLI, FullDescription, JobDescription, Options, Runtime};
use proto::ids::{Epoch, Incarnation, JobId, LogIndex, RequestId};
use proto::messages::job::JobSubmit;
use proto::messages::node::{FeedBatch, FeedItem, FeedPull};
use proto::messages::task::ResourceAmount;
use proto::record::{Records, encode, set_request_id};
use proto::time::{Duration, Instant};

use super::amounts::Amounts;
use super::job_tasks::GrantedJob;
use super::plan::Resources;
use super::tasks::Tasks;

/// How long a pull may stay unanswered if the leader reports that the feed has new items.
const OVERDUE: Duration = Duration::from_millis(1_000);

/// The outstanding pull.
#[derive(Clone, Copy, Debug)]
struct Pull {
    request: RequestId,
    sent_at: Instant,
}

/// The read position in the feed.
#[derive(Clone, Debug, Default)]
pub(super) struct Feed {
    /// The log index up to which all items are known.
    after: LogIndex,
    /// The position of the next page of a complete feed.
    resume: Option<(JobId, u64)>,
    /// The log index that all pages of the current complete feed cover. Pages may come from
    /// different masters, so this is the lowest of their indices.
    complete_to: LogIndex,
    /// True if a complete feed has been read to its end.
    is_ready: bool,
    under_way: Option<Pull>,
    /// The earliest time for the next pull.
    due: Instant,
}

impl Feed {
    /// Returns true if all grants up to `index` are known.
    pub(super) fn reaches(&self, index: LogIndex) -> bool {
        self.is_ready && self.after >= index
    }

    /// Returns the log index up to which all items are known, except for the remaining pages of a
    /// complete feed.
    pub(super) fn after(&self) -> LogIndex {
        self.after
    }

    /// Abandons the outstanding pull after the connection was lost.
    pub(super) fn disconnected(&mut self) {
        self.under_way = None;
        self.due = Instant(0);
    }

    /// Schedules the retry of a refused pull for `again_at`.
    pub(super) fn refused(&mut self, again_at: Instant) {
        self.under_way = None;
        self.due = again_at;
    }

    /// Returns true if `request` is the outstanding pull.
    pub(super) fn is_pulled_by(&self, request: RequestId) -> bool {
        self.under_way.is_some_and(|pull| pull.request == request)
    }

    /// Handles the leader's report that the feed reaches `index`. Treats an overdue pull as lost.
    pub(super) fn note_leader_index(&mut self, now: Instant, index: LogIndex) {
        if index > self.after && self.under_way.is_some_and(|pull| now >= pull.sent_at + OVERDUE) {
            self.under_way = None;
        }
    }

    /// Returns true if the batch starts a complete feed, which replaces all earlier state.
    pub(super) fn starts_complete_feed(&self, batch: &FeedBatch) -> bool {
        batch.is_complete == 1 && self.resume.is_none()
    }

    /// Returns true if the item has not been applied yet.
    pub(super) fn is_new(&self, batch: &FeedBatch, item: &FeedItem) -> bool {
        batch.is_complete == 1 || LogIndex(item.index) > self.after
    }

    /// Advances the position past a batch whose items have been applied.
    pub(super) fn advance(&mut self, batch: &FeedBatch) {
        self.under_way = None;
        let up_to = LogIndex(batch.up_to_index);
        if batch.is_complete == 0 {
            self.after = self.after.max(up_to);
            return;
        }
        self.complete_to = if self.resume.is_some() { self.complete_to.min(up_to) } else { up_to };
        let next: JobId = batch.next_job_uuid.into();
        self.resume = (!next.is_nil()).then_some((next, batch.next_task));
        self.is_ready = self.resume.is_none();
        if self.is_ready {
            // Changes made while the pages were read arrive again. Applying them twice is harmless.
            self.after = self.complete_to;
        }
    }

    /// Returns when the next pull is due.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.under_way.is_none().then_some(self.due)
    }

    /// Returns the next pull if it is due and none is outstanding.
    pub(super) fn pull(
        &mut self,
        now: Instant,
        group: u64,
        incarnation: Incarnation,
        request: RequestId,
    ) -> Option<Vec<u8>> {
        if self.under_way.is_some() || now < self.due {
            return None;
        }
        self.under_way = Some(Pull { request, sent_at: now });
        let (job, task) = self.resume.unwrap_or_default();
        let pull = FeedPull {
            group,
            incarnation: incarnation.0,
            // A later page continues the complete feed, regardless of the earlier position.
            after_index: if self.resume.is_some() { 0 } else { self.after.0 },
            resume_job_uuid: job.to_wire(),
            resume_task: task,
            ..FeedPull::default()
        };
        let mut record = encode(&pull, &[]);
        set_request_id(&mut record, request);
        Some(record)
    }
}

/// Adds a granted range to `tasks`. Skips a malformed grant; the masters validated the job when
/// they accepted it.
pub(super) fn take_grant(item: &FeedItem, jobs: &[u8], tasks: &mut Tasks) {
    let offset = usize::try_from(item.job_offset).unwrap_or(usize::MAX);
    let Some(records) = jobs.get(offset..) else {
        return;
    };
    let Some(Ok(record)) = Records::of(records).next() else {
        return;
    };
    let Ok((submit, [_, _, description])) = record.open::<JobSubmit, 3>() else {
        return;
    };
    // A job in the simplest form has no description. The worker refuses a malformed one.
    let full = FullDescription::decode(description);
    let options = full.as_ref().map(FullDescription::options).unwrap_or_default();
    let owner = full.as_ref().map_or(OwnerId::NONE, |it| OwnerId::of(&it.description.owner));
    let format = full.as_ref().map_or(0, |it| it.settings.format());
    if full.as_ref().is_ok_and(|it| matches!(it.description.runtime, Runtime::LiveSet { .. })) {
        tasks.walk = Some(item.job_uuid.into());
    }
    let job = full.as_ref().ok().map(|it| &it.description);
    let is_question = job.is_some_and(|job| job.is_question(&options));
    if submit.task_count == 1 && (is_question || options.is_planner()) {
        tasks.slotless.insert(item.job_uuid.into());
    }
    let time_limit = job.and_then(|job| job.time_limit);
    let has_entries = job.is_some_and(|job| job.inputs.iter().any(|it| !it.entry.is_empty()));
    let fetches_ahead = has_entries || options.results.iter().any(|it| it.is_per_task());
    let source = if has_entries { None } else { job.and_then(|job| source_of(job, &options)) };
    let (needs, has_inputs) = match full {
        Ok(FullDescription { description, .. }) => {
            let time = options.needed_time(description.time_limit);
            let cpu_milli = u64::from(description.cpu_milli);
            let resources = description.resources.iter();
            let resources = Amounts::of(resources.map(|(name, it)| ResourceAmount::new(name, *it)));
            let needs =
                Resources { cpu_milli, memory_bytes: description.memory_bytes, resources, time };
            // A description that is stored in a file may name inputs.
            let is_stored = matches!(description.runtime, Runtime::Stored { .. });
            let has_inputs = !description.inputs.is_empty() || !description.registers.is_empty();
            (needs, has_inputs || is_stored)
        }
        Err(_) => (Resources::new(u64::from(DEFAULT_CPU_MILLI), 0), false),
    };
    let granted = GrantedJob {
        job: item.job_uuid.into(),
        owner,
        record: &records[..record.length()],
        task_count: submit.task_count,
        priority: item.priority,
        is_held: item.is_held == 1,
        needs,
        second_memory_bytes: options.second_memory_bytes,
        has_inputs,
        fetches_ahead,
        source,
        move_number: Epoch(item.move_number),
        at_most: &options.at_most,
        duplicate_after: options.duplicate_after,
        batch_size: options.batch_size.max(1).into(),
        retry_delay: options.retry_delay,
        is_in_place: matches!(options.start, Start::InPlace(_)),
        is_preemptible: options.is_preemptible,
        time_limit,
        format,
    };
    let range = item.first_task..item.first_task.saturating_add(item.task_count);
    tasks.grant(&granted, &range, LogIndex(item.index));
}

/// Returns the job of which each task reads the task with its own number.
fn source_of(job: &JobDescription, options: &Options) -> Option<JobId> {
    let source = match job.runtime {
        // Only the interpreter knows what a call reads. A map over a job waits for that job.
        Runtime::Calls(_) => options.needed_jobs().next(),
        _ => options.results.iter().find(|it| it.path.starts_with("{task}")).map(|it| it.job),
    };
    // A retry has other numbers.
    if job.retry.is_none() { source } else { None }
}
