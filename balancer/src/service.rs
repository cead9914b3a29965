//! The balancer's event loop: passes network events to the logic and performs the resulting
//! effects.
//!
//! The loop makes no decisions. It waits only for the network, because a balancer stores nothing on
//! disk but its identity.

use node::daemon::{self, Daemon, DaemonError};
use node::logic::network::{Greeting, NetworkEffect, NetworkEvent};
use node::logic::updates::AlertLevel;
use node::status::{BalancerStatus, SickNodes};
use node::stop::Stop;
use proto::ids::ClusterId;
use proto::limits;
use proto::status::Role;
use proto::time::{Duration, Instant};
use serde::Serialize;

use crate::config::Config;
use crate::logic::{Balancer, BalancerParams, Counters, Event, MASTER_LINK};

/// The interval at which the status is published if nothing important changes.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// The most sick workers that a status lists.
const SHOWN_WORKERS: usize = 100;

/// The status that a balancer publishes, with its counts of events.
#[derive(Serialize)]
struct Counted {
    #[serde(flatten)]
    status: BalancerStatus,
    #[serde(flatten)]
    counters: Counters,
}

fn status_of(logic: &Balancer, now: Instant) -> BalancerStatus {
    let (group, epoch) = logic.group().unwrap_or_default();
    let jobs = logic.tasks().jobs();
    let sick = logic.sick_workers(now).into_iter();
    let (job_count, pending_count, busy_count) =
        jobs.fold((0, 0u64, 0u64), |(jobs, pending, busy), (_, job)| {
            let pending = pending.saturating_add(job.pending_count());
            (jobs + 1, pending, busy.saturating_add(job.busy_count()))
        });
    BalancerStatus {
        group,
        epoch: epoch.0,
        is_primary: logic.is_primary(now),
        job_count,
        pending_count,
        busy_count,
        worker_count: logic.worker_count(),
        reachable_count: logic.reachable_count(),
        slot_count: logic.slot_count(),
        has_auxiliary: logic.has_auxiliary(),
        sick_workers: sick.take(SHOWN_WORKERS).map(|it| (it.worker.to_string(), it.text)).collect(),
    }
}

/// Runs a balancer until `stop` is requested.
///
/// # Errors
/// Returns [`DaemonError`] if startup fails, or if the first master that it reaches belongs to a
/// different cluster than its data folder.
pub fn run(config: Config, stop: Stop) -> Result<(), DaemonError> {
    let Config { node: settings, balancer } = config;
    let folder = daemon::open_folder_below_masters(&settings, Role::Balancer)?;
    let daemon = Daemon::listen(&settings, Role::Balancer, folder, &stop)?;
    let setting = BalancerParams {
        node: daemon.folder.node(),
        incarnation: daemon.folder.incarnation(),
        masters: daemon::masters(&settings)?,
        address: daemon.address().to_owned(),
        telemetry_address: daemon.publisher.address().to_owned(),
        worker_timeout: balancer.worker_timeout(),
        zone: balancer.zone,
    };
    let logic = Balancer::new(setting, daemon::generator()?);
    let mut service = Service { stop, daemon, logic, shown: PublishedStatus::default() };
    while !service.stop.is_requested() {
        service.turn()?;
    }
    tracing::info!("the balancer stops");
    Ok(())
}

/// The last published status, and when the next one is due.
#[derive(Debug, Default)]
struct PublishedStatus {
    due: Instant,
    epoch: u64,
    is_primary: bool,
    has_auxiliary: bool,
    sick_workers: SickNodes,
}

struct Service {
    stop: Stop,
    daemon: Daemon,
    logic: Balancer,
    shown: PublishedStatus,
}

impl Service {
    /// Waits for events or the next deadline, and handles them.
    fn turn(&mut self) -> Result<(), DaemonError> {
        let mut effects: Vec<NetworkEffect> = Vec::new();
        let mut joined = None;
        let deadline = self.logic.next_deadline();
        let wake_at = deadline.map_or(self.shown.due, |deadline| deadline.min(self.shown.due));
        self.daemon.poll(Some(wake_at), &mut |now, event| {
            note_cluster(&event, &mut joined);
            self.logic.handle(now, Event::Network(event), &mut effects);
        });
        let now = self.daemon.clock.now();
        if self.logic.next_deadline().is_some_and(|deadline| deadline <= now) {
            self.logic.handle(now, Event::Tick, &mut effects);
        }
        if let Some(cluster) = joined {
            self.join(cluster)?;
        }
        for effect in effects {
            self.daemon.network.perform(effect);
        }
        self.daemon.network.flush();
        self.publish(now);
        Ok(())
    }

    /// Binds the data folder to the cluster of the master that accepted this node.
    fn join(&mut self, cluster: ClusterId) -> Result<(), DaemonError> {
        self.daemon.join(cluster)?;
        self.daemon.network.set_greeting(Greeting {
            window: limits::CLIENT_WINDOW,
            masters: self.logic.masters().join(","),
            ..Greeting::default()
        });
        Ok(())
    }

    fn publish(&mut self, now: Instant) {
        if !self.shown.is_outdated(&self.logic, now) {
            return;
        }
        let status = status_of(&self.logic, now);
        if status.is_primary != self.shown.is_primary || status.epoch != self.shown.epoch {
            let text = match status.is_primary {
                true => {
                    format!("dispatches in group {} under epoch {}", status.group, status.epoch)
                }
                false => format!("does not dispatch in group {}", status.group),
            };
            tracing::info!(group = status.group, epoch = status.epoch, "the balancer {text}");
            self.daemon.publisher.alert(AlertLevel::Change, &text);
        }
        if status.has_auxiliary != self.shown.has_auxiliary {
            let verb = if status.has_auxiliary { "has an" } else { "has no" };
            tracing::info!(
                group = status.group,
                epoch = status.epoch,
                "the primary {verb} auxiliary"
            );
        }
        if status.is_primary {
            for (worker, text) in &status.sick_workers {
                if self.shown.sick_workers.get(worker) != Some(text) {
                    tracing::warn!(worker, "{text}");
                    self.daemon
                        .publisher
                        .alert(AlertLevel::Act, &format!("worker {worker}: {text}"));
                }
            }
        }
        self.shown = PublishedStatus {
            sick_workers: status.sick_workers.clone(),
            has_auxiliary: status.has_auxiliary,
            due: now + STATUS_INTERVAL,
            epoch: status.epoch,
            is_primary: status.is_primary,
        };
        let counted = Counted { status, counters: self.logic.counters() };
        self.daemon.publish(counted, Vec::new(), serde_json::to_string);
    }
}

impl PublishedStatus {
    /// Returns true if the next status is due, or something important has changed.
    fn is_outdated(&self, logic: &Balancer, now: Instant) -> bool {
        let (_, epoch) = logic.group().unwrap_or_default();
        now >= self.due
            || (logic.is_primary(now), epoch.0) != (self.is_primary, self.epoch)
            || logic.has_auxiliary() != self.has_auxiliary
    }
}

/// Records which cluster the masters belong to.
fn note_cluster(event: &NetworkEvent<'_>, joined: &mut Option<ClusterId>) {
    if let NetworkEvent::Connected { link: MASTER_LINK, sender, cluster, .. } = event
        && sender.role == Role::Master
        && !cluster.is_nil()
    {
        *joined = Some(*cluster);
    }
}
