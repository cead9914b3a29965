//! Serves the blocks in the mount's cache to the workers that a storage node has referred here.

use std::sync::mpsc::{Receiver, Sender, channel};

use node::logic::network::{NetworkEffect, NetworkEvent, Peer};
use node::logic::refusal::Refusal;
use node::waker::Waker;
use proto::ids::BlockId;
use proto::messages::file::{BlockContent, BlockGet, BlockReceipt};
use proto::record::{Message, encode, set_request_id};
use proto::status::{BlockKind, ErrorCode};

use super::Inputs;

/// The most requests that wait for a block or its sending. Each may hold 4 MiB.
const AT_ONCE: usize = 128;

/// Answers `block_get` without blocking the event loop.
#[derive(Debug)]
pub(crate) struct Sharer {
    inputs: Inputs,
    waker: Waker,
    open_count: usize,
    done: Sender<NetworkEffect>,
    answers: Receiver<NetworkEffect>,
}

impl Sharer {
    /// Creates a sharer that wakes the event loop when a reply is ready.
    pub(crate) fn new(inputs: Inputs, waker: Waker) -> Sharer {
        let (done, answers) = channel();
        Sharer { inputs, waker, open_count: 0, done, answers }
    }

    /// Returns true if the event is about a block, and starts to answer it.
    pub(crate) fn take(&mut self, event: &NetworkEvent<'_>) -> bool {
        let NetworkEvent::Record { sender, record } = event else { return false };
        let (Peer::Inbound(_), Ok(get)) = (sender.peer, record.read::<BlockGet>()) else {
            return record.message_type() == BlockReceipt::TYPE;
        };
        let to = sender.peer;
        let request = record.request_id();
        let block = BlockId::from(get.block_uuid);
        let done = self.done.clone();
        let waker = self.waker.clone();
        let answer = move |content: Option<&[u8]>| {
            let missing =
                || Refusal::new(ErrorCode::NotFound, BlockGet::TYPE, "ask a storage node");
            let mut record =
                content.map_or_else(|| missing().to_record(request), |it| reply(block, it));
            set_request_id(&mut record, request);
            // The receiver is gone if the worker has stopped.
            let _ = done.send(NetworkEffect::Send { to, record });
            waker.wake();
        };
        self.open_count += 1;
        let is_served = self.open_count <= AT_ONCE && (get.offset, get.length) == (0, 0);
        match self.inputs.owner.0.mounted.as_ref() {
            Some(mounted) if is_served => mounted.share(block, answer),
            _ => answer(None),
        }
        true
    }

    /// Returns the next reply to send.
    pub(crate) fn next_answer(&mut self) -> Option<NetworkEffect> {
        self.answers.try_recv().ok().inspect(|_| self.open_count -= 1)
    }
}

fn reply(block: BlockId, content: &[u8]) -> Vec<u8> {
    let head = BlockContent {
        block_uuid: block.to_wire(),
        kind: BlockKind::Content.to_wire(),
        block_length: content.len() as u64,
        ..BlockContent::default()
    };
    encode(&head, &[content])
}
