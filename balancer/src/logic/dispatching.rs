//! Dispatches tasks as `plan.rs` decides.
//!
//! After an event, only the workers that it can have affected are planned for again. For new tasks,
//! those are the first of `worker_queue.rs`.

use std::collections::BTreeSet;
use std::ops::Range;

use node::logic::network::{NetworkEffect, Peer};
use proto::access::OwnerId;
use proto::description::MemorySize;
use proto::ids::{Epoch, NodeId};
use proto::messages::job::JobSubmit;
use proto::messages::task::{LocalityQuery, LocalityReply, NearRange, WorkerRequest};
use proto::record::{Records, encode};
use proto::time::Instant;

use super::balancer::{Balancer, Replan};
use super::job_tasks::{JobTasks, PlacementPreference};
use super::locality::{Locality, Site};
use super::plan::{JobView, Resources, WorkerView, plan};
use super::tasks::attempt_range;
use super::worker_queue::BATCH;
use super::{DispatchState, DispatchedRange};

/// The maximum number of jobs in one plan, taken from the owners in turn. A worker's prefetch
/// window only has room for a few.
const PLANNED_JOBS: usize = 256;

/// The tasks that a plan may dispatch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlanScope {
    /// For jobs with known input locations, only tasks whose inputs are on the worker's machine.
    Near,
    /// All tasks.
    All,
}

impl Balancer {
    /// Dispatches tasks to the affected workers, and recalls queued tasks if another worker has a
    /// free slot.
    pub(super) fn dispatch(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        if self.locality_due.take_if(|due| now >= *due).is_some() {
            self.replan = Replan::Everyone;
        }
        let replan = std::mem::replace(&mut self.replan, Replan::Nothing);
        if replan != Replan::Nothing && !self.tasks.is_drained() {
            self.dispatch_walk(now, effects);
            self.dispatch_slotless(now, effects);
            self.ask_where_inputs_are(now, effects);
            match replan {
                // When a limited task ends on one worker, any worker may get the next one.
                Replan::Worker(worker) if self.tasks.limits.jobs.is_empty() => {
                    self.plan_for(now, &[worker], effects);
                }
                _ => self.plan_for_everyone(now, effects),
            }
            self.update_queue();
            self.preempt(now, effects);
        }
        self.wants_recall |= !self.tasks.is_idle()
            && match replan {
                Replan::Nothing => false,
                Replan::Worker(worker) => {
                    self.views(&[worker]).iter().any(|it| it.idle_slots() > 0)
                }
                Replan::Everyone => self.queue.idle().next().is_some(),
            };
        if self.wants_recall && now >= self.recall_from {
            self.wants_recall = false;
            self.recall(now, effects);
        }
    }

    /// Moves the workers that have changed to their new places in the queue.
    pub(super) fn update_queue(&mut self) {
        let Some(role) = &self.role else { return };
        for node in std::mem::take(&mut self.tasks.index.changed) {
            self.queue.update(node, self.workers.view(node, role.epoch, &self.tasks).as_ref());
        }
    }

    /// Plans for the neediest workers, in batches, until no task or no such worker is left.
    fn plan_for_everyone(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        let mut after = None;
        loop {
            let open = self.open_jobs(now);
            if open.is_empty() {
                return;
            }
            let wanted =
                |worker| usize::try_from(self.wanted_by(worker, &open)).unwrap_or(usize::MAX);
            let mut fitting = self.queue.needy(after).filter(|it| wanted(it.1) > 0).peekable();
            let Some(count) = fitting.peek().map(|it| wanted(it.1).max(BATCH)) else { return };
            let batch: Vec<_> = fitting.take(count).collect();
            // The workers next to the inputs may be anywhere in the queue.
            let near_jobs = if after.is_none() { &open[..] } else { &[] };
            let near = near_jobs.iter().flat_map(|it| it.0.near.sites());
            let near = near.collect::<BTreeSet<_>>().into_iter().flat_map(|site| match site {
                Site::Machine(machine) => self.queue.on(machine).collect(),
                Site::Worker(worker) => vec![worker],
            });
            let nodes: BTreeSet<NodeId> = batch.iter().map(|it| it.1).chain(near).collect();
            after = batch.last().copied();
            self.plan_for(now, &Vec::from_iter(nodes), effects);
        }
    }

