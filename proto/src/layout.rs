//! The parts that every message has: header, envelope, and a description of its fields.

use bytemuck::{Pod, Zeroable};

use crate::wire::{Field, Part, WireUuid};

/// The number and name of a message. Only the catalogue table implements this trait.
pub trait Numbered {
    /// Byte 0 of the record.
    const NUMBER: u8;
    /// The name of the message in C.
    const NAME: &'static str;
}

/// How the masters treat a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A query that is answered with one record.
    Read,
    /// A query that is answered with any number of records, followed by `list_end`.
    List,
    /// A change that goes through the log. A client may repeat it under a new request id.
    Again,
    /// A change that goes through the log. A client must check the state before it repeats the
    /// request.
    Once,
}

impl Rule {
    /// Returns true if the request goes through the log and the masters remember its reply.
    #[must_use]
    pub fn is_change(self) -> bool {
        matches!(self, Rule::Again | Rule::Once)
    }
}

/// Who may get the content of a message in a closed cluster. For a query, it is that of the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Every key. The message has nothing of a person beyond what the queue shows.
    Members,
    /// The keys that may read the job, name or secret that it is about. Others are refused.
    Owner,
    /// Every key, without what that key may not read.
    Filtered,
    /// Whoever knows the address of the block.
    Address,
    /// Only the keys that read everything.
    Admins,
}

/// The header of every record: a given struct of 25 bytes, packed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Pod, Zeroable)]
#[repr(C, packed)]
pub struct GenericMessage {
    /// The type of the record; see the catalogue.
    pub message_type: u8,
    /// The node that created the record.
    pub node_uuid: WireUuid,
    /// Bytes of the fixed part, counted from byte 0 of the record.
    pub header_length: u64,
}

/// The first appended fields of every message. They let a receiver skip an unknown record, match a
/// reply to its request and recognize a record from an earlier connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Pod, Zeroable)]
#[repr(C, packed)]
pub struct Envelope {
    /// Bytes that follow the fixed part.
    pub body_length: u64,
    /// Chosen by the requester and repeated in the reply; 0 if no reply is wanted.
    pub request_id: u64,
    /// The sender's connection; see [`crate::ids::Generation`]. Set when the record is sent.
    pub generation: u64,
    /// Number of this record within the connection, from 1. Set when the record is sent.
    pub sequence: u64,
}

/// A record type of the catalogue.
pub trait Message: Pod {
    /// The message number, byte 0 of the record.
    const TYPE: u8;
    /// The name in C and in the documentation.
    const NAME: &'static str;
    /// The doc comment of the message.
    const MEANING: &'static str;
    /// The length of the fixed part in the given form; 0 if the message has no given form.
    const GIVEN_LENGTH: usize;
    /// Bytes of the fixed part without its `later` fields.
    const FIRST_LENGTH: usize;
    /// The offset of the [`Envelope`].
    const ENVELOPE_OFFSET: usize;
    /// The fields in order, without the header and the envelope.
    const FIELDS: &'static [Field];
    /// The variable parts in order.
    const PARTS: &'static [Part];

    /// Returns the default values for fields that a shorter record lacks.
    fn defaults() -> Self {
        Self::zeroed()
    }
}

/// The layout of a message type. The catalogue has one for each message.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// Byte 0 of the record.
    pub message_type: u8,
    /// Name in C.
    pub name: &'static str,
    /// The doc comment of the message.
    pub meaning: &'static str,
    pub audience: Audience,
    /// The senders of the message; see [`crate::access`].
    pub from: &'static str,
    /// The tier that receives the message.
    pub to: &'static str,
    /// For a request to the masters, its rule and the message number of its reply.
    pub answer: Option<(Rule, u8)>,
    /// Bytes of the fixed part in this version.
    pub length: usize,
    /// Bytes of the fixed part in the first version that had the message.
    pub first_length: usize,
    /// Bytes of the fixed part in the given form; 0 if the message has no given form.
    pub given_length: usize,
    pub envelope_offset: usize,
    /// Fields in order.
    pub fields: &'static [Field],
    /// Variable parts in order.
    pub parts: &'static [Part],
}

impl Layout {
    /// Returns true if some version sends a fixed part of this length.
    #[must_use]
    pub fn accepts(&self, length: usize) -> bool {
        length >= self.length
            || (length == self.given_length && length != 0)
            || (length >= self.first_length && self.fields.iter().any(|it| it.offset == length))
    }

    /// Returns the byte range of the `u64` field `name`.
    pub(crate) fn place_of(&self, name: &str) -> Option<std::ops::Range<usize>> {
        let field = self.fields.iter().find(|field| field.name == name && field.size == 8)?;
        Some(field.offset..field.offset + field.size)
    }
}
