//! The encoding of messages between members: a kind byte, a packed header and a body.
//!
//! Decoding never panics. One of the kinds carries Raft's own messages as opaque bytes.

use bytemuck::{Pod, Zeroable};

use super::effect::Failure;
use super::membership::MemberChange;
use crate::logic::ids::{Ticket, TransferId};

const RAFT: u8 = 1;
const FORWARD: u8 = 2;
const FORWARD_CHANGE: u8 = 3;
const ANSWER: u8 = 4;
const OFFER: u8 = 5;
const PIECE: u8 = 6;
const CREDIT: u8 = 7;
const DIGEST: u8 = 8;

/// The header of a request that a member forwards to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Pod, Zeroable)]
#[repr(C, packed)]
pub(super) struct Forwarded {
    /// The sender's incarnation.
    pub(super) incarnation: u64,
    pub(super) ticket: u64,
    /// The term in which the sender believes the receiver to lead. The receiver accepts the request
    /// only in that term, so the end of a term also ends all requests forwarded in it.
    pub(super) term: u64,
}

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, packed)]
struct AnswerHead {
    incarnation: u64,
    ticket: u64,
    verdict: u8,
}

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, packed)]
struct OfferHead {
    transfer: u64,
    length: u64,
}

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, packed)]
struct PieceHead {
    transfer: u64,
    offset: u64,
}

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, packed)]
struct CreditHead {
    transfer: u64,
    received: u64,
    state: u8,
}

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, packed)]
struct DigestHead {
    index: u64,
    digest: [u8; 32],
}

/// The leader's reply to a forwarded request that it does not append to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The membership is already as requested.
    Unchanged,
    /// The leader rejects the request.
    No(Failure),
}

/// The state of the receiver of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReceiverState {
    /// The receiver wants more pieces.
    Going,
    /// The receiver has stored the whole snapshot durably, or no longer needs it.
    Done,
    /// The receiver gave up; the sender must start again.
    Stopped,
}

