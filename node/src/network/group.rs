//! Lets one thread drive the networks of many nodes, for benchmarks of large clusters.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use proto::time::{Duration, Instant};
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};

use super::handshakes::Watched;
use super::{Network, NetworkError, Seat};

/// The networks that share a libzmq context. It allows 1,023 sockets, and a worker has about seven.
const NETWORKS_PER_CONTEXT: u64 = 100;

/// Networks that share their I/O threads and one wait. They are numbered from 0.
pub struct NetworkGroup {
    epoll: Arc<OwnedFd>,
    context: zmq::Context,
    count: u64,
}

impl NetworkGroup {
    /// Creates an empty group.
    pub fn new() -> io::Result<NetworkGroup> {
        let epoll = Arc::new(epoll::create(epoll::CreateFlags::CLOEXEC)?);
        Ok(NetworkGroup { epoll, context: zmq::Context::new(), count: 0 })
    }

    /// Adds a network that has no socket yet. Without keys it listens on loopback. With keys it
    /// cannot listen, because a context has only one gate.
    pub fn add(&mut self, mut network: Network) -> Result<Network, NetworkError> {
        if self.count.is_multiple_of(NETWORKS_PER_CONTEXT) {
            self.context = zmq::Context::new();
        }
        network.contexts = vec![self.context.clone()];
        network.seat = Some(Seat { epoll: self.epoll.clone(), number: self.count });
        self.count += 1;
        match network.credentials {
            Some(_) => Ok(network),
            None => network.listen("tcp://127.0.0.1:*"),
        }
    }

    /// Waits for activity, and returns the numbers of the networks to poll.
    pub fn wait(&self, longest: Duration) -> io::Result<Vec<usize>> {
        let mut events = Vec::with_capacity(256);
        let timeout = Timespec::try_from(longest.to_std());
        match epoll::wait(&*self.epoll, spare_capacity(&mut events), timeout.ok().as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(events.iter().map(|it: &epoll::Event| it.data.u64() as usize).collect())
    }
}

impl Network {
    /// Returns the time at which to poll a network of a group if [`NetworkGroup::wait`] does not
    /// name it.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        let is_unchecked = self.sockets().any(|it| it.socket.is_marked());
        self.earliest(is_unchecked.then_some(Instant(0)))
    }

    /// Makes the group, if there is one, watch a new socket. Closing the socket ends that.
    pub(super) fn seated(&self, socket: Watched) -> zmq::Result<Watched> {
        if let Some(Seat { epoll, number }) = &self.seat {
            let data = epoll::EventData::new_u64(*number);
            let flags = epoll::EventFlags::IN;
            epoll::add(&**epoll, socket.socket.poll_item(), data, flags)
                .map_err(|_| zmq::Error::EMFILE)?;
        }
        Ok(socket)
    }
}
