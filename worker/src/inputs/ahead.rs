//! Fetches the own inputs of the tasks that wait for a slot, while other tasks run.
//!
//! This only fills the caches, and a task never waits for it. Inputs that all tasks share are left to the
//! mount, which fetches the parts that they read.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use client::CutStreams;
use mount::CacheAccess;
use parking_lot::{Condvar, Mutex, MutexGuard};
use proto::description::InputSource;
use proto::ids::{FileId, JobId, TaskIndex};
use proto::limits::BLOCK_BYTES;

use super::placeholders::{entry_path, origin, values};
use super::{InputError, Inputs, JobInputs, LineReader};
use crate::logic::inventory::WaitingRange;
use crate::logic::job::JobSpec;
use crate::runtime::Cancel;
use crate::spawn::TaskUser;
use crate::spawn::people::{Identity, People};

/// The most ranges and tasks that are looked at.
const RANGES: usize = 32;
const TASKS: usize = 256;

/// The most bytes that are fetched for waiting tasks. They also take at most a quarter of the cache.
const BYTES: u64 = 256 << 20;

type FoundUser = Result<Option<(TaskUser, Vec<u32>)>, String>;

/// The handle of the thread that fetches. Dropping it ends the thread after its current fetch.
#[derive(Debug)]
pub(crate) struct Prefetcher {
    shared: Arc<Shared>,
    cancel: Cancel,
}

#[derive(Debug, Default)]
struct Shared {
    wanted: Mutex<Wanted>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Wanted {
    ranges: Vec<(Arc<JobSpec>, Range<u64>)>,
    /// True if the thread must look at the ranges again.
    is_new: bool,
    /// True if a limit has kept it from some of their tasks.
    is_held_back: bool,
    is_closed: bool,
}

impl Shared {
    fn wanted(&self) -> MutexGuard<'_, Wanted> {
        self.wanted.lock()
    }
}

impl Prefetcher {
    pub(crate) fn start(inputs: &Inputs, people: People) -> io::Result<Prefetcher> {
        let shared = Arc::<Shared>::default();
        let cancel = Cancel::new(std::thread::current());
        let ahead = Ahead {
            // The mounts must end with the worker, also while this thread waits for storage.
            inputs: inputs.owner.0.clone(),
            shared: shared.clone(),
            cancel: cancel.clone(),
            fetched: BTreeMap::new(),
            lines: None,
            people,
            users: BTreeMap::new(),
        };
        std::thread::Builder::new().name("inputs ahead".to_owned()).spawn(|| ahead.run())?;
        Ok(Prefetcher { shared, cancel })
    }

    /// Takes note of the tasks that wait now, in the order in which they will start.
    pub(crate) fn want<'a>(&self, waiting: impl Iterator<Item = &'a WaitingRange>) {
        let has_own = |spec: &JobSpec| {
            spec.per_task_inputs().next().is_some()
                || spec.options.results.iter().any(|it| it.is_per_task())
        };
        let ranges = waiting.take(RANGES).filter(|range| has_own(&range.spec));
        let ranges = Vec::from_iter(ranges.map(|range| (range.spec.clone(), range.tasks.clone())));
        let mut wanted = self.shared.wanted();
        let was_known = |(spec, tasks): &(Arc<JobSpec>, Range<u64>)| {
            wanted.ranges.iter().any(|(other, old)| {
                let is_left = old.start < tasks.start && !wanted.is_held_back;
                other.job == spec.job
                    && old.end == tasks.end
                    && (old.start == tasks.start || is_left)
            })
        };
        if !ranges.iter().all(was_known) {
            wanted.is_new = true;
            self.shared.changed.notify_one();
        }
        wanted.ranges = ranges;
    }
}

impl Drop for Prefetcher {
    fn drop(&mut self) {
        self.cancel.cancel();
        self.shared.wanted().is_closed = true;
        self.shared.changed.notify_one();
    }
}

/// The state of the thread.
struct Ahead {
    people: People,
    /// A look-up may go over the network.
    users: BTreeMap<Identity, FoundUser>,
    inputs: Arc<super::Shared>,
    shared: Arc<Shared>,
    cancel: Cancel,
    /// The bytes that were fetched for each waiting task.
    fetched: BTreeMap<(JobId, u64), u64>,
    /// The lines of the last job. The slots' reader keeps only the block that they need.
    lines: Option<(JobId, LineReader)>,
}

