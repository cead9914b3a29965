//! The loop of a pool: reads the demand, performs the steps of the logic, and publishes the state.

use std::collections::BTreeSet;

use client::logic::demand::Demand;
use client::logic::jobs::Write;
use client::{Client, ClientError, Code, Lock, LockMode, LockStatus};
use node::clock::{Clock, time_of_day};
use node::stop::Stop;
use proto::status::Role;
use proto::time::{Duration, Instant};
use remuda::flags::OutputArgs;
use remuda::view;
use terminal::connect::{OrFail, cluster, find};
use terminal::failure::{Context, Failure};
use terminal::output::human::Table;
use terminal::output::{self, json};

use super::logic::decisions::{Leaving, Limits, Pool, Step};
use super::logic::size::WorkerSize;
use super::provider::{self, Provider};
use super::start_script::{Template, template};
use crate::child::last_lines;
use crate::flags::{self, PoolCommand};

/// The interval between questions to the masters.
const INTERVAL: Duration = Duration::from_secs(2);

/// The interval at which an unchanged state is written again, to show that the pool lives.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The most kinds of tasks that a pool's state lists.
const FIRST_SIZES: usize = 100;

/// The longest name of a pool. With a token, it must fit the name of a pod.
const NAME_BYTES: usize = 30;

/// Runs `remuda pool`.
pub fn run(flags: &flags::Pool) -> Result<(), Failure> {
    match &flags.command {
        Some(PoolCommand::List(flags)) => list(flags),
        Some(PoolCommand::Show { provider }) => {
            output::print(provider::built_in(provider).unwrap_or_default())
        }
        None => Service::start(flags)?.run(flags),
    }
}

fn list(flags: &OutputArgs) -> Result<(), Failure> {
    let pools = cluster(&flags.cluster_args)?.pools()?;
    if flags.json {
        return json::print(&pools);
    }
    let mut table = Table::new(&["pool", "owner", "workers", "size", "state"]);
    for it in pools.clone() {
        table.row(vec![
            it.name,
            it.owner,
            format!("{} of {}", it.workers, it.max),
            it.size,
            it.text,
        ]);
    }
    output::print(&table.render())?;
    output::notes(
        Code::NodeTrouble,
        pools.iter().filter_map(|it| Some(format!("{}: {}", it.name, it.error.as_ref()?))),
    );
    Ok(())
}

struct Service {
    client: Client,
    provider: Provider,
    template: Template,
    limits: Limits,
    /// The name of the pool's lock and of its key.
    key: String,
    /// The last published state, and its time.
    state: view::Pool,
    reported_at: Instant,
    /// See [`view::Pool::first_sizes`].
    first_sizes: Vec<u32>,
    cluster: remuda::blocking::Cluster,
    clock: Clock,
    stop: Stop,
}

impl Service {
    /// Checks the flags, the cluster and the provider.
    fn start(flags: &flags::Pool) -> Result<Service, Failure> {
        let script = flags.provider.clone().unwrap_or_default();
        provider::check_script(&script)?;
        let size = WorkerSize {
            cpu_count: flags.cpus,
            memory_bytes: flags.mem,
            time: flags.time,
            resources: flags.resource.iter().cloned().collect(),
        };
        let name = name_of(flags, &script)?;
        let cluster = cluster(&flags.cluster_args)?;
        let client = cluster.client().with_replicas(0);
        let found = client::credentials::resolve(find(&flags.cluster_args)?.addresses);
        let (masters, key) = found.context(|| "read your key".into())?;
        let template = template(flags, &size, (&masters, key.as_ref()))?;
        client.demand().or_fail()?;
        let owner = match &key {
            Some(own) => {
                let keys = cluster.access_keys()?;
                let own = own.key.public().to_string();
                keys.into_iter().find(|it| it.key == own).and_then(|it| it.name)
            }
            // The host is left out, because the next login may be on another.
            None => client::owner::of_this_process().split('@').next().map(str::to_owned),
        };
        let mut state = view::Pool::default();
        state.shared = key.is_none() || flags.invitation.is_some();
        state.owner = owner.ok_or_else(|| Failure::usage("a pool needs the key of a person"))?;
        (state.name, state.size) = (name.clone(), size.to_string());
        state.max = flags.max.unwrap_or_default().into();
        let key = format!("{}{}/{name}", view::Pool::PREFIX, state.owner);
        let id = client.cluster_at(&masters).or_fail()?;
        let id = id.ok_or_else(|| Failure::unreachable("no master answers"))?;
        // A token has 15 characters, which is the longest name that every PBS takes.
        let prefix = format!("r{:06x}", node::machine::id(&format!("{id} {key}")).0 & 0xff_ffff);
        let arguments = flags.arguments.clone();
        let timeout = flags.call_timeout;
        let provider =
            Provider { script, pool: name, prefix, size: size.clone(), arguments, timeout };
        let stop = Stop::on_signals().context(|| "watch for signals".into())?;
        let token = format!("{}00000000", provider.prefix);
        provider.call("check", &[("TOKEN", &token)], &template.script(&token), &stop).map_err(
            |error| Failure::failed(error).hint("correct the size, or the arguments after --"),
        )?;
        let max = state.max;
        let backlog = flags.backlog.into();
        let join_timeout = flags.join_timeout;
        let limits = Limits { size, max, backlog, join_timeout, idle_timeout: flags.idle_timeout };
        let reported_at = Instant(0);
        let clock = Clock::start();
        Ok(Service {
            first_sizes: Vec::new(),
            cluster,
            client,
            provider,
            template,
            limits,
            key,
            state,
            reported_at,
            clock,
            stop,
        })
    }

