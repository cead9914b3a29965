//! Says what has changed between the state that a task has seen and the present one. It is pure.

use std::collections::BTreeSet;
use std::path::Path;

use proto::mirror::RawPath;
use proto::reads::{FileState, Read, State, Subject};

/// Returns the name of what has changed, for people. `made` are the paths that tasks or fetches have written.
pub(super) fn difference(then: &Read, now: &State, made: &BTreeSet<RawPath>) -> Option<String> {
    let is_made = |path: &Path| made.contains(path);
    let shown = |path: &Path| path.display().to_string();
    match (&then.subject, &then.state, now) {
        (Subject::Overflow, ..) => Some("too many files to compare".to_owned()),
        (Subject::Variables, State::Variables(old), State::Variables(new)) => {
            let has_changed =
                |name: &&String| old.get(*name) != Some(&None) && old.get(*name) != new.get(*name);
            old.keys()
                .chain(new.keys())
                .find(has_changed)
                .map(|name| format!("the variable {name}"))
        }
        (Subject::Variables, ..) => Some("the variables".to_owned()),
        (
            Subject::Listing(folder) | Subject::ProjectListing { folder, .. },
            State::Names(old),
            State::Names(new),
        ) => {
            let mut paths = old.symmetric_difference(new).map(|name| folder.join(name));
            paths.find(|path| !is_made(path)).map(|path| shown(&path))
        }
        // Another task of the run has made it since, as one does with a cache.
        (Subject::Path(path), State::Absent, _) if is_made(path) => None,
        (_, old, new) if is_same(old, new) => None,
        (Subject::Program(name), ..) => Some(format!("the program {}", shown(name))),
        (
            Subject::Path(path)
            | Subject::Listing(path)
            | Subject::ProjectPath { path, .. }
            | Subject::ProjectListing { folder: path, .. },
            ..,
        ) => Some(shown(path)),
    }
}

fn is_same(old: &State, new: &State) -> bool {
    match (old, new) {
        (State::Changing, _) => false,
        (State::File(old), State::File(new)) => is_same_file(old, new),
        (State::Link { target, state }, State::Link { target: new_target, state: new_state }) => {
            target == new_target && is_same(state, new_state)
        }
        _ => old == new,
    }
}

fn is_same_file(old: &FileState, new: &FileState) -> bool {
    if (old.length, old.is_executable) != (new.length, new.is_executable) {
        return false;
    }
    if let Some((old, new)) = old.content.zip(new.content) {
        return old == new;
    }
    old.stamp.zip(new.stamp).is_some_and(|(old, new)| {
        // A copy on another machine can keep only this time.
        old.modified_ns == new.modified_ns
            && (old.machine != new.machine
                || (old.inode, old.changed_ns) == (new.inode, new.changed_ns))
    })
}

#[cfg(test)]
mod tests {
    use proto::ids::FileId;
    use proto::reads::Stamp;

    use super::*;

    fn path(text: &str) -> RawPath {
        RawPath::of(text)
    }

    fn file(content: Option<u128>, machine: u32, modified_ns: i64, changed_ns: i64) -> State {
        let stamp = Stamp { machine, inode: 1, modified_ns, changed_ns, is_settled: true };
        let content = content.map(FileId);
        State::File(FileState { length: 1, is_executable: false, content, stamp: Some(stamp) })
    }

    #[test]
    fn a_file_counts_by_its_content_and_a_large_one_by_its_times() {
        let link = |target| State::Link { target: path(target), state: State::Folder.into() };
        for (then, now, has_changed) in [
            (file(Some(1), 0, 0, 0), file(Some(1), 1, 5, 5), false),
            (file(Some(1), 0, 0, 0), file(Some(2), 0, 0, 0), true),
            (file(None, 0, 0, 0), file(None, 0, 0, 0), false),
            (file(None, 0, 0, 0), file(None, 0, 0, 5), true),
            (file(None, 0, 0, 0), file(None, 1, 0, 5), false),
            (file(None, 0, 0, 0), file(None, 1, 5, 5), true),
            (State::Absent, State::Folder, true),
            (State::Changing, State::Changing, true),
            (link("v1"), link("v1"), false),
            (link("v1"), link("v2"), true),
        ] {
            let read = Read { subject: Subject::Path(path("/a")), state: then };
            assert_eq!(
                difference(&read, &now, &BTreeSet::new()).is_some(),
                has_changed,
                "{read:?} {now:?}"
            );
        }
    }

    #[test]
    fn what_the_run_has_made_itself_and_what_the_job_sets_do_not_count() {
        let made = BTreeSet::from([path("/d/out")]);
        let names = |all: &[&str]| State::Names(all.iter().map(|name| path(name)).collect());
        let variables = |all: &[(&str, Option<u64>)]| {
            State::Variables(all.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect())
        };
        for (subject, then, now, wanted) in [
            (Subject::Listing(path("/d")), names(&["a"]), names(&["a", "out"]), None),
            (Subject::Listing(path("/d")), names(&["a"]), names(&["out"]), Some("/d/a")),
            (Subject::Path(path("/d/out")), State::Absent, State::Folder, None),
            (Subject::Path(path("/d/out/x")), State::Absent, State::Folder, Some("/d/out/x")),
            (Subject::Path(path("/d/out")), State::Folder, State::Absent, Some("/d/out")),
            (Subject::Variables, variables(&[("A", None)]), variables(&[("A", Some(2))]), None),
            (
                Subject::Variables,
                variables(&[]),
                variables(&[("A", Some(2))]),
                Some("the variable A"),
            ),
        ] {
            let read = Read { subject, state: then };
            assert_eq!(difference(&read, &now, &made).as_deref(), wanted, "{read:?}");
        }
    }
}
