//! Takes part in libzmq's handshakes: admits keys, and learns why a handshake failed.

use std::sync::atomic::{AtomicU64, Ordering};

use proto::access::PublicKey;
use proto::status::{ErrorCode, KeyRole};
use proto::time::Instant;

use super::probe::Probe;
use crate::logic::sessions::Sessions;
use crate::polled::Polled;

/// The ZAP status for a key that is not valid.
const DENIED: u32 = 400;

/// The ZAP status while this node has no access list.
const NOT_READY: u32 = 500;

/// libzmq's code for a handshake between a peer with keys and one without.
const MECHANISM_MISMATCH: u32 = 0x1100_0002;

/// The most requests that are read at once, or held.
const REQUESTS: usize = 256;

/// The handler that libzmq asks whether a key may connect (ZAP, RFC 27).
pub(super) struct Gate {
    pub(super) socket: Polled,
    /// The requests that wait for a master's word on their key.
    pub(super) held: Vec<Vec<Vec<u8>>>,
}

impl Gate {
    /// Binds the handler. Without one, libzmq would admit every key, so bind it before the listener.
    pub(super) fn bind(context: &zmq::Context) -> zmq::Result<Gate> {
        let socket = context.socket(zmq::ROUTER)?;
        socket.set_linger(0)?;
        socket.bind("inproc://zeromq.zap.01")?;
        Ok(Gate { socket: Polled::new(socket)?, held: Vec::new() })
    }

    /// Answers the waiting requests.
    pub(super) fn answer(&mut self, now: Instant, sessions: &mut Sessions) {
        let socket = self.socket.get();
        let held_count = self.held.len();
        let new = std::iter::from_fn(|| socket.recv_multipart(zmq::DONTWAIT).ok()).take(REQUESTS);
        for (at, request) in std::mem::take(&mut self.held).into_iter().chain(new).enumerate() {
            let [route, _, version, id, _, address, _, _, key] = request.as_slice() else {
                continue;
            };
            let key = PublicKey(key.as_slice().try_into().unwrap_or_default());
            if at >= held_count {
                sessions.look_up(now, key);
            }
            if sessions.is_looking_up(now, key) && self.held.len() < REQUESTS {
                self.held.push(request);
                continue;
            }
            let list = sessions.access().filter(|list| list.index().0 > 0);
            let status = match list.map(|list| list.permit(key).role) {
                None => NOT_READY,
                Some(role @ (KeyRole::Unknown | KeyRole::Revoked)) => {
                    let reason = format!("key {key:?} is {role}");
                    sessions.log_refusal(now, &String::from_utf8_lossy(address), &reason);
                    DENIED
                }
                Some(_) => 200,
            };
            let status = status.to_string();
            let user = key.to_string();
            let reply: [&[u8]; 8] =
                [route, b"", version, id, status.as_bytes(), b"", user.as_bytes(), b""];
            // This fails only if the peer has left.
            let _ = socket.send_multipart(reply, zmq::DONTWAIT);
        }
    }
}

/// Returns the key that [`Gate`] admitted for the connection of a frame.
pub(super) fn key_of_frame(frame: &mut zmq::Message) -> Option<PublicKey> {
    frame.gets("User-Id")?.parse().ok()
}

/// The end of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handshake {
    Succeeded,
    /// The server's [`Gate`] refused with this status.
    Refused(u32),
    /// Only one side uses keys.
    Mismatch,
    /// The peer sent bytes that make no handshake with this node's key.
    Garbled,
    /// The connection ended without a reason.
    BrokenOff,
}

impl Handshake {
    /// Returns the refusal to report for a link, if the handshake failed for a known reason.
    pub(super) fn refusal(self, has_key: bool) -> Option<(ErrorCode, &'static str)> {
        Some(match self {
            Handshake::Succeeded | Handshake::Garbled | Handshake::BrokenOff => return None,
            Handshake::Refused(NOT_READY) => {
                (ErrorCode::Unavailable, "the node has not yet got the access list from a master")
            }
            Handshake::Refused(_) => (
                ErrorCode::NotAllowed,
                "the cluster does not know this key, or has revoked it: ask an admin for a new \
                 invitation",
            ),
            Handshake::Mismatch if has_key => {
                (ErrorCode::Unavailable, "the node runs without keys: start it without `insecure`")
            }
            Handshake::Mismatch => (
                ErrorCode::NotAllowed,
                "the cluster is closed: ask an admin for an invitation (remuda invite), or if you \
                 have joined, name your cluster file or a master in it",
            ),
        })
    }
}

