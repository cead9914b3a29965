//! The work and the settings that a seed draws for the simulated processes.

use std::ops::Range;

use client::logic::files::FilePlanner;
use client::logic::jobs::{Change, RingOrder, Submission};
use client::logic::session::Exchange;
use fastrand::Rng;
use proto::description::{
    After, FullDescription, JobDescription, Noop, Options, Retry, Runtime, Start,
};
use proto::ids::{FileId, JobId, TaskIndex};
use proto::messages::part::{TaskCancel, TaskRange};
use proto::record::encode;
use proto::status::RingAction;
use proto::time::Duration;
use proto::wire::bytes_of;

use crate::checkers::sizes::SIZES;
use crate::injected_bugs::InjectedBug;
use crate::process::id::node_id;

/// A job that a client will submit.
#[derive(Clone, Debug)]
pub(crate) struct JobPlan {
    /// The job's UUID, which stays the same across restarts.
    pub(crate) job: JobId,
    /// The owner that it claims. A closed cluster replaces that.
    pub(crate) owner: &'static str,
    /// The delay between the client's start and the submission.
    pub(crate) after: Duration,
    /// The behaviour of the tasks.
    pub(crate) noop: Noop,
    /// The number of retries of a failed task.
    pub(crate) retries: u32,
    pub(crate) retry_delay: Option<Duration>,
    /// The tasks that a slot gets together, or 0.
    pub(crate) batch_size: u32,
    /// The number of tasks.
    pub(crate) task_count: u64,
    /// The delay between the job's acceptance and its cancellation, if any.
    pub(crate) cancel_after: Option<Duration>,
    /// True if the client cancels every third task, at its first look at the job.
    pub(crate) cancels_tasks: bool,
    /// Other changes, each with its delay after acceptance. Every hold is followed by a release.
    pub(crate) changes: Vec<(Duration, Change)>,
    /// True if the client has the job forgotten after reading its results.
    pub(crate) is_forgotten: bool,
    /// True if the masters forget it by themselves, once the job that awaits it has succeeded.
    pub(crate) is_temporary: bool,
    /// The temporary job whose last reader this is.
    pub(crate) releases: Option<JobId>,
    /// The number of GPUs per task.
    pub(crate) gpus: u64,
    /// True if the tasks lend their slots, as calls do that wait for other calls.
    pub(crate) lends: bool,
    /// A job of the same client that must end before this one starts.
    pub(crate) awaits: Option<JobId>,
    /// True if each task of that job must be done, by itself or by a retry.
    pub(crate) needs_success: bool,
    /// True if each task waits only for the one with its number in that job.
    pub(crate) follows: bool,
    /// True if the client brings the results of [some tasks](JobPlan::is_reused). That needs storage.
    pub(crate) reuses: bool,
    /// The job and the tasks that this one runs again.
    pub(crate) retry_of: Option<(JobId, Range<u64>)>,
    /// The maximum number of tasks that may run at once.
    pub(crate) at_most: Option<u64>,
    /// The factor of `--duplicate-after`, or 0.
    pub(crate) duplicate_after: u32,
    pub(crate) priority: i32,
    pub(crate) is_preemptible: bool,
    /// True if its tasks run in a shared folder. Those take a while to stop.
    pub(crate) is_in_place: bool,
    /// The CPUs of each task.
    pub(crate) cpus: u32,
    /// True if it has two sizes of memory, and some tasks need the second.
    pub(crate) has_two_sizes: bool,
    /// True if it is held for good, and a client saves checkpoints in place of its tasks.
    pub(crate) has_checkpoints: bool,
    /// True if it begins without tasks. It is held for good, as is the planner that names it.
    pub(crate) is_open: bool,
    pub(crate) planned_job: Option<JobId>,
}

impl JobPlan {
    /// Creates a plan that only submits the job.
    pub(crate) fn new(job: JobId, after: Duration, noop: Noop, task_count: u64) -> JobPlan {
        JobPlan {
            job,
            owner: "",
            after,
            noop,
            retries: 0,
            retry_delay: None,
            batch_size: 0,
            task_count,
            cancel_after: None,
            cancels_tasks: false,
            changes: Vec::new(),
            is_forgotten: false,
            is_temporary: false,
            releases: None,
            gpus: 0,
            lends: false,
            awaits: None,
            needs_success: false,
            follows: false,
            reuses: false,
            retry_of: None,
            at_most: None,
            duplicate_after: 0,
            priority: 0,
            is_preemptible: false,
            is_in_place: false,
            cpus: 1,
            has_two_sizes: false,
            has_checkpoints: false,
            is_open: false,
            planned_job: None,
        }
    }

    pub(crate) fn is_reused(&self, task: u64) -> bool {
        self.reuses && task % 7 < 4 && self.noop.outcome(TaskIndex(task)).exit_code == 0
    }

    pub(crate) fn tasks_to_cancel(&self) -> impl Iterator<Item = u64> {
        let end = if self.cancels_tasks { self.task_count.min(3_000) } else { 0 };
        (1..end).step_by(3)
    }

    pub(crate) fn task_cancellation(&self) -> Exchange {
        let ranges: Vec<_> =
            self.tasks_to_cancel().map(|task| TaskRange::of(&(task..task + 1))).collect();
        let cancel = TaskCancel { job_uuid: self.job.to_wire(), ..TaskCancel::default() };
        Exchange::new(encode(&cancel, &[bytes_of(&ranges)]), None).expect("a request")
    }

