//! Follows the journals of the runs that go on beside this one, so that `--resume` repeats none of their items.
//!
//! An item belongs to the run that records it first. Another leaves it out, and takes it up again if it
//! is given back undone. No run waits for the end of another, because that may be its partner in a pipeline.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use proto::ids::JobId;
use terminal::failure::{Context, Failure};

use super::{CLAIMS_LOCK, History, Journal, Journals, Key, is_alive, kind, records_from};
use crate::items::tasks::Group;

/// Stands for the job of the items that a run only has to print.
const PRINTING: JobId = JobId(0);

pub(crate) struct Neighbours {
    journals: Journals,
    /// This run's own journal, and those of the runs that had ended before it began.
    ignored: BTreeSet<PathBuf>,
    runs: BTreeMap<PathBuf, Neighbour>,
    shared: Shared,
}

/// What belongs to no single neighbour.
#[derive(Default)]
struct Shared {
    /// How often the neighbours have done each item, beyond what this run has left out.
    done: HashMap<Key, u32>,
    /// What this run has left out, but is free now.
    free: Vec<Group>,
    /// The keys of the jobs that neighbours have taken over. Only the journals of ended runs have them.
    adopted_jobs: BTreeMap<JobId, Vec<Vec<Key>>>,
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
    /// The jobs whose claims never end. Another attempt would write over the files that were in the way.
    set_aside: BTreeSet<JobId>,
}

struct Claim {
    job: JobId,
    /// What this run has left out for it.
    awaited: Option<Group>,
}

/// Who runs a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    ThisRun,
    Neighbour,
    /// A run without `--resume` that has more items to come. It would repeat those that this one takes.
    FreshNeighbour,
}

impl Journals {
    /// No run with `--resume` takes an item while the returned lock is held.
    pub(crate) fn lock_claims(&self) -> Result<File, Failure> {
        let path = self.0.join(CLAIMS_LOCK);
        let lock = File::create(&path).and_then(|file| file.lock().map(|()| file));
        lock.context(|| format!("lock {}", path.display()))
    }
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
            shared: Shared::default(),
        }
    }

    /// Leaves the items that are done by now to the history, because each must count once.
    pub(crate) fn begin_after(&mut self, history: &mut History) {
        self.shared.adopted_jobs = std::mem::take(&mut history.adopted_jobs);
        for (path, count) in &history.record_counts {
            if !self.ignored.contains(path) {
                self.runs.entry(path.clone()).or_default().known_count = *count;
            }
        }
    }

    /// Works like [`Journals::lock_claims`], and reads what is new.
    pub(crate) fn lock_claims(&mut self) -> Result<File, Failure> {
        let lock = self.journals.lock_claims()?;
        for path in self.journals.paths().filter(|path| !self.ignored.contains(path)) {
            self.runs.entry(path).or_default();
        }
        self.read_on()?;
        Ok(lock)
    }

    /// Reads the new records of the known neighbours.
    pub(crate) fn read_on(&mut self) -> Result<(), Failure> {
        for (path, run) in self.runs.iter_mut().filter(|(_, run)| !run.has_ended) {
            run.read_on(path, &mut self.shared).context(|| format!("read {}", path.display()))?;
        }
        Ok(())
    }

    /// Decides who runs a task. If the neighbours have only some items of `-X`, the others come back as free.
    pub(crate) fn assign(&mut self, keys: &[Key], group: Group) -> Owner {
        if !keys.iter().any(|key| self.is_taken(*key)) {
            return Owner::ThisRun;
        }
        let mut owner = Owner::Neighbour;
        for (key, part) in keys.iter().zip(group.split(keys.len())) {
            if let Some(count @ 1..) = self.shared.done.get_mut(key) {
                *count -= 1;
            } else if let Some(run) = self.runs.values_mut().find(|run| run.has_open_claim(*key)) {
                run.leave(*key, part);
                if run.takes_any_item && !run.has_ended {
                    owner = Owner::FreshNeighbour;
                }
            } else {
                self.shared.free.push(part);
            }
        }
        owner
    }

    fn is_taken(&self, key: Key) -> bool {
        self.shared.done.get(&key).is_some_and(|count| *count > 0)
            || self.runs.values().any(|run| run.has_open_claim(key))
    }

    /// Returns true if a neighbour is still at work on a task that this run has left out.
    pub(crate) fn is_any_awaited(&self) -> bool {
        self.runs.values().any(Neighbour::is_awaited)
    }

    /// Returns what this run has left out, and is neither done nor free.
    pub(crate) fn awaited(&self) -> Vec<Group> {
        Group::joined(self.runs.values().flat_map(Neighbour::awaited).cloned().collect())
    }

    pub(crate) fn take_free(&mut self) -> Vec<Group> {
        Group::joined(std::mem::take(&mut self.shared.free))
    }
}

impl Neighbour {
    fn read_on(&mut self, path: &Path, shared: &mut Shared) -> io::Result<()> {
        // This comes first, so that the last records of a run are not missed.
        self.has_ended = self.read_count > 0 && !is_alive(path);
        for (kind, number) in records_from(path, self.read_count)? {
            self.add(kind, number, shared);
            self.read_count += 1;
        }
        // The other claims of a killed run stay, because its tasks may go on.
        if self.has_ended {
            self.give_back(PRINTING, shared);
        }
        Ok(())
    }

