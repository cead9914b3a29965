//! Tracks the group's workers from their heartbeats.

mod gone;
mod silence;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use node::logic::network::{Inbound, NetworkEffect, Peer};
use node::logic::pace::Stretch;
use proto::access::OwnerId;
use proto::description::{DEFAULT_CPU_MILLI, MemorySize};
use proto::ids::{Epoch, Incarnation, JobId, MachineId, NodeId};
use proto::messages::task::{AttemptRange, WorkerHeartbeat, WorkerHeartbeatReply};
use proto::record::encode;
use proto::status::TaskState;
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

use super::amounts::Amounts;
use super::job_tasks::JobTasks;
use super::other_group::OtherGroupTasks;
use super::plan::{Resources, WINDOW, WorkerView};
use super::tasks::Tasks;

/// The default for how long a worker may send nothing before its tasks are dispatched again. It is
/// also how long a new primary waits for the workers' inventories.
pub const WORKER_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum number of known workers. It matches the network layer's limit on peers.
const WORKERS: usize = 20_000;

/// The longest round trip that prefetching compensates for. Longer ones are capped, because
/// prefetched tasks are unavailable to other workers for that long.
const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(2);

/// How long an unanswered recall blocks the next recall from the same worker.
const RECALL_PAUSE: Duration = Duration::from_millis(500);

/// The longest status that is kept. A client asks the worker itself for a longer one.
const STATUS_BYTES: usize = 4 << 10;

/// A worker's availability for new tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WorkerState {
    /// The worker accepts tasks.
    Takes,
    /// The worker has reached its limit of unacknowledged results.
    Full,
    /// The worker is shutting down, or drained.
    Leaves,
    /// The worker was moved to another group and is finishing its tasks from this group.
    Moved,
    /// The worker returned or refused tasks, or its send queue overflowed. This lasts until its
    /// next heartbeat.
    Paused,
    /// The connection closed. The next heartbeat arrives on a new one.
    Disconnected,
    /// The worker sent nothing within the worker timeout.
    Unresponsive,
}

/// The job, the task and the attempt in a slot.
pub(super) type RunningTask = (JobId, u64, u64);

/// One worker.
#[derive(Clone, Debug)]
pub(super) struct Worker {
    pub(super) incarnation: Incarnation,
    /// The group that the worker reports, or 0 if this balancer has changed seats since the report.
    group: u64,
    /// The index of the log entry that assigned the worker to the group.
    pub(super) assignment: u64,
    /// The time of its first heartbeat under that assignment.
    joined_at: Instant,
    /// The highest epoch that the worker has seen. It refuses lower ones.
    epoch: Epoch,
    pub(super) peer: Inbound,
    pub(super) last_contact: Instant,
    /// The larger of the stretch that the worker has announced and the one that it was asked for.
    stretch: Stretch,
    /// The round-trip time to the worker.
    round_trip: Duration,
    /// The worker's machine, or nil if unknown.
    pub(super) machine: MachineId,
    /// The only owner whose tasks a personal worker runs.
    pub(super) owner: OwnerId,
    /// True for a shared worker that cannot keep the tasks of different people apart.
    pub(super) mixes_people: bool,
    slot_count: u32,
    capacity: Resources,
    proves_live_sets: bool,
    /// The number of tasks that lend their slots, and their needs.
    lent: (u32, Resources),
    /// The worker's tasks from other groups, and its attempts that have a younger twin. They occupy
    /// slots too.
    foreign: OtherGroupTasks,
    pub(super) standing: WorkerState,
    /// The time of the last heartbeat that accepted tasks, or else of the first one.
    accepted_at: Instant,
    /// The sequence number of the last dispatch on this connection.
    pub(super) last_dispatch: u64,
    /// The job in each occupied slot, as of the last heartbeat.
    pub(super) running: Vec<JobId>,
    /// The running tasks that may become stragglers or be preempted, each with the time of its first listing.
    pub(super) watched: BTreeMap<RunningTask, Instant>,
    /// The deadline for the worker's reply to a recall.
    recall_until: Instant,
    /// The status that followed the last heartbeat, for clients; one line of JSON, or empty.
    pub(super) status: Vec<u8>,
}

