//! Explains why tasks are not finished, for `remuda explain` and for debugging failed simulations.
//!
//! For a dispatched task, the explanation names the worker, which knows more. For a waiting task,
//! it lists everything that must change before the task can be dispatched.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use node::display::format_bytes;
use node::logic::explanations::{Capacity, TaskReason, explain_reply};
use proto::access::{MIXING_REMEDIES, Reader};
use proto::description::{JobDescription, MemorySize};
use proto::ids::{JobId, LogIndex, NodeId, TaskIndex};
use proto::messages::job::{ExplainQuery, JobSubmit};
use proto::messages::task::ResourceAmount;
use proto::record::{Record, RecordError, set_request_id};
use proto::status::Reason;
use proto::time::{Duration, Instant};

use super::DispatchState;
use super::amounts::Amounts;
use super::balancer::Balancer;
use super::group_role::GroupRole;
use super::job_tasks::{JobTasks, TaskStatus};
use super::locality::Locality;
use super::plan::{Resources, WorkerView};
use super::workers::WorkerState;

/// The most avoided workers that an explanation names.
const NAMED_WORKERS: usize = 8;

impl Balancer {
    /// Returns the other jobs with dispatchable tasks that fit at least one worker, each with how
    /// its priority compares to that of `own`.
    fn competing_jobs<'a>(
        &'a self,
        id: JobId,
        own: &'a JobTasks,
    ) -> impl Iterator<Item = (Ordering, &'a JobTasks)> {
        let is_rival = move |(other, job): &(JobId, &JobTasks)| {
            *other != id && self.workers.rooms().any(|(_, _, capacity)| capacity.holds(&job.needs))
        };
        self.tasks.waiting().filter(is_rival).map(move |(other, job)| {
            let within = if job.owner == own.owner { job.priority } else { own.priority };
            (
                (self.tasks.rank(other, job), within)
                    .cmp(&(self.tasks.rank(id, own), own.priority)),
                job,
            )
        })
    }

    /// Counts the waiting tasks of jobs with a higher priority. Jobs of equal priority take turns
    /// regardless of age.
    fn count_before(&self, id: JobId, job: &JobTasks) -> u64 {
        let first = self.competing_jobs(id, job).filter(|(order, _)| order.is_gt());
        first.fold(0u64, |sum, (_, other)| sum.saturating_add(other.open_count()))
    }

    /// Builds the reply to an `explain_query`. Both the primary and the auxiliary answer.
    pub(super) fn explain_reply(
        &self,
        now: Instant,
        reader: Reader,
        record: &Record<'_>,
    ) -> Result<Vec<u8>, RecordError> {
        let query = record.read::<ExplainQuery>()?;
        let task = Some(TaskIndex(query.task_index)).filter(|task| task.0 != u64::MAX);
        let id = query.job_uuid.into();
        let mut reasons = self.explain_tasks(now, id, task);
        if self.tasks.job(id).is_some_and(|job| !reader.may_read(job.owner)) {
            reasons.iter_mut().for_each(TaskReason::hide_details);
        }
        let group = self.role.as_ref().map_or(0, |role| role.group);
        let mut reply = explain_reply(LogIndex(0), group, &reasons);
        set_request_id(&mut reply, record.request_id());
        Ok(reply)
    }

    /// Explains one task, or all of the job's unfinished tasks that were granted here, grouped by
    /// reason. Returns an empty list for an unknown job.
    #[must_use]
    pub fn explain_tasks(
        &self,
        now: Instant,
        id: JobId,
        task: Option<TaskIndex>,
    ) -> Vec<TaskReason> {
        let Some(job) = self.tasks.job(id) else { return Vec::new() };
        if let Some(task) = task {
            let one = |reason| TaskReason::new(reason, task.0, 1);
            return match job.place(task.0) {
                TaskStatus::Unknown => Vec::new(),
                TaskStatus::Settled => vec![one(Reason::Finished)],
                TaskStatus::Waiting => {
                    let is_in_doubt = job.is_in_doubt(task.0);
                    self.explain_waiting(now, id, job, is_in_doubt, &one(Reason::Next))
                }
                TaskStatus::Dispatched(dispatched) => {
                    let placed = match dispatched.locality {
                        Locality::Any => None,
                        Locality::Here => Some(Reason::NearInputs),
                        Locality::Elsewhere => Some(Reason::FarFromInputs),
                    };
                    let number = if dispatched.stage == DispatchState::Busy {
                        0
                    } else {
                        dispatched.attempt
                    };
                    let at = TaskReason { number, ..one(reason_of(dispatched.stage)) };
                    let reasons = std::iter::once(at).chain(placed.map(one));
                    reasons.map(|why| TaskReason { subject: dispatched.worker, ..why }).collect()
                }
            };
        }
        let mut reasons: Vec<TaskReason> = Vec::new();
        for (tasks, dispatched) in job.overlaps(&(0..job.task_count)) {
            let reason = reason_of(dispatched.stage);
            let count = tasks.end - tasks.start;
            let is_it =
                |it: &&mut TaskReason| (it.reason, it.subject) == (reason, dispatched.worker);
            match reasons.iter_mut().find(is_it) {
                Some(known) => known.task_count += count,
                None => {
                    let why = TaskReason::new(reason, tasks.start, count);
                    reasons.push(TaskReason { subject: dispatched.worker, ..why });
                }
            }
        }
        // List the workers with the most tasks first, in case there are too many to report.
        reasons.sort_by_key(|why| std::cmp::Reverse(why.task_count));
        let mut all = Vec::new();
        // Tasks of one kind wait for the same reasons.
        let mut kinds = BTreeMap::new();
        for piece in job.waiting.within(&(0..job.task_count)) {
            let first = piece.start;
            let kind = (!job.is_in_doubt(first)).then(|| {
                (job.waiting.is_delayed(first), job.waiting.size_of(first) == MemorySize::Second)
            });
            kinds.entry(kind).or_insert(TaskReason::new(Reason::Next, first, 0)).task_count +=
                piece.end - first;
        }
        for (kind, next) in kinds {
            all.extend(self.explain_waiting(now, id, job, kind.is_none(), &next));
        }
        let avoided =
            self.avoided(now, job, MemorySize::First).into_iter().map(|(subject, why)| {
                TaskReason {
                    subject,
                    text: why.to_string(),
                    ..TaskReason::new(Reason::Avoided, 0, 0)
                }
            });
        all.extend(avoided.take(NAMED_WORKERS).chain(reasons));
        all
    }

    /// Explains why waiting tasks are not dispatched. `next` identifies the tasks.
    fn explain_waiting(
        &self,
        now: Instant,
        id: JobId,
        job: &JobTasks,
        is_in_doubt: bool,
        next: &TaskReason,
    ) -> Vec<TaskReason> {
        let with = |reason| TaskReason { reason, ..next.clone() };
        let Some(role) = &self.role else {
            let text = "it has not been able to register with the masters".to_owned();
            return vec![TaskReason { text, ..with(Reason::NoBalancer) }];
        };
        if !role.holds_lease(now) {
            let text = "it does not hold the lease of its group".to_owned();
            return vec![TaskReason { number: role.group, text, ..with(Reason::NoBalancer) }];
        }
        if !self.may_dispatch(now) {
            let text = "it still reads what the masters granted".to_owned();
            return vec![TaskReason { text, ..with(Reason::TakingOver) }];
        }
        if job.is_held {
            return vec![with(Reason::Held)];
        }
        if is_in_doubt {
            let until = role
                .grace_deadline()
                .or(self.tasks.moved_deadline())
                .or(self.tasks.in_place_doubt_until);
            let left = until.map_or(0, |until| until.since(now).as_millis());
            return vec![TaskReason { number: left, ..with(Reason::TakingOver) }];
        }
        if job.waiting.is_delayed(next.first_task)
            && let Some(end) = job.delays.as_ref().and_then(|delays| delays.next_end())
        {
            return vec![TaskReason {
                number: end.since(now).as_millis().div_ceil(1_000),
                ..with(Reason::RetryDelay)
            }];
        }
        if let Some((name, most, used)) = self.tasks.usage().tightest(job)
            && used >= most
        {
            return vec![TaskReason {
                number: most,
                text: name.to_owned(),
                ..with(Reason::AtMost)
            }];
        }
        self.explain_workers(now, role, id, job, next)
    }

    /// Explains why no worker can take the waiting tasks.
    fn explain_workers(
        &self,
        now: Instant,
        role: &GroupRole,
        id: JobId,
        job: &JobTasks,
        next: &TaskReason,
    ) -> Vec<TaskReason> {
        let with = |reason| TaskReason { reason, ..next.clone() };
        let key = |(_, _, capacity): &(NodeId, WorkerState, Resources)| {
            (capacity.cpu_milli, capacity.memory_bytes)
        };
        let Some((largest, _, capacity)) = self.workers.rooms().max_by_key(key) else {
            return vec![with(Reason::NoWorker)];
        };
        let size = job.waiting.size_of(next.first_task);
        let needs = job.needs_of(size);
        let mut large: Vec<(NodeId, WorkerState)> = self
            .workers
            .rooms()
            .filter(|(_, _, capacity)| capacity.holds(&needs))
            .map(|(node, standing, _)| (node, standing))
            .collect();
        let timeless = Resources { time: Duration::ZERO, ..needs };
        if large.is_empty()
            && self.workers.rooms().any(|(_, _, capacity)| capacity.holds(&timeless))
        {
            return vec![TaskReason {
                number: job.needs.time.as_millis() / 1_000,
                ..with(Reason::NoTime)
            }];
        }
        if large.is_empty() {
            let Resources { cpu_milli, memory_bytes, .. } = capacity;
            let mut text = format!("{}{}", Capacity { cpu_milli, memory_bytes }, resources_of(job));
            if size == MemorySize::Second {
                text += &format!(
                    "; the first size of --mem was too small, and the second is {}",
                    format_bytes(needs.memory_bytes)
                );
            }
            let too_large = with(Reason::TooLarge);
            return vec![TaskReason { subject: largest, number: cpu_milli, text, ..too_large }];
        }
        let owner_of = |node| self.workers.get(node).map(|it| it.owner).unwrap_or_default();
        let mixes_people = |node| self.workers.get(node).is_some_and(|it| it.mixes_people);
        let has_mixing = large.iter().any(|(node, _)| mixes_people(*node));
        large.retain(|(node, _)| owner_of(*node).serves(job.owner));
        if large.is_empty() {
            let text = if has_mixing {
                format!("those that are large enough cannot keep people apart: {MIXING_REMEDIES}")
            } else {
                "those that are large enough are personal workers of other people, or only for upkeep".to_owned()
            };
            return vec![TaskReason { text, ..with(Reason::NoWorker) }];
        }
        let number = large.len() as u64;
        large.retain(|(node, _)| !job.refused_by.contains(node));
        if large.is_empty() {
            return vec![TaskReason { number, ..with(Reason::NoFolder) }];
        }
        let barred = self.barred(now, job, size);
        large.retain(|(node, _)| !barred.contains(node));
        let mut reasons = Vec::new();
        let mut full =
            large.iter().filter(|(_, it)| *it == WorkerState::Full).map(|(node, _)| *node);
        if let Some(first) = full.next() {
            let number = 1 + full.count() as u64;
            reasons.push(TaskReason { subject: first, number, ..with(Reason::WorkersFull) });
        }
        let takes = large.iter().filter(|(_, it)| *it == WorkerState::Takes).map(|(node, _)| *node);
        let views = takes.filter_map(|node| self.workers.view(node, role.epoch, &self.tasks));
        let views: Vec<_> = views.collect();
        if views.is_empty() {
            if reasons.is_empty() {
                let text =
                    "those that are large enough stop, are drained or were cut off".to_owned();
                reasons.push(TaskReason { text, ..with(Reason::NoWorker) });
            }
            return reasons;
        }
        let before = self.count_before(id, job);
        if before > 0 {
            reasons.push(TaskReason { number: before, ..with(Reason::Behind) });
        }
        if views.iter().all(|view| view.startable_count(&needs) == 0) {
            let busy = self.tasks.jobs().map(|(_, job)| job.busy_count()).sum();
            let equals = self.competing_jobs(id, job).filter(|(order, _)| order.is_eq()).count();
            let turns = match equals {
                0 => String::new(),
                1 => "another job of the same priority takes turns with it".to_owned(),
                count => format!("{count} other jobs of the same priority take turns with it"),
            };
            let mut reason = TaskReason { number: busy, text: turns, ..with(Reason::SlotsBusy) };
            let cpus = Resources::new(needs.cpu_milli, 0);
            if let Some(view) = views.iter().find(|view| view.startable_count(&cpus) > 0) {
                let turns = if reason.text.is_empty() { "" } else { "; " };
                reason.text =
                    format!("{}{turns}{}", lacking_resource(view, job, &needs), reason.text);
                reason.subject = view.worker;
            }
            reasons.push(reason);
        }
        if reasons.is_empty() {
            reasons.push(next.clone());
        }
        reasons
    }
}

