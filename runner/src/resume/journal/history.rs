//! Works out from the journals which items are done, and what else their runs have left.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};

use proto::ids::JobId;

use super::{Key, Mark, is_alive, kind, records};
use crate::resume::held::{Copies, HeldStreams};

/// What earlier runs have left.
#[derive(Default)]
pub(crate) struct History {
    /// How often each item is done, because a list may have it twice.
    done: HashMap<Key, u32>,
    /// The tasks that are done but not printed, by their first keys.
    held: HashMap<Key, Vec<HeldTask>>,
    /// The jobs whose results may not have been fetched, with the keys of each task.
    pub(crate) open_jobs: BTreeMap<JobId, Vec<Vec<Key>>>,
    /// Those that a living run has taken over. They are not among the open ones.
    pub(super) adopted_jobs: BTreeMap<JobId, Vec<Vec<Key>>>,
    /// The open ones with their journals, and also those whose items a fresh run has made undone.
    pub(super) unclosed_jobs: BTreeMap<JobId, PathBuf>,
    /// Those of the open ones that have ended with changes which could not be written.
    pub(crate) set_aside_jobs: BTreeSet<JobId>,
    /// The jobs of the ended runs, in the order of their items.
    pub(crate) job_order: Vec<JobId>,
    /// The jobs of the runs that still go on.
    pub(super) jobs_of_living: Vec<JobId>,
    /// The tasks whose changes have come home; false if those may not have reached the disk.
    pub(crate) marks: HashMap<Mark, bool>,
    /// The slots of the run that began this work.
    pub(crate) slot_count: Option<usize>,
    /// The last task that had each number, if tasks use theirs.
    key_by_place: HashMap<u32, Key>,
    /// How much of each journal was read.
    pub(super) record_counts: BTreeMap<PathBuf, usize>,
}

struct HeldTask {
    streams: HeldStreams,
    /// The further items of `-X`. They are done only if these streams get printed.
    other_keys: Vec<Key>,
}

impl History {
    /// Returns true if an item is done, and counts that against one of its repetitions.
    pub(crate) fn take(&mut self, key: Key) -> bool {
        self.done.get_mut(&key).filter(|count| **count > 0).map(|count| *count -= 1).is_some()
    }

    pub(crate) fn has_any_open(&self, jobs: &BTreeSet<JobId>) -> bool {
        jobs.iter().any(|job| self.open_jobs.contains_key(job))
    }

    pub(crate) fn only_held(self) -> History {
        History { held: self.held, ..History::default() }
    }

    pub(crate) fn holds_any(&self) -> bool {
        !self.held.is_empty()
    }

    pub(crate) fn is_done(&self, key: Key) -> bool {
        self.done.get(&key).is_some_and(|count| *count > 0)
    }

    /// Returns the further keys of a held task that begins with this one.
    pub(crate) fn held_with(&self, first: Key) -> Option<&[Key]> {
        Some(&self.held.get(&first)?.last()?.other_keys)
    }

    /// Returns the jobs in which streams are held.
    pub(crate) fn holding_jobs(&self) -> BTreeSet<JobId> {
        self.held_streams().filter_map(HeldStreams::job).collect()
    }

    pub(super) fn held_streams(&self) -> impl Iterator<Item = &HeldStreams> {
        self.held.values().flatten().map(|held| &held.streams)
    }

    /// Makes the tasks undone whose streams were held in a job that is gone.
    pub(crate) fn forget_held_in(&mut self, job: JobId) {
        self.held.values_mut().for_each(|all| all.retain(|held| held.streams.job() != Some(job)));
    }

    pub(crate) fn holds_task(&self, key: Key, job: JobId, task: u32) -> bool {
        let streams = HeldStreams::InCluster { job, task };
        self.held.get(&key).is_some_and(|all| all.iter().any(|held| held.streams == streams))
    }

    /// Returns the streams of a task that is done but not printed, if it had just these keys.
    pub(crate) fn take_held(&mut self, keys: &[Key]) -> Option<HeldStreams> {
        let (first, others) = keys.split_first()?;
        Some(self.held.get_mut(first)?.pop_if(|held| held.other_keys == others)?.streams)
    }

    pub(crate) fn add_done(&mut self, key: Key) {
        *self.done.entry(key).or_default() += 1;
    }

