//! The worker's event loop: feeds events from the network and the slots to the logic, and performs
//! its effects.
//!
//! The loop makes no decisions and never waits for a task. Only the slots' threads block on tasks.

use std::io;
use std::path::Path;
use std::sync::Arc;

use client::logic::jobs::Request;
use client::{Client, ClientError};
use node::clock::Clock;
use node::config::NodeConfig;
use node::daemon::{self, Daemon, DaemonError, system};
use node::logic::explanations::{TaskReason, explain_reply};
use node::logic::network::{Dismissal, NetworkEffect, NetworkEvent, Peer};
use node::logic::refusal::Refusal;
use node::logic::updates::AlertLevel;
use node::status::WorkerStatus;
use node::stop::Stop;
use proto::access::Reader;
use proto::ids::{Incarnation, LogIndex, NodeId, TaskIndex};
use proto::messages::job::ExplainQuery;
use proto::messages::node::DrainNotice;
use proto::messages::node::WorkerStopped;
use proto::messages::session::{ErrorReply, Pong};
use proto::record::{Message, Record, encode, set_request_id};
use proto::status::{ErrorCode, Role};
use proto::time::{Duration, Instant};

use crate::allocation::{Allocation, working_time};
use crate::cgroup::{Cgroups, ProcessLimit};
use crate::checks;
use crate::config::{Config, TASK_PROCESSES, WorkerConfig};
use crate::crash_reports::CrashReports;
use crate::disk_space;
use crate::inputs::Inputs;
use crate::inputs::ahead::Prefetcher;
use crate::inputs::locality::Locator;
use crate::inputs::sharing::Sharer;
use crate::live;
use crate::logic::{Effect, Event, RunningStage, Tenure, Worker, WorkerParams};
use crate::machine::Meter;
use crate::owner_requests::OwnerRequests;
use crate::running::Running;
use crate::runtime::{Attachment, Cancel, CutOffWatch, RuntimeContext, Uploads, task_of};
use crate::slots::Slots;
use crate::spawn::disown_tasks_of_other_copy;
use crate::spawn::people::{People, try_ids};
use crate::spawn::{HelperProgram, OWNER, Spawner, TaskUser, left_running, program_copy};

/// The interval between status publications.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// The time without a balancer that `remuda health` tolerates. It covers a start, and a move to another group.
const CUT_OFF_AFTER: Duration = Duration::from_secs(10);

/// The shortest idle timeout of a worker whose results are not recorded yet.
const UNDELIVERED_TIMEOUT: Duration = Duration::from_secs(1_800);

/// How long a leaving worker tries to reach the masters.
const SIGN_OFF_TIMEOUT: Duration = Duration::from_secs(3);

/// The reason why a worker cannot run.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// The setup common to all daemons failed.
    #[error(transparent)]
    Daemon(#[from] DaemonError),
    /// The storage client cannot be started.
    #[error("start the client of storage")]
    Client(#[source] ClientError),
    /// The setting `user = "owner"` is used in an open cluster.
    #[error(
        "`user = \"owner\"` needs a closed cluster: in an open one, anybody can claim any name"
    )]
    OwnersUnknown,
}

/// Runs a worker until `stop` is requested. The worker then takes up to a few seconds to deliver
/// its results.
///
/// # Errors
/// Returns [`WorkerError`] if startup fails, or if the first master contacted belongs to another
/// cluster than the data folder.
pub fn run(config: Config, stop: &Stop) -> Result<(), WorkerError> {
    run_as(config, FolderLifetime::Lasting, stop)
}

/// The lifetime of a worker's data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FolderLifetime {
    /// The folder will be used again, so the masters expect the worker back unless its time is up.
    Lasting,
    /// The folder is used once, so the worker removes itself from the roster when it stops.
    Once,
}

