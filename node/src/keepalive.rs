//! Detects dead peers with TCP keepalive.
//!
//! libzmq's own heartbeats stay off. Their timer can write to a connection that failed while its
//! input was stopped at the high-water mark, and libzmq then aborts the process (`!_io_error`).

use std::ffi::c_int;

/// The number of unanswered probes that close a connection.
const PROBES: i32 = 5;

/// Enables keepalive probes every `interval_s` seconds on connections that were idle for `idle_s`.
///
/// A connection closes if the peer answers none of the probes, or acknowledges no data for the same
/// time. Unix sockets are not affected.
pub(crate) fn set(socket: &mut zmq::Socket, idle_s: i32, interval_s: i32) -> zmq::Result<()> {
    socket.set_tcp_keepalive(1)?;
    socket.set_tcp_keepalive_idle(idle_s)?;
    socket.set_tcp_keepalive_intvl(interval_s)?;
    socket.set_tcp_keepalive_cnt(PROBES)?;
    // The `zmq` crate does not expose this option.
    let option = zmq_sys::ZMQ_TCP_MAXRT as c_int;
    let timeout_ms: c_int = (PROBES + 1) * interval_s * 1_000;
    let value = (&raw const timeout_ms).cast();
    // SAFETY: the socket is open and exclusively borrowed, and the value is an int that outlives
    // the call.
    match unsafe { zmq_sys::zmq_setsockopt(socket.as_mut_ptr(), option, value, size_of::<c_int>()) }
    {
        0 => Ok(()),
        _ => Err(zmq::Error::EINVAL),
    }
}