/// A reader of the results of one socket's handshakes. Call [`Monitor::stop`] before dropping it,
/// because libzmq blocks its I/O thread if an event has no reader.
pub(super) struct Monitor(pub(super) Polled);

impl Monitor {
    /// Starts to watch a socket that is not yet bound or connected.
    pub(super) fn start(context: &zmq::Context, socket: &zmq::Socket) -> zmq::Result<Monitor> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let address = format!("inproc://monitor-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let reader = context.socket(zmq::PAIR)?;
        reader.set_rcvhwm(0)?;
        let events = zmq_sys::ZMQ_EVENT_HANDSHAKE_SUCCEEDED
            | zmq_sys::ZMQ_EVENT_HANDSHAKE_FAILED_NO_DETAIL
            | zmq_sys::ZMQ_EVENT_HANDSHAKE_FAILED_PROTOCOL
            | zmq_sys::ZMQ_EVENT_HANDSHAKE_FAILED_AUTH;
        socket.monitor(&address, events.cast_signed())?;
        reader.connect(&address)?;
        Polled::new(reader).map(Monitor)
    }

    /// Returns the next result.
    pub(super) fn next(&self) -> Option<Handshake> {
        let parts = self.0.get().recv_multipart(zmq::DONTWAIT).ok()?;
        let (event, value) = parts.first()?.split_first_chunk::<2>()?;
        let value = u32::from_ne_bytes(value.try_into().ok()?);
        Some(match u32::from(u16::from_ne_bytes(*event)) {
            zmq_sys::ZMQ_EVENT_HANDSHAKE_SUCCEEDED => Handshake::Succeeded,
            zmq_sys::ZMQ_EVENT_HANDSHAKE_FAILED_AUTH => Handshake::Refused(value),
            zmq_sys::ZMQ_EVENT_HANDSHAKE_FAILED_NO_DETAIL => Handshake::BrokenOff,
            _ if value == MECHANISM_MISMATCH => Handshake::Mismatch,
            _ => Handshake::Garbled,
        })
    }

    /// Stops watching `socket`.
    pub(super) fn stop(self, socket: &mut Polled) {
        // SAFETY: the socket is open and exclusively borrowed. A null address ends the monitoring,
        // which the `zmq` crate cannot express.
        unsafe { zmq_sys::zmq_socket_monitor(socket.get_mut().as_mut_ptr(), std::ptr::null(), 0) };
    }
}

/// A socket and the monitor of its handshakes.
pub(super) struct Watched {
    pub(super) socket: Polled,
    pub(super) monitor: Option<Monitor>,
    probe: Option<Probe>,
}

impl Watched {
    /// Wraps a socket that is not yet bound or connected. Watches it if a context is given.
    pub(super) fn new(socket: zmq::Socket, context: Option<&zmq::Context>) -> zmq::Result<Watched> {
        let socket = Polled::new(socket)?;
        let monitor = context.map(|context| Monitor::start(context, socket.get())).transpose()?;
        Ok(Watched { socket, monitor, probe: None })
    }

    pub(super) fn get(&self) -> &zmq::Socket {
        self.socket.get()
    }

    /// Returns the socket, its monitor and its probe, for polling.
    pub(super) fn polled(&self) -> impl Iterator<Item = &Polled> + Clone {
        let monitor = self.monitor.iter().map(|monitor| &monitor.0);
        std::iter::once(&self.socket).chain(monitor).chain(self.probe.iter().map(|it| &it.socket))
    }

    /// Returns true if the monitor or the probe has news.
    pub(super) fn has_handshake(&self) -> bool {
        self.polled().skip(1).any(|it| !it.events(zmq::POLLIN).is_empty())
    }

    /// Returns the end of a link's handshake once it is known, and then stops watching. Calls
    /// `probe` if a key may be missing at one end.
    pub(super) fn handshake(
        &mut self,
        probe: impl FnOnce() -> zmq::Result<Probe>,
    ) -> Option<Handshake> {
        let differs = self.probe.as_mut().and_then(Probe::differs);
        self.probe.take_if(|_| differs.is_some());
        let end = match differs {
            Some(true) => Handshake::Mismatch,
            _ => match self.monitor.as_ref()?.next()? {
                Handshake::Mismatch | Handshake::BrokenOff => {
                    self.probe = probe().ok();
                    return None;
                }
                end => end,
            },
        };
        self.stop_watching();
        Some(end)
    }

    fn stop_watching(&mut self) {
        self.probe = None;
        if let Some(monitor) = self.monitor.take() {
            monitor.stop(&mut self.socket);
        }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.stop_watching();
    }
}
