//! The master's state machine: its event handler, its timers, and its use of the Raft log.

use std::collections::BTreeMap;

use consensus::{LogTime, Member, MemberChange, MemberId, Ticket};
use node::logic::network::{Greeting, Introduction, Link, NetworkEvent, Peer, Sender};
use proto::access::Reader;
use proto::ids::{ClusterId, JobId, LogIndex, MachineId, NodeId, RequestId, StoreId};
use proto::limits;
use proto::status::Role;
use proto::time::{Duration, Instant};

use super::effects::{Effect, Event, MasterParams, send};
use super::memory::assignments::{Assignments, Running};
use super::memory::backpressure::MergeBackpressure;
use super::memory::feeds::Feeds;
use super::memory::frames::Frames;
use super::memory::leases::Leases;
use super::memory::lock_watch::LockWatch;
use super::memory::members::Members;
use super::memory::open_queries::OpenQueries;
use super::memory::probes::Probes;
use super::memory::relay::Relay;
use super::memory::reply_target::ReplyTarget;
use super::memory::room_claims::RoomClaims;
use super::memory::segment_copies::SegmentCopies;
use super::memory::stop_watch::StopWatch;
use super::memory::stopped_workers::StoppedWorkers;
use super::memory::storage_watch::StorageWatch;
use super::memory::unresponsive::UnresponsiveWorkers;
use super::memory::upload_holds::UploadHolds;
use super::memory::windows::Windows;
use super::replicated::applying::commands::Command;
use super::replicated::cluster::{Cluster, FORMAT};
use super::replicated::machines::registration::Registration;

/// How long the leader waits before it proposes the next data format again.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum interval between entries that forget jobs, so that an idle cluster writes few
/// entries. A minute is negligible, because a job is kept for at least an hour.
const RETENTION_INTERVAL: Duration = Duration::from_secs(60);

pub struct Master {
    pub(super) setting: MasterParams,
    pub(super) cluster_uuid: ClusterId,
    pub(super) member: Member<Cluster>,
    pub(super) members: Members,
    last_ticket: u64,
    pub(super) waiting: BTreeMap<Ticket, ReplyTarget>,
    pub(super) questions: OpenQueries,
    pub(super) windows: Windows,
    /// The earliest time at which the next data format may be proposed.
    upgrade_due: Instant,
    pub(super) feeds: Feeds,
    pub(super) frames: Frames,
    pub(super) copies: SegmentCopies,
    /// The balancers' leases. Used only by the leader.
    pub(super) leases: Leases,
    /// The renewals of claims on locks. Used only by the leader.
    pub(super) lock_watch: LockWatch,
    /// The balancers' reports of cancelled tasks. Used only by the leader.
    pub(super) stop_watch: StopWatch,
    /// The reports of storage nodes. Used only by the leader.
    pub(super) storage: StorageWatch,
    /// How long frames with segments have been refused. Used only by the leader.
    pub(super) backpressure: MergeBackpressure,
    /// The latest log time, and the local time at which this master learned it.
    log_clock: (LogTime, Instant),
    /// The time of the latest event.
    pub(super) now: Instant,
    /// True while an entry that forgets jobs is in flight.
    pub(super) is_retaining: bool,
    /// The earliest time at which the next entry that forgets jobs may be proposed.
    pub(super) retention_due: Instant,
    /// True while a garbage collection entry is in flight.
    pub(super) is_collecting: bool,
    pub(super) upload_holds: UploadHolds,
    pub(super) stopped_workers: StoppedWorkers,
    pub(super) room_claims: RoomClaims,
    pub(super) relay: Relay<Peer, RequestId>,
    /// The encoded lists of keepers that are being served, each with the time of its removal.
    pub(super) keeper_lists: BTreeMap<(LogIndex, Reader), (Vec<u8>, Instant)>,
    /// The number of running tasks per job, as each balancer group last reported it.
    pub(super) running: Running,
    /// The workers to notify when they are moved to another group.
    pub(super) assignments: Assignments,
    /// The workers that were recently logged as unresponsive. Used only by the leader.
    pub(super) silences: UnresponsiveWorkers,
    pub(super) roster_watch: RosterWatch,
    pub(super) clock_watch: ClockWatch,
    /// The introductions of the connected nodes.
    pub(super) introductions: BTreeMap<Peer, Introduction>,
    /// The probes of the addresses that nodes announce.
    pub(super) probes: Probes,
    pub(super) backup: Option<Backup>,
    /// The index of the access list that the sessions have.
    access_index: LogIndex,
    pub(super) is_registered: bool,
    pub(super) register_due: Instant,
    /// The masters' addresses for the greeting, with the leader first.
    pub(super) addresses: String,
}

