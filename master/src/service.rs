//! The event loop of a master.
//!
//! This module makes no decisions about the cluster. The loop never waits for the disk, because the
//! disk threads write the log and the snapshots.

use std::collections::VecDeque;
use std::sync::Arc;

use consensus::{Disk, DiskError, DiskThread, Done, HaltReason, LogSpace, Member};
use node::clock::time_of_day;
use node::daemon::{self, Daemon, system};
use node::files::{Files, RealFiles};
use node::logic::network::Dismissal;
use node::logic::updates::AlertLevel;
use node::status::MasterStatus;
use node::stop::Stop;
use parking_lot::Mutex;
use proto::status::Role;
use proto::time::{Duration, Instant};

use crate::config::Config;
use crate::error::MasterError;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::people::access::Access;
use crate::logic::{Effect, Event, Master, MasterParams};
use crate::setup::{SearchLimit, become_member, consensus_folder};

/// The interval at which the master publishes its status.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// Runs a master until `stop` is requested.
///
/// # Errors
/// Returns a [`MasterError`] if the master cannot start or its Raft member stops itself.
pub fn run(config: Config, stop: Stop) -> Result<(), MasterError> {
    let Config { node: settings, master } = config;
    if let Some(file) = &master.founders {
        crate::founding::prepare(&settings, file, &stop)?;
    }
    let mut folder = daemon::open_folder(&settings, Role::Master)?;
    let files: Arc<dyn Files> = Arc::new(RealFiles);
    let path = consensus_folder(folder.path());
    let opened = match Disk::open(&files, &path) {
        Err(DiskError::NotInitialized(_)) => {
            become_member(&settings, &mut folder, &files, SearchLimit::UntilStopped(&stop))?;
            Disk::open(&files, &path)
        }
        opened => opened,
    };
    let (disk, recovered) = opened.map_err(MasterError::Disk)?;
    let member = recovered.identity();
    for damaged in recovered.damaged_snapshots() {
        tracing::warn!(path = %damaged.display(), "a damaged snapshot was passed over");
    }
    let daemon = Daemon::listen(&settings, Role::Master, folder, &stop)?;
    let incarnation = daemon.folder.incarnation();
    let is_own = |it: &str| daemon.credentials.is_some() && it == daemon.address();
    let setting = MasterParams {
        node: daemon.folder.node(),
        incarnation,
        member: member.member,
        address: daemon.address().to_owned(),
        telemetry_address: daemon.publisher.address().to_owned(),
        repair_grace: master.repair_grace(),
        fewer_replicas_after: master.fewer_replicas_after(),
        introduction: daemon.introduction.clone(),
        zone: master.zone,
        join: daemon::masters(&settings)?.into_iter().filter(|it| !is_own(it)).collect(),
    };
    tracing::info!(cluster = %member.cluster, member = %setting.member, "the master starts");
    let behaviour = consensus::Config {
        incarnation,
        snapshot_after_bytes: usize::try_from(master.snapshot_bytes).unwrap_or(usize::MAX),
        ..consensus::Config::default()
    };
    let member_random = daemon::generator()?;
    let random = daemon::generator()?;
    let cluster = member.cluster;
    let now = daemon.clock.now();
    let member = Member::new(behaviour, recovered, Cluster::default(), member_random, now)
        .map_err(MasterError::Start)?;
    let logic = Master::new(setting, cluster, member, random);
    let done = Arc::new(Mutex::new(VecDeque::new()));
    let waker = daemon.network.waker();
    let queue = done.clone();
    let disk = DiskThread::start::<Cluster>(disk, move |finished: Done| {
        queue.lock().push_back(finished);
        waker.wake();
    })
    .map_err(system("start a thread"))?;
    let access = Access::default();
    Service { stop, daemon, logic, disk, done, space: LogSpace::Enough, access }.run()
}