/// Returns the reason to report for dispatched tasks in this stage.
fn reason_of(stage: DispatchState) -> Reason {
    match stage {
        DispatchState::Busy => Reason::AtWorker,
        DispatchState::Free => Reason::Reporting,
        DispatchState::Asked(_) => Reason::Asked,
    }
}

/// Returns the suffix that lists a job's named resources when its tasks fit no worker. Empty if the
/// job needs none.
fn resources_of(job: &JobTasks) -> String {
    let resources = named_resources(job).into_iter().take(8);
    let named: Vec<String> =
        resources.map(|(name, amount)| format!("{name:.64}={amount}")).collect();
    match named.is_empty() {
        true => String::new(),
        false => format!("; a task also needs {}", named.join(" and ")),
    }
}

fn named_resources(job: &JobTasks) -> Vec<(String, u64)> {
    let record = Record::first(&job.record).and_then(|it| it.open::<JobSubmit, 3>());
    let description = record.ok().and_then(|(_, [_, _, it])| JobDescription::decode(it).ok());
    description.into_iter().flat_map(|it| it.resources).collect()
}

/// Names what keeps a task from the idle slot of a worker.
fn lacking_resource(view: &WorkerView, job: &JobTasks, needs: &Resources) -> String {
    let is_lacking = |(name, amount): &(String, u64)| {
        let resources = Amounts::of([ResourceAmount::new(name, *amount)]);
        view.startable_count(&Resources { resources, ..Resources::new(needs.cpu_milli, 0) }) == 0
    };
    let name = named_resources(job).into_iter().find(is_lacking).map(|(name, _)| name);
    format!(
        "{:.64} is in use, and the owners share it by their weights",
        name.as_deref().unwrap_or("memory")
    )
}