/// The encoded state that a client is fetching.
#[derive(Debug)]
pub(super) struct Backup {
    pub(super) index: LogIndex,
    pub(super) log_time_us: u64,
    pub(super) state: Vec<u8>,
    pub(super) until: Instant,
}

/// The time since which this master has seen each worker marked as unresponsive. Followers keep
/// this too, so that a new leader does not count from zero.
#[derive(Debug, Default)]
pub(super) struct RosterWatch {
    pub(super) unresponsive: BTreeMap<NodeId, Instant>,
    pub(super) due: Instant,
}

/// The last reading of the time of day, and the term and time of the leader's next check of it.
#[derive(Debug, Default)]
pub(super) struct ClockWatch {
    pub(super) reading: Option<(Instant, Duration)>,
    pub(super) term: u64,
    pub(super) due: Instant,
}

impl Master {
    /// Creates a master from the Raft member that was recovered from disk.
    #[must_use]
    pub fn new(
        setting: MasterParams,
        cluster_uuid: ClusterId,
        member: Member<Cluster>,
        random: fastrand::Rng,
    ) -> Master {
        let members = Members::new(&setting, random);
        let storage = StorageWatch::new(setting.repair_grace);
        Master {
            setting,
            cluster_uuid,
            member,
            members,
            last_ticket: 0,
            waiting: BTreeMap::new(),
            questions: OpenQueries::default(),
            windows: Windows::default(),
            upgrade_due: Instant(0),
            feeds: Feeds::default(),
            frames: Frames::default(),
            copies: SegmentCopies::default(),
            leases: Leases::default(),
            lock_watch: LockWatch::default(),
            stop_watch: StopWatch::default(),
            storage,
            backpressure: MergeBackpressure::default(),
            log_clock: (LogTime::default(), Instant(0)),
            now: Instant(0),
            is_retaining: false,
            retention_due: Instant(0),
            is_collecting: false,
            upload_holds: UploadHolds::default(),
            stopped_workers: StoppedWorkers::default(),
            room_claims: RoomClaims::default(),
            relay: Relay::new(),
            keeper_lists: BTreeMap::new(),
            running: Running::default(),
            assignments: Assignments::default(),
            silences: UnresponsiveWorkers::default(),
            roster_watch: RosterWatch::default(),
            clock_watch: ClockWatch::default(),
            introductions: BTreeMap::new(),
            probes: Probes::default(),
            backup: None,
            access_index: LogIndex(0),
            is_registered: false,
            register_due: Instant(0),
            addresses: String::new(),
        }
    }

