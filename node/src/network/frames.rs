//! Passes received frames to the sessions. The content of a large one can be kept without a copy.

use bytes::Bytes;
use proto::time::Instant;

use crate::logic::network::NetworkEvent;
use crate::logic::sessions::{Sessions, Source};

/// The size from which a frame is shared. A smaller one may pack many records, and each part that is
/// kept would hold all of it in memory.
const SHARED_BYTES: usize = 2 * proto::limits::PACKED_FRAME_BYTES;

struct Frame(zmq::Message);

impl AsRef<[u8]> for Frame {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Delivers the events of a frame, which may be empty afterwards.
pub(super) fn receive(
    sessions: &mut Sessions,
    now: Instant,
    source: Source<'_>,
    frame: &mut zmq::Message,
    deliver: &mut dyn FnMut(NetworkEvent<'_>),
) {
    if frame.len() < SHARED_BYTES {
        return sessions.receive(now, source, frame, deliver);
    }
    let frame = Bytes::from_owner(Frame(std::mem::replace(frame, zmq::Message::new())));
    sessions.receive(now, source, &frame, &mut |event| match event {
        NetworkEvent::Record { sender, record } => {
            deliver(NetworkEvent::Record { sender, record: record.within(&frame) });
        }
        other => deliver(other),
    });
}
