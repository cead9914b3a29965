//! Measures bare ZeroMQ sockets on this machine, as a baseline for benchmarks.
//!
//! There are no sessions, packing or records. Each end has its own context. Round trips use Unix
//! sockets like the processes of a local cluster. No daemon uses this module.

use std::thread;

use proto::limits::BLOCK_BYTES;
use proto::time::Duration;

use crate::clock::Clock;
use crate::keys::KeyPair;
use crate::network::curve_threads;

/// The number of unmeasured rounds at the start.
const WARM_UP: usize = 100;

/// The timeout for one round.
const TIMEOUT_MS: i32 = 5_000;

/// Times `count` rounds and returns their durations, shortest first.
///
/// A round sends `bytes` bytes to each of `peer_count` ROUTERs in other threads and waits for all
/// echoes.
///
/// # Errors
/// Any libzmq error; `EAGAIN` if a round takes longer than five seconds.
pub fn round_trips(
    clock: Clock,
    count: usize,
    bytes: usize,
    peer_count: usize,
) -> zmq::Result<Vec<Duration>> {
    let near = zmq::Context::new();
    let mut dispatchers = Vec::new();
    let mut echoes = Vec::new();
    for peer in 0..peer_count {
        // An abstract name leaves no file behind.
        let address = format!("ipc://@remuda-bench-{}-{peer}", std::process::id());
        let router = socket(&zmq::Context::new(), zmq::ROUTER)?;
        router.bind(&address)?;
        echoes.push(thread::spawn(move || echo(&router, WARM_UP + count)));
        let dealer = socket(&near, zmq::DEALER)?;
        dealer.connect(&address)?;
        dispatchers.push(dealer);
    }
    let request = vec![7; bytes];
    let mut reply = zmq::Message::new();
    let mut times = Vec::with_capacity(count);
    for round in 0..WARM_UP + count {
        let begin = clock.now();
        dispatchers.iter().try_for_each(|dealer| dealer.send(request.as_slice(), 0))?;
        dispatchers.iter().try_for_each(|dealer| dealer.recv(&mut reply, 0))?;
        if round >= WARM_UP {
            times.push(clock.now().since(begin));
        }
    }
    echoes.into_iter().try_for_each(|echo| echo.join().unwrap_or(Err(zmq::Error::ETERM)))?;
    times.sort_unstable();
    Ok(times)
}

/// Times the transfer of `bytes` bytes in blocks, from `sender_count` threads to this one, over TCP
/// with CURVE. The contexts have as many I/O threads as those of a closed cluster.
///
/// # Errors
/// Any libzmq error; `EAGAIN` if a block takes longer than five seconds.
pub fn encrypted_transfer(clock: Clock, bytes: u64, sender_count: u64) -> zmq::Result<Duration> {
    let key = KeyPair::generate().map_err(|_| zmq::Error::ENOTSUP)?;
    let threaded = |kind, server| {
        let context = zmq::Context::new();
        context.set_io_threads(curve_threads())?;
        let socket = socket(&context, kind)?;
        // A short queue keeps the blocks in the caches, as a transfer's window does.
        socket.set_sndhwm(4)?;
        key.secure(&socket, server).map(|()| socket)
    };
    let receiver = threaded(zmq::PULL, Some(key.public()))?;
    let count = bytes / BLOCK_BYTES as u64;
    let mut senders = Vec::new();
    let begin = clock.now();
    for first in 0..sender_count {
        let sender = threaded(zmq::PUSH, None)?;
        sender.bind("tcp://127.0.0.1:*")?;
        receiver.connect(&sender.get_last_endpoint()?.map_err(|_| zmq::Error::EINVAL)?)?;
        senders.push(thread::spawn(move || {
            let mut own = (0..count).filter(|number| number % sender_count == first);
            own.try_for_each(|_| sender.send(vec![7; BLOCK_BYTES], 0)).map(|()| sender)
        }));
    }
    (0..count).try_for_each(|_| receiver.recv_msg(0).map(drop))?;
    let time = clock.now().since(begin);
    senders.into_iter().try_for_each(|it| it.join().unwrap_or(Err(zmq::Error::ETERM)).map(drop))?;
    Ok(time)
}

/// Returns a TCP address on loopback that is free now.
///
/// # Errors
/// Any libzmq error.
pub fn free_address() -> zmq::Result<String> {
    let socket = socket(&zmq::Context::new(), zmq::PUSH)?;
    socket.bind("tcp://127.0.0.1:*")?;
    socket.get_last_endpoint()?.map_err(|_| zmq::Error::EINVAL)
}

fn socket(context: &zmq::Context, kind: zmq::SocketType) -> zmq::Result<zmq::Socket> {
    let socket = context.socket(kind)?;
    socket.set_linger(0)?;
    socket.set_rcvtimeo(TIMEOUT_MS)?;
    socket.set_sndtimeo(TIMEOUT_MS)?;
    Ok(socket)
}

fn echo(router: &zmq::Socket, count: usize) -> zmq::Result<()> {
    for _ in 0..count {
        let id = router.recv_msg(0)?;
        let frame = router.recv_msg(0)?;
        router.send(id, zmq::SNDMORE)?;
        router.send(frame, 0)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_round_is_timed() {
        let times = round_trips(Clock::start(), 50, 100, 2).unwrap();
        assert_eq!(times.len(), 50);
        assert!(times.is_sorted() && times[0] > Duration::ZERO);
    }
}