    /// Returns the replicated state as far as this master has applied it.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        self.member.state()
    }

    /// Returns the Raft member.
    #[must_use]
    pub fn member(&self) -> &Member<Cluster> {
        &self.member
    }

    /// Handles one event and appends the resulting effects.
    pub fn handle(&mut self, now: Instant, event: Event<'_>, effects: &mut Vec<Effect>) {
        self.now = now;
        match event {
            Event::Network(event) => self.on_network(now, event, effects),
            Event::Disk(done) => self.consensus(now, consensus::Event::Disk(done), effects),
            // The member announces the Raft membership on its first event.
            Event::Tick => self.consensus(now, consensus::Event::Tick, effects),
        }
        let is_due = self.member.next_deadline().is_some_and(|due| now >= due);
        if is_due {
            self.consensus(now, consensus::Event::Tick, effects);
        }
        self.tick(now, effects);
        let access = &self.member.state().access;
        if access.index() > self.access_index {
            self.access_index = access.index();
            effects.push(Effect::Access(Box::new(access.clone())));
        }
    }

    /// Returns when to call [`Master::handle`] with [`Event::Tick`] if nothing else happens.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        let register = self.registration_due();
        let leases = self.leases.next_deadline();
        let member = self.member.next_deadline();
        let members = self.members.next_deadline();
        let storage = self.storage.next_deadline();
        let retention = self.next_retention();
        let collection = self.collection_deadline();
        let questions = self.questions.next_deadline();
        let deadlines =
            [member, questions, members, register, leases, storage, retention, collection];
        deadlines.into_iter().chain([self.lock_watch.next_deadline()]).flatten().min()
    }

    /// Returns the current log time in microseconds. The leader knows it; a follower extrapolates
    /// from the last entry with its own clock.
    pub(super) fn log_time_us(&self) -> u64 {
        let (stamp, at) = self.log_clock;
        let known = self.member.leader_time(self.now).map(|time| time.0);
        known.unwrap_or_else(|| stamp.0.saturating_add(self.now.since(at).as_micros()))
    }

    /// Returns when to forget jobs next, or `None` if this master is not the leader or no job will
    /// become due.
    fn next_retention(&self) -> Option<Instant> {
        if !self.leads() {
            return None;
        }
        let due = self.cluster().expiry_due_us()?;
        let wait = Duration::from_micros(due.saturating_sub(self.log_time_us()));
        (!self.is_retaining).then(|| self.retention_due.max(self.now + wait))
    }

    /// Proposes to forget the jobs that are due, if any.
    pub(super) fn retain(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if self.next_retention().is_some_and(|due| now >= due) {
            self.is_retaining = true;
            self.retention_due = now + RETENTION_INTERVAL;
            let jobs = self.cluster().due_jobs(self.log_time_us());
            self.invoke(now, Command::Expire { jobs }, None, ReplyTarget::Retention, effects);
        }
    }

    /// Proposes the newest data format that every master reads. That is at least the previous
    /// release's, and a new leader proposes it first. So only `apply` has rules for older formats.
    fn upgrade(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if self.cluster().format >= FORMAT || !self.leads() || now < self.upgrade_due {
            return;
        }
        let formats = self.member.members().keys().map(|id| self.members.format_of(*id));
        let format = formats.fold(FORMAT, u32::min);
        if format > self.cluster().format {
            self.upgrade_due = now + UPGRADE_INTERVAL;
            tracing::info!(format, "every master reads the new data format");
            self.invoke(now, Command::Upgrade { format }, None, ReplyTarget::Discard, effects);
        }
    }

    /// Returns the number of running tasks of a job, as the balancers reported it.
    pub(super) fn running_count(&self, job: JobId) -> u64 {
        self.running.count(self.now, job)
    }

    /// Panics if any part of the state is inconsistent.
    pub fn check_invariants(&self) {
        self.member.check_invariants();
        self.cluster().check_invariants();
        self.questions.check_invariants();
    }

    /// Returns true if this master believes that it is the leader.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.member.role() == consensus::Role::Leader
    }

    /// Returns false while this master replays a log of an older format, which lacks introductions.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.cluster().format >= proto::PREVIOUS_FORMAT
    }

    fn registration_due(&self) -> Option<Instant> {
        (!self.is_registered && self.is_upgraded()).then_some(self.register_due)
    }

    fn next_ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        Ticket(self.last_ticket)
    }

    /// Proposes a command. `sender` is the peer that asked for it, or `None` for this master's own.
    /// The entry carries the sender's key, so that `apply` refuses one that is revoked by then.
    pub(super) fn invoke(
        &mut self,
        now: Instant,
        command: Command,
        sender: Option<&Sender>,
        who: ReplyTarget,
        effects: &mut Vec<Effect>,
    ) {
        let ticket = self.next_ticket();
        self.wait(ticket, who);
        let command = command.with_key(sender.and_then(|it| it.permit).map(|it| it.key)).encode();
        self.consensus(now, consensus::Event::Invoke { ticket, command }, effects);
    }

    pub(super) fn read(&mut self, now: Instant, who: ReplyTarget, effects: &mut Vec<Effect>) {
        let ticket = self.next_ticket();
        self.wait(ticket, who);
        self.consensus(now, consensus::Event::Read { ticket }, effects);
    }

    /// Starts a read that may wait for the next heartbeat.
    pub(super) fn read_at_next_heartbeat(
        &mut self,
        now: Instant,
        who: ReplyTarget,
        effects: &mut Vec<Effect>,
    ) {
        let ticket = self.next_ticket();
        self.wait(ticket, who);
        self.consensus(now, consensus::Event::LazyRead { ticket }, effects);
    }

    pub(super) fn change_members(
        &mut self,
        now: Instant,
        change: MemberChange,
        who: ReplyTarget,
        effects: &mut Vec<Effect>,
    ) {
        let ticket = self.next_ticket();
        self.wait(ticket, who);
        self.consensus(now, consensus::Event::ChangeMembers { ticket, change }, effects);
    }

    fn on_network(&mut self, now: Instant, event: NetworkEvent<'_>, effects: &mut Vec<Effect>) {
        if self.probes.handle(now, &event, effects) {
            return;
        }
        match event {
            NetworkEvent::Connected { link, masters, again, .. } => {
                self.members.connected(now, link, &masters, effects);
                if again {
                    self.unreachable(now, link, effects);
                }
            }
            NetworkEvent::Masters { link, masters } => self.members.named(link, &masters),
            NetworkEvent::Overflowing { peer: Peer::Link(link) } => {
                self.unreachable(now, link, effects);
            }
            NetworkEvent::Refused { link, .. } => self.members.refused(now, link, effects),
            NetworkEvent::Record { sender, record } => {
                if let Err(error) = self.on_record(now, &sender, &record, effects) {
                    self.refuse(&sender, &record, &error.into(), effects);
                }
            }
            NetworkEvent::Joined { sender, address, introduction, .. } => {
                if !self.welcome(&sender, *introduction, effects) {
                    return;
                }
                if sender.role == Role::Master {
                    self.members.arrived(sender.peer, address);
                }
                self.assignments.joined(&sender);
            }
            NetworkEvent::Gone { sender } => {
                self.introductions.remove(&sender.peer);
                self.members.left(sender.peer);
                self.assignments.left(&sender);
                self.feeds.forget(sender.peer);
                self.frames.forget(sender.peer);
                self.questions.forget(sender.peer);
                self.windows.forget(sender.peer);
            }
            NetworkEvent::Overflowing { .. } => {}
        }
    }

    /// Notifies Raft that messages sent on a link may have been lost.
    fn unreachable(&mut self, now: Instant, link: Link, effects: &mut Vec<Effect>) {
        for member in self.members.behind(link) {
            self.consensus(now, consensus::Event::Unreachable(member), effects);
        }
    }

    /// Passes an event to the Raft member and handles its effects.
    pub(super) fn consensus(
        &mut self,
        now: Instant,
        event: consensus::Event,
        effects: &mut Vec<Effect>,
    ) {
        let mut wanted = Vec::new();
        self.member.handle(now, event, &mut wanted);
        if self.member.log_time() != self.log_clock.0 {
            self.log_clock = (self.member.log_time(), now);
        }
        for effect in wanted {
            match effect {
                consensus::Effect::Send { to, bytes } => {
                    self.members.send(to, &bytes, effects);
                }
                consensus::Effect::Disk(job) => effects.push(Effect::Disk(Box::new(job))),
                consensus::Effect::Completed { ticket, index, output } => {
                    if let Some(who) = self.waited(ticket) {
                        self.on_completed(who, index, output, effects);
                    }
                }
                consensus::Effect::Changed { ticket, index } => {
                    if let Some(who) = self.waited(ticket) {
                        self.on_changed(&who, index, effects);
                    }
                }
                consensus::Effect::Failed { ticket, failure } => {
                    if let Some(who) = self.waited(ticket) {
                        self.on_failed(now, &who, failure, effects);
                    }
                }
                consensus::Effect::ReadReady { ticket, .. } => {
                    if let Some(who) = self.waited(ticket) {
                        self.on_read_ready(who, effects);
                    }
                }
                consensus::Effect::Applied { .. } | consensus::Effect::Installed { .. } => {
                    self.on_applied(effects);
                }
                consensus::Effect::LeaderChanged { .. } => self.locate_masters(effects),
                consensus::Effect::MembersChanged { members } => {
                    self.members.changed(now, &members, effects);
                    self.locate_masters(effects);
                }
                consensus::Effect::Halt { reason } => effects.push(Effect::Halt(reason)),
            }
        }
    }

    /// Updates the links to the masters, and the addresses in the greeting, with the leader first.
    pub(super) fn locate_masters(&mut self, effects: &mut Vec<Effect>) {
        self.members.locate(self.member.members(), &self.member.state().nodes, effects);
        let mut masters: Vec<MemberId> = self.member.members().keys().copied().collect();
        masters.sort_by_key(|id| Some(*id) != self.member.leader());
        let addresses = masters.into_iter().filter_map(|id| self.members.address_of(id));
        self.addresses = addresses.collect::<Vec<_>>().join(",");
        self.greet(effects);
    }

    /// Updates the greeting that new peers receive.
    fn greet(&self, effects: &mut Vec<Effect>) {
        effects.push(Effect::Greet(Greeting {
            applied_index: self.cluster().applied,
            revived_index: self.cluster().backups.revived,
            window: limits::CLIENT_WINDOW,
            masters: self.addresses.clone(),
        }));
    }

    /// Answers the requests that were waiting for the state to advance.
    fn on_applied(&mut self, effects: &mut Vec<Effect>) {
        self.answer_waiting(effects);
        self.notify_moved_workers(effects);
        self.answer_feeds(effects);
        self.greet(effects);
    }

    pub(super) fn answer_feeds(&mut self, effects: &mut Vec<Effect>) {
        for (peer, request, record) in self.feeds.answers(self.member.state()) {
            send(peer, request, record, effects);
        }
    }

    /// Does the timed work: this master's own registration, links, joining, promotions and lease
    /// expiry.
    pub(super) fn tick(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.upgrade(now, effects);
        self.log_clock(now, effects);
        // Register only as a voter. A learner in the roster would suggest that the cluster can
        // survive the loss of another master.
        let members = self.member.members();
        let votes = members.get(&self.setting.member).is_some_and(|info| info.voter);
        let own = self.setting.node;
        let introduction = &self.setting.introduction;
        // A registration from before format 3 lacks the name.
        self.is_registered &= !self.cluster().awaits_introduction(own, introduction);
        let is_due = self.registration_due().is_some_and(|due| now >= due);
        if is_due && votes {
            self.register_due = now + Duration::from_secs(6);
            let registration = Registration {
                node: self.setting.node,
                role: Role::Master,
                incarnation: self.setting.incarnation,
                address: self.setting.address.clone(),
                telemetry_address: self.setting.telemetry_address.clone(),
                zone: self.setting.zone.clone(),
                machine: MachineId(0),
                slot_count: 0,
                cpu_milli: 0,
                capacity_bytes: 0,
                member: self.setting.member.0,
                store: StoreId(0),
                weight: 0,
            };
            let command = Cluster::registering(registration, Some(introduction));
            self.invoke(now, command, None, ReplyTarget::OwnRegistration, effects);
        } else if is_due {
            self.register_due = now + Duration::from_millis(200);
        }
        self.answer_watching(now, effects);
        self.sweep_relay(effects);
        self.retain(now, effects);
        self.collect_garbage(now, effects);
        self.expire_locks(now, effects);
        self.tidy_roster(now, effects);
        self.probes.tidy(now, effects);
        self.backup.take_if(|backup| now >= backup.until);
        self.members.tick(now, &self.setting, self.cluster_uuid, effects);
        self.members.search(now, self.member.leader(), effects);
        let term = self.leads().then(|| self.member.term());
        let Cluster { nodes, grants, rings, .. } = self.member.state();
        let of_storage = self.storage.tick(now, term, rings);
        for (group, serial, command) in self.leases.tick(now, term, nodes, grants) {
            tracing::info!(?command, "proposed");
            self.invoke(now, command, None, ReplyTarget::Group(group, serial), effects);
        }
        for (matter, command) in of_storage {
            tracing::info!(?command, "proposed");
            self.invoke(now, command, None, ReplyTarget::Storage(matter), effects);
        }
        if self.leads()
            && let Some(change) = self.members.promotion(now, self.member.members())
        {
            self.change_members(now, change, ReplyTarget::Promotion, effects);
        }
    }
}

impl Master {
    /// Pushes its registration to each worker that was moved, drained or resumed.
    pub(super) fn notify_moved_workers(&mut self, effects: &mut Vec<Effect>) {
        let Cluster { nodes, profiles, .. } = self.member.state();
        let news = [self.assignments.news(nodes), self.assignments.drain_news(profiles)];
        for (peer, worker) in news.concat() {
            self.reply_registered(peer, RequestId(0), worker, effects);
        }
    }
}
