//! Loopback ports for tests that need fixed ones.

use std::net::TcpListener;

/// The number of ports that one test gets.
const COUNT: u16 = 40;

/// A range of free ports below the ephemeral range. A listener on the preceding port keeps other
/// tests from claiming the range.
pub(crate) struct Ports {
    pub(crate) first: u16,
    _claim: TcpListener,
}

impl Ports {
    pub(crate) fn claim() -> Ports {
        let bind = |port| TcpListener::bind(("127.0.0.1", port)).ok();
        let claimed = (0..1_000).find_map(|_| {
            let claim = 16_000 + fastrand::u16(..90) * (COUNT + 1);
            let ports = Ports { first: claim + 1, _claim: bind(claim)? };
            (1..=COUNT).all(|at| bind(claim + at).is_some()).then_some(ports)
        });
        claimed.expect("free ports")
    }
}
