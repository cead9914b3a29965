//! A simulated master: the production logic, its log on a simulated disk, and a stand-in for its
//! service.
//!
//! The first master bootstraps the cluster. The production logic of the others joins through any
//! reachable master.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use consensus::{Config, Disk, DiskError, Identity, LogParams, Member, MemberId};
use fastrand::Rng;
use master::logic::replicated::cluster::Cluster;
use master::logic::{Effect, Event as LogicEvent, Master, MasterParams};
use node::files::Files;
use node::logic::network::{Dismissal, NetworkEffect, NetworkEvent};
use proto::ids::{JobId, LogIndex, RingVersion, TaskIndex};
use proto::record::Records;
use proto::status::Role;
use proto::time::{Duration, Instant};

use super::Edge;
use super::bug_injector::BugInjector;
use super::events::{Done, Event, Job, Observation, Queue, Request};
use super::id::node_id;
use super::member::explain;
use super::spec::{CLUSTER, ProcessSpec, Start, masters};
use super::tier::Tier;
use crate::access;
use crate::checkers::privacy::SegmentOwners;
use crate::report::{Counter, Report};

/// The folder of the log.
const FOLDER: &str = "/data/consensus";

/// The interval between checks of the whole state. Checking at every step would take most of a run.
pub(crate) const STATE_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A running master.
pub(crate) struct MasterProcess {
    edge: Edge,
    logic: Master,
    disk: Disk,
    member_count: usize,
    /// The applied index of the last state sent to the checkers.
    reported: LogIndex,
    reported_at: Instant,
    reported_job: Option<LogIndex>,
    reported_ring: RingVersion,
    reported_ended: (usize, u64),
    reported_access: LogIndex,
    /// The number of names, and the newest version among them.
    reported_names: (usize, Option<LogIndex>),
    /// The last segment of each job that was reported to the checkers, as of index `listed`.
    reported_segments: BTreeMap<JobId, u64>,
    segment_owners: SegmentOwners,
    listed: LogIndex,
    /// The applied index after the last step. `snapshot` is the index of the newest snapshot then.
    applied: LogIndex,
    snapshot: LogIndex,
    led: Option<u64>,
    was_complete: bool,
    mistakes: BugInjector,
}

fn open(place: usize, start: &Start<'_>) -> Result<(Disk, consensus::Recovered), DiskError> {
    let files: Arc<dyn Files> = Arc::new(start.files.clone());
    let folder = Path::new(FOLDER);
    match Disk::open(&files, folder) {
        Err(DiskError::NotInitialized(_)) if !start.has_folder => {
            let member = MemberId(node_id(b'm', place, start.life).0 as u64);
            let file_bytes = start.tuning.log_file_bytes;
            let shape = LogParams { seed: start.seed as u32, file_bytes };
            let identity = Identity { cluster: CLUSTER, member, shape };
            if start.is_founder {
                let address = ProcessSpec::Master { place }.address();
                let state = if start.is_closed { access::founded() } else { Cluster::default() };
                Disk::bootstrap(&files, folder, &identity, &address, &state)?;
            } else {
                Disk::join(&files, folder, &identity)?;
            }
            Disk::open(&files, folder)
        }
        opened => opened,
    }
}

impl MasterProcess {
    pub(crate) fn start(
        place: usize,
        start: &Start<'_>,
        requests: &mut Vec<Request>,
    ) -> Result<MasterProcess, String> {
        let (disk, recovered) = open(place, start).map_err(|error| explain(&error))?;
        let incarnation = start.incarnation();
        let config = Config {
            incarnation,
            snapshot_after_bytes: start.tuning.snapshot_after,
            trailing_bytes: start.tuning.trailing,
            digest_every: Duration::from_secs(5),
            ..Config::default()
        };
        let own = recovered.identity().member;
        let mut rng = Rng::with_seed(start.seed);
        let member = Member::new(config, recovered, Cluster::default(), rng.fork(), start.now)
            .map_err(|error| explain(&error))?;
        let node = node_id(b'm', place, 0);
        let address = start.address.to_owned();
        let join = masters(start.member_count).into_iter().filter(|it| *it != address).collect();
        let setting = MasterParams {
            fewer_replicas_after: start.fewer_after,
            introduction: start.introduction.clone(),
            node,
            incarnation,
            member: own,
            address,
            telemetry_address: String::new(),
            zone: String::new(),
            join,
            repair_grace: start.grace,
        };
        let applied = member.applied_index();
        let snapshot = member.snapshot_index();
        let mut logic = Master::new(setting, CLUSTER, member, rng);
        // The masters disagree on the time of day by minutes.
        logic.set_time_of_day(
            start.now,
            Duration(start.now.0) + Duration::from_secs(1_800_000_000 + 100 * place as u64),
        );
        let mut process = MasterProcess {
            edge: Edge::of_node(node, Role::Master, start),
            logic,
            disk,
            member_count: start.member_count,
            reported: LogIndex(0),
            reported_at: start.now,
            reported_job: None,
            reported_ring: RingVersion(0),
            reported_ended: (0, 0),
            reported_access: LogIndex(0),
            reported_names: (0, None),
            reported_segments: BTreeMap::new(),
            segment_owners: SegmentOwners::default(),
            listed: LogIndex(0),
            applied,
            snapshot,
            led: None,
            was_complete: false,
            mistakes: BugInjector::new(start.planted),
        };
        if start.is_closed {
            process.edge.close_to_strangers(start.member_count);
        }
        process.handle(start.now, Event::Tick, requests);
        Ok(process)
    }