/// Like [`run`], for either kind of data folder.
pub fn run_as(config: Config, stay: FolderLifetime, stop: &Stop) -> Result<(), WorkerError> {
    let Config { node: settings, worker } = config;
    let allocation = Allocation::find();
    let of_allocation = if worker.is_attached { None } else { allocation.left };
    let left = worker.time_left().into_iter().chain(of_allocation).min();
    if allocation.tenure == Tenure::Allocation && left.is_none() {
        tracing::warn!("the end of this allocation is unknown: if it has one, pass --until");
    }
    let clock = Clock::start();
    let masters = daemon::masters(&settings)?;
    let folder = daemon::open_folder_below_masters(&settings, Role::Worker)?;
    let mut daemon = Daemon::listen(&settings, Role::Worker, folder, stop)?;
    daemon.introduction.is_temporary = stay == FolderLifetime::Once;
    daemon.network.introduce(daemon.introduction.clone());
    let folder = &daemon.folder;
    let mut setting = WorkerParams {
        node: folder.node(),
        incarnation: folder.incarnation(),
        cluster: folder.cluster().unwrap_or_default(),
        masters: masters.clone(),
        address: daemon.address().to_owned(),
        telemetry_address: daemon.publisher.address().to_owned(),
        machine: node::machine::id(&settings.machine),
        ..machine(&worker, allocation).map_err(system("ask the system what the machine has"))?
    };
    let user = TaskUser::of_setting(&worker.user).map_err(system("find the user of tasks"))?;
    if worker.user == OWNER && daemon.credentials.is_none() {
        return Err(WorkerError::OwnersUnknown);
    }
    if let Some(user) = user {
        tracing::info!(uid = user.uid, gid = user.gid, "tasks run as another user");
    }
    disown_tasks_of_other_copy(folder.path(), folder.copy())
        .map_err(system("remove the tasks of another copy of the data folder"))?;
    // Must precede `Spawner::open`, which removes the folders that show what was running.
    let crashed =
        left_running(folder.path()).map_err(system("find what ran when the worker died"))?;
    let crashed = crashed.iter().filter_map(|name| task_of(name)).collect();
    let crash_reports = CrashReports::keep(folder.path(), crashed);
    let crash_reports = crash_reports.map_err(system("note what ran when the worker died"))?;
    let spawner = Spawner::open(folder.path(), HelperProgram::this_one(user));
    let spawner = spawner.map_err(system("clear what an earlier start left running"))?;
    let ids = user.map(|_| try_ids(spawner.folder()));
    let people =
        People { uses_system_users: worker.user == OWNER, gives_ids: matches!(ids, Some(Ok(()))) };
    if let Some(Err(error)) = ids {
        tracing::info!(%error, "the tasks of each person cannot have a user of their own here");
    }
    // Only one user reaches the Unix sockets of a local cluster, whichever keys they have.
    let is_local = masters.iter().all(|address| address.starts_with("ipc://"));
    setting.can_separate_people = people.gives_ids || is_local;
    let limit = process_limit(&worker, setting.slot_count);
    // A worker clears the cgroups with its name, so a clone must have another.
    let owner = NodeId(folder.copy());
    let cgroups = match worker.is_attached {
        // Its tasks keep the limits of the user's shell.
        true => Cgroups::default(),
        false => Cgroups::open(owner).with_process_limit(owner, limit),
    };
    let spawner = spawner.with_cgroups(cgroups.clone());
    let memory_limits = cgroups.way();
    let waker = daemon.network.waker();
    let client = Client::connect_as(masters.clone(), daemon.credentials.clone(), setting.machine);
    let client = Arc::new(client.map_err(WorkerError::Client)?);
    let locator = Locator::new(client.clone(), waker.clone());
    let leaves_at = left.map(|left| {
        daemon.clock.now() + Duration(working_time(left).0.saturating_sub(clock.now().0))
    });
    let clock = daemon.clock;
    let identity = (setting.node, setting.incarnation);
    let with_slots = WorkerConfig { slots: setting.slot_count, ..worker.clone() };
    let inputs =
        Inputs::open(folder.path(), folder.incarnation(), &with_slots, clock, client.clone());
    let inputs = inputs.map_err(system("make the folder of inputs"))?;
    if inputs.is_mounted() {
        client.share_blocks(setting.node, &setting.address);
    }
    let sharer = Sharer::new(inputs.clone(), waker.clone());
    let prefetcher =
        Prefetcher::start(&inputs, people).map_err(system("start a thread for inputs"))?;
    let mut context = RuntimeContext::new(clock, spawner, client, inputs, &masters)
        .of_worker(setting.node, setting.incarnation);
    context.uploads = Uploads::new(setting.slot_count, Arc::new(WakeLoop(waker.clone())).into());
    context.leaves_at = leaves_at;
    context.attachment = worker.is_attached.then(|| Arc::new(Attachment::of_run(&settings.name)));
    context.program_copy = program_copy::provide(folder.path(), user).unwrap_or_else(|error| {
        tracing::warn!(%error, "tasks cannot run `remuda`; install it where their user can reach it");
        None
    });
    context.people = people;
    context.allow_transfers(worker.machine_credentials, worker.transfer_timeout_s);
    if worker.inherit_env {
        context.inherit_variables();
    }
    let running = context.running.clone();
    let inputs = context.inputs.clone();
    let owner_requests = OwnerRequests::new(context.client.clone(), running.clone(), waker.clone());
    let slots = Slots::start(setting.slot_count, &context, move || waker.wake());
    let slots = slots.map_err(system("start a thread for each slot"))?;
    let checked = context.clone();
    daemon.checks.of_tier =
        Some(Arc::new(move |input, length| checks::while_running(&checked, input, length)));
    let random = daemon::generator()?;
    let slot_count = setting.slot_count;
    let logic = Worker::new(setting, random);
    let status_due = daemon.clock.now();
    let service = Service {
        daemon,
        logic,
        slots,
        context: context.clone(),
        running,
        inputs,
        prefetcher,
        locator,
        owner_requests,
        sharer,
        memory_limits,
        crash_reports: Some(crash_reports),
        slot_count,
        status_due,
        meter: Meter::default(),
        is_short_of_space: false,
        leaves_at,
        idle_timeout: node::units::duration(&worker.idle_timeout).ok(),
        last_busy: (status_due, 0),
        started: status_due,
        cut_off: CutOffWatch::default(),
    };
    if let Some(left) = left {
        tracing::info!(%left, slot_count, "the worker leaves before its time ends");
    }
    let is_due = service.run(stop)?;
    // A dismissed clone must not sign off for its original.
    if (is_due || left.is_some() || stay == FolderLifetime::Once) && stop.dismissal().is_none() {
        drop(context);
        sign_off(&settings, identity);
    }
    Ok(())
}

