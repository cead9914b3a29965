//! Decides which addresses a node without keys may listen on.
//!
//! Without keys, any peer that reaches a socket is accepted. A node therefore binds only to
//! loopback, unless the operator declares the network trusted. Host names are not resolved: any
//! name other than `localhost` counts as reachable from other machines.

// Only the address types are needed, not the sockets of `std::net`.
use core::net::{IpAddr, Ipv6Addr};

/// The error for an address that a node must not listen on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "listening at {address} without keys lets in everybody who reaches it: join a closed cluster \
     (remuda invite), listen on a loopback address, or allow it with --insecure (node.insecure = true)"
)]
pub struct Exposed {
    pub address: String,
}

/// Checks an address (`tcp://HOST:PORT`) before it is bound.
///
/// # Errors
/// [`Exposed`] if other machines can reach the address and `exposure` forbids that.
pub fn check(exposure: Exposure, address: &str) -> Result<(), Exposed> {
    if exposure == Exposure::Insecure || is_loopback(address) {
        return Ok(());
    }
    Err(Exposed { address: address.to_owned() })
}

/// Returns a warning if the host name in `listen` stands for the loopback address `bound`, as
/// Debian's `/etc/hosts` has it.
#[must_use]
pub fn surprise(listen: &str, bound: &str) -> Option<String> {
    (is_loopback(bound) && !is_loopback(listen) && !listen.starts_with("tcp://lo:")).then(|| {
        format!(
            "{listen} means {bound} on this machine, so no other machine reaches the node: correct \
             /etc/hosts, or set `listen` to an IP address and `reachable` to the name"
        )
    })
}

/// Returns true for a valid Unix socket address, `ipc:///PATH`. The path must have no commas, which
/// separate addresses in lists, and must fit Linux's limit of 107 bytes.
#[must_use]
pub fn is_socket_path(address: &str) -> bool {
    let path = address.strip_prefix("ipc://").unwrap_or_default();
    path.starts_with('/') && (2..=107).contains(&path.len()) && !path.contains([',', '\0'])
}

/// Returns true if only this machine can reach the address, which has no key.
#[must_use]
pub fn is_loopback(address: &str) -> bool {
    // Every local user can connect to an abstract socket, `ipc://@name`. A path has permissions.
    if address.starts_with("inproc://") || is_socket_path(address) {
        return true;
    }
    let Some((host, _)) = address.strip_prefix("tcp://").and_then(|rest| rest.rsplit_once(':'))
    else {
        return false;
    };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    match bare {
        Some(host) => {
            host.parse::<Ipv6Addr>().is_ok_and(|ip| IpAddr::from(ip).to_canonical().is_loopback())
        }
        None => host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()),
    }
}

/// The addresses on which a node may listen without keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exposure {
    /// Loopback only.
    Loopback,
    /// Any address, because the operator declared the network trusted.
    Insecure,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_unless_allowed() {
        let inside = [
            "tcp://127.0.0.1:7000",
            "tcp://127.8.9.1:0",
            "tcp://localhost:7000",
            "tcp://[::1]:7000",
            "tcp://[::ffff:127.0.0.1]:7000",
            "inproc://x",
            "ipc:///run/remuda/master",
        ];
        let outside = [
            "tcp://0.0.0.0:7000",
            "tcp://*:7000",
            "tcp://10.0.0.1:7000",
            "tcp://[::]:7000",
            "tcp://[::1%eth0]:7000",
            "tcp://127.0.0.1.example.org:7000",
            "tcp://localhost.example.org:7000",
            "tcp://eth0:7000",
            "ipc://@remuda",
            "tcp://[127.0.0.1]:7000",
            "127.0.0.1:7000",
            "",
        ];
        for address in inside {
            assert_eq!(check(Exposure::Loopback, address), Ok(()), "{address}");
        }
        for address in outside {
            assert!(check(Exposure::Loopback, address).is_err(), "{address}");
            assert_eq!(check(Exposure::Insecure, address), Ok(()), "{address}");
        }
    }
}
