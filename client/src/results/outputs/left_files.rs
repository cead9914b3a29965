//! Tells the outputs that a task has declared from the files that it has merely left in its working folder.
//!
//! People get both. A job that reads a whole task gets only the declared ones, because scratch files would
//! change the result of a command such as `cat parts/*/*`.

use std::collections::{BTreeMap, BTreeSet};

use proto::description::left_name;
use proto::segment::Output;
use proto::status::OutputKind;

use crate::results::output_paths::{OutputAt, at, output_path};

/// The outputs of a task, each with its path from the task's folder.
#[derive(Clone, Debug, Default)]
pub struct TaskFiles {
    /// Its streams, the files in `$REMUDA_OUTPUTS`, and the matches of `--output`.
    pub declared: Vec<Output>,
    pub left: Vec<Output>,
}

/// Who reads the files of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    Person,
    Job,
}

impl TaskFiles {
    /// Takes outputs as they are stored, without a tree among them.
    pub(super) fn of(stored: Vec<Output>) -> TaskFiles {
        let mut files = TaskFiles::default();
        for output in stored {
            match left_name(&output.name).map(<[u8]>::to_vec) {
                None => files.declared.push(output),
                // Release 0.5.0 has stored the empty folder.
                Some(name) if name.is_empty() => {}
                Some(name) => files.left.push(Output { name, ..output }),
            }
        }
        files
    }

    /// Returns all in the order of their names. If the path of a left file is taken, its first name gets a number,
    /// unless the declared file is a copy of it.
    #[must_use]
    pub fn into_all(self) -> Vec<Output> {
        let TaskFiles { declared: mut all, mut left } = self;
        if left.is_empty() {
            return all;
        }
        let contents = BTreeMap::from_iter(all.iter().map(|it| (&it.name, &it.content)));
        left.retain(|output| contents.get(&output.name) != Some(&&output.content));
        let streams = [&b"stdout"[..], b"stderr"];
        let taken = BTreeSet::from_iter(all.iter().map(output_path).chain(streams));
        let left_names = Vec::from_iter(left.iter().map(|output| output.name.clone()));
        let all_names = taken.iter().copied().chain(left_names.iter().map(Vec::as_slice)).collect();
        for output in &mut left {
            if clashes(&output.name, &taken) {
                output.name = numbered(&output.name, &all_names);
            }
        }
        all.append(&mut left);
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    /// Returns a file that a job misses if it reads the whole task, unless the task has declared some.
    pub(super) fn withheld(&self) -> Option<&Output> {
        let is_stream = |it: &Output| matches!(it.kind, OutputKind::Stdout | OutputKind::Stderr);
        if self.declared.iter().all(is_stream) { self.left.first() } else { None }
    }

    /// Returns what a job gets that reads this path of the task. It gets a left file by naming it.
    #[must_use]
    pub fn into_input(self, path: &[u8]) -> Option<OutputAt> {
        at(self.declared, path).or_else(|| at(self.left, path))
    }
}

/// Adds the first number to the first name in a path with which that is free.
fn numbered(path: &[u8], taken: &BTreeSet<&[u8]>) -> Vec<u8> {
    let (first, rest) = path.split_at(path.iter().take_while(|byte| **byte != b'/').count());
    let mut candidates = (1..).map(|number| [first, format!(".{number}").as_bytes()].concat());
    let free = candidates.find(|name| !clashes(name, taken)).unwrap_or_default();
    [&free, rest].concat()
}

/// Returns true if one of the `taken` paths is this one, or lies above or below it.
fn clashes(path: &[u8], taken: &BTreeSet<&[u8]>) -> bool {
    let inside = [path, b"/"].concat();
    let mut ends = (1..=path.len()).filter(|end| path.get(*end).is_none_or(|byte| *byte == b'/'));
    ends.any(|end| taken.contains(&path[..end]))
        || taken.range(&inside[..]..).next().is_some_and(|next| next.starts_with(&inside))
}

#[cfg(test)]
mod tests {
    use proto::segment::OutputContent;

    use super::*;

    fn files(names: &str) -> TaskFiles {
        let file = |name: &str| Output {
            kind: OutputKind::File,
            name: name.into(),
            mode: 0o644,
            is_cut: false,
            content: OutputContent::Packed(if name.ends_with("copy") { "" } else { name }.into()),
        };
        TaskFiles::of(names.split(' ').map(file).collect())
    }

    fn names(outputs: &[Output]) -> String {
        Vec::from_iter(outputs.iter().map(|it| String::from_utf8_lossy(&it.name))).join(" ")
    }

    #[test]
    fn people_get_left_files_under_their_own_paths_unless_those_are_taken() {
        for (stored, shown) in [
            (".for-get .for-get/b a c", "a b c"),
            (".for-get/d/x d/y", "d/x d/y"),
            (".for-get/d d/y", "d.1 d/y"),
            (".for-get/d/x d", "d d.1/x"),
            (".for-get/stdout .for-get/stdout.1", "stdout.1 stdout.2"),
            (".for-get/other other", "other other.1"),
            (".for-get/copy copy", "copy"),
        ] {
            assert_eq!(names(&files(stored).into_all()), shown);
        }
    }

    #[test]
    fn a_job_gets_a_left_file_only_by_naming_it() {
        let read = |path: &str| match files(".for-get/tmp out").into_input(path.as_bytes()) {
            Some(OutputAt::One(output)) => names(&[output]),
            Some(OutputAt::Folder(inside)) => names(&inside),
            None => String::new(),
        };
        assert_eq!([read(""), read("tmp"), read("absent")], ["out", "tmp", ""]);
    }
}