impl Worker {
    /// Returns true if the worker is large enough for the job and serves its owner.
    pub(super) fn fits(&self, job: &JobTasks) -> bool {
        self.slot_count > 0 && self.capacity.holds(&job.needs) && self.owner.serves(job.owner)
    }

    /// Returns true if the worker has the memory for an attempt of this size.
    pub(super) fn has_memory(&self, job: &JobTasks, size: MemorySize) -> bool {
        self.capacity.memory_bytes >= job.needs_of(size).memory_bytes
    }

    /// Builds an unsolicited heartbeat reply, which carries the epoch and orders.
    pub(super) fn notice(&self, epoch: Epoch, orders: &[AttemptRange]) -> NetworkEffect {
        let reply = WorkerHeartbeatReply {
            epoch: epoch.0,
            last_dispatch: self.last_dispatch,
            assignment: self.assignment,
            stretch_ms: self.stretch.to_wire(),
            ..WorkerHeartbeatReply::default()
        };
        let record = encode(&reply, &[bytes_of(orders)]);
        NetworkEffect::Send { to: Peer::Inbound(self.peer), record }
    }
}

/// The relation of a heartbeat to the known state of its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeartbeatOrigin {
    /// The heartbeat is from an old incarnation, or the worker table is full.
    Refused,
    /// The worker is known on this connection.
    Known,
    NewConnection,
    /// The worker restarted and lost the tasks of its previous incarnation.
    Restarted,
}

/// All recently seen workers.
#[derive(Clone, Debug, Default)]
pub(super) struct Workers {
    /// True if the workers that mix people take only upkeep.
    pub(super) separates_people: bool,
    timeout: Duration,
    /// The time of the last event.
    awake_at: Instant,
    /// The last time at which a crowd of workers was late.
    crowd_at: Instant,
    /// This balancer's group.
    group: u64,
    workers: BTreeMap<NodeId, Worker>,
    /// The workers with foreign ranges to ask the masters about.
    unasked: BTreeSet<NodeId>,
    /// The workers that have listed foreign ranges.
    with_foreign: BTreeSet<NodeId>,
    /// The workers of earlier releases that have a session, each with the newest format that it reads.
    old: BTreeMap<NodeId, u32>,
    /// The earliest time at which a worker can time out.
    check_at: Option<Instant>,
    /// The progress of reporting gone workers to the masters.
    telling: GoneReports,
    /// The machine that a worker reported last.
    machine: MachineId,
    /// True if workers have reported different machines.
    has_several_machines: bool,
    /// The worker that received the last locality query.
    asked: NodeId,
}

impl Workers {
    pub(super) fn new(timeout: Duration) -> Workers {
        Workers { timeout, ..Workers::default() }
    }

    /// Returns the workers that are large enough for the job and serve its owner, each with true if
    /// it is present: neither unresponsive, nor stopping, nor drained.
    pub(super) fn fitting(
        &self,
        now: Instant,
        job: &JobTasks,
    ) -> impl Iterator<Item = (NodeId, bool)> {
        let fits = move |worker: &Worker| worker.fits(job) && !self.is_gone(now, worker);
        let away = [WorkerState::Unresponsive, WorkerState::Leaves];
        let fitting = self.of_group().filter(move |(_, worker)| fits(worker));
        fitting.map(move |(node, worker)| (node, !away.contains(&worker.standing)))
    }

    /// Sets this balancer's group. If the seat is new, no worker counts as a member until it
    /// reports its group again. Dispatch sequence numbers continue.
    pub(super) fn set_group(&mut self, group: u64, is_new_group: bool) {
        self.group = group;
        if is_new_group {
            self.unasked.clear();
            self.workers.values_mut().for_each(|worker| {
                (worker.group, worker.foreign) = (0, OtherGroupTasks::default());
            });
        }
    }

    /// Returns the number of workers in the group.
    pub(super) fn count(&self) -> usize {
        self.of_group().count()
    }

