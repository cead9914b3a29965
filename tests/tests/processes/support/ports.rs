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
    /// Claims the thousand ports in which a phase of `deploy/` numbers its nodes. They lie above the others.
    pub(crate) fn claim_for_phase() -> Ports {
        let claimed = (20_000..32_000).step_by(1_000).find_map(|claim| {
            let ports = Ports { first: claim + 1, _claim: bind(claim)? };
            let is_free = |tier: u16| (1..=3).all(|node| bind(claim + tier * 100 + node).is_some());
            (1..=4).all(is_free).then_some(ports)
        });
        claimed.expect("free ports")
    }

    pub(crate) fn claim() -> Ports {
        let claimed = (0..1_000).find_map(|_| {
            let claim = 16_000 + fastrand::u16(..90) * (COUNT + 1);
            let ports = Ports { first: claim + 1, _claim: bind(claim)? };
            (1..=COUNT).all(|at| bind(claim + at).is_some()).then_some(ports)
        });
        claimed.expect("free ports")
    }
}

fn bind(port: u16) -> Option<TcpListener> {
    TcpListener::bind(("127.0.0.1", port)).ok()
}
