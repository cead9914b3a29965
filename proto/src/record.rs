//! Encodes and decodes records and frames.
//!
//! A *record* is a fixed part (a packed struct that begins with [`GenericMessage`]) followed by its
//! variable parts. A *frame* is one ZeroMQ message with one or more records back to back. A message
//! type grows only by appending fields: a receiver reads the fields that it knows and skips to
//! `header_length`.
//!
//! The header and four messages are *given* structs: their leading fields are frozen. Such a
//! message is also valid in its *given form*, which ends before the [`Envelope`].
//!
//! Decoding checks every length before it allocates, and never panics on untrusted bytes.

use bytes::Bytes;

pub use crate::layout::{Envelope, GenericMessage, Layout, Message};
use crate::wire::Part;
use crate::{catalogue, limits};

/// Bytes of a bare [`GenericMessage`].
pub const GENERIC_LENGTH: usize = size_of::<GenericMessage>();

const _: () = assert!(GENERIC_LENGTH == 25);

// The lengths of the given structs never change.
const _: () = {
    use crate::messages::{file, task};
    assert!(<task::WorkerRequest as Message>::GIVEN_LENGTH == 57);
    assert!(<task::WorkerStatus as Message>::GIVEN_LENGTH == 42);
    assert!(<file::FileRequest as Message>::GIVEN_LENGTH == 41);
    assert!(<file::FileResponse as Message>::GIVEN_LENGTH == 49);
};

/// Bytes of an [`Envelope`].
pub const ENVELOPE_LENGTH: usize = size_of::<Envelope>();

const _: () = assert!(ENVELOPE_LENGTH == 32);

/// The error for a malformed or unexpected record. Its text is logged and returned to the sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// The input is shorter than a record header.
    TooShort {
        /// The length of the input.
        length: usize,
    },
    /// `header_length` does not match any version of the message.
    HeaderLength { message_type: u8, header_length: u64 },
    /// The fixed part or the body extends past the end of the frame.
    Truncated {
        message_type: u8,
        /// Bytes that the record claims.
        claimed: u64,
        /// Bytes left in the frame.
        left: usize,
    },
    /// A length exceeds its limit.
    TooLong { message_type: u8, length: u64 },
    /// This version does not know the message type. If the record has an envelope, the rest of the
    /// frame can still be read.
    UnknownType { message_type: u8 },
    /// The record does not have the expected type.
    OtherType {
        /// The expected type.
        wanted: u8,
        message_type: u8,
    },
    /// The length of a variable part does not match its elements or the record.
    Part { message_type: u8, part: &'static str },
    /// A field has an invalid value.
    Value { message_type: u8, field: &'static str },
}

impl std::fmt::Display for RecordError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = |message_type: &u8| catalogue::name(*message_type);
        match self {
            RecordError::TooShort { length } => {
                write!(f, "{length} bytes are no record: it has at least {GENERIC_LENGTH}")
            }
            RecordError::HeaderLength { message_type, header_length } => write!(
                f,
                "{}: header_length {header_length} is no length that this type has had",
                name(message_type)
            ),
            RecordError::Truncated { message_type, claimed, left } => write!(
                f,
                "{}: truncated: the record claims {claimed} bytes, the frame has {left}",
                name(message_type)
            ),
            RecordError::TooLong { message_type, length } => {
                write!(f, "{}: {length} bytes are above the limit", name(message_type))
            }
            RecordError::UnknownType { message_type } => {
                write!(f, "message type {message_type:#04x} is unknown to this version")
            }
            RecordError::OtherType { wanted, message_type } => {
                write!(f, "{} where {} is expected", name(message_type), name(wanted))
            }
            RecordError::Part { message_type, part } => {
                write!(f, "{}: the length of part {part} does not fit", name(message_type))
            }
            RecordError::Value { message_type, field } => {
                write!(f, "{}: field {field} has a value that does not exist", name(message_type))
            }
        }
    }
}

impl std::error::Error for RecordError {}

/// One record in a frame, with validated lengths.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    header: GenericMessage,
    envelope: Envelope,
    fixed: &'a [u8],
    body: &'a [u8],
    layout: &'static Layout,
    /// The frame that holds the record, if its parts can be kept without a copy.
    frame: Option<&'a Bytes>,
}