    fn add(&mut self, kind: u8, number: u128, shared: &mut Shared) {
        let key = Key::from_number(number);
        match kind {
            kind::FRESH => self.takes_any_item = true,
            kind::ALL_SUBMITTED => self.takes_any_item = false,
            kind::JOB => self.last_job = JobId(number),
            kind::TASK | kind::MORE => self.claim(key, self.last_job),
            kind::TO_PRINT => self.claim(key, PRINTING),
            kind::ADOPTED => {
                let tasks = shared.adopted_jobs.get(&JobId(number)).into_iter().flatten();
                tasks.flatten().for_each(|key| self.claim(*key, JobId(number)));
            }
            kind::DONE => {
                let was_awaited = self.end_claim(key).is_some_and(|it| it.awaited.is_some());
                if !was_awaited && self.read_count >= self.known_count {
                    *shared.done.entry(key).or_default() += 1;
                }
            }
            kind::SET_ASIDE => _ = self.set_aside.insert(JobId(number)),
            kind::CLOSED | kind::GIVEN_UP => self.give_back(JobId(number), shared),
            _ => {}
        }
    }

    fn claim(&mut self, key: Key, job: JobId) {
        self.claims.entry(key).or_default().push(Claim { job, awaited: None });
    }

    fn give_back(&mut self, job: JobId, shared: &mut Shared) {
        self.claims.retain(|_, claims| {
            let undone = claims.extract_if(.., |claim| claim.job == job);
            shared.free.extend(undone.filter_map(|claim| claim.awaited));
            !claims.is_empty()
        });
    }

    /// Returns true if it has a task for an item, for which this run has left out nothing yet.
    fn has_open_claim(&self, key: Key) -> bool {
        self.claims.get(&key).into_iter().flatten().any(|claim| claim.awaited.is_none())
    }

    fn leave(&mut self, key: Key, group: Group) {
        let mut claims = self.claims.get_mut(&key).into_iter().flatten();
        if let Some(claim) = claims.find(|claim| claim.awaited.is_none()) {
            claim.awaited = Some(group);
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

    fn is_awaited(&self) -> bool {
        let is_open =
            |claim: &Claim| claim.awaited.is_some() && !self.set_aside.contains(&claim.job);
        !self.has_ended && self.claims.values().flatten().any(is_open)
    }

    fn awaited(&self) -> impl Iterator<Item = &Group> {
        self.claims.values().flatten().filter_map(|claim| claim.awaited.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::placeholder::Item;

    /// Returns a resumed run's view of the others, and its history.
    fn resumed(journals: &Journals) -> (Neighbours, History) {
        let mut neighbours = Neighbours::of(journals, &journals.begin(true).unwrap());
        let mut history = journals.read().unwrap();
        neighbours.begin_after(&mut history);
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
        let item =
            |number: &u128| Item { values: vec![number.to_string().into()], ..Item::default() };
        neighbours.assign(
            &keys,
            Group { number: items[0] as u64, position: 0, items: items.iter().map(item).collect() },
        )
    }

    fn labels(groups: Vec<Group>) -> Vec<String> {
        groups.into_iter().map(|group| String::from_utf8(group.label()).unwrap()).collect()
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
        assert!(neighbours.take_free().is_empty());
    }

    #[test]
    fn what_a_neighbour_gives_back_is_free_but_not_the_tasks_of_a_killed_one() {
        let folder = tempfile::tempdir().unwrap();
        let (mut neighbours, _) = resumed(&journals_in(&folder));
        let mut other = journals_in(&folder).begin(true).unwrap();
        submit(&mut other, 1, &[1, 2]);
        submit(&mut other, 2, &[3, 4]);
        finish(&mut other, 4);
        assert_eq!(owner_of(&mut neighbours, &[1]), Owner::Neighbour);
        assert_eq!(owner_of(&mut neighbours, &[5, 4, 6]), Owner::Neighbour);
        other.add_to_print([Key::from_number(7)].iter()).unwrap();
        assert_eq!(owner_of(&mut neighbours, &[7]), Owner::Neighbour);
        other.close_job(JobId(1)).unwrap();
        drop(other);
        // The first has failed, and the second may still run.
        assert_eq!(owner_of(&mut neighbours, &[2]), Owner::ThisRun);
        assert_eq!(owner_of(&mut neighbours, &[3]), Owner::Neighbour);
        assert!(!neighbours.is_any_awaited());
        assert_eq!(labels(neighbours.take_free()), ["1", "5 6", "7"]);
        assert_eq!(labels(neighbours.awaited()), ["3"]);
    }

    #[test]
    fn the_items_of_a_task_come_back_in_their_order() {
        let folder = tempfile::tempdir().unwrap();
        let (mut neighbours, _) = resumed(&journals_in(&folder));
        let mut other = journals_in(&folder).begin(true).unwrap();
        submit(&mut other, 1, &[1, 2, 3, 5, 6, 7]);
        assert_eq!(owner_of(&mut neighbours, &[7, 6, 5, 4, 3, 2, 1]), Owner::Neighbour);
        other.give_up_job(JobId(1)).unwrap();
        neighbours.read_on().unwrap();
        assert_eq!(labels(neighbours.take_free()), ["7 6 5 4 3 2 1"]);
    }

    #[test]
    fn only_one_run_takes_over_a_job() {
        let folder = tempfile::tempdir().unwrap();
        let journals = journals_in(&folder);
        submit(&mut journals.begin(true).unwrap(), 1, &[1, 2]);
        let mut other = journals.begin(true).unwrap();
        other.adopt_job(JobId(1)).unwrap();
        let (mut neighbours, history) = resumed(&journals);
        assert!(history.open_jobs.is_empty());
        assert_eq!(owner_of(&mut neighbours, &[1]), Owner::Neighbour);
        other.give_up_job(JobId(1)).unwrap();
        assert_eq!(owner_of(&mut neighbours, &[2]), Owner::ThisRun);
        drop(other);
        assert!(!journals.read().unwrap().open_jobs.is_empty());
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