/// Removes the mounts and the read-only inputs of a worker that has stopped, so that `rm -r` can remove the rest.
///
/// # Errors
/// Fails if a mount in the folder cannot be unmounted, or if the removal fails.
pub fn remove_inputs(data: &Path) -> io::Result<()> {
    if let Some(error) = crate::inputs::clean(data).into_iter().next() {
        return Err(io::Error::other(node::log::chain(&error)));
    }
    let inputs = data.join(crate::inputs::FOLDER);
    if inputs.exists() { crate::runtime::remove_folder(&inputs) } else { Ok(()) }
}

/// Removes the data folder of a worker that has stopped.
///
/// # Errors
/// Fails if a mount in the folder cannot be unmounted, or if the removal fails.
pub fn remove_data(data: &Path) -> io::Result<()> {
    remove_inputs(data)?;
    crate::runtime::remove_folder(data)
}

/// Removes a worker from the roster, so that it does not count as lost.
fn sign_off(settings: &NodeConfig, (node, incarnation): (NodeId, Incarnation)) {
    let masters = daemon::masters(settings).unwrap_or_default();
    let credentials = daemon::credentials(settings).unwrap_or_default();
    let forgotten =
        Client::connect_as(masters, credentials, Default::default()).and_then(|mut client| {
            client.set_timeout(SIGN_OFF_TIMEOUT);
            client.begin(Request::ForgetNode { node, incarnation }).wait()?
        });
    if let Err(error) = forgotten {
        tracing::info!(%error, "the masters still list this worker: `remuda nodes forget` removes it");
    }
}

