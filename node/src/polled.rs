//! A ZeroMQ socket that is polled through its file descriptor.
//!
//! `zmq_poll` queries every socket's events twice per call, and each query is a system call. This
//! wrapper queries a socket only if it was used or its descriptor fired. The descriptor signals
//! commands for the socket, not messages, and any use of the socket may consume those commands.
//! Every access therefore marks the socket for a query.

use std::cell::Cell;
use std::os::fd::{BorrowedFd, RawFd};

use rustix::event::{PollFd, PollFlags};

/// A socket, marked if it may have events that its descriptor will not signal.
pub(crate) struct Polled {
    socket: zmq::Socket,
    descriptor: RawFd,
    is_marked: Cell<bool>,
}

impl Polled {
    pub(crate) fn new(socket: zmq::Socket) -> zmq::Result<Polled> {
        Ok(Polled { descriptor: socket.get_fd()?, socket, is_marked: Cell::new(true) })
    }

    /// Returns the socket and marks it.
    pub(crate) fn get(&self) -> &zmq::Socket {
        self.is_marked.set(true);
        &self.socket
    }

    /// Like [`Polled::get`], for calls that need exclusive access.
    pub(crate) fn get_mut(&mut self) -> &mut zmq::Socket {
        self.is_marked.set(true);
        &mut self.socket
    }

    pub(crate) fn is_marked(&self) -> bool {
        self.is_marked.get()
    }

    pub(crate) fn poll_item(&self) -> PollFd<'_> {
        // SAFETY: libzmq keeps the descriptor open for as long as the socket lives.
        let descriptor = unsafe { BorrowedFd::borrow_raw(self.descriptor) };
        PollFd::from_borrowed_fd(descriptor, PollFlags::IN)
    }

    /// Records the result of polling [`Polled::poll_item`].
    pub(crate) fn polled(&self, item: &PollFd<'_>) {
        if !item.revents().is_empty() {
            self.is_marked.set(true);
        }
    }

    /// Returns which of the `wanted` events are pending. If none is, the descriptor fires on the
    /// next one.
    pub(crate) fn events(&self, wanted: zmq::PollEvents) -> zmq::PollEvents {
        if !self.is_marked.get() {
            return zmq::PollEvents::empty();
        }
        // A signal may interrupt the query. A spurious event is harmless.
        let events = self.socket.get_events().map_or(wanted, |events| events & wanted);
        self.is_marked.set(!events.is_empty());
        events
    }
}