    fn run(mut self, flags: &flags::Pool) -> Result<(), Failure> {
        let mut pool = Pool::new(self.limits.clone());
        let mut lock = None::<Lock>;
        let thread = std::thread::current();
        let mut last_note = String::new();
        self.stop.on_request(move || thread.unpark());
        if flags.parent.is_some() {
            output::print("ready\n")?;
        }
        let mut has_led = false;
        // The kernel would send a signal for each thread of the parent, and the second ends a process.
        let parent = || rustix::process::getppid().map(|it| it.as_raw_pid().unsigned_abs());
        while !self.stop.is_requested() && flags.parent.is_none_or(|it| parent() == Some(it)) {
            let note = match self.hold(&mut lock) {
                Ok(Some(lock)) => {
                    has_led = true;
                    self.round(&mut pool, lock)
                }
                Ok(None) => {
                    // The other pool changes the allocations meanwhile.
                    (pool, has_led) = (Pool::new(self.limits.clone()), false);
                    Ok("another process runs this pool; this one takes over when it ends".into())
                }
                Err(error) => Err(error),
            };
            let note = note.unwrap_or_else(|error| {
                format!("nothing changes until a master answers: {}", node::log::chain(&error))
            });
            if note != last_note {
                output::note(Code::Progress, &note);
                last_note = note;
            }
            std::thread::park_timeout(INTERVAL.to_std());
        }
        if !has_led {
            return Ok(());
        }
        let leaving = flags.parent.map_or(Leaving::CancelPending, |_| Leaving::CancelAll);
        pool.leave(self.clock.now(), leaving);
        self.perform(&mut pool, &Stop::new(), &|| true);
        self.client.set_timeout(INTERVAL);
        // Without masters, the state soon shows that the pool has stopped.
        let _ = self.write(None);
        Ok(())
    }