    fn notify_checkers(&mut self, now: Instant, requests: &mut Vec<Request>) {
        let cluster = self.logic.cluster();
        // A new job may be about to be acknowledged to a client.
        let newest = cluster.jobs_by_index.get_max().map(|(index, _)| *index);
        let is_new_job = newest != self.reported_job;
        // Storage nodes are about to use a new ring version.
        let ring = cluster.rings.newest();
        // Jobs that depend on a job that has ended are about to start.
        let ended = cluster.jobs.values().filter(|job| job.state.is_final()).count();
        // So are the tasks of followers that are no longer blocked.
        let blocked = cluster.jobs.values().filter_map(|job| job.added.ungranted.as_ref());
        let ended = (ended, blocked.map(|it| it.blocked.len()).sum());
        let is_new = is_new_job || ring != self.reported_ring || ended != self.reported_ended;
        // The first frame after a revocation must not hide in the same state.
        let is_new = is_new || cluster.access.index() != self.reported_access;
        // Garbage collection may soon delete what a name has let go of.
        let names = || cluster.keyspace.range(proto::name::PREFIX, &[]).map(|it| it.1.version);
        let names = (names().count(), names().max());
        let is_new = is_new || names != self.reported_names;
        let is_due = now.since(self.reported_at) >= STATE_CHECK_INTERVAL || is_new;
        if cluster.applied > self.reported && is_due {
            self.logic.member().check_invariants();
            (self.reported, self.reported_at) = (cluster.applied, now);
            (self.reported_access, self.reported_names) = (cluster.access.index(), names);
            (self.reported_job, self.reported_ring, self.reported_ended) = (newest, ring, ended);
            requests.push(Request::Note(Observation::State(Box::new(cluster.clone()))));
        }
        self.tell_segments(requests);
        let member = self.logic.member();
        let applied = member.applied_index();
        let snapshot = member.snapshot_index();
        // Count only installed snapshots. A master's own snapshots are of states that it already
        // had.
        if snapshot > self.snapshot && snapshot > self.applied {
            requests.push(Request::Note(Observation::Count(Counter::Snapshots, 1)));
        }
        (self.applied, self.snapshot) = (applied, snapshot);
        let term = member.term().0;
        if self.logic.leads() && self.led != Some(term) {
            self.led = Some(term);
            requests.push(Request::Note(Observation::Leads { term }));
        }
        let members = member.members();
        let is_complete = members.len() == self.member_count
            && members.values().all(|info| info.voter)
            && !member.is_changing_voters();
        if is_complete && !self.was_complete {
            requests.push(Request::Note(Observation::Votes));
        }
        self.was_complete = is_complete;
    }

    /// Reports new segments at once, because they must be durable at the time of the commit.
    fn tell_segments(&mut self, requests: &mut Vec<Request>) {
        let cluster = self.logic.cluster();
        if std::mem::replace(&mut self.listed, cluster.applied) == cluster.applied {
            return;
        }
        let mut new = Vec::new();
        for (&id, job) in &cluster.jobs {
            let reported = self.reported_segments.entry(id).or_default();
            for segment in job.segments.behind(*reported, 0) {
                new.push(segment.file);
                let listed = self.segment_owners.listed(segment.file, &job.owner);
                requests.extend(listed.err().map(|it| Request::Note(Observation::Broken(it))));
                *reported = segment.number;
            }
        }
        if !new.is_empty() {
            requests.push(Request::Note(Observation::Segments(new)));
        }
    }
}