    /// Returns the number of all known workers, without visiting them.
    pub(super) fn known_count(&self) -> u64 {
        self.workers.len() as u64
    }

    /// Returns the stretch that this balancer asks of its workers.
    pub(super) fn stretch(&self) -> Stretch {
        Stretch::of_group(self.known_count())
    }

    fn of_group(&self) -> impl Iterator<Item = (NodeId, &Worker)> {
        let all = self.workers.iter().map(|(&node, worker)| (node, worker));
        all.filter(|(_, worker)| {
            worker.group == self.group && worker.standing != WorkerState::Moved
        })
    }

    fn reachable(&self) -> impl Iterator<Item = (NodeId, &Worker)> {
        self.of_group().filter(|(_, worker)| worker.standing != WorkerState::Unresponsive)
    }

    /// Returns true if the worker reports this balancer's group, even if it is moving away.
    pub(super) fn knows_group(&self, worker: NodeId) -> bool {
        self.workers.get(&worker).is_some_and(|worker| worker.group == self.group)
    }

    /// Returns true if the worker belongs to the group.
    pub(super) fn is_ours(&self, worker: NodeId) -> bool {
        let is_moved = |worker: &Worker| worker.standing == WorkerState::Moved;
        self.knows_group(worker) && !self.workers.get(&worker).is_some_and(is_moved)
    }

    /// Returns true if the worker is stopping or drained.
    pub(super) fn is_leaving(&self, worker: NodeId) -> bool {
        self.workers.get(&worker).is_some_and(|worker| worker.standing == WorkerState::Leaves)
    }

    /// Returns the availability and total resources of each reachable worker.
    pub(super) fn rooms(&self) -> impl Iterator<Item = (NodeId, WorkerState, Resources)> {
        self.reachable().map(|(node, worker)| (node, worker.standing, worker.capacity))
    }

    /// Returns the number of workers that sent a message within the worker timeout.
    pub(super) fn reachable_count(&self) -> usize {
        self.reachable().count()
    }

    /// Counts the reachable workers with slots that had joined the group before a time.
    pub(super) fn reachable_since(&self, time: Instant) -> u64 {
        self.reachable()
            .filter(|(_, worker)| worker.slot_count > 0 && worker.joined_at < time)
            .count() as u64
    }

    /// Returns the total number of slots of the reachable workers.
    pub(super) fn slot_count(&self) -> u32 {
        self.reachable().fold(0u32, |sum, (_, worker)| sum.saturating_add(worker.slot_count))
    }

    pub(super) fn get(&self, worker: NodeId) -> Option<&Worker> {
        self.workers.get(&worker)
    }

    pub(super) fn heard(&mut self, worker: NodeId, now: Instant) {
        if let Some(worker) = self.workers.get_mut(&worker) {
            worker.last_contact = now;
        }
    }