impl<'a> Record<'a> {
    /// Parses the first record in `bytes`.
    ///
    /// # Errors
    /// [`RecordError`] if `bytes` do not begin with a valid record.
    pub fn first(bytes: &'a [u8]) -> Result<Record<'a>, RecordError> {
        Records::take(&mut Records::of(bytes))
    }

    /// Names the frame from which the record was parsed, for [`Record::share`].
    #[must_use]
    pub fn within(self, frame: &'a Bytes) -> Record<'a> {
        Record { frame: Some(frame), ..self }
    }

    /// Returns a part of this record as bytes that outlive it. They are a copy unless the frame is known.
    #[must_use]
    pub fn share(&self, part: &[u8]) -> Bytes {
        match self.frame.filter(|frame| frame.as_ptr_range().contains(&part.as_ptr())) {
            Some(frame) => frame.slice_ref(part),
            None => Bytes::copy_from_slice(part),
        }
    }

    /// Returns the value of the `u64` field `name`, or 0 if the record lacks that field.
    #[must_use]
    pub fn number(&self, name: &str) -> u64 {
        let bytes = self.layout.place_of(name).and_then(|place| self.fixed.get(place));
        bytes.map_or(0, bytemuck::pod_read_unaligned)
    }

    /// Returns a copy of the record as it was received.
    #[must_use]
    pub fn to_vec(&self) -> Vec<u8> {
        [self.fixed, self.body].concat()
    }

    /// Returns the record in the form that is stored in the log.
    ///
    /// The node UUID, request id, generation and sequence are cleared. Fields and parts that this
    /// version does not know are removed; otherwise a later version would replay more than this one
    /// applied.
    ///
    /// # Errors
    /// [`RecordError`] if the parts extend past the end of the record.
    pub fn to_keep(&self) -> Result<Vec<u8>, RecordError> {
        let Layout { message_type, length, parts, .. } = *self.layout;
        let mut kept = self.fixed[..self.fixed.len().min(length)].to_vec();
        let fixed_length = kept.len() as u64;
        put_u64(&mut kept, GENERIC_LENGTH - 8, fixed_length);
        let lengths = parts.iter().map(|part| part_length(self.layout, part, self.fixed));
        let body = self.body.get(..lengths.sum::<Result<usize, _>>()?);
        let body = body.ok_or(RecordError::Part { message_type, part: "body" })?;
        stamp(&mut kept, crate::ids::NodeId(0), 0, 0);
        set_request_id(&mut kept, crate::ids::RequestId(0));
        if let Some(offset) = envelope_offset(&kept) {
            put_u64(&mut kept, offset, body.len() as u64);
        }
        kept.extend_from_slice(body);
        Ok(kept)
    }

    /// Returns the record's message number.
    #[must_use]
    pub fn message_type(&self) -> u8 {
        self.header.message_type
    }

    /// Returns the sender's node UUID, as the record claims it.
    #[must_use]
    pub fn node(&self) -> crate::ids::NodeId {
        self.header.node_uuid.into()
    }

    /// Returns the envelope, which is all zero for a record in the given form.
    #[must_use]
    pub fn envelope(&self) -> Envelope {
        self.envelope
    }

    /// Returns the request id, which a reply must repeat.
    #[must_use]
    pub fn request_id(&self) -> crate::ids::RequestId {
        crate::ids::RequestId(self.envelope.request_id)
    }

    /// Returns true if the record is in the given form, without appended fields.
    #[must_use]
    pub fn is_given_form(&self) -> bool {
        self.layout.given_length != 0 && self.fixed.len() == self.layout.given_length
    }

    /// Returns the layout of the record's type.
    #[must_use]
    pub fn layout(&self) -> &'static Layout {
        self.layout
    }

    /// Returns the length of the whole record in bytes.
    #[must_use]
    pub fn length(&self) -> usize {
        self.fixed.len() + self.body.len()
    }

    /// Returns all bytes after the fixed part.
    #[must_use]
    pub fn body(&self) -> &'a [u8] {
        self.body
    }

    /// Returns the fixed part as a `T`. Fields that the sender did not send get their defaults.
    ///
    /// # Errors
    /// [`RecordError::OtherType`] if the record has a different type.
    pub fn read<T: Message>(&self) -> Result<T, RecordError> {
        if self.header.message_type != T::TYPE {
            return Err(RecordError::OtherType {
                wanted: T::TYPE,
                message_type: self.header.message_type,
            });
        }
        let mut message = T::defaults();
        let bytes = bytemuck::bytes_of_mut(&mut message);
        let known = bytes.len().min(self.fixed.len());
        bytes[..known].copy_from_slice(&self.fixed[..known]);
        Ok(message)
    }

    /// Returns the first `N` variable parts in catalogue order. Parts that a newer sender appended are
    /// ignored, and parts that an older sender did not know are empty.
    ///
    /// # Errors
    /// [`RecordError::Part`] if a part extends past the end of the record.
    pub fn parts<const N: usize>(&self) -> Result<[&'a [u8]; N], RecordError> {
        debug_assert!(N <= self.layout.parts.len(), "{} parts", self.layout.name);
        let mut parts = [&[][..]; N];
        let mut rest = self.body;
        for (slot, part) in parts.iter_mut().zip(self.layout.parts) {
            let length = part_length(self.layout, part, self.fixed)?;
            let Some((bytes, behind)) = rest.split_at_checked(length) else {
                return Err(RecordError::Part {
                    message_type: self.header.message_type,
                    part: part.name,
                });
            };
            *slot = bytes;
            rest = behind;
        }
        Ok(parts)
    }

