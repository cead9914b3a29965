//! Finds the key with which a client connects to a closed cluster.
//!
//! An entry `key:FILE` in the list of addresses names the key file. Without one, the client takes
//! the key of its task, or the file in `~/.config/remuda` that knows one of the addresses.

use std::io;
use std::path::{Path, PathBuf};

use node::keys::{Credentials, KEY_ENTRY, KeyPair};
use proto::access::{key_of, without_key};
use proto::secret::TASK_KEY;

const NO_ACCESS: &str = "this task has no key for its closed cluster: submit its job with --access, \
                         or in Python with options(access=True)";

/// Returns the folder of the user's cluster files.
#[must_use]
pub fn config_folder() -> Option<PathBuf> {
    node::user_folders::config()
}

/// Returns the credentials for the closed clusters that have a file in `folder`, sorted by file.
#[must_use]
pub fn joined_clusters(folder: &Path) -> Vec<Credentials> {
    let paths = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path());
    let mut paths: Vec<PathBuf> =
        paths.filter(|it| it.extension() == Some("toml".as_ref())).collect();
    paths.sort();
    paths.iter().filter_map(|path| Credentials::read(path).ok().flatten()).collect()
}

/// Splits a list of addresses into the real addresses and the credentials, which are `None` for an
/// open cluster.
///
/// # Errors
/// Fails if a key file that the list names is unreadable or has no key.
pub fn resolve(mut addresses: Vec<String>) -> io::Result<(Vec<String>, Option<Credentials>)> {
    let named = addresses.extract_if(.., |it| it.starts_with(KEY_ENTRY)).last();
    let found = if let Some(path) = named.as_ref().and_then(|it| it.strip_prefix(KEY_ENTRY)) {
        let found = Credentials::read(Path::new(path))?;
        Some(found.ok_or_else(|| io::Error::other(format!("{path} is missing or has no key")))?)
    } else if let Some(key) = variable(TASK_KEY)
        && is_of_this_task(&addresses)
    {
        let key = key.parse().map_err(|error| io::Error::other(format!("${TASK_KEY}: {error}")))?;
        Some(Credentials { key, masters: addresses.clone(), file: None })
    } else {
        let is_same = |known: &String, given: &String| match key_of(given) {
            Some(key) => key_of(known) == Some(key),
            None => without_key(known) == given,
        };
        let knows = |it: &Credentials| {
            it.masters.iter().any(|known| addresses.iter().any(|given| is_same(known, given)))
        };
        config_folder().and_then(|folder| joined_clusters(&folder).into_iter().find(knows))
    };
    let credentials = match found {
        // A restored master has the key of the original. So the file's masters must not stand in for an
        // address that the file lacks, and the file must not learn that address.
        Some(found) if is_elsewhere(&found, &addresses) => {
            Credentials { masters: Vec::new(), file: None, ..found }.preferring(&addresses)
        }
        Some(found) => found.preferring(&addresses),
        None if is_of_this_task(&addresses) => return Err(io::Error::other(NO_ACCESS)),
        // With some key, the client at least hears that it needs an invitation.
        None if addresses.iter().any(|it| key_of(it).is_some()) => {
            Credentials { key: KeyPair::generate()?, masters: addresses, file: None }
        }
        None => return Ok((addresses, None)),
    };
    Ok((credentials.masters.clone(), Some(credentials)))
}

/// Returns true if the given addresses name a master by its key, and `known` has none of them.
fn is_elsewhere(known: &Credentials, given: &[String]) -> bool {
    given.iter().any(|address| key_of(address).is_some())
        && !given.iter().any(|address| known.masters.contains(&known.complete(address)))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Returns true if this process belongs to a task of the closed cluster with these masters.
fn is_of_this_task(addresses: &[String]) -> bool {
    let own = variable("REMUDA_PROGRESS").and(variable("REMUDA_CLUSTER")).unwrap_or_default();
    own.split(',').filter_map(key_of).any(|key| addresses.iter().any(|it| key_of(it) == Some(key)))
}