impl Tier for MasterProcess {
    fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        let mut effects = Vec::new();
        let logic = &mut self.logic;
        let mistakes = &mut self.mistakes;
        let mut early = Vec::new();
        self.edge.hear(now, &event, |event| {
            let NetworkEvent::Record { mut sender, record } = event else {
                return logic.handle(now, LogicEvent::Network(event), &mut effects);
            };
            let applied = logic.member().applied_index();
            early.extend(mistakes.master_answers(&record, applied).map(|it| (sender.peer, it)));
            let heard = mistakes.alter_for_master(&mut sender, &record);
            let altered = heard.as_deref().and_then(|heard| Records::of(heard).next());
            let record = altered.and_then(Result::ok).unwrap_or(record);
            let event = NetworkEvent::Record { sender, record };
            logic.handle(now, LogicEvent::Network(event), &mut effects);
        });
        for (to, record) in early {
            self.edge.perform(now, NetworkEffect::Send { to, record }, requests);
        }
        match event {
            Event::Tick => logic.handle(now, LogicEvent::Tick, &mut effects),
            Event::Worked(Done::Member(done)) => {
                for done in done {
                    logic.handle(now, LogicEvent::Disk(done), &mut effects);
                }
            }
            Event::Worked(Done::Storage(_)) => unreachable!("a master stores no blocks"),
            Event::Arrived { .. } | Event::Finish => {}
        }
        // Report before replying, so that the checkers know the state on which a reply is based.
        self.notify_checkers(now, requests);
        for effect in effects {
            match effect {
                Effect::Network(effect) => self.edge.perform(now, effect, requests),
                Effect::Disk(job) => requests.push(Request::Work(Job::Master(job))),
                Effect::Access(list) if self.mistakes.withholds_access(list.index()) => {
                    self.edge.set_access(list.index(), &access::founded().access.permits());
                }
                Effect::Access(list) => self.edge.set_access(list.index(), &list.permits()),
                Effect::Greet(greeting) => self.edge.set_greeting(greeting),
                Effect::Halt(reason @ consensus::HaltReason::RolledBack) => {
                    requests.push(Request::Dismissed(Dismissal::Outdated(reason.to_string())));
                }
                Effect::Halt(reason) => {
                    let is_disk = matches!(reason, consensus::HaltReason::Disk(_));
                    requests.push(Request::GiveUp { reason: reason.to_string(), is_disk });
                }
            }
        }
    }

    fn work(&mut self, jobs: Vec<Job>) -> Done {
        let own = |job| match job {
            Job::Master(job) => *job,
            _ => unreachable!("a master's jobs are its own"),
        };
        Done::Member(self.disk.perform::<Cluster>(jobs.into_iter().map(own).collect()))
    }

    fn next_deadline(&self) -> Option<Instant> {
        [self.logic.next_deadline(), self.edge.next_deadline()].into_iter().flatten().min()
    }

    fn check_invariants(&self) {
        self.edge.check_invariants();
    }

    fn report(&self, _report: &mut Report) {
        self.logic.check_invariants();
    }

    fn cluster(&self) -> Option<&Cluster> {
        Some(self.logic.cluster())
    }

    fn leads(&self) -> bool {
        self.logic.leads()
    }

    fn queues(&self, each: &mut dyn FnMut(Queue)) {
        let length = self.logic.member().pending_count();
        let bound = Config::default().pending_max;
        each(Queue { name: "requests that wait for the log", length, bound });
        self.edge.queues(each);
    }

    fn describe(&self) -> String {
        let role = if self.logic.leads() { "leads" } else { "follows" };
        let member = self.logic.member();
        format!("{role} term {} at {}", member.term().0, member.applied_index())
    }

    fn explain(&self, job: JobId, task: TaskIndex) -> String {
        let cluster = self.logic.cluster();
        let Some(found) = cluster.jobs.get(&job) else { return "no such job".to_owned() };
        format!(
            "{:?}, {} of {} done, {} failed, granted up to {}, task {task}: {}",
            found.state,
            found.done.len(),
            found.task_count,
            found.failed_count(),
            found.next_grant,
            if found.unfinished(task.0..task.0 + 1).is_empty() { "final" } else { "open" },
        )
    }
}
