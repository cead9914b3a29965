//! Interleaves a measurement with bare ZeroMQ round trips, so that both see the same conditions.
//!
//! On a virtual machine, the cost of waking a thread changes fivefold within seconds. A limit
//! measured only once would reflect that moment more than the cluster.

use node::bare;
use node::clock::Clock;
use proto::time::Duration;
use terminal::failure::{Context, Failure};

use super::report::quantile;

const TURNS: usize = 20;

/// The number of unmeasured warm-up rounds.
const WARM_UP: usize = 50;

/// Calls `round` with increasing numbers. Returns the median round trip of `bytes` bytes to
/// `peer_count` peers, and the results of `count` rounds.
pub(super) fn interleaved<T>(
    count: usize,
    bytes: usize,
    peer_count: usize,
    mut round: impl FnMut(usize) -> Result<T, Failure>,
) -> Result<(Duration, Vec<T>), Failure> {
    (0..WARM_UP).try_for_each(|number| round(number).map(drop))?;
    let mut trips = Vec::new();
    let mut results = Vec::new();
    for _ in 0..TURNS {
        let bare = bare::round_trips(Clock::start(), count / TURNS, bytes, peer_count);
        trips.extend(bare.context(|| "measure ZeroMQ's round trip".into())?);
        for _ in 0..count / TURNS {
            results.push(round(WARM_UP + results.len())?);
        }
    }
    trips.sort_unstable();
    Ok((quantile(&trips, 0.5).unwrap_or_default(), results))
}