    pub(super) fn take_heartbeat(
        &mut self,
        now: Instant,
        node: NodeId,
        peer: Inbound,
        owner: OwnerId,
        heartbeat: &WorkerHeartbeat,
    ) -> HeartbeatOrigin {
        let incarnation = Incarnation(heartbeat.worker_incarnation);
        let known = self.workers.get(&node);
        let heard = match known {
            Some(known) if incarnation < known.incarnation => return HeartbeatOrigin::Refused,
            None if self.workers.len() >= WORKERS => return HeartbeatOrigin::Refused,
            Some(known) if incarnation > known.incarnation => HeartbeatOrigin::Restarted,
            Some(known) if known.peer == peer => HeartbeatOrigin::Known,
            _ => HeartbeatOrigin::NewConnection,
        };
        let before = if heard == HeartbeatOrigin::Known { known } else { None };
        let is_for_upkeep = heartbeat.is_for_upkeep == 1;
        let mixes_people =
            owner == OwnerId::NONE && !is_for_upkeep && heartbeat.can_separate_people == 0;
        let worker = Worker {
            mixes_people,
            incarnation,
            group: heartbeat.group,
            assignment: heartbeat.assignment,
            joined_at: known
                .filter(|known| known.assignment == heartbeat.assignment)
                .map_or(now, |known| known.joined_at),
            epoch: Epoch(heartbeat.epoch),
            peer,
            last_contact: now,
            stretch: Stretch::from_wire(heartbeat.stretch_ms).max(self.stretch()),
            round_trip: Duration(heartbeat.round_trip_us).min(LONGEST_ROUND_TRIP),
            machine: heartbeat.machine_uuid.into(),
            owner: if is_for_upkeep && owner == OwnerId::NONE
                || mixes_people && self.separates_people
            {
                OwnerId::UPKEEP
            } else {
                owner
            },
            slot_count: heartbeat.slot_count,
            capacity: Resources {
                resources: before.map(|it| it.capacity.resources).unwrap_or_default(),
                time: Duration(heartbeat.left_us),
                ..Resources::new(heartbeat.cpu_milli, heartbeat.memory_bytes)
            },
            lent: (
                heartbeat.lent_count,
                Resources::new(heartbeat.lent_cpu_milli, heartbeat.lent_memory_bytes),
            ),
            proves_live_sets: heartbeat.proves_live_sets == 1,
            accepted_at: match before {
                Some(before) if heartbeat.refusing != 0 => before.accepted_at,
                _ => now,
            },
            standing: match heartbeat.refusing {
                0 => WorkerState::Takes,
                1 => WorkerState::Full,
                3 => WorkerState::Moved,
                _ => WorkerState::Leaves,
            },
            foreign: before.map_or_else(OtherGroupTasks::default, |before| before.foreign.judged()),
            running: Vec::new(),
            watched: before.map(|before| before.watched.clone()).unwrap_or_default(),
            last_dispatch: before.map_or(0, |before| before.last_dispatch),
            recall_until: before.map_or(Instant(0), |before| before.recall_until),
            status: Vec::new(),
        };
        if !worker.machine.is_nil() && worker.machine != self.machine {
            self.has_several_machines |= !self.machine.is_nil();
            self.machine = worker.machine;
        }
        let unresponsive_at = now + worker.stretch.twice(self.timeout);
        self.workers.insert(node, worker);
        self.unasked.remove(&node);
        self.check_at = Some(self.check_at.map_or(unresponsive_at, |at| at.min(unresponsive_at)));
        heard
    }

    /// Takes the tasks of people from the workers that mix them, or gives them back. Returns these workers.
    pub(super) fn separate_people(&mut self, separates_people: bool) -> Vec<NodeId> {
        if std::mem::replace(&mut self.separates_people, separates_people) == separates_people {
            return Vec::new();
        }
        let mixing = self.workers.iter_mut().filter(|(_, worker)| worker.mixes_people);
        let change = |(node, worker): (&NodeId, &mut Worker)| {
            worker.owner = if separates_people { OwnerId::UPKEEP } else { OwnerId::NONE };
            *node
        };
        mixing.map(change).collect()
    }

    /// Records the newest data format that a worker reads.
    pub(super) fn joined(&mut self, node: NodeId, format: u32) {
        if format < proto::FORMAT {
            self.old.insert(node, format);
        } else {
            self.old.remove(&node);
        }
    }

    /// Returns the workers that cannot read the jobs of a data format.
    pub(super) fn older_than(&self, format: u32) -> impl Iterator<Item = NodeId> {
        // Most jobs suit every worker, and need no search.
        let old = self.old.keys().copied().take_while(move |_| format > proto::PREVIOUS_FORMAT);
        old.filter(move |it| !self.reads(*it, format) && self.is_ours(*it))
    }

    pub(super) fn reads(&self, node: NodeId, format: u32) -> bool {
        self.old.get(&node).is_none_or(|newest| format <= *newest)
    }

    /// Records a worker's named resources. Returns true if they changed.
    pub(super) fn set_resources(&mut self, node: NodeId, resources: Amounts) -> bool {
        let Some(worker) = self.workers.get_mut(&node) else { return false };
        std::mem::replace(&mut worker.capacity.resources, resources) != resources
    }

