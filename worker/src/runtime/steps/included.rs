//! Says which of the project's files a task has used, and which it has missed. It is pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use proto::flow::ProjectPlan;
use proto::mirror::RawPath;
use proto::reads::{Read, State, Subject};

use crate::spawn::Seen;

/// The files of the project that a task gets.
#[derive(Debug, Default)]
pub(crate) struct Included {
    step: String,
    /// With the folders above them.
    states: BTreeMap<RawPath, State>,
    project: Arc<ProjectPlan>,
}

impl Included {
    pub(crate) fn new(
        step: String,
        entries: Vec<(RawPath, State)>,
        project: Arc<ProjectPlan>,
    ) -> Included {
        let mut states = BTreeMap::from([(RawPath::default(), State::Folder)]);
        for (path, state) in entries {
            states
                .extend(path.ancestors().skip(1).map(|above| (RawPath::of(above), State::Folder)));
            states.insert(path, state);
        }
        Included { step, states, project }
    }

    fn below<'a>(&'a self, folder: &'a Path) -> impl Iterator<Item = &'a RawPath> {
        let from = self.states.range(RawPath::of(folder)..).map(|(path, _)| path);
        from.take_while(move |path| path.starts_with(folder))
    }

    fn names_in(&self, folder: &Path) -> BTreeSet<RawPath> {
        let children = self.below(folder).filter(|path| path.parent() == Some(folder));
        children.filter_map(|path| path.file_name()).map(RawPath::of).collect()
    }

    /// Returns the names under which the working folder has them.
    pub(crate) fn tops(&self) -> BTreeSet<RawPath> {
        self.names_in(Path::new(""))
    }

    pub(crate) fn reads(&self, seen: &Seen) -> Vec<Read> {
        let whole = Vec::from_iter(seen.taken_whole.iter().flat_map(|path| self.below(path)));
        // A link on the way counts too.
        let used = seen
            .used
            .iter()
            .chain(&seen.missed)
            .chain(whole.iter().copied())
            .flat_map(|path| path.ancestors());
        let mut reads = Vec::new();
        for path in BTreeSet::from_iter(used).into_iter().filter(|path| path.parent().is_some()) {
            let absent = seen.missed.contains(path).then_some(&State::Absent);
            if let Some(state) = self.states.get(path).or(absent) {
                let subject =
                    Subject::ProjectPath { step: self.step.clone(), path: RawPath::of(path) };
                reads.push(Read { subject, state: state.clone() });
            }
        }
        for folder in seen.listed.iter().chain(whole) {
            if self.states.get(folder) == Some(&State::Folder) {
                let subject =
                    Subject::ProjectListing { step: self.step.clone(), folder: folder.clone() };
                reads.push(Read { subject, state: State::Names(self.names_in(folder)) });
            }
        }
        reads
    }

    /// Returns the paths that the task has looked for in vain, although the project has them.
    pub(crate) fn missed(&self, seen: &Seen) -> Vec<String> {
        // If a task makes such a folder itself, it more likely looks for its own files there.
        let may_have = |above: &Path| {
            self.project.unlisted.contains(above) && !seen.made_above_missed.contains(above)
        };
        let is_withheld = |path: &&RawPath| {
            self.project.withheld.contains(*path) || path.ancestors().any(may_have)
        };
        seen.missed.iter().filter(is_withheld).map(|path| path.display().to_string()).collect()
    }
}
