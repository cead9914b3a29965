//! Chooses the modification times of the inputs of a flow's task.
//!
//! Most are new. Their real times are from several clocks, and programs distrust an index that is older than its file.

use std::collections::{BTreeMap, BTreeSet};

use proto::flow::{TimesByPath, index_paths, is_build_file};
use proto::status::OutputKind;
use proto::tree::ModificationTime;

use super::step_layout::StepLayout;

/// Returns the times of the files that are older than `latest`.
pub(super) fn of(layout: &StepLayout, needs_times: bool, latest: ModificationTime) -> TimesByPath {
    if needs_times || layout.outputs.iter().any(|file| is_build_file(&file.name)) {
        moved_before(layout.times.clone(), latest)
    } else {
        told_apart(layout, latest)
    }
}

/// Makes each folder a second older than the next, and each file than the next of its name. With equal times,
/// `rsync` and `cp -u` would take different files for the same.
fn told_apart(layout: &StepLayout, latest: ModificationTime) -> TimesByPath {
    let mut later_counts = BTreeMap::new();
    let mut ages = BTreeMap::new();
    let indexes = BTreeSet::from_iter(layout.tops.iter().flat_map(|(path, _)| index_paths(path)));
    for (path, is_folder) in layout.tops.iter().rev().filter(|(path, _)| !indexes.contains(path)) {
        let name = path.rsplit(|byte| *byte == b'/').next().filter(|_| !is_folder);
        let count = later_counts.entry(name).or_insert(0);
        ages.extend((*count > 0).then_some((&path[..], *count)));
        *count += 1;
    }
    let with_time = |path: &Vec<u8>| {
        let mut ends =
            (1..=path.len()).filter(|end| path.get(*end).is_none_or(|byte| *byte == b'/'));
        let age = ends.find_map(|end| ages.get(&path[..end]))?;
        Some((path.clone(), ModificationTime { seconds: latest.seconds - age, ..latest }))
    };
    let files = layout.outputs.iter().filter(|file| file.kind == OutputKind::File);
    files.filter_map(|file| with_time(&file.name)).collect()
}

/// Returns times in the same order that are all earlier than `latest`. Another machine's clock may be ahead.
fn moved_before(mut times: TimesByPath, latest: ModificationTime) -> TimesByPath {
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
    use proto::segment::{Output, OutputContent};

    use super::*;

    #[test]
    fn equal_names_differ_in_time_and_no_index_is_older_than_its_file() {
        let paths = ["t/x.bam", "n/x.bam", "n/x.bam.bai", "t/x.bam.bai"].map(Vec::from);
        let file = |name: &Vec<u8>| Output {
            kind: OutputKind::File,
            name: name.clone(),
            mode: 0o644,
            is_cut: false,
            content: OutputContent::Packed(Vec::new()),
        };
        let outputs = paths.iter().map(file).collect();
        let tops = paths.map(|path| (path, false)).into();
        let layout = StepLayout { outputs, tops, ..StepLayout::default() };
        let at = |seconds| ModificationTime { seconds, nanoseconds: 0 };
        assert_eq!(of(&layout, false, at(100)), [(b"t/x.bam".to_vec(), at(99))].into());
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
