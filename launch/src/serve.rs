//! `remuda serve`: runs one node in the foreground until it is stopped.

mod dismissal;
mod gateway;
mod install;
mod joining;
mod moving;

use std::path::Path;

use client::Code;
use client::credentials::resolve;
use node::config::{ConfigError, Loaded, NodeConfig, Origin, Override};
use node::descriptors::path_of;
use node::logic::network::Dismissal;
use node::stop::Stop;
use remuda::flags::ClusterArgs;
use rustix::process::{Pid, Signal};
use serde::Serialize;
use serde::de::DeserializeOwned;
use terminal::failure::{Context, Failure};
use terminal::output;
use worker::FolderLifetime;

use crate::flags::{Serve, Tier};
pub use joining::admit;
pub use joining::lasting_data;
use joining::{Entrance, TemporaryData, own_address, setting};

/// The pause between the attempts of `--wait`.
const JOIN_PAUSE: std::time::Duration = std::time::Duration::from_millis(500);

/// The part of a configuration that all tiers have.
#[derive(serde::Deserialize)]
pub struct AnyTier {
    pub node: NodeConfig,
}

/// Runs a node of the tier selected by the flags.
pub fn run(flags: &Serve, version: &str) -> Result<(), Failure> {
    if let Some(parent) = flags.parent {
        end_with(parent)?;
    }
    if flags.install {
        install::prepare()?;
    }
    let failed = || format!("run a {}", flags.tier.role());
    match flags.tier {
        Tier::Master => serve(
            flags,
            version,
            |it: &master::Config| &it.node,
            |it, stop, _| master::run(it, stop).context(failed),
        ),
        Tier::Balancer => serve(
            flags,
            version,
            |it: &balancer::config::Config| &it.node,
            |it, stop, _| balancer::run(it, stop).context(failed),
        ),
        Tier::Worker => serve(
            flags,
            version,
            |it: &worker::config::Config| &it.node,
            |it, stop, stay| worker::run_as(it, stay, &stop).context(failed),
        ),
        Tier::Storage => serve(
            flags,
            version,
            |it: &storage::config::Config| &it.node,
            |it, stop, _| storage::run(it, stop).context(failed),
        ),
        Tier::Machine => Err(Failure::usage("a machine is not a node")),
        Tier::Gateway => serve(
            flags,
            version,
            |it: &::gateway::config::Config| &it.node,
            |it, stop, _| gateway::run(&it, flags.cluster.as_deref(), &stop),
        ),
    }
}

fn serve<C: DeserializeOwned + Serialize>(
    flags: &Serve,
    version: &str,
    node: fn(&C) -> &NodeConfig,
    run: impl FnOnce(C, Stop, FolderLifetime) -> Result<(), Failure>,
) -> Result<(), Failure> {
    // The file is read several times, and a pipe would be empty after the first.
    let copy = flags.config.as_deref().filter(|it| it.exists() && !it.is_file() && !it.is_dir());
    let copy = copy.map(|pipe| crate::child::input(&std::fs::read(pipe)?));
    let copy = copy.transpose().context(|| "read the configuration".into())?;
    let copied = copy.as_ref().map(path_of);
    let file = copied.as_deref().or(flags.config.as_deref());
    let (loaded, entrance): (Loaded<C>, _) = with_retries(flags, || settings(flags, file, node))?;
    if flags.show_config {
        let text = loaded.show().context(|| "show the configuration".into())?;
        return output::print(&text);
    }
    let settings = &node(&loaded.settings).clone();
    let tier = flags.tier.role();
    dismissal::refuse_marked(&settings.data, tier)?;
    if flags.install {
        entrance.enter(settings, tier)?;
        return install::install(&loaded, settings, tier);
    }
    node::log::start(&settings.log, settings.log_file.as_deref(), settings.log_rotate_bytes)
        .map_err(|error| Failure::usage(node::log::chain(&error)))?;
    if let Err(error) = node::descriptors::raise() {
        tracing::warn!(%error, "the limit of open descriptors stays low");
    }
    with_retries(flags, || entrance.enter(settings, tier))?;
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    tracing::info!(%tier, version, "starting");
    let log_file = settings.log_file.is_some();
    end_with_folder(&settings.data, stop.clone());
    let has_moved = moving::watch(&settings.listen, entrance.routed_to.clone(), stop.clone());
    let ended = run(
        loaded.settings,
        stop.clone(),
        if entrance.temporary.is_some() { FolderLifetime::Once } else { FolderLifetime::Lasting },
    );
    let change = match stop.dismissal() {
        _ if stop.signal().is_some() => None,
        Some(Dismissal::Namesake(reason)) => {
            return dismissal::obey(&reason, false, settings, tier);
        }
        Some(Dismissal::Outdated(reason)) => return dismissal::obey(&reason, true, settings, tier),
        Some(Dismissal::Restored) => Some("the masters were restored from a backup"),
        None => has_moved.is_requested().then_some("the machine has another address now"),
    };
    if let Some(change) = change {
        drop(entrance);
        return Err(moving::start_again(change, copy.is_none()));
    }
    match &ended {
        Ok(()) => tracing::info!(%tier, "ended"),
        // Without a log file, the log is standard error, which gets the final error anyway.
        Err(error) if log_file => tracing::error!(%tier, error = error.text(), "ended"),
        Err(_) => {}
    }
    ended
}

