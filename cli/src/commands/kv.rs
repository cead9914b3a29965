//! `remuda kv`: reads and changes users' keys, which the masters keep below `kv/`.

use std::collections::BTreeSet;

use client::logic::answers::KeyValue;
use client::logic::jobs::{Compare, Write};
use proto::ids::LogIndex;
use serde::Serialize;

use super::connect::{OrFail, connect};
use super::values::{self, Capacity};
use crate::failure::Failure;
use crate::flags::{GetKey, Kv, ListKeys, Transaction};
use crate::output::human::Table;
use crate::output::{self, json};

/// The part of the keyspace that belongs to users.
const PREFIX: &str = "kv/";

/// Every master keeps all values in memory and in each snapshot.
const CAPACITY: Capacity = ("key", 16 << 10);

/// The JSON form of a key.
#[derive(Debug, Serialize)]
struct KeyJson {
    key: String,
    version: u64,
    /// The value, if it is valid UTF-8.
    text: Option<String>,
    hex: String,
}

impl KeyJson {
    fn of(entry: &KeyValue) -> KeyJson {
        KeyJson {
            key: String::from_utf8_lossy(&entry.key[PREFIX.len()..]).into_owned(),
            version: entry.version.0,
            text: String::from_utf8(entry.value.clone()).ok(),
            hex: values::hex(&entry.value),
        }
    }
}

fn stored(key: &str) -> Vec<u8> {
    format!("{PREFIX}{key}").into_bytes()
}

/// Runs `remuda kv`.
pub(super) fn run(flags: &Kv) -> Result<(), Failure> {
    let (cluster, key, value) = match flags {
        Kv::Get(flags) => return get(flags),
        Kv::List(flags) => return list(flags),
        Kv::Txn(flags) => return transact(flags),
        Kv::Put(flags) => {
            let value = values::read(flags.value.as_deref(), flags.file.as_deref(), CAPACITY)?;
            (&flags.cluster_args, &flags.key, Some(value))
        }
        Kv::Delete(flags) => (&flags.cluster_args, &flags.key, None),
    };
    let writes = vec![Write { key: stored(key), value }];
    connect(cluster)?.transact(Vec::new(), writes).or_fail().map(drop)
}

fn get(flags: &GetKey) -> Result<(), Failure> {
    let key = stored(&flags.key);
    let page = connect(&flags.listing.cluster_args)?.keys(&key, b"", 1).or_fail()?;
    let Some(entry) = page.items.iter().find(|entry| entry.key == key) else {
        let text = format!("the key {:?} does not exist", flags.key);
        return Err(Failure::failed(text).hint("list the keys: remuda kv list"));
    };
    if flags.listing.json { json::print(&KeyJson::of(entry)) } else { values::print(&entry.value) }
}

fn list(flags: &ListKeys) -> Result<(), Failure> {
    let client = connect(&flags.listing.cluster_args)?;
    let prefix = stored(flags.prefix.as_deref().unwrap_or_default());
    let (mut entries, mut next) = (Vec::new(), Some(Vec::new()));
    while let Some(after) = next {
        let page = client.keys(&prefix, &after, 0).or_fail()?;
        entries.extend(page.items);
        next = page.next;
    }
    if flags.listing.json {
        return json::print(&entries.iter().map(KeyJson::of).collect::<Vec<_>>());
    }
    let mut table = Table::new(&["KEY", "VERSION", "VALUE"]);
    for entry in &entries {
        let (key, value) = (values::line(&entry.key[PREFIX.len()..]), values::line(&entry.value));
        table.row(vec![key, entry.version.to_string(), value]);
    }
    output::print(&table.render())
}

fn transact(flags: &Transaction) -> Result<(), Failure> {
    let puts = flags.put.iter().map(|(key, value)| (key, Some(value)));
    let (mut writes, mut written) = (Vec::new(), BTreeSet::new());
    for (key, value) in puts.chain(flags.delete.iter().map(|key| (key, None))) {
        if !written.insert(key) {
            return Err(Failure::usage(format!(
                "the key {key:?} is changed twice: keep one change"
            )));
        }
        let value = value.map(|value| values::limited(value.as_bytes(), "the value", CAPACITY));
        writes.push(Write { key: stored(key), value: value.transpose()? });
    }
    let compare = |(key, at): &(String, u64)| Compare { key: stored(key), version: LogIndex(*at) };
    let compares = flags.conditions.iter().map(compare).collect();
    match connect(&flags.cluster_args)?.transact(compares, writes).or_fail()? {
        Some(version) => output::print(&format!("{version}\n")),
        None => Err(Failure::failed("a key has another version, so nothing was changed")
            .hint("read the keys again: remuda kv list")),
    }
}
