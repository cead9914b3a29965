//! Chooses the modification times of those inputs of a flow's task that do not have the common one.

use std::collections::{BTreeMap, BTreeSet};

use proto::flow::TimesByPath;
use proto::segment::Output;
use proto::status::OutputKind;
use proto::tree::ModificationTime;

/// Gives the files of each folder a second of their own, and the last folder the `latest`. With equal times,
/// `rsync` and `cp -u` would take different files of two folders for the same.
pub(super) fn by_folder(
    folders: &[Vec<u8>],
    files: &[Output],
    latest: ModificationTime,
) -> TimesByPath {
    let ages = BTreeMap::from_iter(folders.iter().rev().map(Vec::as_slice).zip(0..).skip(1));
    let with_time = |file: &Output| {
        let mut ends = (0..file.name.len()).filter(|end| file.name[*end] == b'/');
        let age = ends.find_map(|end| ages.get(&file.name[..end]))?;
        Some((file.name.clone(), ModificationTime { seconds: latest.seconds - age, ..latest }))
    };
    files.iter().filter(|file| file.kind == OutputKind::File).filter_map(with_time).collect()
}

/// Returns times in the same order that are all earlier than `latest`. Another machine's clock may be ahead.
pub(super) fn moved_before(mut times: TimesByPath, latest: ModificationTime) -> TimesByPath {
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