/// Returns the process limits of tasks. The total includes the helpers, which run as the same user.
fn process_limit(worker: &WorkerConfig, slot_count: u32) -> ProcessLimit {
    let each = if worker.task_processes == 0 { TASK_PROCESSES } else { worker.task_processes };
    let together = u64::from(each).saturating_add(1).saturating_mul(u64::from(slot_count));
    ProcessLimit { each, together }
}

/// Returns the worker's capacity, using the machine's values for settings that are not given.
fn machine(worker: &WorkerConfig, allocation: Allocation) -> io::Result<WorkerParams> {
    // Tasks with the variables of a shell have its GPUs, also in a batch job that names none.
    let is_of_shell = worker.is_attached || worker.inherit_env;
    let tenure_of_gpus = if is_of_shell { Tenure::Own } else { allocation.tenure };
    let slot_count = match (worker.slots, allocation.cpu_count) {
        (0, Some(count)) => count,
        (0, None) => u32::try_from(std::thread::available_parallelism()?.get()).unwrap_or(u32::MAX),
        (slots, _) => slots,
    };
    Ok(WorkerParams {
        slot_count,
        cpu_milli: match worker.cpu_milli {
            0 => u64::from(slot_count).saturating_mul(1_000),
            cpu_milli => cpu_milli,
        },
        memory_bytes: match worker.memory_bytes {
            0 => crate::machine::total_memory()?.min(allocation.memory_bytes.unwrap_or(u64::MAX)),
            bytes => bytes,
        },
        offer: crate::resources::find(worker, tenure_of_gpus),
        tenure: allocation.tenure,
        is_for_upkeep: worker.upkeep_only,
        can_separate_people: false,
        zone: worker.zone.clone(),
        machine: Default::default(),
        node: Default::default(),
        incarnation: Default::default(),
        cluster: Default::default(),
        masters: Vec::new(),
        address: String::new(),
        telemetry_address: String::new(),
    })
}

struct WakeLoop(node::waker::Waker);

impl std::task::Wake for WakeLoop {
    fn wake(self: Arc<Self>) {
        self.0.wake();
    }
}

struct Service {
    daemon: Daemon,
    logic: Worker,
    slots: Slots,
    context: RuntimeContext,
    running: Running,
    inputs: Inputs,
    prefetcher: Prefetcher,
    locator: Locator,
    owner_requests: OwnerRequests,
    sharer: Sharer,
    /// The name of the method that enforces memory limits.
    memory_limits: &'static str,
    /// The tasks that were running when earlier incarnations died, until the masters acknowledge
    /// them.
    crash_reports: Option<CrashReports>,
    slot_count: u32,
    /// The time of the next status publication and disk check.
    status_due: Instant,
    meter: Meter,
    /// True if the disk was too full at the last check.
    is_short_of_space: bool,
    /// The time at which the worker stops by itself.
    leaves_at: Option<Instant>,
    idle_timeout: Option<Duration>,
    /// The last time that the worker was seen busy, and the number of ended tasks at that time.
    last_busy: (Instant, u64),
    started: Instant,
    cut_off: CutOffWatch,
}