    /// Returns the fixed part and the variable parts.
    ///
    /// # Errors
    /// As [`Record::read`] and [`Record::parts`].
    pub fn open<T: Message, const N: usize>(&self) -> Result<(T, [&'a [u8]; N]), RecordError> {
        Ok((self.read()?, self.parts()?))
    }
}

/// Returns the size in bytes of a variable part, or 0 if the fixed part ends before its length
/// field.
fn part_length(layout: &Layout, part: &Part, fixed: &[u8]) -> Result<usize, RecordError> {
    let wrong = RecordError::Part { message_type: layout.message_type, part: part.name };
    let Some(bytes) = fixed.get(part.length_offset..part.length_offset + 8) else {
        return Ok(0);
    };
    let count = u64::from_le_bytes(bytes.try_into().map_err(|_| wrong)?);
    let length = count.checked_mul(part.element_size as u64).ok_or(wrong)?;
    if length > limits::FRAME_BYTES as u64 {
        return Err(RecordError::TooLong { message_type: layout.message_type, length });
    }
    usize::try_from(length).map_err(|_| wrong)
}

/// An iterator over the records of a frame. It ends after an error, except that it continues past a
/// record of an unknown type that has an envelope.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    rest: &'a [u8],
}

impl<'a> Records<'a> {
    /// Returns an iterator over the records of `frame`.
    #[must_use]
    pub fn of(frame: &'a [u8]) -> Records<'a> {
        Records { rest: frame }
    }

    fn take(&mut self) -> Result<Record<'a>, RecordError> {
        let rest = std::mem::take(&mut self.rest);
        let Some(header) = rest.get(..GENERIC_LENGTH) else {
            return Err(RecordError::TooShort { length: rest.len() });
        };
        let header: GenericMessage = bytemuck::pod_read_unaligned(header);
        let GenericMessage { message_type, header_length, .. } = header;
        if header_length > limits::FIXED_PART_BYTES as u64 {
            return Err(RecordError::TooLong { message_type, length: header_length });
        }
        let fixed_length = header_length as usize;
        if fixed_length > rest.len() {
            let left = rest.len();
            return Err(RecordError::Truncated { message_type, claimed: header_length, left });
        }
        let layout = catalogue::layout(message_type);
        let envelope_offset = layout.map_or(GENERIC_LENGTH, |layout| layout.envelope_offset);
        if layout.is_some_and(|layout| !layout.accepts(fixed_length)) {
            return Err(RecordError::HeaderLength { message_type, header_length });
        }
        let (fixed, behind) = rest.split_at(fixed_length);
        let envelope = fixed.get(envelope_offset..envelope_offset + ENVELOPE_LENGTH);
        let envelope: Option<Envelope> = envelope.map(bytemuck::pod_read_unaligned);
        let body_length = match (envelope, layout) {
            (Some(envelope), _) => envelope.body_length,
            (None, Some(layout)) => {
                let mut total = 0u64;
                for part in layout.parts {
                    total = total.saturating_add(part_length(layout, part, fixed)? as u64);
                }
                total
            }
            (None, None) => return Err(RecordError::UnknownType { message_type }),
        };
        if body_length > limits::FRAME_BYTES as u64 {
            return Err(RecordError::TooLong { message_type, length: body_length });
        }
        let Some((body, next)) = behind.split_at_checked(body_length as usize) else {
            let claimed = header_length.saturating_add(body_length);
            return Err(RecordError::Truncated { message_type, claimed, left: rest.len() });
        };
        self.rest = next;
        let Some(layout) = layout else {
            return Err(RecordError::UnknownType { message_type });
        };
        let envelope = envelope.unwrap_or_default();
        Ok(Record { header, envelope, fixed, body, layout, frame: None })
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() { None } else { Some(self.take()) }
    }
}

/// Encodes one record, filling in the type, `header_length`, `body_length` and the length fields of
/// the variable parts.
///
/// `parts` holds the bytes of the variable parts in catalogue order. The node UUID, generation and
/// sequence are set when the record is sent; see [`stamp`].
///
/// # Panics
/// If the number of parts, or the length of a part, does not match the catalogue.
#[must_use]
pub fn encode<T: Message>(message: &T, parts: &[&[u8]]) -> Vec<u8> {
    encode_parts(message, size_of::<T>(), parts)
}

