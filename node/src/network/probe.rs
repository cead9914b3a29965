//! Finds out whether a node that broke off a handshake differs in its use of keys.
//!
//! If only one end has keys, the end that reads the other's greeting first hangs up before it has
//! sent its own. The other end cannot tell that from a crash, or from a tunnel that leads nowhere.
//! A probe sends its greeting (ZMTP 3, RFC 23) in two parts, so that both ends learn the reason.

use std::ops::Range;

use crate::polled::Polled;

const GREETING_BYTES: usize = 64;

/// The signature and the major version. A node answers them with its whole greeting.
const OPENING: [u8; 11] = [0xff, 0, 0, 0, 0, 0, 0, 0, 1, 0x7f, 3];

/// The place of the mechanism's name in a greeting.
const MECHANISM: Range<usize> = 12..32;

/// The time that the second part of the greeting gets to leave.
const LINGER_MS: i32 = 200;

/// One raw connection to a node.
pub(super) struct Probe {
    pub(super) socket: Polled,
    own: [u8; GREETING_BYTES],
    received: Vec<u8>,
}

impl Probe {
    pub(super) fn start(
        context: &zmq::Context,
        address: &str,
        has_key: bool,
    ) -> zmq::Result<Probe> {
        let socket = context.socket(zmq::STREAM)?;
        socket.set_ipv6(address.contains('['))?;
        socket.set_linger(0)?;
        socket.set_reconnect_ivl(-1)?;
        socket.connect(address)?;
        let name: &[u8] = if has_key { b"CURVE" } else { b"NULL" };
        let mut own = [0; GREETING_BYTES];
        own[..OPENING.len()].copy_from_slice(&OPENING);
        own[MECHANISM][..name.len()].copy_from_slice(name);
        Ok(Probe { socket: Polled::new(socket)?, own, received: Vec::new() })
    }

    /// Goes on with the greeting. Returns whether the mechanisms differ, once that is known.
    pub(super) fn differs(&mut self) -> Option<bool> {
        let socket = self.socket.get();
        loop {
            let parts = socket.recv_multipart(zmq::DONTWAIT).ok()?;
            let [peer, bytes] = parts.as_slice() else { return Some(false) };
            // A failed send loses only the node's log line, or this probe's answer.
            let send = |part: &[u8]| socket.send_multipart([peer.as_slice(), part], zmq::DONTWAIT);
            // An empty part announces the start or the end of the connection.
            if bytes.is_empty() && (!self.received.is_empty() || send(&OPENING).is_err()) {
                return Some(false);
            }
            self.received.extend(bytes);
            if let Some(other) = self.received.first_chunk::<GREETING_BYTES>() {
                let is_greeting = [0, 9].iter().all(|at| other[*at] == OPENING[*at]);
                let differs = is_greeting && other[MECHANISM] != self.own[MECHANISM];
                if differs {
                    let _ = socket.set_linger(LINGER_MS).and(send(&self.own[OPENING.len()..]));
                }
                return Some(differs);
            }
        }
    }
}