/// A message, decoded in place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message<'a> {
    /// A message of the `raft` crate.
    Raft(&'a [u8]),
    /// A command for the leader.
    Forward(Forwarded, &'a [u8]),
    /// A membership change for the leader.
    ForwardChange(Forwarded, MemberChange),
    /// The reply to a forwarded request that the leader does not append to the log.
    Answer { incarnation: u64, ticket: Ticket, answer: Answer },
    /// Announces a snapshot of `length` bytes. When all pieces have arrived, the receiver passes
    /// `raft` to Raft.
    Offer { transfer: TransferId, length: u64, raft: &'a [u8] },
    /// A piece of a snapshot.
    Piece { transfer: TransferId, offset: u64, bytes: &'a [u8] },
    /// The receiver's progress, which allows the sender to send more pieces.
    Credit { transfer: TransferId, received: u64, reception: ReceiverState },
    /// The digest of the sender's state at a digest check.
    Digest { index: u64, digest: [u8; 32] },
}

fn failure_number(answer: Answer) -> u8 {
    match answer {
        Answer::Unchanged => 0,
        Answer::No(Failure::NoLeader) => 1,
        Answer::No(Failure::Busy) => 2,
        Answer::No(Failure::Dropped) => 3,
        Answer::No(Failure::TooLarge) => 4,
        Answer::No(Failure::Refused) => 5,
        Answer::No(Failure::Behind) => 6,
        Answer::No(Failure::Unknown) => 7,
        Answer::No(Failure::NoSpace) => 8,
    }
}

fn answer_of(number: u8) -> Option<Answer> {
    Some(match number {
        0 => Answer::Unchanged,
        1 => Answer::No(Failure::NoLeader),
        2 => Answer::No(Failure::Busy),
        3 => Answer::No(Failure::Dropped),
        4 => Answer::No(Failure::TooLarge),
        5 => Answer::No(Failure::Refused),
        6 => Answer::No(Failure::Behind),
        7 => Answer::No(Failure::Unknown),
        8 => Answer::No(Failure::NoSpace),
        _ => return None,
    })
}

fn join(kind: u8, head: &[u8], body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + head.len() + body.len());
    bytes.push(kind);
    bytes.extend_from_slice(head);
    bytes.extend_from_slice(body);
    bytes
}

fn split<T: Pod>(bytes: &[u8]) -> Option<(T, &[u8])> {
    let (head, body) = bytes.split_at_checked(size_of::<T>())?;
    Some((bytemuck::pod_read_unaligned(head), body))
}

fn whole<T: Pod>(bytes: &[u8]) -> Option<T> {
    split(bytes).and_then(|(head, rest)| rest.is_empty().then_some(head))
}

impl<'a> Message<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        match *self {
            Message::Raft(bytes) => join(RAFT, &[], bytes),
            Message::Forward(ref head, command) => join(FORWARD, bytemuck::bytes_of(head), command),
            Message::ForwardChange(ref head, ref change) => {
                join(FORWARD_CHANGE, bytemuck::bytes_of(head), &change.encode())
            }
            Message::Answer { incarnation, ticket, answer } => {
                let verdict = failure_number(answer);
                let head = AnswerHead { incarnation, ticket: ticket.0, verdict };
                join(ANSWER, bytemuck::bytes_of(&head), &[])
            }
            Message::Offer { transfer, length, raft } => {
                join(OFFER, bytemuck::bytes_of(&OfferHead { transfer: transfer.0, length }), raft)
            }
            Message::Piece { transfer, offset, bytes } => {
                join(PIECE, bytemuck::bytes_of(&PieceHead { transfer: transfer.0, offset }), bytes)
            }
            Message::Credit { transfer, received, reception } => {
                let state = reception as u8;
                let head = CreditHead { transfer: transfer.0, received, state };
                join(CREDIT, bytemuck::bytes_of(&head), &[])
            }
            Message::Digest { index, digest } => {
                join(DIGEST, bytemuck::bytes_of(&DigestHead { index, digest }), &[])
            }
        }
    }

    /// Decodes a message. Returns `None` if the bytes are malformed.
    pub(super) fn decode(bytes: &'a [u8]) -> Option<Message<'a>> {
        let (&kind, rest) = bytes.split_first()?;
        Some(match kind {
            RAFT => Message::Raft(rest),
            FORWARD => {
                let (head, command) = split(rest)?;
                Message::Forward(head, command)
            }
            FORWARD_CHANGE => {
                let (head, change) = split(rest)?;
                Message::ForwardChange(head, MemberChange::decode(change)?)
            }
            ANSWER => {
                let head: AnswerHead = whole(rest)?;
                let answer = answer_of(head.verdict)?;
                Message::Answer {
                    incarnation: head.incarnation,
                    ticket: Ticket(head.ticket),
                    answer,
                }
            }
            OFFER => {
                let (head, raft): (OfferHead, _) = split(rest)?;
                Message::Offer { transfer: TransferId(head.transfer), length: head.length, raft }
            }
            PIECE => {
                let (head, bytes): (PieceHead, _) = split(rest)?;
                Message::Piece { transfer: TransferId(head.transfer), offset: head.offset, bytes }
            }
            CREDIT => {
                let head: CreditHead = whole(rest)?;
                let reception = match head.state {
                    0 => ReceiverState::Going,
                    1 => ReceiverState::Done,
                    2 => ReceiverState::Stopped,
                    _ => return None,
                };
                let transfer = TransferId(head.transfer);
                let received = head.received;
                Message::Credit { transfer, received, reception }
            }
            DIGEST => {
                let head: DigestHead = whole(rest)?;
                Message::Digest { index: head.index, digest: head.digest }
            }
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::logic::ids::MemberId;

    #[test]
    fn messages_round_trip() {
        let forwarded = Forwarded { incarnation: 1, ticket: 2, term: 3 };
        let change = MemberChange::Promote {
            voters: vec![MemberId(4), MemberId(5)],
            removed: vec![MemberId(6)],
        };
        let transfer = TransferId(9);
        let reception = ReceiverState::Stopped;
        for message in [
            Message::Raft(b"opaque"),
            Message::Forward(forwarded, b"command"),
            Message::ForwardChange(forwarded, change),
            Message::Answer {
                incarnation: 1,
                ticket: Ticket(2),
                answer: Answer::No(Failure::Behind),
            },
            Message::Offer { transfer, length: 10, raft: b"raft" },
            Message::Piece { transfer, offset: 5, bytes: b"bytes" },
            Message::Credit { transfer, received: 7, reception },
            Message::Digest { index: 8, digest: [7; 32] },
        ] {
            assert_eq!(Message::decode(&message.encode()), Some(message));
        }
    }

    proptest! {
        #[test]
        fn noise_does_not_panic(kind in 0_u8..10, noise in prop::collection::vec(any::<u8>(), 0..90)) {
            let mut bytes = vec![kind];
            bytes.extend(noise);
            if let Some(message) = Message::decode(&bytes) {
                prop_assert_eq!(message.encode(), bytes);
            }
        }
    }
}