    /// Returns the jobs that may be dispatched now, each with the number of such tasks.
    pub(super) fn open_jobs(&self, now: Instant) -> Vec<(&JobTasks, u64)> {
        let usage = self.tasks.usage();
        let waiting = self.tasks.waiting().filter(|(_, job)| job.near.held_until(now).is_none());
        let counted = waiting.map(|(_, job)| (job, job.open_count().min(usage.capacity(job))));
        counted.filter(|(_, count)| *count > 0).take(PLANNED_JOBS + 1).collect()
    }

    /// Returns how many tasks of the open jobs fit the worker. If more jobs are open than a plan
    /// considers, one of the others may fit.
    pub(super) fn wanted_by(&self, worker: NodeId, open: &[(&JobTasks, u64)]) -> u64 {
        let Some(worker) = self.workers.get(worker) else { return 0 };
        let fitting = open.iter().filter(|(job, _)| worker.fits(job));
        let wanted =
            |&(job, count): &(&JobTasks, u64)| match worker.has_memory(job, MemorySize::Second) {
                true => count,
                false => count.min(job.waiting.open_count_of(MemorySize::First)),
            };
        fitting.map(wanted).fold(u64::from(open.len() > PLANNED_JOBS), u64::saturating_add)
    }

    fn plan_for(&mut self, now: Instant, nodes: &[NodeId], effects: &mut Vec<NetworkEffect>) {
        // Each worker first gets the tasks with local inputs, then the rest is distributed. A slot
        // never stays idle to wait for a task with better locality.
        let near = self.knows_where_inputs_are().then_some(PlanScope::Near);
        for only in near.into_iter().chain([PlanScope::All]) {
            let workers = self.views(nodes);
            let jobs = self.planned_jobs(now, &workers, only);
            for dispatch in plan(&workers, &jobs) {
                self.send_dispatch(now, &dispatch, effects);
            }
        }
    }

    pub(super) fn views(&self, nodes: &[NodeId]) -> Vec<WorkerView> {
        let Some(role) = &self.role else { return Vec::new() };
        let views =
            nodes.iter().filter_map(|&node| self.workers.view(node, role.epoch, &self.tasks));
        views.collect()
    }

    /// Asks workers which machines hold the inputs of the next jobs to dispatch.
    fn ask_where_inputs_are(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        if !self.workers.has_several_machines() {
            return;
        }
        for id in self.tasks.with_inputs(PLANNED_JOBS) {
            let Some(job) = self.tasks.jobs.get_mut(&id) else { continue };
            let question = job.question(now);
            self.locality_due = self.locality_due.into_iter().chain(job.near.held_until(now)).min();
            let Some(tasks) = question else { continue };
            let query = LocalityQuery {
                job_uuid: id.to_wire(),
                first_task: tasks.start,
                task_count: tasks.end - tasks.start,
                job_task_count: job.task_count,
                ..LocalityQuery::default()
            };
            let record = Records::of(&job.record).next().and_then(Result::ok);
            let opened = record.and_then(|record| record.open::<JobSubmit, 3>().ok());
            let Some((_, [_, _, description])) = opened else { continue };
            let record = encode(&query, &[description]);
            if let Some(worker) = self.workers.next_to_ask(job.owner) {
                effects.push(NetworkEffect::Send { to: Peer::Inbound(worker), record });
            }
        }
    }

    /// Returns true if input locations are known for one of the next jobs to dispatch.
    fn knows_where_inputs_are(&self) -> bool {
        let mut first = self.tasks.waiting().take(PLANNED_JOBS);
        first.any(|(_, job)| job.near.is_known())
    }

    /// Handles a worker's reply with input locations.
    pub(super) fn on_locality(&mut self, reply: &LocalityReply, ranges: &[NearRange]) {
        let Some(job) = self.tasks.jobs.get_mut(&reply.job_uuid.into()) else { return };
        let range = |first: u64, count: u64| first..first.saturating_add(count);
        let ranges =
            ranges.iter().map(|it| (it.machine_uuid.into(), range(it.first_task, it.task_count)));
        if job.near.answered(&range(reply.first_task, reply.task_count), ranges) {
            self.replan = Replan::Everyone;
        }
    }