    /// Keeps a worker's status, unless it is not one short line.
    pub(super) fn set_status(&mut self, node: NodeId, status: &[u8]) {
        let is_fit = status.len() <= STATUS_BYTES && !status.contains(&b'\n');
        if is_fit && let Some(worker) = self.workers.get_mut(&node) {
            worker.status = status.to_vec();
        }
    }

    /// Records which runs of a heartbeat occupy a slot. A slot runs one task of its range at a time.
    pub(super) fn note_running(
        &mut self,
        now: Instant,
        node: NodeId,
        ranges: &[AttemptRange],
        tasks: &Tasks,
    ) {
        let Some(worker) = self.workers.get_mut(&node) else { return };
        let running = ranges.iter().filter(|range| range.state == TaskState::Running.to_wire());
        worker.running = running.clone().map(|range| range.job_uuid.into()).collect();
        // A slot gives the tasks behind a slow one back, so a straggler is alone in its range.
        let alone = running.filter(|range| range.task_count == 1);
        let alone =
            alone.map(|range| (JobId::from(range.job_uuid), range.first_task, range.attempt));
        let is_watched = |job: &JobTasks| job.stragglers.is_some() || job.is_preemptible;
        let watched = alone.filter(|it| tasks.job(it.0).is_some_and(is_watched));
        worker.watched =
            watched.map(|it| (it, worker.watched.get(&it).copied().unwrap_or(now))).collect();
    }

    /// Counts the running tasks of each job, as of the last heartbeats. If those are rare, it counts
    /// the dispatched tasks that have a slot.
    pub(super) fn running_counts(&self, tasks: &Tasks) -> BTreeMap<JobId, u64> {
        let mut counts = BTreeMap::new();
        if tasks.is_idle() {
            return counts;
        }
        for (node, worker) in &self.workers {
            if worker.standing == WorkerState::Unresponsive {
                continue;
            } else if worker.stretch == Stretch::default() {
                worker.running.iter().for_each(|job| *counts.entry(*job).or_default() += 1);
                continue;
            }
            let mut free_count = u64::from(worker.slot_count) + u64::from(worker.lent.0);
            for (job, busy_count) in tasks.index.busy_of(*node) {
                *counts.entry(job).or_default() += busy_count.min(free_count);
                free_count = free_count.saturating_sub(busy_count);
            }
        }
        counts
    }

    /// Records that a connection closed. The worker's next heartbeat arrives on a new one. A worker
    /// that moved away does not reconnect.
    pub(super) fn disconnected(&mut self, worker: NodeId, peer: Peer) {
        self.old.remove(&worker);
        let is_it = |known: &Worker| Peer::Inbound(known.peer) == peer;
        let is_moved = |known: &Worker| is_it(known) && known.standing == WorkerState::Moved;
        if !self.workers.get(&worker).is_some_and(is_moved) {
            self.stand(worker, peer, WorkerState::Disconnected);
        }
    }

    /// Records a worker's ranges from other groups. Returns the ranges that it must kill.
    pub(super) fn set_foreign(
        &mut self,
        node: NodeId,
        ranges: Vec<AttemptRange>,
        is_known: impl Fn(JobId) -> bool,
    ) -> Vec<AttemptRange> {
        let Some(worker) = self.workers.get_mut(&node) else { return Vec::new() };
        if !ranges.is_empty() {
            self.with_foreign.insert(node);
        }
        // If the worker moved away, its new group queries the ranges that it dispatched.
        let is_moved = worker.standing == WorkerState::Moved;
        let over = worker.foreign.list(ranges, |job| is_moved || is_known(job));
        if worker.foreign.has_questions() {
            self.unasked.insert(node);
        }
        over
    }

    /// Records that foreign tasks have ended on a worker.
    pub(super) fn foreign_ended(&mut self, node: NodeId, range: &AttemptRange) {
        self.change_foreign(node, |foreign| foreign.ended(range));
    }

    fn change_foreign(&mut self, node: NodeId, change: impl FnOnce(&mut OtherGroupTasks)) {
        let Some(worker) = self.workers.get_mut(&node) else { return };
        change(&mut worker.foreign);
        if !worker.foreign.has_questions() {
            self.unasked.remove(&node);
        }
    }