/// With `--wait`, repeats a step while it finds no master.
fn with_retries<T>(flags: &Serve, step: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
    let mut is_said = false;
    loop {
        match step() {
            Err(failure) if flags.wait && failure.is_unreachable() => {
                if !std::mem::replace(&mut is_said, true) {
                    output::note(
                        Code::Waiting,
                        &format!("waiting for a master: {}", failure.text()),
                    );
                }
                std::thread::sleep(JOIN_PAUSE);
            }
            result => return result,
        }
    }
}

/// Returns the effective settings. A node that is given a cluster or an invitation needs no file.
fn settings<C: DeserializeOwned>(
    flags: &Serve,
    file: Option<&Path>,
    node: fn(&C) -> &NodeConfig,
) -> Result<(Loaded<C>, Entrance), Failure> {
    let named = |token: &String| format!("{}.{token}", node::machine::host_name());
    if flags.allocation.is_some() && flags.tier != Tier::Worker {
        return Err(Failure::usage("--allocation is for workers only"));
    }
    let given = [
        ("--allocation", "node.name", flags.allocation.as_ref().map(named)),
        ("--insecure", "node.insecure", flags.insecure.then(|| "true".to_owned())),
        ("--until", "worker.until", flags.until.clone()),
        ("--idle-timeout", "worker.idle_timeout", flags.idle_timeout.clone()),
        ("--token-file", "gateway.token_file", flags.token_file.clone()),
    ];
    let set = |(flag, key, value): (&str, &str, Option<String>)| {
        Some(Override { flag: flag.into(), key: key.into(), value: value? })
    };
    let mut overrides: Vec<Override> = given.into_iter().filter_map(set).collect();
    let tier = flags.tier;
    let environment = node::config::environment();
    for Override { flag, key, .. } in &overrides {
        let table = key.split('.').next().unwrap_or_default();
        if !["node", tier.role().name()].contains(&table) {
            return Err(Failure::usage(format!("{flag} is for {table}s only")));
        }
    }
    let installed =
        Some(install::config_path(tier.role())).filter(|it| flags.install && it.exists());
    let file = file.or(installed.as_deref());
    let mut entrance = Entrance::default();
    if flags.cluster.is_some() && tier != Tier::Gateway {
        let found = terminal::connect::find(&ClusterArgs { cluster: flags.cluster.clone() })?;
        let (masters, person) = resolve(found.addresses).context(|| "read your key".into())?;
        overrides.push(setting("masters", masters.join(",")));
        entrance.person = person;
    }
    let trial = node::config::load::<C>(file, &environment, &overrides);
    if matches!(&trial, Err(ConfigError::Missing { key, .. }) if key == "node.data") {
        let placeholder = [&overrides[..], &[setting("data", "/".into())]].concat();
        let trial: Loaded<C> = load(file, &placeholder)?;
        let is_invited = node(&trial.settings).join.is_some();
        let is_in_file = matches!(trial.origin("node.join"), Origin::File { .. });
        let is_service = flags.allocation.is_none()
            && (is_in_file || is_invited && rustix::process::geteuid().is_root());
        if tier == Tier::Worker && !is_service && (is_invited || flags.cluster.is_some()) {
            let temporary = entrance.temporary.insert(TemporaryData::make()?);
            overrides.push(setting("data", temporary.0.display().to_string()));
        } else if is_invited || tier == Tier::Gateway {
            overrides.push(setting("data", lasting_data(tier.role())?.display().to_string()));
        }
    }
    let loaded: Loaded<C> = load(file, &overrides)?;
    let settings = node(&loaded.settings);
    let invited =
        if tier != Tier::Gateway { settings.join.as_ref().map(|it| &it.masters) } else { None };
    if tier == Tier::Gateway && *loaded.origin("node.listen") == Origin::Default {
        overrides
            .push(setting("listen", format!("tcp://127.0.0.1:{}", ::gateway::config::USUAL_PORT)));
    }
    let derived: &[&str] = match (invited, &flags.cluster) {
        (Some(_), _) => &["listen"],
        (None, Some(_)) if tier == Tier::Worker => &["listen", "telemetry"],
        (None, _) => &[],
    };
    for key in
        derived.iter().filter(|key| *loaded.origin(&format!("node.{key}")) == Origin::Default)
    {
        let masters = invited.unwrap_or(&settings.masters);
        if *key == "listen" && tier != Tier::Master {
            entrance.routed_to.clone_from(masters);
        }
        overrides.push(setting(key, own_address(masters, &settings.data, key, tier.role())?));
    }
    Ok((load(file, &overrides)?, entrance))
}

