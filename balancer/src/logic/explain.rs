//! Explains why tasks are not finished, for `remuda explain` and for debugging failed simulations.
//!
//! For a dispatched task, the explanation names the worker, which knows more. For a waiting task,
//! it lists everything that must change before the task can be dispatched.

use node::logic::explanations::{Room, Why, explain_reply};
use proto::description::JobDescription;
use proto::ids::{JobId, LogIndex, NodeId, TaskIndex};
use proto::messages::job::{ExplainQuery, JobSubmit};
use proto::record::{Record, RecordError, set_request_id};
use proto::status::Reason;
use proto::time::{Duration, Instant};

use super::Stage;
use super::balancer::Balancer;
use super::job_tasks::{JobTasks, Place};
use super::near::Locality;
use super::plan::Needs;
use super::seat::Seat;
use super::workers::Standing;

impl Balancer {
    /// Returns the other jobs with dispatchable tasks that fit at least one worker.
    fn rivals(&self, id: JobId) -> impl Iterator<Item = &JobTasks> {
        let is_rival = move |(other, job): &(JobId, &JobTasks)| {
            *other != id && self.workers.rooms().any(|(_, _, room)| room.holds(&job.needs))
        };
        self.tasks.waiting().filter(is_rival).map(|(_, job)| job)
    }

    /// Counts the waiting tasks of jobs with a higher priority. Jobs of equal priority take turns
    /// regardless of age.
    fn count_before(&self, id: JobId, job: &JobTasks) -> u64 {
        let first = self.rivals(id).filter(|other| other.priority > job.priority);
        first.fold(0u64, |sum, other| sum.saturating_add(other.open_count()))
    }

    /// Builds the reply to an `explain_query`. Both the primary and the auxiliary answer.
    pub(super) fn explain_reply(
        &self,
        now: Instant,
        record: &Record<'_>,
    ) -> Result<Vec<u8>, RecordError> {
        let query = record.read::<ExplainQuery>()?;
        let task = Some(TaskIndex(query.task_index)).filter(|task| task.0 != u64::MAX);
        let whys = self.explain_tasks(now, query.job_uuid.into(), task);
        let group = self.seat.as_ref().map_or(0, |seat| seat.group);
        let mut reply = explain_reply(LogIndex(0), group, &whys);
        set_request_id(&mut reply, record.request_id());
        Ok(reply)
    }

    /// Explains one task, or all of the job's unfinished tasks that were granted here, grouped by
    /// reason. Returns an empty list for an unknown job.
    #[must_use]
    pub fn explain_tasks(&self, now: Instant, id: JobId, task: Option<TaskIndex>) -> Vec<Why> {
        let Some(job) = self.tasks.job(id) else { return Vec::new() };
        if let Some(task) = task {
            let one = |reason| Why::new(reason, task.0, 1);
            return match job.place(task.0) {
                Place::Unknown => Vec::new(),
                Place::Settled => vec![one(Reason::Finished)],
                Place::Waiting => {
                    let is_doubtful = job.is_doubtful(task.0);
                    self.explain_waiting(now, id, job, is_doubtful, &one(Reason::Next))
                }
                Place::Dealt(dealt) => {
                    let placed = match dealt.locality {
                        Locality::Any => None,
                        Locality::Here => Some(Reason::NearInputs),
                        Locality::Elsewhere => Some(Reason::FarFromInputs),
                    };
                    let number = if dealt.stage == Stage::Busy { 0 } else { dealt.attempt };
                    let at = Why { number, ..one(reason_of(dealt.stage)) };
                    let whys = std::iter::once(at).chain(placed.map(one));
                    whys.map(|why| Why { subject: dealt.worker, ..why }).collect()
                }
            };
        }
        let mut whys: Vec<Why> = Vec::new();
        for (tasks, dealt) in job.overlaps(&(0..job.task_count)) {
            let (reason, count) = (reason_of(dealt.stage), tasks.end - tasks.start);
            let is_it = |it: &&mut Why| (it.reason, it.subject) == (reason, dealt.worker);
            match whys.iter_mut().find(is_it) {
                Some(known) => known.task_count += count,
                None => {
                    let why = Why::new(reason, tasks.start, count);
                    whys.push(Why { subject: dealt.worker, ..why });
                }
            }
        }
        // List the workers with the most tasks first, in case there are too many to report.
        whys.sort_by_key(|why| std::cmp::Reverse(why.task_count));
        let mut all = Vec::new();
        for is_doubtful in [true, false] {
            let pieces = job.waiting.within(&(0..job.task_count));
            let of_kind = pieces.iter().filter(|it| job.is_doubtful(it.start) == is_doubtful);
            let (first, count) = of_kind.fold((u64::MAX, 0), |(first, count), piece| {
                (piece.start.min(first), count + (piece.end - piece.start))
            });
            if count > 0 {
                let next = Why::new(Reason::Next, first, count);
                all.extend(self.explain_waiting(now, id, job, is_doubtful, &next));
            }
        }
        all.extend(whys);
        all
    }