    /// Returns the jobs that a plan for these workers considers.
    pub(super) fn planned_jobs(
        &self,
        now: Instant,
        workers: &[WorkerView],
        only: PlanScope,
    ) -> Vec<JobView> {
        let mut rooms: Vec<Resources> = workers.iter().map(|worker| worker.capacity).collect();
        rooms.sort_unstable();
        rooms.dedup();
        let fits = |needs: &Resources| rooms.iter().any(|capacity| capacity.holds(needs));
        let contested = |needs: &Resources| {
            let worker = workers.iter().find(|worker| worker.capacity.holds(needs))?;
            worker.capacity.contested_by(needs, worker.slot_count)
        };
        let near = |job: &JobTasks| {
            let count = |worker: &WorkerView| {
                let site = Site::of(job.near.is_by_worker(), worker.worker, worker.machine);
                Some((site, job.batches_of(job.near.count(site)?)))
            };
            match only {
                PlanScope::Near => workers.iter().map(count).collect::<Option<_>>(),
                PlanScope::All => None,
            }
        };
        // The large tasks come first, or the small ones would keep taking their room.
        let waiting = self.tasks.waiting().flat_map(|(id, job)| {
            [MemorySize::Second, MemorySize::First].map(|size| (id, job, size))
        });
        let planned = waiting.filter(|(_, job, size)| {
            job.waiting.open_count_of(*size) > 0 && fits(&job.needs_of(*size))
        });
        let planned = planned.map(|(id, job, size)| (id, job, size, self.barred(now, job, size)));
        let planned = planned.filter(|(_, job, _, barred)| {
            workers.iter().any(|it| it.serves(job.owner) && !barred.contains(&it.worker))
                && job.near.held_until(now).is_none()
        });
        // Jobs that share a limit take its remaining room in queue order.
        let mut usage = self.tasks.usage();
        let planned = planned.filter_map(|(id, job, size, barred)| {
            let count = job.waiting.open_batches(size, job.batch_size).min(usage.capacity(job));
            usage.add(job, count);
            (count > 0).then_some((id, job, size, count, barred))
        });
        planned
            .take(PLANNED_JOBS)
            .map(|(id, job, size, pending_count, refused_by)| JobView {
                job: id,
                size,
                owner: self.tasks.owners.view(job.owner),
                contest: contested(&job.needs_of(size))
                    .map(|resource| self.tasks.owners.contest(job.owner, resource)),
                rank: self.tasks.rank(id, job),
                priority: job.priority,
                needs: job.needs_of(size),
                pending_count,
                near: if size == MemorySize::First { near(job) } else { None },
                fetches_ahead: job.fetches_ahead,
                busy_count: job.batches_of(job.busy_count()),
                served: job.served(),
                // Do not prefetch limited or large tasks: one that waits at a worker would keep another
                // from running.
                mean_us: if job.at_most.is_empty() && size == MemorySize::First {
                    job.mean_us()
                } else {
                    None
                },
                refused_by,
            })
            .collect()
    }

