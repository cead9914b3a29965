//! The events and conditions of the simulated network.

use proto::time::Duration;

use crate::process::ProcessId;

/// Identifies a DEALER socket. Reopening a link creates a new socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SocketId(pub(crate) u64);

/// The origin of a frame, as the receiver's I/O layer would report it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A reply on a link that the receiver opened.
    Link {
        /// The number of the link.
        link: u32,
        /// The generation of the socket on which the frame arrived.
        generation: u64,
    },
    /// A peer that connected to the receiver.
    Inbound {
        /// The peer's ZeroMQ routing id.
        routing_id: Vec<u8>,
    },
}

/// A direction within a socket's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// From the opener to the listener.
    Forth,
    /// From the listener to the opener.
    Back,
}

/// An event that the network schedules for itself.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// A socket tries to connect.
    Connect(SocketId),
    /// The first frame of a pipe arrives, unless the pipe's `flow` has changed since.
    Arrive { socket: SocketId, way: Way, flow: u64 },
    /// The connection ends, unless a newer one has replaced it.
    Lose { socket: SocketId, connection: u64 },
    /// Heartbeats time out on a blocked direction, if the same blockage is still in place.
    Silence { from: ProcessId, to: ProcessId, blockage: u64 },
}

/// A frame that reached a process.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) to: ProcessId,
    pub(crate) source: Source,
    pub(crate) frame: Vec<u8>,
}

/// A notification that a full socket accepts frames again.
#[derive(Debug)]
pub(crate) struct SocketWritable {
    pub(crate) to: ProcessId,
    pub(crate) socket: Source,
}

/// The network conditions of a run, drawn from the seed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NetworkConditions {
    /// The minimum latency between two processes.
    pub(crate) latency: Duration,
    /// The maximum random latency added to each frame.
    pub(crate) jitter: Duration,
    /// The capacity of a pipe, in frames.
    pub(crate) high_water_mark: usize,
}
