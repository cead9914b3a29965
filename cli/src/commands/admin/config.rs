//! `remuda config check`: reports all errors in a configuration file, whereas a daemon stops at the
//! first.

use std::path::Path;

use client::Code;
use launch::identity::identity_of;
use node::config::{self, ConfigError, NodeConfig, Override};
use serde::de::DeserializeOwned;
use terminal::failure::Failure;
use terminal::output;

use crate::flags::{Config, ConfigKind};

/// Runs `remuda config`.
pub(crate) fn run(flags: &Config) -> Result<(), Failure> {
    let Config::Check { file, kind } = flags;
    let kind = match kind {
        Some(kind) => *kind,
        None => kind_of(file)?,
    };
    let exposed = match kind {
        ConfigKind::Master => check(file, kind, |it: &master::Config| &it.node)?,
        ConfigKind::Balancer => check(file, kind, |it: &balancer::config::Config| &it.node)?,
        ConfigKind::Worker => check(file, kind, |it: &worker::config::Config| &it.node)?,
        ConfigKind::Storage => check(file, kind, |it: &storage::config::Config| &it.node)?,
        ConfigKind::Gateway => {
            load(file, |it: &gateway::config::Config| &it.node)?.check().map_err(Failure::usage)?;
            Vec::new()
        }
        ConfigKind::Client => {
            fail_on_errors(file, &config::check_flat::<node::keys::KeyFile>(file))?;
            client::find::read_cluster_file(file)
                .map_err(|error| Failure::usage(node::log::chain(&error)))?;
            Vec::new()
        }
    };
    output::print(&format!("{}: valid configuration of a {}\n", file.display(), kind.name()))?;
    for address in exposed {
        output::note(Code::Security, &address);
    }
    Ok(())
}

/// Checks a tier's file. Returns the warnings that a daemon would give about its addresses.
fn check<C: DeserializeOwned>(
    file: &Path,
    kind: ConfigKind,
    node: fn(&C) -> &NodeConfig,
) -> Result<Vec<String>, Failure> {
    let settings = load(file, node)?;
    let node = node(&settings);
    // `remuda cluster init` closes a cluster whose first master listens beyond loopback.
    let is_first =
        kind == ConfigKind::Master && node.masters.is_empty() && identity_of(&node.data).is_none();
    let is_closed = node.join.is_some()
        || is_first && !node::exposure::is_loopback(&node.listen)
        || node::daemon::credentials(node).is_ok_and(|it| it.is_some());
    let checked = if is_closed { Vec::new() } else { vec![&node.listen, &node.telemetry] };
    let exposed = checked.into_iter().filter_map(|address| {
        node::exposure::check(node.exposure(), address).err().map(|it| it.to_string())
    });
    Ok(exposed.chain(launch::founding::loopback_warning(node)).collect())
}

/// Loads a tier's file, or fails with all of its errors.
fn load<C: DeserializeOwned>(file: &Path, node: fn(&C) -> &NodeConfig) -> Result<C, Failure> {
    // An invited node has a default data folder.
    let data = Override { flag: String::new(), key: "node.data".into(), value: "/".into() };
    let with_default = config::load::<C>(Some(file), &[], &[data]).ok();
    if let Some(invited) = with_default.filter(|it| node(&it.settings).join.is_some()) {
        return Ok(invited.settings);
    }
    fail_on_errors(file, &config::check::<C>(file))?;
    Ok(launch::serve::load_file::<C>(file)?.settings)
}

/// Fails with a list of all errors, if there are any.
fn fail_on_errors(file: &Path, found: &[ConfigError]) -> Result<(), Failure> {
    let lines: Vec<String> = found.iter().map(|error| node::log::chain(error)).collect();
    match lines.as_slice() {
        [] => Ok(()),
        [only] => Err(Failure::usage(only.clone())),
        _ => {
            let count = lines.len();
            let lines = lines.join("\n  ");
            Err(Failure::usage(format!("{count} errors in {}:\n  {lines}", file.display())))
        }
    }
}

/// Guesses the kind of a file from its table names, which may be slightly misspelled.
fn kind_of(file: &Path) -> Result<ConfigKind, Failure> {
    let text = node::text::read(file)
        .map_err(|error| Failure::usage(format!("read {}: {error}", file.display())))?;
    // The file may have syntax errors, so scan its lines without parsing it.
    let keys = keys_of(&text);
    let names = ConfigKind::TABLES.map(|(table, _)| table);
    let exact = keys.iter().find_map(|key| names.iter().find(|name| *name == key).copied());
    let near = || keys.iter().find_map(|key| config::nearest(key, &names));
    let table = exact.or_else(near);
    let kind = ConfigKind::TABLES.into_iter().find(|(name, _)| Some(*name) == table);
    kind.map(|(_, kind)| kind).ok_or_else(|| {
        Failure::usage(format!("cannot tell which kind of node {} is for", file.display()))
            .hint("name the kind with --for master, balancer, worker, storage, gateway or client")
    })
}

/// Returns the table names in `text`, and the keys before the first table.
fn keys_of(text: &str) -> Vec<String> {
    let mut is_inside = false;
    let keys = text.lines().filter_map(|line| {
        let line = line.trim();
        let table = line.strip_prefix('[').and_then(|it| it.split(']').next());
        is_inside |= table.is_some();
        let key = || if is_inside { None } else { line.split_once('=').map(|(key, _)| key) };
        let name = table.or_else(key)?.trim();
        name.split('.').next().map(|it| it.trim().to_owned())
    });
    keys.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_a_file_is_guessed_from_its_tables() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x.toml");
        let kind = |text: &str| {
            std::fs::write(&path, text).unwrap();
            kind_of(&path).ok()
        };
        assert_eq!(kind("[node]\ndata = 'x'\n[storage]\n"), Some(ConfigKind::Storage));
        assert_eq!(kind("worker.slots = 3\nnode = "), Some(ConfigKind::Worker));
        assert_eq!(kind(" [ wroker ]\nslots = 3\n"), Some(ConfigKind::Worker));
        assert_eq!(kind("addresses = []\n"), Some(ConfigKind::Client));
        assert_eq!(kind("[node]\nworker = 'storage'\n"), None);
    }
}
