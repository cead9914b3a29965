//! Starts a node again when its machine has lost the address that the node had chosen by itself.

use core::net::SocketAddr;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use node::network::listen_once;
use node::stop::Stop;
use proto::access::without_key;
use terminal::failure::Failure;

use super::joining::route_to;

const INTERVAL: Duration = Duration::from_secs(5);

/// Requests `stop` and the returned one, once the address is gone and another leads to the masters.
pub(super) fn watch(listen: &str, masters: Vec<String>, stop: Stop) -> Stop {
    let has_moved = Stop::new();
    if let Ok(own) = listen.trim_start_matches("tcp://").parse::<SocketAddr>()
        && !masters.is_empty()
    {
        let any_port = SocketAddr::new(own.ip(), 0).to_string();
        let has_moved = has_moved.clone();
        std::thread::spawn(move || {
            let is_lost =
                || listen_once(&any_port).is_err_and(|it| it.kind() == ErrorKind::AddrNotAvailable);
            while !(is_lost() && masters.iter().any(|it| route_to(without_key(it)).is_some())) {
                std::thread::sleep(INTERVAL);
            }
            tracing::warn!(%own, "the machine has lost the node's address");
            has_moved.request();
            stop.request();
        });
    }
    has_moved
}

/// Replaces this process, unless its configuration came from a pipe.
pub(super) fn start_again(change: &str, can_read_again: bool) -> Failure {
    tracing::warn!("{change}, so the node starts again");
    if can_read_again && let Ok(program) = std::env::current_exe() {
        let error = Command::new(program).args(std::env::args_os().skip(1)).exec();
        tracing::warn!(%error, "the node cannot start again by itself");
    }
    Failure::failed(format!("{change}: start the node again"))
}
