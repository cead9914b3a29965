//! Keeps a task's changes to fetched inputs from other tasks.
//!
//! The tasks of a job share one copy until one of them changes it. From then on, tasks that run at the
//! same time have a copy each, and each change is undone before the next task.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use proto::ids::JobId;
use proto::time::Instant;

use super::change_watch::{ChangeWatch, SharedUse};
use super::fetch::Fetch;
use super::file_events::FileEvents;
use super::snapshot::Snapshot;
use super::view::Watched;
use super::{InputError, Job, JobInputs, MayWait, Phase, Prepared, Shared, State};
use crate::logic::job::JobSpec;
use crate::runtime::Cancel;
use crate::spawn::TaskUser;

impl Shared {
    /// Works like [`Shared::prepare`], for a task that gets the paths of the inputs.
    pub(super) fn prepare_unchanged(
        self: &Arc<Shared>,
        spec: &JobSpec,
        user: Option<TaskUser>,
        may_wait: MayWait<'_>,
        cancel: &Cancel,
    ) -> Result<Prepared, InputError> {
        loop {
            let mut prepared = self.prepare(spec, user, may_wait, cancel)?;
            let view = prepared.view().filter(|view| !view.copied_folders.is_empty());
            let (Some(view), Some(events)) = (view, &self.file_events) else { return Ok(prepared) };
            prepared.shared_use = self.begin_use(view, prepared.is_own_copy(), events, cancel);
            if prepared.shared_use.is_some() {
                return Ok(prepared);
            }
            if let Some(used) = &prepared.used {
                self.state().discard_changed(used.key, used.number, self.clock.now());
            }
            drop(prepared);
            // The next copy may need that room.
            self.remove_old();
        }
    }

    /// Returns `None` if the inputs are changed, and cannot be restored.
    fn begin_use(
        &self,
        view: &JobInputs,
        is_own_copy: bool,
        events: &FileEvents,
        cancel: &Cancel,
    ) -> Option<SharedUse> {
        let start = || Watched {
            watch: Arc::new(ChangeWatch::start(view.copied_folders.clone(), events, self.clock)),
            // The results of other jobs, and files with hard links, are fetched again as a whole.
            snapshot: (is_own_copy
                && !view.link_trees.exist()
                && view.copied_folders == [view.inputs.clone()])
            .then(|| Snapshot::of(&view.inputs).ok())
            .flatten(),
        };
        let mut watched = view.watched.lock();
        if let Some(begun) = watched.get_or_insert_with(start).watch.begin_use() {
            return Some(begun);
        }
        let snapshot = watched.as_mut()?.snapshot.take()?;
        let restored = snapshot.restore(&view.inputs, &|path| self.fetch_again(view, path, cancel));
        restored.inspect_err(|error| tracing::debug!(%error, "inputs are not restored")).ok()?;
        // The old watches go first, because both would have the same numbers.
        *watched = None;
        watched.insert(start()).watch.begin_use()
    }

    /// Fetches one file or folder of the inputs.
    fn fetch_again(&self, view: &JobInputs, path: &Path, cancel: &Cancel) -> io::Result<()> {
        let mut common = view.spec.data_inputs().filter(|input| input.entry.is_empty());
        let found = common.find_map(|input| {
            Some((input, path.strip_prefix(view.inputs.join(&input.name)).ok()?))
        });
        let (input, inside) = found.ok_or(io::ErrorKind::Unsupported)?;
        let fetch = Fetch {
            client: &self.client,
            folder: path.to_owned(),
            // The room is still reserved.
            reserve: &|_| Ok(()),
            is_wanted: &|| !cancel.is_cancelled(),
            show: None,
        };
        let fetched = match inside.as_os_str().as_bytes() {
            b"" => fetch.input(&view.inputs, &input.name, &input.source),
            inside => fetch.entry(input, inside),
        };
        fetched.map_err(|error| io::Error::other(format!("{error:?}")))
    }
}

impl State {
    /// Sets a changed copy aside. If it is the shared one, notes that the job's tasks need their own.
    fn discard_changed(&mut self, key: JobId, number: u64, idle_since: Instant) {
        let Some(&Job { owner, bytes, .. }) =
            self.jobs.get(&key).filter(|job| job.number == number)
        else {
            return;
        };
        self.set_aside(key, number);
        if key == owner {
            self.last_number += 1;
            let phase = Phase::Changed { copy_bytes: bytes };
            let number = self.last_number;
            self.jobs
                .insert(key, Job { owner, number, bytes: 0, user_count: 0, idle_since, phase });
        }
    }

    /// Returns the key of the entry that a task of `job` uses, or `None` if it must wait for a copy.
    /// All copies together take at most `room`, unless there is only one.
    pub(super) fn key_for(&self, job: JobId, room: u64) -> Option<JobId> {
        let Some(&Job { phase: Phase::Changed { copy_bytes }, .. }) = self.jobs.get(&job) else {
            return Some(job);
        };
        let copies = || self.jobs.iter().filter(|(key, copy)| copy.owner == job && **key != job);
        if let Some((key, _)) = copies().find(|(_, copy)| copy.user_count == 0) {
            return Some(*key);
        }
        let discarded = self.aside.values().filter(|(_, copy)| copy.owner == job);
        let count = (copies().count() + discarded.count()) as u64;
        let has_room = count == 0 || copy_bytes.saturating_mul(count + 1) <= room;
        has_room.then(|| JobId(fastrand::u128(..)))
    }

    /// Keeps the notes on changed inputs as long as tasks use copies of them.
    pub(super) fn renew_changed(&mut self, now: Instant) {
        let entries = self.jobs.values().chain(self.aside.values().map(|(_, copy)| copy));
        let in_use = entries.filter(|copy| copy.user_count > 0).map(|copy| copy.owner);
        for owner in Vec::from_iter(in_use) {
            if let Some(note @ Job { phase: Phase::Changed { .. }, .. }) = self.jobs.get_mut(&owner)
            {
                note.idle_since = now;
            }
        }
    }
}