    pub(crate) fn submission(&self) -> Submission {
        let [memory_bytes, second_memory_bytes] = if self.has_two_sizes { SIZES } else { [0; 2] };
        let description = JobDescription {
            owner: self.owner.to_owned(),
            memory_bytes,
            is_held: self.has_checkpoints || self.is_open || self.planned_job.is_some(),
            retries: self.retries,
            priority: self.priority,
            cpu_milli: self.cpus * 1_000,
            // Faults may kill workers any number of times.
            max_crashes: 1_000,
            resources: (self.gpus > 0).then(|| ("gpu".to_owned(), self.gpus)).into_iter().collect(),
            environment: self.lends.then(|| ("LENDS".into(), String::new())).into_iter().collect(),
            retry: self.retry_of.clone().map(|(job, tasks)| Retry { job, tasks: vec![tasks] }),
            ..JobDescription::new(Runtime::Noop(self.noop))
        };
        let mut options = Options::default();
        options.after.extend(self.awaits.map(|job| After { job, is_any_end: !self.needs_success }));
        if self.follows {
            options.after_each.extend(self.awaits);
        }
        options.at_most.extend(self.at_most.map(|count| (String::new(), count)));
        options.releases.extend(self.releases);
        options.first_task_count = self.is_open.then_some(0);
        options.planned_jobs.extend(self.planned_job);
        options.retry_delay = self.retry_delay;
        if self.is_in_place {
            options.start = Start::InPlace(b"/shared".to_vec());
        }
        options.batch_size = self.batch_size;
        options.duplicate_after = self.duplicate_after;
        options.is_preemptible = self.is_preemptible;
        options.second_memory_bytes = second_memory_bytes;
        options.checkpoint = self.has_checkpoints.then_some(Duration::ZERO);
        let short = "a noop description is short";
        let plain = Submission::new(self.job, &description, self.task_count, Vec::new());
        let description = FullDescription::new(description, &options).encode().expect(short);
        Submission { description, ..plain.expect(short) }
    }

    /// Returns the plan as altered by an injected bug.
    pub(crate) fn mistaken(&self, planted: Option<InjectedBug>) -> JobPlan {
        let shift = u64::from(planted == Some(InjectedBug::ShiftedRetry));
        let shifted =
            |tasks: Range<u64>| if tasks.start == 1 { 1 - shift..tasks.end - shift } else { tasks };
        JobPlan {
            retry_of: self.retry_of.clone().map(|(job, tasks)| (job, shifted(tasks))),
            awaits: if planted != Some(InjectedBug::LostDependency) { self.awaits } else { None },
            follows: self.follows
                && !matches!(planted, Some(InjectedBug::LostDependency | InjectedBug::KeptGrants)),
            releases: match planted {
                Some(InjectedBug::EarlyRelease) if self.is_temporary => Some(self.job),
                _ => self.releases,
            },
            retry_delay: if planted != Some(InjectedBug::LostDelay) {
                self.retry_delay
            } else {
                None
            },
            cpus: self.cpus
                + u32::from(planted == Some(InjectedBug::GreedyPreemption) && self.priority > 0),
            needs_success: self.needs_success && planted != Some(InjectedBug::PassedFailure),
            at_most: self
                .at_most
                .map(|it| it + u64::from(planted == Some(InjectedBug::LooseLimit))),
            ..self.clone()
        }
    }
}

/// A file that a client will store.
#[derive(Clone, Debug)]
pub(crate) struct FileSpec {
    /// The delay between the client's start and the upload.
    pub(crate) after: Duration,
    /// The seed of the content.
    pub(crate) seed: u64,
    /// The length in bytes.
    pub(crate) length: usize,
}

impl FileSpec {
    pub(crate) fn content(&self) -> Vec<u8> {
        let mut content = vec![0; self.length];
        Rng::with_seed(self.seed).fill(&mut content);
        content
    }

    /// Returns the file's UUID and content.
    pub(crate) fn named(&self) -> (FileId, Vec<u8>) {
        let content = self.content();
        (FilePlanner::plan(&content).expect("the files of a run are short").file, content)
    }
}

/// A ring change to request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedRingChange {
    /// The delay after the client's start.
    pub(crate) after: Duration,
    /// The kind of change.
    pub(crate) action: RingAction,
    /// The index of the storage node, whose ID is that of its first disk. `None` means all nodes.
    pub(crate) place: Option<usize>,
    /// True if the change may start while an earlier one is in progress.
    pub(crate) is_forced: bool,
}

impl PlannedRingChange {
    /// Converts the change to the client library's type.
    pub(crate) fn wish(&self) -> RingOrder {
        let node = self.place.map(|place| node_id(b's', place, 0));
        RingOrder { is_forced: self.is_forced, ..RingOrder::new(self.action, node) }
    }
}

/// The workload of a client.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The maximum number of pending requests.
    pub(crate) window: u64,
    /// The mean pause between two requests.
    pub(crate) pause: Duration,
    /// The largest amount to transfer.
    pub(crate) largest: u64,
}

/// The consensus settings of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    /// The size of each log file, in bytes.
    pub(crate) log_file_bytes: u32,
    /// The bytes of log entries after which a snapshot is taken.
    pub(crate) snapshot_after: usize,
    /// The bytes of log entries kept from before a snapshot.
    pub(crate) trailing: usize,
}

/// The prefix of the keys.
pub(crate) const KEYS: &[u8] = b"number/";
