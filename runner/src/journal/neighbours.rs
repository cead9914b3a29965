//! Follows the journals of the runs that go on beside this one, so that `--resume` repeats none of their items.
//!
//! An item belongs to the run that records it first. The other leaves it out, and then needs it to be done.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use proto::ids::JobId;
use terminal::failure::{Context, Failure};

use super::{CLAIMS_LOCK, History, Journal, Journals, Key, is_alive, kind, records_from};

/// The items of a task, for people.
type Label = Rc<[u8]>;

pub(crate) struct Neighbours {
    journals: Journals,
    /// This run's own journal, and those of the runs that had ended before it began.
    ignored: BTreeSet<PathBuf>,
    runs: BTreeMap<PathBuf, Neighbour>,
    outcomes: Outcomes,
}

#[derive(Default)]
struct Outcomes {
    /// How often the neighbours have done each item, beyond what this run has left out.
    done: HashMap<Key, u32>,
    /// The tasks that this run has left out, but that no neighbour has done.
    undone: BTreeSet<Label>,
}

#[derive(Default)]
struct Neighbour {
    read_count: usize,
    /// The first records, whose done items the [`History`] of this run has.
    known_count: usize,
    has_ended: bool,
    /// True while it would run any further item that it reads, even one that is done.
    takes_any_item: bool,
    last_job: JobId,
    /// The items of its open jobs that are not done.
    claims: HashMap<Key, Vec<Claim>>,
}

struct Claim {
    job: JobId,
    /// Set once this run has left out a task for it.
    awaited_by: Option<Label>,
}

/// Who runs a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    ThisRun,
    Neighbour,
    /// A run without `--resume` that has more items to come. It would repeat those that this one takes.
    FreshNeighbour,
}

impl Neighbours {
    /// Call this before the [`History`] is read, so that no run ends unseen in between.
    pub(crate) fn of(journals: &Journals, own: &Journal) -> Neighbours {
        // A new journal is empty until its run has locked it.
        let has_ended =
            |path: &PathBuf| path.metadata().is_ok_and(|found| found.len() > 0) && !is_alive(path);
        let ended = journals.paths().filter(has_ended);
        Neighbours {
            journals: journals.clone(),
            ignored: ended.chain([own.path.clone()]).collect(),
            runs: BTreeMap::new(),
            outcomes: Outcomes::default(),
        }
    }

    /// Leaves the items that are done by now to the history, because each must count once.
    pub(crate) fn begin_after(&mut self, history: &History) {
        for (path, count) in &history.record_counts {
            if !self.ignored.contains(path) {
                self.runs.entry(path.clone()).or_default().known_count = *count;
            }
        }
    }

    /// Reads what is new. No neighbour with `--resume` takes an item while the returned lock is held.
    pub(crate) fn lock_claims(&mut self) -> Result<File, Failure> {
        let path = self.journals.0.join(CLAIMS_LOCK);
        let lock = File::create(&path).and_then(|file| file.lock().map(|()| file));
        let lock = lock.context(|| format!("lock {}", path.display()))?;
        for path in self.journals.paths().filter(|path| !self.ignored.contains(path)) {
            self.runs.entry(path).or_default();
        }
        self.read_on()?;
        Ok(lock)
    }

    /// Reads the new records of the known neighbours.
    pub(crate) fn read_on(&mut self) -> Result<(), Failure> {
        for (path, run) in self.runs.iter_mut().filter(|(_, run)| !run.has_ended) {
            run.read_on(path, &mut self.outcomes).context(|| format!("read {}", path.display()))?;
        }
        Ok(())
    }

    /// Decides who runs a task. One of `-X` is left out as a whole, even if the neighbours have only some items.
    pub(crate) fn assign(&mut self, keys: &[Key], label: &[u8]) -> Owner {
        if self.runs.is_empty() {
            return Owner::ThisRun;
        }
        let label = Label::from(label);
        let owners = Vec::from_iter(keys.iter().map(|key| self.assign_item(*key, &label)));
        if owners.iter().all(|owner| *owner == Owner::ThisRun) {
            return Owner::ThisRun;
        }
        if owners.contains(&Owner::ThisRun) {
            self.outcomes.undone.insert(label);
        }
        if owners.contains(&Owner::FreshNeighbour) {
            Owner::FreshNeighbour
        } else {
            Owner::Neighbour
        }
    }

    fn assign_item(&mut self, key: Key, label: &Label) -> Owner {
        if let Some(count @ 1..) = self.outcomes.done.get_mut(&key) {
            *count -= 1;
            return Owner::Neighbour;
        }
        for run in self.runs.values_mut() {
            let mut claims = run.claims.get_mut(&key).into_iter().flatten();
            if let Some(claim) = claims.find(|claim| claim.awaited_by.is_none()) {
                claim.awaited_by = Some(label.clone());
                let is_ahead = run.takes_any_item && !run.has_ended;
                return if is_ahead { Owner::FreshNeighbour } else { Owner::Neighbour };
            }
        }
        Owner::ThisRun
    }

    /// Returns true if a neighbour is still at work on a task that this run has left out.
    pub(crate) fn is_any_awaited(&self) -> bool {
        self.runs.values().any(|run| !run.has_ended && run.awaited().next().is_some())
    }

    /// Returns the labels of the tasks that this run has left out, and that are not done.
    pub(crate) fn undone(&self) -> BTreeSet<&[u8]> {
        let awaited = self.runs.values().flat_map(Neighbour::awaited);
        self.outcomes.undone.iter().chain(awaited).map(|label| &**label).collect()
    }
}