struct Service {
    stop: Stop,
    logic: Master,
    disk: DiskThread<Cluster>,
    /// The completed disk operations that the loop has not handled yet.
    done: Arc<Mutex<VecDeque<Done>>>,
    /// The last published state of the disk space for the log.
    space: LogSpace,
    /// The access list that the network got last.
    access: Access,
    // Must be dropped last, so that the folder stays locked until the threads that write to it have
    // ended.
    daemon: Daemon,
}

impl Service {
    fn run(mut self) -> Result<(), MasterError> {
        let mut effects = Vec::new();
        let mut status_due = Instant(0);
        let mut published = (false, false);
        self.logic.set_time_of_day(self.daemon.clock.now(), time_of_day());
        // This sets the access list before the first peer is checked.
        self.logic.handle(self.daemon.clock.now(), Event::Tick, &mut effects);
        while !self.stop.is_requested() {
            loop {
                let next = self.done.lock().pop_front();
                let Some(done) = next else { break };
                self.logic.handle(self.daemon.clock.now(), Event::Disk(done), &mut effects);
            }
            self.perform(&mut effects)?;
            let deadline = self.logic.next_deadline().map_or(status_due, |due| due.min(status_due));
            self.daemon.poll(Some(deadline), &mut |now, event| {
                self.logic.handle(now, Event::Network(event), &mut effects);
            });
            let now = self.daemon.clock.now();
            if self.logic.next_deadline().is_some_and(|due| due <= now) {
                self.logic.handle(now, Event::Tick, &mut effects);
            }
            let role = (self.logic.leads(), self.votes());
            if std::mem::replace(&mut published, role) != role || status_due <= now {
                status_due = now + STATUS_INTERVAL;
                self.logic.set_time_of_day(now, time_of_day());
                self.publish();
            }
            self.perform(&mut effects)?;
        }
        tracing::info!("the master stops");
        Ok(())
    }

    fn perform(&mut self, effects: &mut Vec<Effect>) -> Result<(), MasterError> {
        for effect in effects.drain(..) {
            match effect {
                Effect::Network(effect) => self.daemon.network.perform(effect),
                Effect::Disk(job) => self.disk.give(*job),
                Effect::Greet(greeting) => self.daemon.network.set_greeting(greeting),
                Effect::Access(access) => self.set_access(*access),
                Effect::Halt(reason @ HaltReason::RolledBack) => {
                    self.stop.dismiss(Dismissal::Outdated(reason.to_string()));
                }
                Effect::Halt(reason) => return Err(MasterError::Halted(reason)),
            }
        }
        Ok(())
    }

    /// Passes only the changes on if it can, because each of 10,000 joins changes the list.
    fn set_access(&mut self, access: Access) {
        let network = &mut self.daemon.network;
        if network.access().is_some_and(|it| it.index() == self.access.index()) {
            network.change_access(access.index(), &access.changes_since(&self.access));
        } else {
            network.set_access(access.index(), &access.permits());
        }
        self.access = access;
    }

    fn votes(&self) -> bool {
        let member = self.logic.member();
        member.members().get(&member.identity().member).is_some_and(|it| it.voter)
    }

    fn publish(&mut self) {
        let member = self.logic.member();
        let sick = self.logic.unreachable_storage().into_iter();
        let status = MasterStatus {
            leads: self.logic.leads(),
            term: member.term().0,
            applied_index: member.applied_index().0,
            jobs: self.logic.cluster().jobs.len(),
            has_room: member.space() == LogSpace::Enough,
            deletion_paused: self.logic.cluster().is_deletion_paused(),
            checkpoints_full: self.logic.cluster().are_checkpoints_full(),
            votes: Some(self.votes()),
            sick_nodes: sick.map(|(node, text)| (node.to_string(), text)).collect(),
        };
        let space = member.space();
        let is_full = space != LogSpace::Enough;
        let fault = is_full.then(|| "the disk of this master is full: free space on it".to_owned());
        self.daemon.publish(status, fault.into_iter().collect(), serde_json::to_string);
        if std::mem::replace(&mut self.space, space) != space && !is_full {
            self.daemon.publisher.alert(AlertLevel::Change, "the disk has room for the log again");
        }
    }
}