impl Service {
    /// Runs the loop until the worker has stopped. Returns true if it stopped by itself.
    fn run(mut self, stop: &Stop) -> Result<bool, WorkerError> {
        let mut effects = Vec::new();
        let mut is_stopping = false;
        let mut is_due = false;
        if let Some(at) = self.leaves_at {
            self.logic.handle(self.daemon.clock.now(), Event::Leaves { at }, &mut effects);
        }
        let tasks = self.crash_reports.as_ref().map_or(Vec::new(), |it| it.tasks().to_vec());
        if !tasks.is_empty() {
            tracing::warn!(count = tasks.len(), "the worker died with tasks the last time");
            self.logic.handle(self.daemon.clock.now(), Event::Crashed { tasks }, &mut effects);
        }
        // The cluster takes nothing from a dismissed worker, so it has nothing to deliver.
        while !self.logic.is_finished(self.daemon.clock.now()) && stop.dismissal().is_none() {
            is_due |= !is_stopping && self.is_due_to_leave();
            if (is_due || stop.is_requested()) && !is_stopping {
                is_stopping = true;
                if is_due && let Some(at) = self.leaves_at {
                    self.context.tell_of_long_tasks(Duration(at.0));
                }
                if stop.signal().is_some() {
                    self.logic.handle(self.daemon.clock.now(), Event::Signalled, &mut effects);
                }
                self.slots.stop();
                tracing::info!("the worker gives back what it has not begun");
                self.logic.handle(self.daemon.clock.now(), Event::Stop, &mut effects);
            }
            if let Some(ended) = self.slots.take() {
                self.logic.handle(self.daemon.clock.now(), ended, &mut effects);
            }
            while let Some(loan) = self.slots.take_loan() {
                self.logic.handle(self.daemon.clock.now(), loan, &mut effects);
            }
            while let Some(taken_back) = self.slots.take_back() {
                self.logic.handle(self.daemon.clock.now(), taken_back, &mut effects);
            }
            while let Some(answer) =
                self.locator.next_answer().or_else(|| self.sharer.next_answer())
            {
                effects.push(Effect::Network(answer));
            }
            while let Some(served) = self.owner_requests.next_served() {
                if let Some(event) = served.event {
                    self.logic.handle(self.daemon.clock.now(), event, &mut effects);
                }
                effects.push(Effect::Network(served.reply));
            }
            self.perform(&mut effects, stop)?;
            if let Some(crash_reports) =
                self.crash_reports.take_if(|_| !self.logic.has_unacknowledged_crashes())
                && let Err(error) = crash_reports.forget()
            {
                tracing::warn!(%error, "the crashed tasks of an earlier start will be reported again");
            }
            self.periodic_checks(&mut effects);
            while let Some(uploaded) = self.next_upload() {
                self.logic.handle(self.daemon.clock.now(), uploaded, &mut effects);
            }
            self.perform(&mut effects, stop)?;
            self.prefetcher.want(self.logic.held().waiting());
            let now = self.daemon.clock.now();
            let own = self.logic.next_deadline(now);
            let deadline = [own, self.slots.next_deadline(), Some(self.status_due)];
            let deadline = deadline.into_iter().flatten().min();
            let logic = &mut self.logic;
            let running = &self.running;
            let locator = &self.locator;
            self.daemon.poll(deadline, &mut |now, event| {
                if matches!(&event, NetworkEvent::Record { record, .. } if is_notice(record)) {
                    logic.handle(now, Event::Reminded, &mut effects);
                }
                if !self.sharer.take(&event) && !self.owner_requests.take(&event) {
                    match answer(&event, running, logic) {
                        Some(answer) => effects.push(Effect::Network(answer)),
                        None if locator.take(&event) => {}
                        None => logic.handle(now, Event::Network(event), &mut effects),
                    }
                }
            });
            let now = self.daemon.clock.now();
            if self.logic.next_deadline(now).is_some_and(|deadline| deadline <= now) {
                self.logic.handle(now, Event::Tick, &mut effects);
            }
            self.perform(&mut effects, stop)?;
        }
        tracing::info!("the worker stops");
        if self.logic.has_master()
            && !self.logic.is_busy()
            && stop.dismissal().is_none()
            && !self.daemon.introduction.is_temporary
        {
            self.announce_stop();
        }
        Ok(is_due)
    }

    fn announce_stop(&self) {
        let folder = &self.daemon.folder;
        let stopped = WorkerStopped {
            worker_uuid: folder.node().to_wire(),
            incarnation: folder.incarnation().0,
            ..WorkerStopped::default()
        };
        let mut client = self.context.client.with_replicas(0);
        // The masters may be stopping too. Without the news, a new primary only waits longer.
        client.set_timeout(Duration::from_secs(1));
        _ = client.ask(&stopped, &[]);
    }

