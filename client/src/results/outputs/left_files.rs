//! Tells the outputs that a task has declared from the files that it has merely left in its working folder.
//!
//! People get both. A job that reads a whole task gets only the declared ones, because scratch files would
//! change the result of a command such as `cat parts/*/*`.

use std::collections::BTreeSet;

use proto::description::left_name;
use proto::segment::Output;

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

    /// Returns all in the order of their names. A left file whose path is taken keeps its stored one.
    #[must_use]
    pub fn into_all(self) -> Vec<Output> {
        let TaskFiles { declared: mut all, mut left } = self;
        if left.is_empty() {
            return all;
        }
        let streams = [&b"stdout"[..], b"stderr"];
        let taken = BTreeSet::from_iter(all.iter().map(output_path).chain(streams));
        for output in &mut left {
            if clashes(&output.name, &taken) {
                output.name = [proto::description::LEFT_FOLDER, &output.name].join(&b'/');
            }
        }
        all.append(&mut left);
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    /// Returns what a job gets that reads this path of the task. It gets a left file by naming it.
    #[must_use]
    pub fn into_input(self, path: &[u8]) -> Option<OutputAt> {
        at(self.declared, path).or_else(|| at(self.left, path))
    }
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
    use proto::status::OutputKind;

    use super::*;

    fn files(names: &str) -> TaskFiles {
        let file = |name: &str| Output {
            kind: OutputKind::File,
            name: name.into(),
            mode: 0o644,
            is_cut: false,
            content: OutputContent::Packed(Vec::new()),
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
            (".for-get/d d/y", ".for-get/d d/y"),
            (".for-get/d/x d", ".for-get/d/x d"),
            (".for-get/stdout", ".for-get/stdout"),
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
