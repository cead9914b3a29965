//! Holds the frames of workers back, so that a master reads Raft's messages and leases first.
//!
//! The bound socket serves its peers in turn. Behind 10,000 workers, one turn takes as long as an
//! election timeout. Taking a frame off the socket is far cheaper than handling it.

use std::collections::VecDeque;

/// The limits of the backlog. Beyond them, frames stay in the socket. Every worker has room for a
/// status frame and two requests.
const FRAMES: usize = 32_768;

const BYTES: usize = 32 << 20;

/// Frames with their routing IDs, oldest first.
#[derive(Default)]
pub(super) struct Backlog {
    frames: VecDeque<(zmq::Message, zmq::Message)>,
    bytes: usize,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.frames.len() >= FRAMES || self.bytes >= BYTES
    }

    pub(super) fn push(&mut self, id: zmq::Message, frame: zmq::Message) {
        self.bytes += frame.len();
        self.frames.push_back((id, frame));
    }

    pub(super) fn pop(&mut self) -> Option<(zmq::Message, zmq::Message)> {
        self.frames.pop_front().inspect(|(_, frame)| self.bytes -= frame.len())
    }
}