impl Ahead {
    fn run(mut self) {
        loop {
            let is_idle = |it: &mut Wanted| !it.is_new && !it.is_closed;
            let mut wanted = self.shared.wanted();
            self.shared.changed.wait_while(&mut wanted, is_idle);
            if wanted.is_closed {
                return;
            }
            wanted.is_new = false;
            let ranges = wanted.ranges.clone();
            drop(wanted);
            self.fetched.retain(|&(job, task), _| waits(&ranges, job, task));
            if let Some(cache) = self.inputs.mounted.as_ref().and_then(|it| it.cache()) {
                let has_all = self.fetch(&ranges, &cache);
                self.shared.wanted().is_held_back = !has_all;
            }
        }
    }

    /// Returns false if a limit has left some tasks out.
    fn fetch(&mut self, ranges: &[(Arc<JobSpec>, Range<u64>)], cache: &CacheAccess) -> bool {
        let mut left = BYTES.min(cache.limit() / 4).saturating_sub(self.fetched.values().sum());
        let mut small = Vec::new();
        let mut has_all = true;
        'ranges: for (spec, tasks) in ranges {
            let identity = self.people.identity_of(spec);
            let Ok(person) = self.users.entry(identity.clone()).or_insert_with_key(Identity::user)
            else {
                // A user that is missing is looked up again.
                self.users.remove(&identity);
                continue;
            };
            let user = person.as_ref().map(|(user, _)| *user).or(self.inputs.common_user);
            let Ok(prepared) = self.inputs.prepare(spec, user, &|| true, &self.cancel) else {
                continue;
            };
            let Some(view) = prepared.view() else { continue };
            for task in tasks.clone() {
                if self.fetched.contains_key(&(spec.job, task)) {
                    continue;
                } else if left == 0 || self.fetched.len() >= TASKS {
                    has_all = false;
                    break 'ranges;
                }
                // The task itself reports what is wrong with its inputs.
                let files = self.files_of(view, TaskIndex(task), cache);
                let left_before = left;
                let is_readable = files.is_ok();
                for file in files.unwrap_or_default() {
                    let bytes = file.1.min(left);
                    left -= bytes;
                    if file.1 > BLOCK_BYTES as u64 && bytes > 0 {
                        cache.fetch_small(&std::mem::take(&mut small));
                        let is_wanted = || waits(&self.shared.wanted().ranges, spec.job, task);
                        cache.fetch_large(file, bytes, &is_wanted);
                    } else if bytes == file.1 {
                        small.push(file);
                    }
                }
                self.fetched.insert((spec.job, task), left_before - left);
                if !is_readable {
                    break;
                }
            }
        }
        cache.fetch_small(&small);
        has_all
    }

    /// Returns the stored files among a task's own inputs. It also fetches the segments with its results.
    fn files_of(
        &mut self,
        view: &JobInputs,
        task: TaskIndex,
        cache: &CacheAccess,
    ) -> Result<Vec<(FileId, u64)>, InputError> {
        let JobSpec { job, description, options, .. } = &view.spec;
        if self.lines.as_ref().is_none_or(|it| it.0 != *job) {
            let client = &self.inputs.client;
            self.lines = description.lines.map(|it| (*job, LineReader::new(client.clone(), it)));
        }
        let origin = origin(description, task)?;
        let line = self.lines.as_ref().map(|it| it.1.line(origin, &self.cancel)).transpose()?;
        let places = values(description, options, origin, line)?;
        let mut files = Vec::new();
        for input in view.spec.per_task_inputs() {
            if let InputSource::Tree { tree, length } = input.source {
                files.extend(cache.files_at((tree, length), &entry_path(input, &places)));
            }
        }
        for results in view.results.iter().filter(|it| it.shared.is_none()) {
            files.extend(
                results.select((origin, &places), &mut CutStreams::default())?.stored_files(),
            );
        }
        Ok(files)
    }
}

fn waits(ranges: &[(Arc<JobSpec>, Range<u64>)], job: JobId, task: u64) -> bool {
    ranges.iter().any(|(spec, tasks)| spec.job == job && tasks.contains(&task))
}
