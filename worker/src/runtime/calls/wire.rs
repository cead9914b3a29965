//! The messages between a worker and the agent in an interpreter (`agent.py`).
//!
//! A message is a letter, the length of its body as four bytes, and the body. Numbers are
//! little-endian. A call can write to the socket too, so the worker trusts nothing that it reads.

use std::ops::Range;

use proto::ids::{FileId, JobId};
use proto::limits::PACKED_OUTPUT_BYTES;
use proto::name::Pointer;
use proto::segment::{Output, OutputContent};
use proto::status::OutputKind;
use proto::time::Duration;

/// The letter and the length.
const HEADER_BYTES: usize = 5;

/// The encoded size of a [`Usage`]: three numbers.
const USAGE_BYTES: usize = 24;

/// The accounting of a call, as measured by the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) wall: Duration,
    pub(super) cpu: Duration,
    pub(super) peak_memory_bytes: u64,
}

/// A message from the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Report {
    /// `S`: the interpreter has the right version and has loaded the job's `remuda` package.
    Started,
    /// `P`: the job's function is loaded.
    Prepared,
    /// `V`: the call returned this small pickle and has no other outputs.
    Value(Usage, Vec<u8>),
    /// `E`: the call has ended, and its result and other outputs are in the folder. The agent waits
    /// for a reply. `is_spent` says that the interpreter must run no further call.
    Ended { usage: Usage, has_failed: bool, is_spent: bool },
    /// `D`: the calls that ran together have raised, and none has an outcome.
    Divide,
    /// `X`: the batch with this deadline is over, and its remaining calls have not started.
    Paused { deadline_ns: u64 },
    /// `F`: asks for the path of a stored file or tree.
    File(Pointer),
    /// `R`: asks for the outputs of tasks of another job.
    Results(JobId, Range<u64>),
    /// `L`: asks that other tasks may use the slot while the call waits for them.
    Lend,
    /// `U`: ends the loan.
    Reclaim,
}

/// The error for bytes that are not a valid message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Garbled;