    /// Returns the end of an upload that the logic waits for.
    fn next_upload(&self) -> Option<Event<'static>> {
        let tell = |job, why: &str| self.context.tell_of_lost_outputs(job, why);
        self.logic.awaited_uploads().find_map(|upload| self.context.uploads.poll(upload, tell))
    }

    /// Returns true if the worker's time is up or its idle timeout has expired.
    fn is_due_to_leave(&mut self) -> bool {
        let now = self.daemon.clock.now();
        let ended_count = self.logic.ended_count();
        if self.logic.is_busy()
            || self.logic.storage_trouble().is_some()
            || ended_count != self.last_busy.1
        {
            self.last_busy = (now, ended_count);
        }
        let idle_until = self.idle_timeout.map(|timeout| match self.logic.held().range_count() {
            0 => self.last_busy.0 + timeout,
            _ => self.last_busy.0 + timeout.max(UNDELIVERED_TIMEOUT),
        });
        self.leaves_at.into_iter().chain(idle_until).any(|at| at <= now)
    }

    fn perform(&mut self, effects: &mut Vec<Effect>, stop: &Stop) -> Result<(), WorkerError> {
        for effect in effects.drain(..) {
            match effect {
                Effect::Network(effect) => self.daemon.network.perform(effect),
                Effect::Start { slot, spec, tasks, attempt, devices } => {
                    // A silence that has just ended does not concern these tasks.
                    self.record_contact();
                    self.slots.grow(slot + 1).map_err(system("start a thread for a lent slot"))?;
                    self.slots.execute(slot, spec, tasks, attempt, devices);
                }
                Effect::Cancel { slot } => _ = self.slots.token(slot).map(Cancel::cancel),
                Effect::Requeue { slot } => _ = self.slots.token(slot).map(Cancel::requeue),
                Effect::SetTimeLimit { slot, limit } => {
                    self.slots.token(slot).inspect(|token| token.set_time_limit(limit));
                }
                Effect::ReleaseOutputs => self.context.uploads.retain(|id| {
                    self.logic.held().holds(id.job, &(id.task.0..id.task.0 + 1), id.attempt)
                }),
                Effect::Join { cluster } => self.daemon.join(cluster)?,
                Effect::StartAgain => stop.dismiss(Dismissal::Restored),
                Effect::Warn(text) => {
                    tracing::warn!("{text}");
                    self.daemon.publisher.alert(AlertLevel::Unexpected, &text);
                }
            }
        }
        Ok(())
    }

    /// Once per `STATUS_INTERVAL`, checks the disk, stops idle interpreters and publishes the
    /// status.
    fn periodic_checks(&mut self, effects: &mut Vec<Effect>) {
        let now = self.daemon.clock.now();
        if now < self.status_due {
            return;
        }
        self.status_due = now + STATUS_INTERVAL;
        let is_full = disk_space::is_short(self.daemon.folder.path(), self.is_short_of_space);
        let is_short = is_full || self.daemon.folder.write_error().is_some();
        if is_short != self.is_short_of_space {
            self.is_short_of_space = is_short;
            self.logic.handle(now, Event::Space { is_short }, effects);
        }
        self.context.interpreters.end_idle(now);
        self.context.views.remove_idle(now);
        self.context.learn_masters(self.logic.master_addresses());
        let full = "the disk of the data folder is full: no tasks are begun until there is room";
        let mut faults = Vec::from_iter(is_full.then(|| full.to_owned()));
        let waits = self.context.storage.waits().clone();
        let stamps = self.context.uploads.stamps();
        self.logic.handle(now, Event::Deliveries { waits, stamps }, effects);
        if self.logic.segment_trouble().is_none() {
            self.cut_off = CutOffWatch::default();
        } else if self.cut_off.gives_up(now, &self.context.storage) {
            tracing::warn!(
                "this worker alone cannot reach storage: its finished tasks run elsewhere"
            );
            self.logic.handle(now, Event::CutOff, effects);
        }
        if let Some(why) = self.logic.storage_trouble() {
            faults.push(format!("outputs of finished tasks wait for storage: {why}"));
        }
        let status = self.publish(faults);
        self.logic.handle(now, Event::Published(status), effects);
    }

    fn record_contact(&self) {
        if self.logic.has_balancer() {
            self.context.contact.record(self.daemon.clock.now());
        }
    }

    fn publish(&mut self, faults: Vec<String>) -> String {
        let inputs = self.inputs.status();
        let now = self.daemon.clock.now();
        self.record_contact();
        let status = WorkerStatus {
            slots: self.slot_count.into(),
            free_slots: self.logic.usable_slot_count().into(),
            held_ranges: self.logic.held().range_count(),
            waiting_tasks: self.logic.held().waiting_count(),
            ended_tasks: self.logic.ended_count(),
            result_bytes: self.logic.result_bytes(),
            inputs: inputs.way.to_owned(),
            inputs_jobs: inputs.jobs,
            inputs_bytes: inputs.bytes,
            inputs_bytes_limit: inputs.limit,
            resources: Some(self.logic.resources()),
            memory_limits: self.memory_limits.to_owned(),
            drained: self.logic.is_drained(),
            cut_off: self.context.contact.last().unwrap_or(self.started) + CUT_OFF_AFTER < now,
            explanation: self.logic.explain(),
            machine: self.meter.read(now),
            version: Some(env!("CARGO_PKG_VERSION").into()),
        };
        self.daemon.publish(status, faults, serde_json::to_string)
    }
}

