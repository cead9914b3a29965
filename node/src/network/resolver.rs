//! Resolves host names on threads of their own, and keeps the last answers.
//!
//! libzmq would resolve a name in its I/O thread, at every reconnect. A name server that does not
//! answer would then stop all connections of the process.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use proto::time::{Duration, Instant};

use crate::waker::Waker;

/// The shortest time between two look-ups of one name.
const PAUSE: Duration = Duration::from_secs(1);

/// The look-ups of one `HOST:PORT`.
#[derive(Debug, Default)]
struct Name {
    /// The last answer. A failed look-up leaves it as it is.
    answer: Option<SocketAddr>,
    /// The earliest time for the next look-up.
    due: Instant,
    is_pending: bool,
}

type Names = Mutex<BTreeMap<String, Name>>;

/// The host names of one network.
#[derive(Debug)]
pub(super) struct Resolver {
    names: Arc<Names>,
    waker: Waker,
}

impl Resolver {
    /// Creates a resolver that calls `waker` when a name has a new address.
    pub(super) fn new(waker: Waker) -> Resolver {
        Resolver { names: Arc::default(), waker }
    }

    /// Returns `address` with the last answer in place of its host name, or `None` before the first
    /// answer. Starts another look-up if one is due. Never waits.
    pub(super) fn target(&self, now: Instant, address: &str) -> Option<String> {
        let Some(name) = name_in(address) else { return Some(address.to_owned()) };
        let mut names = lock(&self.names);
        let known = names.entry(name.to_owned()).or_default();
        if !known.is_pending && now >= known.due {
            let names = self.names.clone();
            let waker = self.waker.clone();
            let name = name.to_owned();
            let look_up = move || {
                let answer = look_up(&name).ok();
                let mut names = lock(&names);
                let known = names.entry(name).or_default();
                known.is_pending = false;
                if answer.is_some() && answer != known.answer {
                    known.answer = answer;
                    waker.wake();
                }
            };
            known.due = now + PAUSE;
            known.is_pending =
                std::thread::Builder::new().name("names".into()).spawn(look_up).is_ok();
        }
        known.answer.map(|answer| format!("tcp://{answer}"))
    }
}

/// Returns the IP address and port of `tcp://HOST:PORT`. This waits for the name server.
///
/// # Errors
/// Fails if the address has another form, or the name is unknown.
pub fn resolve(address: &str) -> io::Result<SocketAddr> {
    look_up(address.strip_prefix("tcp://").ok_or(io::ErrorKind::InvalidInput)?)
}

/// Opens a connection to an address without a key, and closes it again.
///
/// # Errors
/// The reason why the address cannot be reached.
pub fn connect_once(address: &str, timeout: Duration) -> io::Result<()> {
    match address.strip_prefix("ipc://") {
        Some(path) => UnixStream::connect(path).map(drop),
        None => TcpStream::connect_timeout(&resolve(address)?, timeout.to_std()).map(drop),
    }
}

/// Listens on `HOST:PORT` for a moment.
///
/// # Errors
/// The reason why a node cannot listen there.
pub fn listen_once(place: &str) -> io::Result<()> {
    std::net::TcpListener::bind(place.replace('*', "0.0.0.0")).map(drop)
}

/// Returns `HOST:PORT` if the address has a host name.
fn name_in(address: &str) -> Option<&str> {
    let rest = address.strip_prefix("tcp://")?;
    let (host, port) = rest.rsplit_once(':')?;
    let is_name = host.starts_with(|first: char| first.is_ascii_alphanumeric());
    (is_name && port.parse::<u16>().is_ok() && rest.parse::<SocketAddr>().is_err()).then_some(rest)
}

/// Prefers IPv4, as a node that listens on a name does.
fn look_up(name: &str) -> io::Result<SocketAddr> {
    let first = name.to_socket_addrs()?.min_by_key(SocketAddr::is_ipv6);
    first.ok_or_else(|| io::Error::other("the name has no address"))
}

fn lock(names: &Names) -> MutexGuard<'_, BTreeMap<String, Name>> {
    // A panic cannot leave an entry half updated.
    names.lock().unwrap_or_else(PoisonError::into_inner)
}
