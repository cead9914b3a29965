//! Raw protocol clients with their own sockets. A test can create many of them and make them
//! misbehave.

use proto::catalogue::PROTOCOL_VERSION;
use proto::ids::{JobId, NodeId, RequestId};
use proto::messages::job::JobSubmit;
use proto::messages::session::Hello;
use proto::record::{encode, set_request_id, stamp};
use proto::status::{ProgramKind, Role};
use proto::time::Duration;

use crate::support::cluster::Port;

/// A connection to one node.
pub(crate) struct RawClient {
    socket: zmq::Socket,
    node: NodeId,
    generation: u64,
    sequence: u64,
}

impl RawClient {
    /// Connects and sends `hello`.
    #[track_caller]
    pub(crate) fn connect(context: &zmq::Context, port: &Port, node: NodeId) -> RawClient {
        let socket = context.socket(zmq::DEALER).expect("a socket");
        socket.set_linger(0).expect("an option");
        socket.set_sndtimeo(20_000).expect("an option");
        port.connect(&socket);
        let mut stranger = RawClient { socket, node, generation: 0, sequence: 0 };
        stranger.hello();
        stranger
    }

    /// Sends `hello` with a new generation, as on a new connection.
    #[track_caller]
    pub(crate) fn hello(&mut self) {
        self.generation += 1;
        self.sequence = 0;
        let role = Role::Client.to_wire();
        let hello = Hello {
            protocol_version: PROTOCOL_VERSION,
            role,
            format: proto::FORMAT,
            ..Hello::default()
        };
        self.send(encode(&hello, &[b"stranger", b""]), 1);
    }

    /// Fills in the envelope that makes `record` this client's next record.
    pub(crate) fn stamped(&mut self, mut record: Vec<u8>, request: u64) -> Vec<u8> {
        self.sequence += 1;
        set_request_id(&mut record, RequestId(request));
        stamp(&mut record, self.node, self.generation, self.sequence);
        record
    }

    #[track_caller]
    pub(crate) fn send(&mut self, record: Vec<u8>, request: u64) {
        let record = self.stamped(record, request);
        self.send_frame(record);
    }

    /// Sends a frame unchanged.
    #[track_caller]
    pub(crate) fn send_frame(&self, frame: Vec<u8>) {
        self.socket.send(frame, 0).expect("the node takes frames");
    }

    /// Waits for a frame.
    pub(crate) fn receive_within(&self, timeout: Duration) -> Option<Vec<u8>> {
        let milliseconds = i64::try_from(timeout.0 / 1_000).expect("a short wait");
        self.socket.poll(zmq::POLLIN, milliseconds).ok().and_then(|_| self.receive())
    }

    /// Returns a received frame, if any, without blocking.
    pub(crate) fn receive(&self) -> Option<Vec<u8>> {
        self.socket.recv_bytes(zmq::DONTWAIT).ok()
    }
}

/// Encodes the submission of a job with one task.
pub(crate) fn submission(job: JobId, description: &[u8]) -> Vec<u8> {
    let submit = JobSubmit {
        job_uuid: job.to_wire(),
        task_count: 1,
        program_kind: ProgramKind::Described.to_wire(),
        ..JobSubmit::default()
    };
    encode(&submit, &[b"", b"", description])
}

/// Returns the number in an environment variable, or `ordinary` if it is not set.
pub(crate) fn count(variable: &str, ordinary: usize) -> usize {
    std::env::var(variable).map_or(ordinary, |text| text.parse().expect("a number"))
}

/// Returns the peak resident memory of a process, in MiB.
pub(crate) fn most_memory_mib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a figure");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") / 1024
}