    /// Records that a job has ended. Returns its foreign ranges and their workers.
    pub(super) fn end_foreign(&mut self, job: JobId) -> Vec<(NodeId, AttemptRange)> {
        let mut ended = Vec::new();
        self.with_foreign.retain(|&node| {
            let Some(worker) = self.workers.get_mut(&node) else { return false };
            ended.extend(worker.foreign.end_job(job).into_iter().map(|range| (node, range)));
            if !worker.foreign.has_questions() {
                self.unasked.remove(&node);
            }
            worker.foreign.task_count() > 0
        });
        ended
    }

    /// Returns at most `limit` foreign ranges of one worker to ask the masters about.
    pub(super) fn questions(&self, limit: usize) -> Option<(NodeId, Vec<AttemptRange>)> {
        let node = *self.unasked.first()?;
        Some((node, self.workers.get(&node)?.foreign.questions(limit)))
    }

    /// Returns true if there are foreign ranges to ask the masters about.
    pub(super) fn has_questions(&self) -> bool {
        !self.unasked.is_empty()
    }

    /// Records the masters' answer for a worker's range.
    pub(super) fn judge(&mut self, node: NodeId, range: &AttemptRange, is_over: bool) {
        self.change_foreign(node, |foreign| foreign.judge(range, is_over));
    }

    /// Discards the masters' answers that foreign ranges are unfinished. They may be stale when the
    /// feed is reread.
    pub(super) fn doubt_foreign(&mut self) {
        self.workers.values_mut().for_each(|worker| worker.foreign.doubt());
    }

    /// Stops dispatching to a worker until its next heartbeat.
    pub(super) fn pause(&mut self, worker: NodeId) {
        if let Some(worker) = self.workers.get_mut(&worker)
            && worker.standing == WorkerState::Takes
        {
            worker.standing = WorkerState::Paused;
        }
    }

    pub(super) fn is_paused(&self, worker: NodeId) -> bool {
        self.workers.get(&worker).is_some_and(|worker| worker.standing == WorkerState::Paused)
    }

    /// Pauses a worker after records to it were dropped.
    pub(super) fn overflowing(&mut self, peer: Peer) {
        let node = self.workers.iter().find(|(_, worker)| Peer::Inbound(worker.peer) == peer);
        if let Some((&node, _)) = node {
            self.pause(node);
        }
    }

    fn stand(&mut self, worker: NodeId, peer: Peer, standing: WorkerState) {
        if let Some(worker) = self.workers.get_mut(&worker)
            && Peer::Inbound(worker.peer) == peer
            && worker.standing != WorkerState::Unresponsive
        {
            worker.standing = standing;
        }
    }

    /// Increments a worker's dispatch sequence number and returns the worker.
    pub(super) fn next_dispatch(&mut self, worker: NodeId) -> Option<&Worker> {
        let worker = self.workers.get_mut(&worker)?;
        worker.last_dispatch += 1;
        Some(worker)
    }

    /// Records that a recall was sent to a worker.
    pub(super) fn recall(&mut self, now: Instant, worker: NodeId) {
        if let Some(worker) = self.workers.get_mut(&worker) {
            worker.recall_until = now + RECALL_PAUSE;
        }
    }

    /// Records that a worker returned tasks. Returns true if a recall was outstanding.
    pub(super) fn recall_answered(&mut self, now: Instant, worker: NodeId) -> bool {
        let Some(worker) = self.workers.get_mut(&worker) else { return false };
        let is_awaited = now < worker.recall_until;
        worker.recall_until = Instant(0);
        is_awaited
    }