    pub(super) fn add(&mut self, path: &Path) -> io::Result<()> {
        let trusted_count = self.undo_items(path)?;
        let is_alive = is_alive(path);
        let mut along = Vec::new();
        let mut job = JobId(0);
        let mut holding_job = JobId(0);
        let mut record_count = 0;
        for (position, (kind, number)) in records(path)?.enumerate() {
            let key = Key::from_number(number);
            let after_key = (number >> Key::BITS) as u32;
            let is_trusted = position < trusted_count;
            record_count += 1;
            match kind {
                kind::JOB if is_alive => self.jobs_of_living.push(JobId(number)),
                kind::ADOPTED if is_alive => {
                    self.jobs_of_living.push(JobId(number));
                    self.adopted_jobs.extend(self.open_jobs.remove_entry(&JobId(number)));
                }
                kind::JOB => {
                    job = JobId(number);
                    self.job_order.push(job);
                    self.unclosed_jobs.insert(job, path.to_owned());
                }
                kind::TASK | kind::MORE if !is_alive => {
                    let tasks = self.open_jobs.entry(job).or_default();
                    match tasks.last_mut() {
                        Some(keys) if kind == kind::MORE => keys.push(key),
                        _ => tasks.push(vec![key]),
                    }
                }
                kind::DONE if is_trusted => {
                    self.add_done(key);
                    // Printed copies are removed, but the cluster still has its streams.
                    let is_in_cluster = |held: &mut HeldTask| held.streams.job().is_some();
                    self.held.get_mut(&key).and_then(|all| all.pop_if(is_in_cluster));
                }
                kind::NUMBERED => _ = self.slot_count.get_or_insert(number as usize),
                kind::WRITTEN => _ = self.marks.insert(Mark(number), is_trusted),
                kind::SET_ASIDE => _ = self.set_aside_jobs.insert(JobId(number)),
                kind::ALONG => along.push(key),
                kind::COPIED if is_trusted => {
                    let other_keys = std::mem::take(&mut along);
                    let copies = Copies::at(path, after_key);
                    if copies.exist() {
                        let streams = HeldStreams::Copied(copies);
                        self.held.entry(key).or_default().push(HeldTask { streams, other_keys });
                    }
                }
                kind::HOLDING_JOB => holding_job = JobId(number),
                kind::HELD if is_trusted => {
                    let other_keys = std::mem::take(&mut along);
                    let streams = HeldStreams::InCluster { job: holding_job, task: after_key };
                    self.held.entry(key).or_default().push(HeldTask { streams, other_keys });
                }
                kind::CLOSED => {
                    self.open_jobs.remove(&JobId(number));
                    self.unclosed_jobs.remove(&JobId(number));
                }
                _ => {}
            }
        }
        self.record_counts.insert(path.to_owned(), record_count);
        Ok(())
    }

    /// Forgets what a run has replaced. Returns the number of records whose files are on the disk.
    fn undo_items(&mut self, path: &Path) -> io::Result<usize> {
        // A run that is just beginning has replaced nothing.
        let Some((first, boot)) = records(path)?.next() else { return Ok(usize::MAX) };
        let is_fresh = first != kind::RESUMED;
        let mut may_have_lost_power = boot != node::machine::id("").0;
        let mut has_all_items = false;
        let mut is_numbered = false;
        let mut last_ticks = [0, 0];
        for (position, (kind, number)) in records(path)?.enumerate() {
            match kind {
                kind::NUMBERED => is_numbered = true,
                kind::TASK | kind::MORE => {
                    let key = Key::from_number(number);
                    // A task writes over what the last one with its number has written.
                    let before = is_numbered.then(|| self.key_by_place.insert(key.place(), key));
                    let replaced = before.flatten().filter(|before| *before != key);
                    for undone in replaced.into_iter().chain(is_fresh.then_some(key)) {
                        self.done.remove(&undone);
                        self.held.remove(&undone);
                    }
                }
                kind::ALL_SUBMITTED => has_all_items = true,
                kind::TICK => last_ticks = [last_ticks[1], position],
                kind::END => may_have_lost_power = false,
                _ => {}
            }
        }
        if is_fresh {
            self.open_jobs.clear();
            self.slot_count = None;
        }
        if is_fresh && !has_all_items {
            self.done.clear();
            self.held.clear();
        }
        Ok(if may_have_lost_power { last_ticks[0] } else { usize::MAX })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::resume::journal::Journals;

    /// Returns the done items after runs such as `F T1 D1`. Their boot is not this one.
    fn done_after(runs: &[&str]) -> Vec<u128> {
        let folder = tempfile::tempdir().unwrap();
        for (name, run) in runs.iter().enumerate() {
            let record = |word: &str| {
                [&word.as_bytes()[..1], &word[1..].parse::<u128>().unwrap_or(1).to_le_bytes()]
                    .concat()
            };
            fs::write(
                folder.path().join(name.to_string()),
                Vec::from_iter(run.split(' ').flat_map(record)),
            )
            .unwrap();
        }
        let mut history = Journals(folder.path().to_owned()).read().unwrap();
        [1, 1, 2, 3].into_iter().filter(|number| history.take(Key::from_number(*number))).collect()
    }

    #[test]
    fn a_fresh_run_makes_its_items_undone_and_all_if_it_has_not_seen_their_end() {
        let first = "F T1 D1 T1 T2 A D1 D2 E";
        assert_eq!(done_after(&[first, "R T3 D3 E"]), [1, 1, 2, 3]);
        assert_eq!(done_after(&[first, "F T1 T3 A D3 E"]), [2, 3]);
        assert_eq!(done_after(&[first, "F T3 D3 E"]), [3]);
    }

    #[test]
    fn the_last_tasks_before_a_power_loss_do_not_count() {
        assert_eq!(done_after(&["F T1 T2 T3 A D1 K D2 K D3"]), [1]);
    }
}