    pub(super) fn send_dispatch(
        &mut self,
        now: Instant,
        dispatch: &super::plan::Dispatch,
        effects: &mut Vec<NetworkEffect>,
    ) {
        let sequence = self.attempt_sequence();
        let Some(role) = &self.role else { return };
        let Some(job) = self.tasks.job(dispatch.job) else { return };
        let size = dispatch.size;
        let batch_size = job.batch_size;
        let sequence = if job.second_memory_bytes > 0 { size.mark(sequence) } else { sequence };
        let may_hand_back = self.may_hand_back(now, job, size, dispatch.worker);
        // A personal worker runs only its person's tasks, and reads only with their rights.
        let is_shared =
            self.workers.get(dispatch.worker).is_some_and(|it| it.owner == OwnerId::NONE);
        let separates_people = self.workers.separates_people && is_shared;
        // The mark of a possible overlap holds for a whole range.
        let has_marked = job.may_overlap.iter().any(|tasks| !job.waiting.within(&tasks).is_empty());
        let longest_run = if has_marked { 1 } else { u64::MAX };
        let shunned = Some(dispatch.worker).filter(|worker| {
            job.trials.failed_on.contains_key(worker)
                && self.has_other_taker(now, job, *worker, &self.avoided(now, job, size))
        });
        let Some(worker) = self.workers.next_dispatch(dispatch.worker) else { return };
        let machine = worker.machine;
        let is_only_near = dispatch.is_only_near;
        let meant =
            PlacementPreference { worker: dispatch.worker, machine, is_only_near, shunned, size };
        let mut left = dispatch.task_count;
        let mut orders = Vec::new();
        while left > 0 {
            // Moved tasks have attempts from another group, whose epochs may be higher than this
            // group's.
            let entry = |tasks: &Range<u64>, locality: Locality, moved: Epoch| DispatchedRange {
                end: tasks.end,
                attempt: (role.epoch.max(moved).0 << 32) | sequence,
                worker: dispatch.worker,
                dispatch: worker.last_dispatch,
                stage: DispatchState::Busy,
                locality,
            };
            let Some((tasks, dispatched)) = self.tasks.dispatch(
                dispatch.job,
                left.saturating_mul(batch_size).min(longest_run),
                meant,
                entry,
            ) else {
                break;
            };
            let count = tasks.end - tasks.start;
            left -= count.div_ceil(batch_size);
            self.counters.dispatched += count;
            match dispatched.locality {
                Locality::Any => {}
                Locality::Here => self.counters.dispatched_near += count,
                Locality::Elsewhere => self.counters.dispatched_far += count,
            }
            let Some(job) = self.tasks.job(dispatch.job) else { break };
            let request = WorkerRequest {
                job_uuid: dispatch.job.to_wire(),
                first_task: tasks.start,
                task_count: tasks.end - tasks.start,
                attempt: dispatched.attempt,
                epoch: role.epoch.0,
                dispatch: worker.last_dispatch,
                worker_incarnation: worker.incarnation.0,
                assignment: worker.assignment,
                group: role.group,
                may_hand_back: may_hand_back.into(),
                separates_people: separates_people.into(),
                may_overlap: job.may_overlap.first_within(&tasks).is_some().into(),
                ..WorkerRequest::default()
            };
            if let Some(record) = request_of(&job.record, request) {
                effects.push(NetworkEffect::Send { to: Peer::Inbound(worker.peer), record });
            }
            orders.extend(self.older.order_for(attempt_range(
                dispatch.job,
                &tasks,
                dispatched.attempt,
            )));
        }
        if !orders.is_empty() {
            effects.push(worker.notice(role.epoch, &orders));
        }
    }

    /// Returns the sequence number for the next attempt in this epoch. It is higher than that of
    /// any earlier attempt of a waiting task. This also holds for moved tasks, because a later
    /// epoch is higher than the move number too.
    fn attempt_sequence(&mut self) -> u64 {
        let Some(role) = &self.role else { return 0 };
        if self.attempt_epoch != role.epoch {
            (self.attempt_epoch, self.attempt_sequence) = (role.epoch, 0);
        }
        if self.tasks.take_requeued() || self.attempt_sequence == 0 {
            // Saturates after fifty days at one requeue per millisecond. A restart brings a new
            // epoch.
            self.attempt_sequence = self.attempt_sequence.saturating_add(1);
        }
        u64::from(self.attempt_sequence)
    }
}

/// Encodes a dispatch from the job's `job_submit` record. Returns `None` if the record is
/// malformed.
fn request_of(record: &[u8], request: WorkerRequest) -> Option<Vec<u8>> {
    let record = Records::of(record).next()?.ok()?;
    let (submit, [program, inputs, description]) = record.open::<JobSubmit, 3>().ok()?;
    let request = WorkerRequest {
        job_task_count: submit.task_count,
        program_kind: submit.program_kind,
        ..request
    };
    Some(encode(&request, &[program, inputs, description]))
}