/// Decodes the first message and returns it with its length, or `None` if it is incomplete.
pub(super) fn read(bytes: &[u8]) -> Result<Option<(Report, usize)>, Garbled> {
    let Some((&[kind, ref length @ ..], rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_le_bytes(*length) as usize;
    if length > USAGE_BYTES + PACKED_OUTPUT_BYTES || !b"SPVEDXFRLU".contains(&kind) {
        return Err(Garbled);
    }
    let Some(mut body) = rest.get(..length) else { return Ok(None) };
    let body = &mut body;
    let report = match kind {
        b'S' => Report::Started,
        b'P' => Report::Prepared,
        b'V' => Report::Value(usage(body)?, body.to_vec()),
        b'E' => {
            Report::Ended { usage: usage(body)?, has_failed: flag(body)?, is_spent: flag(body)? }
        }
        b'D' => Report::Divide,
        b'X' => Report::Paused { deadline_ns: number(body)? },
        b'F' => {
            let file = FileId(u128::from_be_bytes(take(body)?));
            Report::File(Pointer { file, length: number(body)?, is_tree: flag(body)? })
        }
        b'R' => {
            Report::Results(JobId(u128::from_be_bytes(take(body)?)), number(body)?..number(body)?)
        }
        b'L' => Report::Lend,
        _ => Report::Reclaim,
    };
    Ok(Some((report, HEADER_BYTES + length)))
}

fn take<const N: usize>(body: &mut &[u8]) -> Result<[u8; N], Garbled> {
    let (first, rest) = body.split_first_chunk().ok_or(Garbled)?;
    *body = rest;
    Ok(*first)
}

fn number(body: &mut &[u8]) -> Result<u64, Garbled> {
    take(body).map(u64::from_le_bytes)
}

fn flag(body: &mut &[u8]) -> Result<bool, Garbled> {
    take(body).map(|[byte]| byte != 0)
}

fn usage(body: &mut &[u8]) -> Result<Usage, Garbled> {
    let mut time = || number(body).map(|nanoseconds| Duration(nanoseconds.div_ceil(1_000)));
    Ok(Usage { wall: time()?, cpu: time()?, peak_memory_bytes: number(body)? })
}

fn message(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    // The largest body is a batch of a few megabytes.
    let mut bytes = Vec::with_capacity(HEADER_BYTES + length);
    bytes.push(kind);
    bytes.extend((length as u32).to_le_bytes());
    parts.iter().for_each(|part| bytes.extend_from_slice(part));
    bytes
}

/// Encodes `J`: the following batches belong to this job.
pub(super) fn job(job: JobId, program: &[u8]) -> Vec<u8> {
    message(b'J', &[job.to_string().as_bytes(), program])
}

/// Encodes `H`: the texts to hide in exceptions and warnings.
pub(super) fn hidden<'a>(texts: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    message(b'H', &[&texts.collect::<Vec<_>>().join(&0)])
}

/// The arguments of consecutive calls.
#[derive(Clone, Debug, Default)]
pub(super) struct Batch {
    /// The number of the first item.
    pub(super) first: u64,
    /// The start of each item, then the end of the last; `text` begins at the first of them.
    pub(super) offsets: Vec<u64>,
    pub(super) text: Vec<u8>,
}

impl Batch {
    pub(super) fn count(&self) -> u64 {
        self.offsets.len() as u64 - 1
    }

    /// Encodes `B`: run these calls. Only the first may start after the deadline, which is a time
    /// on `CLOCK_MONOTONIC`.
    pub(super) fn message(&self, attempt: u64, deadline_ns: u64) -> Vec<u8> {
        let offsets: Vec<u8> =
            self.offsets.iter().flat_map(|offset| offset.to_le_bytes()).collect();
        let first = self.first.to_le_bytes();
        let count = (self.count() as u32).to_le_bytes();
        let attempt = attempt.to_le_bytes();
        let deadline = deadline_ns.to_le_bytes();
        message(b'B', &[&first, &count, &attempt, &deadline, &offsets, &self.text])
    }
}

/// Encodes `Y` or `N`: the reply to a request.
pub(super) fn reply(reply: Result<&[u8], &str>) -> Vec<u8> {
    match reply {
        Ok(body) => message(b'Y', &[body]),
        Err(reason) => message(b'N', &[reason.as_bytes()]),
    }
}

/// Appends the files of one task to a reply to `R`: their number, then for each the lengths of its
/// name and its content, whether it is stored, its name, and its bytes or its UUID.
pub(super) fn add_outputs(reply: &mut Vec<u8>, outputs: &[Output]) {
    let files = || outputs.iter().filter(|output| output.kind == OutputKind::File);
    reply.extend((files().count() as u32).to_le_bytes());
    for Output { name, content, .. } in files() {
        let (length, is_stored, bytes) = match content {
            OutputContent::Packed(bytes) => (bytes.len() as u64, 0, bytes.as_slice()),
            OutputContent::File { file, length } => (*length, 1, &file.0.to_be_bytes()[..]),
        };
        reply.extend((name.len() as u32).to_le_bytes());
        reply.extend(length.to_le_bytes());
        reply.push(is_stored);
        reply.extend(name.iter().chain(bytes));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_value_is_read_once_it_is_complete() {
        let bytes = message(b'V', &[&1_500u64.to_le_bytes(), &[0; 16], b"pickle"]);
        assert!((0..bytes.len()).all(|length| read(&bytes[..length]) == Ok(None)));
        let usage = Usage { wall: Duration(2), cpu: Duration::ZERO, peak_memory_bytes: 0 };
        assert_eq!(read(&bytes), Ok(Some((Report::Value(usage, b"pickle".into()), bytes.len()))));
        assert_eq!(read(b"V\xff\xff\xff\xff"), Err(Garbled));
        assert_eq!(read(&message(b'E', &[&[0; USAGE_BYTES]])), Err(Garbled));
    }

    proptest! {
        #[test]
        fn any_body_is_read_or_refused(kind in "[A-Z]", body in any::<Vec<u8>>()) {
            let bytes = message(kind.as_bytes()[0], &[&body]);
            let length = read(&bytes).map(|read| read.map(|(_, length)| length));
            prop_assert!(length == Err(Garbled) || length == Ok(Some(bytes.len())));
        }
    }
}