/// Encodes only the fixed part of a record and reserves space for its variable parts. After the
/// caller appends parts of the stated lengths, the result equals that of [`encode`]. This avoids a
/// separate buffer for the parts.
///
/// # Panics
/// As [`encode`].
#[must_use]
pub fn encode_head<T: Message>(message: &T, part_lengths: &[usize]) -> Vec<u8> {
    encode_fixed(message, size_of::<T>(), part_lengths.iter().copied())
}

/// Encodes a record in the given form, without appended fields, for a peer that sent its request in
/// that form.
///
/// # Panics
/// As [`encode`], and if the message has no given form.
#[must_use]
pub fn encode_given<T: Message>(message: &T, parts: &[&[u8]]) -> Vec<u8> {
    assert!(T::GIVEN_LENGTH != 0, "{} has no given form", T::NAME);
    encode_parts(message, T::GIVEN_LENGTH, parts)
}

fn encode_parts<T: Message>(message: &T, fixed_length: usize, parts: &[&[u8]]) -> Vec<u8> {
    let mut bytes = encode_fixed(message, fixed_length, parts.iter().map(|part| part.len()));
    for content in parts {
        bytes.extend_from_slice(content);
    }
    bytes
}

fn encode_fixed<T: Message>(
    message: &T,
    fixed_length: usize,
    lengths: impl ExactSizeIterator<Item = usize> + Clone,
) -> Vec<u8> {
    // A program that was written before a `later` part was added does not pass it.
    let omitted = T::PARTS.get(lengths.len()..);
    let is_later = |part: &Part| part.length_offset >= T::FIRST_LENGTH;
    let is_complete = omitted.is_some_and(|parts| parts.iter().all(is_later));
    assert!(is_complete, "{} has {} parts", T::NAME, T::PARTS.len());
    let body_length: usize = lengths.clone().sum();
    let mut bytes = Vec::with_capacity(fixed_length + body_length);
    bytes.extend_from_slice(&bytemuck::bytes_of(message)[..fixed_length]);
    bytes[0] = T::TYPE;
    for (part, length) in T::PARTS.iter().zip(lengths) {
        assert_eq!(length % part.element_size, 0, "{}: part {}", T::NAME, part.name);
        let count = (length / part.element_size) as u64;
        if part.length_offset < fixed_length {
            put_u64(&mut bytes, part.length_offset, count);
        } else {
            assert!(length == 0, "{} as given has no part {}", T::NAME, part.name);
        }
    }
    if T::ENVELOPE_OFFSET < fixed_length {
        put_u64(&mut bytes, T::ENVELOPE_OFFSET, body_length as u64);
    }
    // Omit trailing `later` fields that are zero. A record that uses none of them then has the same
    // bytes, and the same digest, in every version.
    for field in T::FIELDS.iter().rev().take_while(|field| field.offset >= T::FIRST_LENGTH) {
        if bytes.iter().skip(field.offset).all(|&byte| byte == 0) {
            bytes.truncate(field.offset);
        }
    }
    let header_length = bytes.len() as u64;
    put_u64(&mut bytes, GENERIC_LENGTH - 8, header_length);
    bytes
}

fn put_u64(bytes: &mut [u8], offset: usize, value: u64) {
    bytes[offset..offset + 8].copy_from_slice(&value.to_le_bytes());
}

/// Sets the sender, generation and sequence of an encoded record when it is sent. A record in the
/// given form has no generation or sequence.
pub fn stamp(record: &mut [u8], node: crate::ids::NodeId, generation: u64, sequence: u64) {
    record[1..17].copy_from_slice(bytemuck::bytes_of(&node.to_wire()));
    if let Some(offset) = envelope_offset(record) {
        put_u64(record, offset + 16, generation);
        put_u64(record, offset + 24, sequence);
    }
}

/// Sets the request id of an encoded record that has an envelope.
pub fn set_request_id(record: &mut [u8], request_id: crate::ids::RequestId) {
    if let Some(offset) = envelope_offset(record) {
        put_u64(record, offset + 8, request_id.0);
    }
}

/// Sets the `u64` field `name` in an encoded record. Does nothing if the field does not exist or is
/// a `later` field.
pub fn set_number(record: &mut [u8], name: &str, value: u64) {
    let Some(layout) = record.first().and_then(|&number| catalogue::layout(number)) else { return };
    if let Some(place) = layout.place_of(name).filter(|place| place.end <= layout.first_length) {
        put_u64(record, place.start, value);
    }
}

fn envelope_offset(record: &[u8]) -> Option<usize> {
    let layout = catalogue::layout(*record.first()?)?;
    let length = record.get(GENERIC_LENGTH - 8..GENERIC_LENGTH)?;
    let length = u64::from_le_bytes(length.try_into().ok()?);
    (length >= (layout.envelope_offset + ENVELOPE_LENGTH) as u64).then_some(layout.envelope_offset)
}