impl Neighbour {
    fn read_on(&mut self, path: &Path, outcomes: &mut Outcomes) -> io::Result<()> {
        // This comes first, so that the last records of a run are not missed.
        self.has_ended = self.read_count > 0 && !is_alive(path);
        for (kind, number) in records_from(path, self.read_count)? {
            self.add(kind, number, outcomes);
            self.read_count += 1;
        }
        Ok(())
    }

    /// The claims of a killed run stay, because its tasks may go on.
    fn add(&mut self, kind: u8, number: u128, outcomes: &mut Outcomes) {
        let key = Key::from_number(number);
        match kind {
            kind::FRESH => self.takes_any_item = true,
            kind::ALL_SUBMITTED => self.takes_any_item = false,
            kind::JOB => self.last_job = JobId(number),
            kind::TASK | kind::MORE => {
                let claim = Claim { job: self.last_job, awaited_by: None };
                self.claims.entry(key).or_default().push(claim);
            }
            kind::DONE => {
                let was_awaited = self.end_claim(key).is_some_and(|it| it.awaited_by.is_some());
                if !was_awaited && self.read_count >= self.known_count {
                    *outcomes.done.entry(key).or_default() += 1;
                }
            }
            kind::CLOSED => self.claims.retain(|_, claims| {
                let failed = claims.extract_if(.., |claim| claim.job == JobId(number));
                outcomes.undone.extend(failed.filter_map(|claim| claim.awaited_by));
                !claims.is_empty()
            }),
            _ => {}
        }
    }

    /// Removes the oldest claim of an item.
    fn end_claim(&mut self, key: Key) -> Option<Claim> {
        let mut claims = self.claims.remove(&key)?;
        let oldest = claims.remove(0);
        if !claims.is_empty() {
            self.claims.insert(key, claims);
        }
        Some(oldest)
    }

    fn awaited(&self) -> impl Iterator<Item = &Label> {
        self.claims.values().flatten().filter_map(|claim| claim.awaited_by.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a resumed run's view of the others, and its history.
    fn resumed(journals: &Journals) -> (Neighbours, History) {
        let mut neighbours = Neighbours::of(journals, &journals.begin(true).unwrap());
        let history = journals.read().unwrap();
        neighbours.begin_after(&history);
        (neighbours, history)
    }

    fn submit(journal: &mut Journal, job: u128, items: &[u128]) {
        let keys = Vec::from_iter(items.iter().map(|item| Key::from_number(*item)));
        journal.add_job(JobId(job), keys.chunks(1)).unwrap();
    }

    fn finish(journal: &mut Journal, item: u128) {
        journal.add_printed(&[Key::from_number(item)], None).unwrap();
    }

    fn owner_of(neighbours: &mut Neighbours, items: &[u128]) -> Owner {
        let keys = Vec::from_iter(items.iter().map(|item| Key::from_number(*item)));
        let _lock = neighbours.lock_claims().unwrap();
        neighbours.assign(&keys, format!("{items:?}").as_bytes())
    }

    fn journals_in(folder: &tempfile::TempDir) -> Journals {
        Journals(folder.path().join("command"))
    }

    #[test]
    fn each_task_of_a_neighbour_stands_for_one_of_this_run() {
        let folder = tempfile::tempdir().unwrap();
        let mut other = journals_in(&folder).begin(true).unwrap();
        submit(&mut other, 1, &[1, 2, 3, 3]);
        finish(&mut other, 1);
        let (mut neighbours, history) = resumed(&journals_in(&folder));
        finish(&mut other, 2);
        assert!(history.is_done(Key::from_number(1)));
        let is_own = |item| owner_of(&mut neighbours, &[item]) == Owner::ThisRun;
        assert_eq!([1, 2, 2, 3, 3, 3].map(is_own), [true, false, true, false, false, true]);
        for is_awaited in [true, false] {
            finish(&mut other, 3);
            neighbours.read_on().unwrap();
            assert_eq!(neighbours.is_any_awaited(), is_awaited);
        }
        assert!(neighbours.undone().is_empty());
    }

    #[test]
    fn what_a_neighbour_leaves_undone_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let (mut neighbours, _) = resumed(&journals_in(&folder));
        let mut other = journals_in(&folder).begin(true).unwrap();
        submit(&mut other, 1, &[1, 2]);
        submit(&mut other, 2, &[3, 4]);
        finish(&mut other, 4);
        assert_eq!(owner_of(&mut neighbours, &[1]), Owner::Neighbour);
        assert_eq!(owner_of(&mut neighbours, &[4, 5]), Owner::Neighbour);
        other.close_job(JobId(1)).unwrap();
        drop(other);
        // The first has failed, and the second may still run.
        assert_eq!(owner_of(&mut neighbours, &[2]), Owner::ThisRun);
        assert_eq!(owner_of(&mut neighbours, &[3]), Owner::Neighbour);
        assert!(!neighbours.is_any_awaited());
        assert_eq!(
            neighbours.undone(),
            BTreeSet::from(["[1]", "[3]", "[4, 5]"].map(str::as_bytes))
        );
    }

    #[test]
    fn a_fresh_neighbour_is_not_overtaken() {
        let folder = tempfile::tempdir().unwrap();
        let mut other = journals_in(&folder).begin(false).unwrap();
        submit(&mut other, 1, &[1, 2]);
        let (mut neighbours, _) = resumed(&journals_in(&folder));
        assert_eq!(owner_of(&mut neighbours, &[1]), Owner::FreshNeighbour);
        other.end_items().unwrap();
        assert_eq!(owner_of(&mut neighbours, &[2]), Owner::Neighbour);
    }
}
