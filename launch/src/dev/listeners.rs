//! Assigns the listen addresses of a local cluster: Unix sockets that only their owner can reach,
//! or loopback ports with `--tcp`.
//!
//! The sockets are in `/tmp` for three reasons. A socket path is limited to 107 bytes, shared
//! folders of WSL and Docker cannot hold sockets, and `$XDG_RUNTIME_DIR` is removed at logout while
//! a detached cluster keeps running.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, Mode, OFlags, flock};
use terminal::failure::{Context, Failure};

use super::files::make_private;

/// The prefix of a socket folder's path. 16 hexadecimal digits follow it.
const PREFIX: &str = "/tmp/remuda-";

/// An allocator of addresses for one start of a cluster.
#[derive(Debug)]
pub(crate) enum Listeners {
    Sockets(SocketFolder),
    /// Consecutive ports of this address, starting at this one.
    Ports(IpAddr, u32),
}

/// A folder that only this user can enter and no other cluster uses.
#[derive(Debug)]
pub(crate) struct SocketFolder {
    path: PathBuf,
    /// An exclusive lock. Binding replaces an existing socket, so a copy of the cluster's folder
    /// must not get the same sockets.
    _lock: File,
}

impl Listeners {
    /// Uses ports of `host` or loopback starting at `tcp`, if given. Otherwise reuses the socket folder
    /// of `before`, an address from the last start, or creates a new folder if another user has that one.
    pub(crate) fn open(
        tcp: Option<u16>,
        host: Option<&str>,
        before: Option<&str>,
    ) -> Result<Listeners, Failure> {
        // The stored state would lead the nodes of a copy to those sockets, whichever it got itself.
        let old = match before.and_then(SocketFolder::of) {
            Some(Err(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(copy_runs("another folder"));
            }
            old => old.and_then(Result::ok),
        };
        if let Some(port) = tcp {
            let find = |host| {
                node::network::resolve(&format!("tcp://{host}:0"))
                    .context(|| format!("find {host}"))
            };
            let ip = host.map(find).transpose()?.map_or(Ipv4Addr::LOCALHOST.into(), |it| it.ip());
            return Ok(Listeners::Ports(ip, port.into()));
        }
        let new =
            || SocketFolder::take(format!("{PREFIX}{:016x}", node::random::bits()? as u64).into());
        let folder = old.map_or_else(new, Ok);
        Ok(Listeners::Sockets(folder.context(|| "make a folder for sockets in /tmp".into())?))
    }

    /// Returns the next address. `name` is the name of its socket.
    pub(crate) fn address(&mut self, name: &str) -> Result<String, Failure> {
        let (ip, next) = match self {
            Listeners::Sockets(folder) => {
                return Ok(format!("ipc://{}/{name}", folder.path.display()));
            }
            Listeners::Ports(ip, next) => (*ip, next),
        };
        let port = std::mem::replace(next, *next + 1);
        let place = try_port(ip, port).map_err(|error| {
            Failure::usage(format!("{name} cannot listen on port {port}: {error}"))
                .hint("give --tcp another port; each process takes two, from that one on")
        })?;
        Ok(format!("tcp://{place}"))
    }
}

/// Returns the refusal to start next to a copy. Their nodes would dismiss each other as clones.
pub(super) fn copy_runs(place: &str) -> Failure {
    Failure::usage(format!(
        "a copy of this cluster runs in {place}, and only one may run at a time"
    ))
    .hint("stop that one first: remuda dev stop --dir FOLDER")
}

impl SocketFolder {
    /// Takes the folder of an address. That fails if it belongs to another user or a running cluster.
    pub(crate) fn of(address: &str) -> Option<io::Result<SocketFolder>> {
        let path = Path::new(address.strip_prefix("ipc://")?).parent()?;
        let digits = path.to_str()?.strip_prefix(PREFIX)?;
        let is_drawn = digits.len() == 16 && digits.bytes().all(|it| it.is_ascii_hexdigit());
        is_drawn.then(|| SocketFolder::take(path.to_owned()))
    }

    fn take(path: PathBuf) -> io::Result<SocketFolder> {
        let made = make_private(&path, 0o077);
        // The lock comes first, because root's nodes also reach the sockets of another user.
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let lock = match rustix::fs::open(&path, flags, Mode::empty()) {
            Ok(lock) => File::from(lock),
            Err(error) => return made.and(Err(error.into())),
        };
        flock(&lock, FlockOperation::NonBlockingLockExclusive)?;
        made?;
        Ok(SocketFolder { path, _lock: lock })
    }
}

impl Drop for SocketFolder {
    fn drop(&mut self) {
        // Leftover sockets are replaced at the next start.
        let _ = fs::remove_dir_all(&self.path);
    }
}

fn try_port(ip: IpAddr, port: u32) -> io::Result<SocketAddr> {
    let port = u16::try_from(port).map_err(|_| io::Error::other("the last port is 65535"))?;
    let place = SocketAddr::new(ip, port);
    node::network::listen_once(&place.to_string()).map(|()| place)
}
