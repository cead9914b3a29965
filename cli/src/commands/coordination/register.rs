//! `remuda register`: reads, writes and watches the registers that tasks and clients share.

use client::Code;
use proto::limits::REGISTER_VALUE_BYTES;
use proto::status::Role;
use remuda::admin::nodes::named;
use terminal::connect::{OrFail, cluster};
use terminal::failure::Failure;
use terminal::output::{self, json};

use super::values::{self, Capacity};
use crate::flags::{GetRegister, Register, SetRegister, WatchRegister};

const CAPACITY: Capacity = Capacity { place: "register", limit: REGISTER_VALUE_BYTES };

/// Runs `remuda register`.
pub(crate) fn run(flags: &Register) -> Result<(), Failure> {
    match flags {
        Register::Get(flags) => get(flags),
        Register::Set(flags) => set(flags),
        Register::Watch(flags) => watch(flags),
    }
}

/// Prints the raw value, so that it can be redirected to a file.
fn get(flags: &GetRegister) -> Result<(), Failure> {
    let cluster = cluster(&flags.listing.cluster_args)?;
    let address = flags.address;
    let (found, lack) = match &flags.node {
        None => (cluster.register(address)?, "no value was ever written to".to_owned()),
        Some(node) => {
            let roster = cluster.client().roster().or_fail()?;
            let node = named(&roster, node, Role::Storage)?.node;
            let lack = format!("storage node {} has no copy of", roster.name(node));
            (cluster.register_copy(address, node.to_uuid())?, lack)
        }
    };
    if flags.listing.json {
        json::print(&found)?;
    }
    let value = found.bytes.ok_or_else(|| Failure::failed(format!("{lack} register {address}")))?;
    if flags.listing.json { Ok(()) } else { values::print(&value) }
}

fn set(flags: &SetRegister) -> Result<(), Failure> {
    let value = values::read(flags.value.as_deref(), flags.file.as_deref(), CAPACITY)?;
    let stored = cluster(&flags.listing.cluster_args)?.set_register(flags.address, value)?;
    if flags.listing.json { json::print(&stored) } else { Ok(()) }
}

/// Prints each new value until interrupted. Continues if a majority is temporarily unavailable.
fn watch(flags: &WatchRegister) -> Result<(), Failure> {
    let cluster = cluster(&flags.listing.cluster_args)?;
    let mut latest = None;
    output::end_on_signals()?;
    loop {
        match cluster.register(flags.address) {
            Ok(found) if latest.replace(found.clone()).as_ref() == Some(&found) => {}
            Ok(found) if found.written && flags.listing.json => json::print(&found)?,
            Ok(found) => {
                found.bytes.iter().try_for_each(|it| output::print(&(values::line(it) + "\n")))?
            }
            Err(error) => output::note(Code::NodeTrouble, &error.to_string()),
        }
        std::thread::sleep(flags.interval.to_std());
    }
}