/// Requests a stop when the folder's lock file disappears, which means that the folder was removed.
pub(crate) fn end_with_folder(folder: &Path, stop: Stop) {
    const INTERVAL: std::time::Duration = std::time::Duration::from_millis(500);
    let lock = folder.join("lock");
    let mut was_there = lock.exists();
    std::thread::spawn(move || {
        for round in 0u32.. {
            match lock.try_exists() {
                Ok(false) if was_there => break,
                found => was_there |= found.unwrap_or(false),
            }
            // Poll faster at first, because a node creates the file right after it starts.
            std::thread::sleep(if was_there || round > 100 { INTERVAL } else { INTERVAL / 50 });
        }
        tracing::warn!(lock = %lock.display(), "the data folder is gone");
        stop.request();
    });
}

/// Loads a tier's settings from the file, the environment and the flags.
pub fn load<C: DeserializeOwned>(
    file: Option<&Path>,
    overrides: &[Override],
) -> Result<Loaded<C>, Failure> {
    node::config::load(file, &node::config::environment(), overrides).map_err(|error| {
        let failure = Failure::usage(node::log::chain(&error));
        match file {
            Some(file) if !matches!(error, ConfigError::Read { .. }) => {
                failure.hint(format!("list all errors: remuda config check {}", file.display()))
            }
            _ => failure,
        }
    })
}

/// Loads a tier's settings from a file only.
pub fn load_file<C: DeserializeOwned>(file: &Path) -> Result<Loaded<C>, Failure> {
    node::config::load(Some(file), &[], &[])
        .map_err(|error| Failure::usage(node::log::chain(&error)))
}

/// Asks the kernel to send SIGTERM to this process when its parent exits.
pub fn end_with(parent: u32) -> Result<(), Failure> {
    let failed = || "watch the process that started this one".into();
    rustix::process::set_parent_process_death_signal(Some(Signal::TERM)).context(failed)?;
    // The parent may have exited before the call above.
    let is_there = rustix::process::getppid().map(Pid::as_raw_nonzero);
    if is_there.and_then(|pid| u32::try_from(pid.get()).ok()) == Some(parent) {
        return Ok(());
    }
    Err(Failure::failed(format!("process {parent} did not start this one, or has ended")))
}
