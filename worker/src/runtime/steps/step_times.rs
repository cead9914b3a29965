//! Adjusts the modification times of the inputs of a flow's task, which come from several clocks.

use std::collections::{BTreeMap, BTreeSet};

use proto::flow::TimesByPath;
use proto::tree::ModificationTime;

use super::step_layout::FolderOfFiles;

/// Moves a folder's files back by whole seconds, if one has the name and the second of a later folder's. Tasks that
/// ran side by side often make such files, and `rsync` would take them for the same. A file without a time has `latest`.
pub(crate) fn tell_apart(
    times: &mut TimesByPath,
    folders: &[FolderOfFiles],
    latest: ModificationTime,
) {
    let mut taken = BTreeSet::new();
    // It only grows, so that a thousand equal folders need no million tries.
    let mut last_shift = 0;
    for folder in folders.iter().rev() {
        let path_of = |name: &[u8]| [&folder.path, name].concat();
        let time_of = |name: &[u8]| times.get(&path_of(name)).copied().unwrap_or(latest);
        let files = Vec::from_iter(folder.names.iter().map(|name| (name, time_of(name))));
        let mut shift = 0;
        while files.iter().any(|(name, time)| taken.contains(&(*name, time.seconds - shift))) {
            last_shift += 1;
            shift = last_shift;
        }
        for (name, time) in files {
            let seconds = time.seconds - shift;
            taken.insert((name, seconds));
            if shift > 0 {
                times.insert(path_of(name), ModificationTime { seconds, ..time });
            }
        }
    }
}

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
    fn namesakes_of_one_second_move_apart_with_their_folders() {
        let at = |seconds| ModificationTime { seconds, nanoseconds: 0 };
        let folders = ["a/", "b/", "c/"]
            .map(|path| FolderOfFiles { path: path.into(), names: vec!["x".into(), "y".into()] });
        let paths = ["a/x", "a/y", "b/x", "b/y", "c/x", "c/y"].map(Vec::from);
        let mut times = paths.into_iter().zip([10, 11, 20, 25, 20, 21].map(at)).collect();
        tell_apart(&mut times, &folders, at(100));
        assert_eq!(Vec::from_iter(times.into_values()), [10, 11, 19, 24, 20, 21].map(at));
    }

    #[test]
    fn only_times_that_are_too_new_move_and_they_keep_their_order() {
        let at = |seconds, nanoseconds| ModificationTime { seconds, nanoseconds };
        let times = (0..).map(|name| vec![name]).zip([0, 1, 900, 500, 900].map(|it| at(it, 0)));
        let moved = moved_before(times.collect(), at(100, 5));
        let wanted = [at(0, 0), at(1, 0), at(99, 100), at(99, 0), at(99, 100)];
        assert_eq!(Vec::from_iter(moved.into_values()), wanted);
    }
}
