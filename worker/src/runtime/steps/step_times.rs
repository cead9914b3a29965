//! Adjusts the modification times of the inputs of a flow's task, which come from several clocks.

use std::collections::{BTreeMap, BTreeSet};

use proto::flow::TimesByPath;
use proto::tree::ModificationTime;

/// Returns times in the same order that are all earlier than `latest`. Another machine's clock may be ahead.
pub(crate) fn moved_before(mut times: TimesByPath, latest: ModificationTime) -> TimesByPath {
    let first_moved = ModificationTime { seconds: latest.seconds - 1, nanoseconds: 0 };
    let too_new = BTreeSet::from_iter(times.values().copied().filter(|time| *time >= first_moved));
    // Steps of 100 ns fit all files of an input into one second.
    let moved = (0..).map(|rank| ModificationTime { nanoseconds: rank * 100, ..first_moved });
    let new_times = BTreeMap::from_iter(too_new.into_iter().zip(moved));
    for time in times.values_mut() {
        *time = new_times.get(time).copied().unwrap_or(*time);
    }
    times
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_times_that_are_too_new_move_and_they_keep_their_order() {
        let at = |seconds, nanoseconds| ModificationTime { seconds, nanoseconds };
        let times = (0..).map(|name| vec![name]).zip([0, 1, 900, 500, 900].map(|it| at(it, 0)));
        let moved = moved_before(times.collect(), at(100, 5));
        let wanted = [at(0, 0), at(1, 0), at(99, 100), at(99, 0), at(99, 100)];
        assert_eq!(Vec::from_iter(moved.into_values()), wanted);
    }
}