    /// Returns the UUIDs of all known workers.
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.workers.keys().copied().collect()
    }

    /// Returns the planner's view of a worker, if it accepts tasks in this epoch.
    pub(super) fn view(&self, node: NodeId, epoch: Epoch, tasks: &Tasks) -> Option<WorkerView> {
        let worker = self.workers.get(&node)?;
        let is_ours = worker.group == self.group;
        let takes = is_ours && worker.standing == WorkerState::Takes && worker.epoch <= epoch;
        takes.then(|| worker.view(node, tasks))
    }

    /// Returns true if workers have reported different machines.
    pub(super) fn has_several_machines(&self) -> bool {
        self.has_several_machines
    }

    /// Picks a worker for the walk of garbage collection: the first one from a random UUID on.
    pub(super) fn walker(&self, epoch: Epoch, random: u128) -> Option<NodeId> {
        let mut in_turn = self.workers.range(NodeId(random)..).chain(&self.workers);
        let found = in_turn.find(|(_, it)| {
            matches!(it.standing, WorkerState::Takes | WorkerState::Full)
                && it.proves_live_sets
                && it.owner.serves(OwnerId::NONE)
                && it.group == self.group
                && it.epoch <= epoch
        });
        found.map(|(node, _)| *node)
    }

    /// Picks the worker for the next locality query, round-robin.
    pub(super) fn next_to_ask(&mut self, owner: OwnerId) -> Option<Inbound> {
        // The question has the job's description, which another person's worker must not learn.
        let takes = |worker: &&Worker| {
            worker.group == self.group
                && worker.standing == WorkerState::Takes
                && worker.owner.serves(owner)
        };
        let behind = self.workers.range((Bound::Excluded(self.asked), Bound::Unbounded));
        let mut in_turn = behind.chain(&self.workers);
        let (&node, worker) = in_turn.find(|(_, worker)| takes(worker))?;
        self.asked = node;
        Some(worker.peer)
    }

    /// Returns the workers that have more tasks than slots and can receive a recall now. The one with
    /// the largest surplus is first.
    pub(super) fn busiest(&self, now: Instant, tasks: &Tasks) -> Vec<WorkerView> {
        let can_be_asked = |worker: &Worker| {
            let is_there =
                !matches!(worker.standing, WorkerState::Disconnected | WorkerState::Unresponsive);
            is_there && worker.group == self.group && now >= worker.recall_until
        };
        let busy = tasks.index.busy_workers().filter_map(|it| self.workers.get_key_value(&it));
        let views = busy.filter(|it| can_be_asked(it.1)).map(|(&node, it)| it.view(node, tasks));
        let mut busiest: Vec<WorkerView> = views.filter(|view| view.surplus() > 0).collect();
        busiest.sort_by_key(|view| Reverse(view.surplus()));
        busiest
    }
}

impl Worker {
    fn view(&self, node: NodeId, tasks: &Tasks) -> WorkerView {
        let (mut busy_count, mut used, mut busy_us) = tasks.load_of(node);
        let foreign = self.foreign.task_count();
        if foreign > 0 {
            // Only the worker knows the needs of foreign tasks, so assume the default.
            let one = Resources::new(u64::from(DEFAULT_CPU_MILLI), 0);
            busy_count = busy_count.saturating_add(foreign);
            used = used.plus(&one.times(foreign));
            busy_us += foreign as f64 * WINDOW.as_micros() as f64;
        }
        let (lent_count, lent) = &self.lent;
        busy_count = busy_count.saturating_sub((*lent_count).into());
        used.cpu_milli = used.cpu_milli.saturating_sub(lent.cpu_milli);
        used.memory_bytes = used.memory_bytes.saturating_sub(lent.memory_bytes);
        // Subtract the work done while the worker's report and the next dispatch are in transit. A
        // more distant worker therefore prefetches more. A negative value means that its slots will
        // be idle by then.
        busy_us -= self.round_trip.as_micros() as f64 * f64::from(self.slot_count);
        WorkerView {
            owner: self.owner,
            worker: node,
            machine: self.machine,
            slot_count: u64::from(self.slot_count),
            capacity: self.capacity,
            used,
            busy_count,
            busy_us,
            round_trip: self.round_trip,
        }
    }
}

/// The time of the next report, and the number of gone workers already reported in this round.
#[derive(Clone, Copy, Debug, Default)]
struct GoneReports {
    due: Instant,
    reported: usize,
}

#[cfg(test)]
mod tests;
