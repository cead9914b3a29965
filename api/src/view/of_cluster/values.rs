//! The values of keys and of registers.

use client::logic::answers::KeyValue;
use client::logic::registers::TaggedValue;
use node::text::hex;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Value {
    /// The key, as it was set.
    pub key: String,
    /// A number that rises with each change. Transactions compare it.
    pub version: u64,
    /// The value, if it is UTF-8.
    pub text: Option<String>,
    /// The value. JSON has two digits per byte.
    #[serde(rename = "hex", serialize_with = "digits")]
    #[schemars(with = "String")]
    pub bytes: Vec<u8>,
}

/// A register with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Register {
    /// Its address.
    pub register: u64,
    /// False if the register was never written.
    pub written: bool,
    /// The value, if it is UTF-8.
    pub text: Option<String>,
    /// The value, if the register was written. JSON has two digits per byte.
    #[serde(rename = "hex", serialize_with = "optional_digits")]
    #[schemars(with = "Option<String>")]
    pub bytes: Option<Vec<u8>>,
    /// The number of the write among all writes to this register; 0 if it was never written.
    pub sequence: u64,
    /// The writer; a program gets a new UUID at each start.
    pub writer: Uuid,
    /// The number of the write among all writes of its writer.
    pub operation: u64,
}

impl Value {
    pub(crate) fn of(entry: KeyValue, prefix: &str) -> Value {
        Value {
            key: String::from_utf8_lossy(entry.key.get(prefix.len()..).unwrap_or_default())
                .into_owned(),
            version: entry.version.0,
            text: String::from_utf8(entry.value.clone()).ok(),
            bytes: entry.value,
        }
    }
}

impl Register {
    pub(crate) fn of(register: u64, found: TaggedValue) -> Register {
        let written = found.is_written();
        let tag = found.tag;
        let bytes = written.then_some(found.value);
        Register {
            register,
            written,
            text: bytes.clone().and_then(|it| String::from_utf8(it).ok()),
            bytes,
            sequence: tag.sequence,
            writer: Uuid::from_u128(tag.writer),
            operation: tag.operation,
        }
    }
}

fn digits<S: serde::Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    hex(bytes).serialize(to)
}

fn optional_digits<S: serde::Serializer>(
    bytes: &Option<Vec<u8>>,
    to: S,
) -> Result<S::Ok, S::Error> {
    bytes.as_deref().map(hex).serialize(to)
}
