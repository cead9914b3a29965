//! `remuda kv`: reads and changes the values that the masters keep for users.

use client::Code;
use remuda::Transaction;
use terminal::connect::cluster;
use terminal::failure::Failure;
use terminal::output::human::Table;
use terminal::output::{self, json};

use super::values::{self, Capacity};
use crate::flags::{self, GetKey, Kv, ListKeys};

const CAPACITY: Capacity = Capacity { place: "key", limit: Transaction::VALUE_BYTES };

/// Runs `remuda kv`.
pub(crate) fn run(flags: &Kv) -> Result<(), Failure> {
    match flags {
        Kv::Get(flags) => get(flags),
        Kv::List(flags) => list(flags),
        Kv::Txn(flags) => transact(flags),
        Kv::Put(flags) => {
            if flags.key.starts_with("setting/") {
                output::note(
                    Code::IgnoredOption,
                    "this key has no effect on the cluster; see: remuda cluster setting --help",
                );
            }
            let value = values::read(flags.value.as_deref(), flags.file.as_deref(), CAPACITY)?;
            Ok(cluster(&flags.cluster_args)?.set_value(&flags.key, value)?)
        }
        Kv::Delete(flags) => Ok(cluster(&flags.cluster_args)?.remove_value(&flags.key)?),
    }
}

fn get(flags: &GetKey) -> Result<(), Failure> {
    let Some(value) = cluster(&flags.listing.cluster_args)?.value(&flags.key)? else {
        let text = format!("the key {:?} does not exist", flags.key);
        return Err(Failure::failed(text).hint("list the keys: remuda kv list"));
    };
    if flags.listing.json { json::print(&value) } else { values::print(&value.bytes) }
}

fn list(flags: &ListKeys) -> Result<(), Failure> {
    let all = cluster(&flags.listing.cluster_args)?
        .values(flags.prefix.as_deref().unwrap_or_default())?;
    if flags.listing.json {
        return json::print(&all);
    }
    let mut table = Table::new(&["key", "version", "value"]);
    for it in all {
        table.row(vec![
            values::line(it.key.as_bytes()),
            it.version.to_string(),
            values::line(&it.bytes),
        ]);
    }
    output::print(&table.render())
}

fn transact(flags: &flags::Transaction) -> Result<(), Failure> {
    let mut changes = Transaction::new();
    flags.conditions.iter().for_each(|(key, version)| _ = changes.if_version(key, *version));
    flags.put.iter().for_each(|(key, value)| _ = changes.set(key, value.as_bytes()));
    flags.delete.iter().for_each(|key| _ = changes.remove(key));
    match cluster(&flags.cluster_args)?.transact(&changes)? {
        Some(version) => output::print(&format!("{version}\n")),
        None => Err(Failure::failed("a key has another version, so nothing was changed")
            .hint("read the keys again: remuda kv list")),
    }
}