/// Returns the reply to a record from an inbound connection, or `None` if the logic handles the
/// event.
fn answer(event: &NetworkEvent<'_>, running: &Running, logic: &Worker) -> Option<NetworkEffect> {
    let NetworkEvent::Record { sender, record } = event else { return None };
    let Peer::Inbound(_) = sender.peer else { return None };
    let reader = Reader::of(sender.permit);
    let record = match live::answer(record, reader, running) {
        Some(answer) => answer,
        None if record.message_type() == ExplainQuery::TYPE => {
            explain(record, reader, running, logic)
        }
        None if is_notice(record) => {
            let mut pong = encode(&Pong::default(), &[]);
            set_request_id(&mut pong, record.request_id());
            pong
        }
        // An error is not answered with an error.
        None if record.message_type() == ErrorReply::TYPE => return None,
        None => not_ours(record),
    };
    Some(NetworkEffect::Send { to: sender.peer, record })
}

fn is_notice(record: &Record<'_>) -> bool {
    record.message_type() == DrainNotice::TYPE
}

/// Answers an `ExplainQuery`.
fn explain(record: &Record<'_>, reader: Reader, running: &Running, logic: &Worker) -> Vec<u8> {
    let query = match record.read::<ExplainQuery>() {
        Ok(query) => query,
        Err(error) => {
            let refused = record.message_type();
            let refusal = Refusal::new(ErrorCode::Malformed, refused, error.to_string());
            return refusal.to_record(record.request_id());
        }
    };
    let task = Some(TaskIndex(query.task_index)).filter(|task| task.0 != u64::MAX);
    let stage = |job, task| match running.stage(job, task) {
        Some(RunningStage::Executed) if mount::is_any_stalled() => Some(RunningStage::Stalled),
        stage => stage,
    };
    let job = query.job_uuid.into();
    let mut reasons = logic.explain_tasks(job, task, &stage);
    if !reader.may_read(logic.owner_of(job).unwrap_or_default()) {
        reasons.iter_mut().for_each(TaskReason::hide_details);
    }
    let mut reply = explain_reply(LogIndex(0), 0, &reasons);
    set_request_id(&mut reply, record.request_id());
    reply
}

fn not_ours(record: &Record<'_>) -> Vec<u8> {
    let text = format!("a worker is not asked for {}", record.layout().name);
    let refusal = Refusal::new(ErrorCode::UnknownType, record.message_type(), text);
    refusal.to_record(record.request_id())
}