    /// Explains why waiting tasks are not dispatched. `next` identifies the tasks.
    fn explain_waiting(
        &self,
        now: Instant,
        id: JobId,
        job: &JobTasks,
        is_doubtful: bool,
        next: &Why,
    ) -> Vec<Why> {
        let with = |reason| Why { reason, ..next.clone() };
        let Some(seat) = &self.seat else {
            let text = "it has not been able to register with the masters".to_owned();
            return vec![Why { text, ..with(Reason::NoBalancer) }];
        };
        if !seat.holds_lease(now) {
            let text = "it does not hold the lease of its group".to_owned();
            return vec![Why { number: seat.group, text, ..with(Reason::NoBalancer) }];
        }
        if !self.may_deal(now) {
            let text = "it still reads what the masters granted".to_owned();
            return vec![Why { text, ..with(Reason::TakingOver) }];
        }
        if job.is_held {
            return vec![with(Reason::Held)];
        }
        if is_doubtful {
            let until = seat.grace_deadline().or(self.tasks.moved_deadline());
            let left = until.map_or(0, |until| until.since(now).as_millis());
            return vec![Why { number: left, ..with(Reason::TakingOver) }];
        }
        if let Some((name, most, used)) = self.tasks.usage().tightest(job)
            && used >= most
        {
            return vec![Why { number: most, text: name.to_owned(), ..with(Reason::AtMost) }];
        }
        self.explain_workers(seat, id, job, next)
    }

    /// Explains why no worker can take the waiting tasks.
    fn explain_workers(&self, seat: &Seat, id: JobId, job: &JobTasks, next: &Why) -> Vec<Why> {
        let with = |reason| Why { reason, ..next.clone() };
        let key = |(_, _, room): &(NodeId, Standing, Needs)| (room.cpu_milli, room.memory_bytes);
        let Some((largest, _, room)) = self.workers.rooms().max_by_key(key) else {
            return vec![with(Reason::NoWorker)];
        };
        let mut large: Vec<(NodeId, Standing)> = self
            .workers
            .rooms()
            .filter(|(_, _, room)| room.holds(&job.needs))
            .map(|(node, standing, _)| (node, standing))
            .collect();
        let timeless = Needs { time: Duration::ZERO, ..job.needs };
        if large.is_empty() && self.workers.rooms().any(|(_, _, room)| room.holds(&timeless)) {
            return vec![Why {
                number: job.needs.time.as_millis() / 1_000,
                ..with(Reason::NoTime)
            }];
        }
        if large.is_empty() {
            let Needs { cpu_milli, memory_bytes, .. } = room;
            let text = format!("{}{}", Room { cpu_milli, memory_bytes }, resources_of(job));
            let too_large = with(Reason::TooLarge);
            return vec![Why { subject: largest, number: cpu_milli, text, ..too_large }];
        }
        let number = large.len() as u64;
        large.retain(|(node, _)| !job.refused_by.contains(node));
        if large.is_empty() {
            return vec![Why { number, ..with(Reason::NoFolder) }];
        }
        let mut whys = Vec::new();
        let mut full = large.iter().filter(|(_, it)| *it == Standing::Full).map(|(node, _)| *node);
        if let Some(first) = full.next() {
            let number = 1 + full.count() as u64;
            whys.push(Why { subject: first, number, ..with(Reason::WorkersFull) });
        }
        let takes = large.iter().filter(|(_, it)| *it == Standing::Takes).map(|(node, _)| *node);
        let views = takes.filter_map(|node| self.workers.view(node, seat.epoch, &self.tasks));
        let views: Vec<_> = views.collect();
        if views.is_empty() {
            if whys.is_empty() {
                let text = "those that are large enough stop or were cut off".to_owned();
                whys.push(Why { text, ..with(Reason::NoWorker) });
            }
            return whys;
        }
        let before = self.count_before(id, job);
        if before > 0 {
            whys.push(Why { number: before, ..with(Reason::Behind) });
        }
        if views.iter().all(|view| view.free_lanes(&job.needs) == 0) {
            let busy = self.tasks.jobs().map(|(_, job)| job.busy_count()).sum();
            let equals = self.rivals(id).filter(|other| other.priority == job.priority).count();
            let text = match equals {
                0 => String::new(),
                1 => "another job of the same priority takes turns with it".to_owned(),
                count => format!("{count} other jobs of the same priority take turns with it"),
            };
            whys.push(Why { number: busy, text, ..with(Reason::SlotsBusy) });
        }
        if whys.is_empty() {
            whys.push(next.clone());
        }
        whys
    }
}

/// Returns the reason to report for dispatched tasks in this stage.
fn reason_of(stage: Stage) -> Reason {
    match stage {
        Stage::Busy => Reason::AtWorker,
        Stage::Free => Reason::Reporting,
        Stage::Asked(_) => Reason::Asked,
    }
}

/// Returns the suffix that lists a job's named resources when its tasks fit no worker. Empty if the
/// job needs none.
fn resources_of(job: &JobTasks) -> String {
    let record = Record::first(&job.record).and_then(|it| it.open::<JobSubmit, 3>());
    let description = record.ok().and_then(|(_, [_, _, it])| JobDescription::decode(it).ok());
    let resources = description.into_iter().flat_map(|it| it.resources).take(8);
    let named: Vec<String> =
        resources.map(|(name, amount)| format!("{name:.64}={amount}")).collect();
    match named.is_empty() {
        true => String::new(),
        false => format!("; a task also needs {}", named.join(" and ")),
    }
}