    /// Returns the pool's lock, unless another process has it.
    fn hold<'a>(&self, lock: &'a mut Option<Lock>) -> Result<Option<&'a Lock>, ClientError> {
        loop {
            let claim = match lock.take() {
                Some(claim) => claim,
                None => self.client.begin_lock(&self.key, LockMode::Exclusive)?,
            };
            match claim.wait_for(INTERVAL)? {
                LockStatus::Lost => {}
                LockStatus::Held { .. } => return Ok(Some(lock.insert(claim))),
                LockStatus::Waiting => {
                    *lock = Some(claim);
                    return Ok(None);
                }
                LockStatus::Requested => *lock = Some(claim),
            }
        }
    }

    /// Observes the cluster, acts, and returns the state in words.
    fn round(&mut self, pool: &mut Pool, lock: &Lock) -> Result<String, ClientError> {
        // The roster comes second, so that it has every worker whose tasks the demand shows.
        let mut demand = self.client.demand()?;
        let roster = self.client.roster()?;
        demand.retain(|it| self.state.shared || it.owner == self.state.owner);
        self.leave_first_sizes(&mut demand);
        let workers = roster.nodes.iter().filter(|it| it.role == Role::Worker);
        let tokens = workers.filter_map(|it| roster.profile(it.node).name.rsplit('.').next());
        let tokens = tokens.filter(|it| it.starts_with(&self.provider.prefix));
        pool.observe(self.clock.now(), &demand, tokens.map(str::to_owned).collect::<BTreeSet<_>>());
        // The first report precedes a call that may hang.
        self.publish(pool)?;
        self.perform(pool, &self.stop, &|| lock.token().is_some());
        self.publish(pool)?;
        let view::Pool { workers, text, error, .. } = &self.state;
        let error = error.as_ref().map(|error| format!("; last error: {error}"));
        Ok(format!("workers: {workers}; {text}{}", error.unwrap_or_default()))
    }

    fn perform(&self, pool: &mut Pool, stop: &Stop, may_act: &dyn Fn() -> bool) {
        let Service { provider, clock, .. } = self;
        while may_act()
            && !stop.is_requested()
            && let Some(step) = pool.next(clock.now())
        {
            match step {
                Step::List => {
                    let list = provider.list(stop);
                    pool.listed(clock.now(), list);
                }
                Step::Start => {
                    let token = format!("{}{:08x}", provider.prefix, fastrand::u32(1..));
                    let script = self.template.script(&token);
                    let said = provider.call("start", &[("TOKEN", &token)], &script, stop);
                    let id =
                        said.map(|it| it.split_whitespace().last().unwrap_or(&token).to_owned());
                    pool.started(clock.now(), token, id);
                }
                Step::Cancel { token, id, is_pending } => {
                    let state = if is_pending { "pending" } else { "running" };
                    let variables = [("TOKEN", &*token), ("ID", &id), ("STATE", state)];
                    let said = provider.call("cancel", &variables, "", stop);
                    output::notes(Code::NodeTrouble, said.err());
                }
                Step::ReadLog { token, id } => {
                    let said = provider.call("log", &[("TOKEN", &token), ("ID", &id)], "", stop);
                    pool.read_log(&last_lines(&said.unwrap_or_default()));
                }
            }
        }
    }

    /// Takes the tasks out of the demand for which a pool of smaller machines starts workers, and notes
    /// those for which this is such a pool.
    fn leave_first_sizes(&mut self, demand: &mut Vec<Demand>) {
        let key = |it: &Demand| node::machine::id(&format!("{} {:?}", it.owner, it.size)).0 as u32;
        let is_own = |it: &Demand| self.provider.size.fits_only_first(&it.size);
        self.first_sizes =
            demand.iter().filter(|it| is_own(it)).map(key).take(FIRST_SIZES).collect();
        if demand.iter().any(|it| it.size.second_memory_bytes > 0 && !is_own(it)) {
            let working =
                self.cluster.pools().into_iter().flatten().filter(|it| it.error.is_none());
            let taken = BTreeSet::from_iter(working.flat_map(|it| it.first_sizes));
            demand.retain(|it| is_own(it) || !taken.contains(&key(it)));
        }
    }

    /// Writes the state into the keyspace if it has changed or is old.
    fn publish(&mut self, pool: &Pool) -> Result<(), ClientError> {
        let mut state = self.state.clone();
        let now = self.clock.now();
        (state.workers, state.starting) = pool.counts();
        state.first_sizes.clone_from(&self.first_sizes);
        (state.text, state.error) = (pool.sentence(), pool.error().cloned());
        if state != self.state || now >= self.reported_at + REPORT_INTERVAL {
            state.reported_unix_us = time_of_day().as_micros();
            self.write(serde_json::to_vec(&state).ok())?;
            (self.state, self.reported_at) = (state, now);
        }
        Ok(())
    }

    fn write(&self, value: Option<Vec<u8>>) -> Result<(), ClientError> {
        self.client
            .transact(Vec::new(), vec![Write { key: self.key.clone().into(), value }])
            .map(drop)
    }
}

fn name_of(flags: &flags::Pool, script: &str) -> Result<String, Failure> {
    let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-';
    let stem = script.rsplit('/').next().and_then(|it| it.split('.').next()).unwrap_or_default();
    let name = flags.name.clone().unwrap_or_else(|| stem.to_lowercase().replace('_', "-"));
    if (1..=NAME_BYTES).contains(&name.len()) && name.chars().all(is_plain) {
        return Ok(name);
    }
    Err(Failure::usage(format!("{name:?} cannot be the name of a pool"))
        .hint(format!("give --name up to {NAME_BYTES} small letters, digits and dashes")))
}
