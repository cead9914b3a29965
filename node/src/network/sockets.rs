//! Creates a network's ZeroMQ contexts and sockets, with all their options.

use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixStream;

use proto::access::PublicKey;
use proto::ids::NodeId;
use proto::limits;
use proto::status::Role;

use super::handshakes::{Gate, Watched};
use super::{LINGER_MS, Network};
use crate::logic::network::{Link, RoutingId};

/// The number of frames that libzmq buffers per peer and direction.
///
/// It is low because libzmq counts frames, not bytes. The sessions' queues are bounded in bytes,
/// and records pack there while the socket is full. 64 packed frames are 4 MiB, more than loopback
/// or a network has in flight. The value is an estimate; `examples/message_rate.rs` shows its cost.
const HIGH_WATER_MARK: i32 = 64;

const RECONNECT_MS: i32 = 100;

/// The longest reconnect interval, shorter than the time allowed for noticing a failover.
const RECONNECT_LONGEST_MS: i32 = 1_000;

const HANDSHAKE_MS: i32 = 5_000;

/// The keepalive interval. It only detects half-open connections; heartbeats show that a node
/// works.
const KEEPALIVE_S: i32 = 5;

/// The idle time before the first probe of a listener or a worker. There are tens of thousands of
/// such connections, and their requests have timeouts.
const RARE_KEEPALIVE_S: i32 = 60;

/// The most links whose handshakes are watched at a time. Each takes up to three more sockets. A link that
/// is not watched times out instead of learning why it is refused.
const WATCHED_LINKS: usize = 16;

/// The listen backlog, sized for the workers that reconnect together after a restart.
const LISTEN_BACKLOG: i32 = 16_384;

/// The most connections of one client to one storage node. Their threads together encrypt about as much
/// as a fast disk writes.
const MOST_LINKS_PER_NODE: u32 = 4;

impl Network {
    /// Returns the number of links, with [`Link::side`], that a client can usefully have to one node.
    #[must_use]
    pub fn links_per_node(&self) -> u8 {
        // Without keys, one thread serves all connections.
        let threads = if self.credentials.is_some() { crate::cores::threads() } else { 1 };
        threads.min(MOST_LINKS_PER_NODE as usize) as u8
    }

    pub(super) fn new_context(&self) -> zmq::Context {
        let context = zmq::Context::new();
        if self.credentials.is_some()
            && let Err(error) = context.set_io_threads(curve_threads())
        {
            tracing::debug!(%error, "one thread does all encryption");
        }
        context
    }

    pub(super) fn router(&mut self, address: &str) -> zmq::Result<(Watched, String)> {
        let mut socket = self.context().socket(zmq::ROUTER)?;
        set_common_options(&mut socket, address, RARE_KEEPALIVE_S)?;
        // Otherwise libzmq silently drops records to a full or unknown peer.
        socket.set_router_mandatory(true)?;
        // Otherwise a peer that reconnects with the same ID is ignored until TCP closes the old
        // connection.
        socket.set_router_handover(true)?;
        socket.set_backlog(LISTEN_BACKLOG)?;
        if let Some(credentials) = &self.credentials {
            self.gate = Some(Gate::bind(self.context())?);
            credentials.key.secure(&socket, None)?;
            socket.set_zap_domain("remuda")?;
        }
        let socket = Watched::new(socket, self.gate.as_ref().map(|_| self.context()))?;
        bind(socket.get(), address)?;
        let bound = socket.get().get_last_endpoint()?.unwrap_or_else(|_| address.to_owned());
        Ok((self.seated(socket)?, bound))
    }

    /// Creates the socket of a link. Without a target it stays unconnected, and accepts no frame.
    pub(super) fn dealer(
        &self,
        link: Link,
        context: usize,
        server: Option<PublicKey>,
        target: Option<&str>,
    ) -> zmq::Result<Watched> {
        let context = &self.contexts[context];
        let mut socket = context.socket(zmq::DEALER)?;
        let is_worker = self.sessions.identity().role == Role::Worker;
        let idle_s = if is_worker { RARE_KEEPALIVE_S } else { KEEPALIVE_S };
        set_common_options(&mut socket, target.unwrap_or_default(), idle_s)?;
        let mut id = self.sessions.routing_id();
        let side_number = self.sessions.side_number(link);
        if let Some(credentials) = &self.credentials {
            credentials.key.secure(&socket, server)?;
            // libzmq would give links that open together the same thread, which is not yet busy.
            let threads = context.get_io_threads()?.cast_unsigned();
            let place = link.main().0 + side_number * (threads / MOST_LINKS_PER_NODE).max(1);
            socket.set_affinity(1 << (place % threads))?;
            // The newest connection with a routing ID gets its replies, so the ID must be secret.
            id = RoutingId::of(NodeId(crate::random::bits().map_err(|_| zmq::Error::EAGAIN)?));
        }
        socket.set_identity(id.as_bytes())?;
        // Keep frames for an unconnected peer in the sessions' queues, which are bounded in bytes.
        socket.set_immediate(true)?;
        socket.set_reconnect_ivl(RECONNECT_MS)?;
        socket.set_reconnect_ivl_max(RECONNECT_LONGEST_MS)?;
        let watched = self.links.values().filter(|it| it.socket.monitor.is_some()).count();
        let is_watched = watched < WATCHED_LINKS && self.seat.is_none() && side_number == 0;
        let socket = self.seated(Watched::new(socket, is_watched.then_some(context))?)?;
        target.map(|target| socket.get().connect(target)).transpose()?;
        Ok(socket)
    }
}

/// Returns the number of threads that encrypt for one [`Network`]. Each connection uses one of them.
#[must_use]
pub fn curve_threads() -> i32 {
    crate::cores::threads() as i32
}

/// Binds `address` unless it is in use. On its own, libzmq would delete any file at a Unix socket's
/// path and so take the address from a running process.
pub(crate) fn bind(socket: &zmq::Socket, address: &str) -> zmq::Result<()> {
    if let Some(path) = address.strip_prefix("ipc://")
        && let Ok(found) = std::fs::symlink_metadata(path)
        && (!found.file_type().is_socket() || UnixStream::connect(path).is_ok())
    {
        return Err(zmq::Error::EADDRINUSE);
    }
    socket.bind(address)
}

fn set_common_options(socket: &mut zmq::Socket, address: &str, idle_s: i32) -> zmq::Result<()> {
    crate::keepalive::set(socket, idle_s, KEEPALIVE_S)?;
    socket.set_ipv6(address.contains('['))?;
    socket.set_sndhwm(HIGH_WATER_MARK)?;
    socket.set_rcvhwm(HIGH_WATER_MARK)?;
    socket.set_linger(LINGER_MS)?;
    socket.set_maxmsgsize(limits::FRAME_BYTES as i64)?;
    socket.set_handshake_ivl(HANDSHAKE_MS)
}
