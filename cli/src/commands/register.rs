//! `remuda register`: reads, writes and watches the registers that tasks and clients share.

use client::Client;
use client::logic::registers::TaggedValue;
use node::stop::Stop;
use proto::ids::NodeId;
use proto::limits::REGISTER_VALUE_BYTES;
use proto::time::Duration;
use serde::Serialize;

use super::connect::{OrFail, connect};
use super::roster::named;
use super::values::{self, Capacity, hex, line};
use crate::failure::{Context, Failure};
use crate::flags::{GetRegister, Register, SetRegister, WatchRegister};
use crate::output::{self, json};

/// The maximum delay in noticing Ctrl-C while waiting for replicas.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const CAPACITY: Capacity = ("register", REGISTER_VALUE_BYTES);

/// The JSON form of a register.
#[derive(Debug, PartialEq, Serialize)]
struct RegisterJson {
    register: u64,
    /// True if the register has ever been written.
    written: bool,
    /// The value, if it is valid UTF-8.
    text: Option<String>,
    /// The value in hexadecimal.
    hex: Option<String>,
    sequence: u64,
    writer: String,
    operation: u64,
}

impl RegisterJson {
    fn of(register: u64, found: Option<&TaggedValue>) -> RegisterJson {
        let tag = found.map(|found| found.tag).unwrap_or_default();
        let value = found.map(|found| found.value.as_slice());
        let text = value.and_then(|value| std::str::from_utf8(value).ok());
        RegisterJson {
            register,
            written: found.is_some(),
            text: text.map(str::to_owned),
            hex: value.map(hex),
            sequence: tag.sequence,
            writer: NodeId(tag.writer).to_string(),
            operation: tag.operation,
        }
    }
}

/// Runs `remuda register`.
pub(super) fn run(flags: &Register) -> Result<(), Failure> {
    match flags {
        Register::Get(flags) => get(flags),
        Register::Set(flags) => set(flags),
        Register::Watch(flags) => watch(flags),
    }
}

/// Prints the raw value, so that it can be redirected to a file.
fn get(flags: &GetRegister) -> Result<(), Failure> {
    let client = connect(&flags.listing.cluster_args)?;
    let address = flags.address;
    let (found, whose) = match &flags.node {
        None => (read(&client, address)?, "no value was ever written to".to_owned()),
        Some(node) => {
            let roster = client.roster().or_fail()?;
            let node = named(&roster, node, proto::status::Role::Storage)?.node;
            let whose = format!("storage node {} has no copy of", roster.name(node));
            (client.register_local(address, node).or_fail()?, whose)
        }
    };
    if flags.listing.json {
        json::print(&RegisterJson::of(address, found.as_ref()))?;
    }
    let Some(found) = found else {
        return Err(Failure::failed(format!("{whose} register {address}")));
    };
    if flags.listing.json {
        return Ok(());
    }
    values::print(&found.value)
}

fn read(client: &Client, address: u64) -> Result<Option<TaggedValue>, Failure> {
    let found = client.begin_register_read(address).wait().map_err(Into::into).flatten();
    let found = found.or_fail()?;
    Ok(found.is_written().then_some(found))
}

fn set(flags: &SetRegister) -> Result<(), Failure> {
    let value = values::read(flags.value.as_deref(), flags.file.as_deref(), CAPACITY)?;
    let client = connect(&flags.listing.cluster_args)?;
    let stored = client.begin_register_write(flags.address, value);
    let stored = stored.wait().map_err(Into::into).flatten().or_fail()?;
    if flags.listing.json {
        json::print(&RegisterJson::of(flags.address, Some(&stored)))?;
    }
    Ok(())
}

/// Prints each new value until interrupted. Continues if a majority is temporarily unavailable.
fn watch(flags: &WatchRegister) -> Result<(), Failure> {
    let client = connect(&flags.listing.cluster_args)?;
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    let waiter = std::thread::current();
    stop.on_request(move || waiter.unpark());
    let mut latest = TaggedValue::default();
    while !stop.is_requested() {
        let mut pending = client.begin_register_read(flags.address);
        let found = loop {
            match pending.wait_for(POLL_INTERVAL) {
                Ok(Some(found)) => break found,
                Ok(None) if stop.is_requested() => return Ok(()),
                Ok(None) => {}
                Err(error) => return Err(Failure::failed(error.to_string())),
            }
        };
        match found {
            Ok(found) if found.tag != latest.tag => {
                if flags.listing.json {
                    json::print(&RegisterJson::of(flags.address, Some(&found)))?;
                } else {
                    output::print(&format!("{}\n", line(&found.value)))?;
                }
                latest = found;
            }
            Ok(_) => {}
            Err(error) => output::note(&error.to_string()),
        }
        if !stop.is_requested() {
            std::thread::park_timeout(flags.interval.to_std());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proto::register::Tag;

    use super::*;

    #[test]
    fn values_are_shown_as_text_if_they_are_printable() {
        assert_eq!(line(b"half done"), "half done");
        assert_eq!(line("größer".as_bytes()), "größer");
        assert_eq!(line(b"two\nlines"), "0x74776f0a6c696e6573");
        assert_eq!((line(&[0xff, 1]), line(b"")), ("0xff01".to_owned(), String::new()));
    }

    #[test]
    fn an_unwritten_register_has_no_value() {
        let empty = RegisterJson::of(7, None);
        assert_eq!((empty.written, empty.text, empty.hex), (false, None, None));
        let tag = Tag { sequence: 3, writer: 1, operation: 2 };
        let bytes = RegisterJson::of(7, Some(&TaggedValue { tag, value: vec![0xff] }));
        assert_eq!((bytes.text, bytes.hex.as_deref()), (None, Some("ff")));
        let text = RegisterJson::of(7, Some(&TaggedValue { tag, value: b"on".to_vec() }));
        assert_eq!((text.text.as_deref(), text.hex.as_deref()), (Some("on"), Some("6f6e")));
        assert_eq!((text.sequence, text.operation), (3, 2));
    }

    #[test]
    fn input_longer_than_a_register_is_refused() {
        assert_eq!(
            values::limited(&[1; REGISTER_VALUE_BYTES][..], "it", CAPACITY).unwrap().len(),
            64 << 10
        );
        assert!(values::limited(std::io::repeat(1), "it", CAPACITY).is_err());
    }
}
