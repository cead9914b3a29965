//! Moves names and jobs into the trash, lists that, and brings them back.

use std::sync::Arc;

use proto::access::Reader;
use proto::ids::{JobId, LogIndex};
use proto::messages::space::{TrashEntry, TrashList, TrashRestore, TrashTarget};
use proto::name::{self, Pointer};
use proto::record::{Record, RecordError};
use proto::status::ErrorCode;

use super::{Change, Cluster};
use crate::logic::replicated::applying::commands::Write;
use crate::logic::replicated::applying::entry::Entry;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::data::keepers::files_of;
use crate::logic::replicated::data::trash::{
    Item, Removed, RemovedJob, RemovedLog, UNDO_PERIODS, UNDO_PERIODS_KEY,
};
use crate::logic::replicated::people::access::not_allowed;
use crate::logic::replicated::people::access_changes::text;
use crate::logic::replicated::rules::Rule;
use crate::logic::replicated::work::attempt_logs::Log;
use crate::logic::replicated::work::checkpoints::Key;
use crate::logic::replicated::work::jobs::Job;

/// Decodes a `trash_restore` record into its change.
pub(crate) fn restore(record: &Record<'_>) -> Result<Change, RecordError> {
    let (restore, [name]) = record.open::<TrashRestore, 1>()?;
    let key = (LogIndex(restore.removed_index), text(name));
    Ok(Box::new(move |cluster, entry| {
        cluster.bring_back(&key, &entry).err().unwrap_or_else(|| Output::done(entry.index))
    }))
}

impl Cluster {
    /// Returns the log time at which the oldest entry of the trash expires.
    pub(crate) fn trash_due_us(&self) -> Option<u64> {
        Some(self.trash.oldest_us()?.saturating_add(self.undo_time_us()))
    }

    pub(crate) fn undo_time_us(&self) -> u64 {
        self.setting(UNDO_PERIODS_KEY, UNDO_PERIODS).saturating_mul(self.collection_period_us())
    }

    /// Drops the entries that were removed up to a log time.
    pub(crate) fn empty_trash(&mut self, until_us: u64) {
        if self.trash.drop_until(until_us) {
            self.collections.note_released();
        }
    }

    /// Returns the names that these writes would remove or point elsewhere.
    pub(super) fn displaced_names(
        &self,
        writes: &[Write],
        log_time_us: u64,
    ) -> Vec<(String, Removed)> {
        let displaced = |write: &Write| {
            let name = name::of_key(&write.key)?;
            let pointer = &self.keyspace.get(&write.key)?.bytes;
            let mode = self.keyspace.get(&name::mode_key(name)).map(|value| value.bytes.clone());
            let removed = Removed {
                log_time_us,
                owner: self.access.name_owners.get(&write.key).cloned().unwrap_or_default(),
                item: Item::Name { pointer: pointer.clone(), mode },
            };
            (write.value.as_ref() != Some(pointer)).then(|| (name.to_owned(), removed))
        };
        if !self.has_trash() {
            return Vec::new();
        }
        writes.iter().filter_map(displaced).collect()
    }

    /// Copies a job that is about to be forgotten into the trash.
    pub(crate) fn discard_job(&mut self, id: JobId, index: LogIndex, log_time_us: u64) {
        if !self.has_trash() {
            return;
        }
        let Some(job) = self.jobs.get(&id) else { return };
        let mut job = Job::clone(job);
        job.segments.release_all();
        let logs = self.attempt_logs.get(&id).into_iter().flatten().map(|(key, log)| RemovedLog {
            key: *key,
            log: Log { keeps_files: false, ..log.clone() },
            keeps_files: log.keeps_files,
        });
        let checkpoints =
            self.checkpoints.current.range(Key::all(job.original(id), &(0..u64::MAX)));
        let owner = job.owner.clone();
        let removed = RemovedJob {
            id,
            added: std::mem::take(&mut job.added),
            logs: logs.collect(),
            checkpoints: checkpoints.map(|(key, saved)| (*key, *saved)).collect(),
            files: files_of(&job.record),
            job,
        };
        let item = Item::Job(Arc::new(removed));
        self.trash.add(index, String::new(), Removed { log_time_us, owner, item });
    }

    /// Lists the entries that a text selects, the newest first.
    pub(crate) fn trash_entries(
        &self,
        reader: Reader,
        selector: &str,
        log_time_us: u64,
    ) -> Vec<TrashEntry> {
        let entry = |((index, name), removed): (&(LogIndex, String), &Removed)| {
            let (name, target) = match &removed.item {
                Item::Name { pointer, .. } => {
                    (name, TrashTarget::File(Pointer::decode(pointer).ok()?.file))
                }
                Item::Job(removed) => (&removed.job.name, TrashTarget::Job(removed.id)),
            };
            let is_selected = selector.is_empty()
                || name == selector
                || matches!(target, TrashTarget::Job(id) if id.to_string().starts_with(selector));
            (is_selected && reader.may_read(&*removed.owner)).then(|| TrashEntry {
                removed_index: *index,
                age_us: log_time_us.saturating_sub(removed.log_time_us),
                name: name.clone(),
                owner: removed.owner.clone(),
                target,
            })
        };
        self.trash.entries.iter().rev().filter_map(entry).take(TrashList::ENTRIES).collect()
    }

    fn has_trash(&self) -> bool {
        self.follows(Rule::KeepsTrash) && self.undo_time_us() > 0
    }

    fn bring_back(&mut self, key: &(LogIndex, String), entry: &Entry) -> Result<(), Output> {
        let gone = || Output::refused(ErrorCode::NotFound, "it is back already, or gone for good");
        let removed = self.trash.entries.get(key).cloned().ok_or_else(gone)?;
        let may_restore = |owner: &str| {
            entry.actor.as_ref().is_none_or(|actor| actor.is_admin() || actor.name == owner)
        };
        if !may_restore(&removed.owner) {
            return Err(not_allowed(format!(
                "it belongs to {:?}: ask them or an admin",
                removed.owner
            )));
        }
        match removed.item {
            Item::Name { pointer, mode } => {
                let name_key = [name::PREFIX, key.1.as_bytes()].concat();
                let writes = vec![
                    Write { key: name_key.clone(), value: Some(pointer) },
                    Write { key: name::mode_key(&key.1), value: mode },
                ];
                entry.actor.iter().try_for_each(|actor| self.authorize_write(actor, &writes[0]))?;
                // What comes back may never have been shared.
                self.unshare(key.1.as_bytes(), entry.index);
                self.trash.entries.remove(key);
                self.transact(&[], writes, 0, entry.index, entry.log_time_us);
                if !removed.owner.is_empty() {
                    self.access.name_owners.insert(name_key, removed.owner);
                }
            }
            Item::Job(wanted) => {
                let original = wanted.job.original(wanted.id);
                let mut parts = Vec::new();
                for (key, removed) in
                    self.trash.entries.iter().filter(|it| may_restore(&it.1.owner))
                {
                    if let Item::Job(part) = &removed.item
                        && part.job.original(part.id) == original
                        && !self.is_overtaken(original, key.0)
                        && !self.jobs.contains_key(&part.id)
                    {
                        parts.push((key.clone(), part.clone()));
                    }
                }
                if !parts.iter().any(|(other, _)| other == key) {
                    let text = "its tasks were retried since, and the results could differ";
                    return Err(Output::refused(ErrorCode::Invalid, text));
                } else if let Some(reader) = self.dependents_of(original).next() {
                    let text = format!("job {reader} reads the rest of this job: let it finish");
                    return Err(Output::refused(ErrorCode::Invalid, text));
                }
                parts.sort_by_key(|(_, part)| part.job.index);
                for (key, part) in parts {
                    self.trash.entries.remove(&key);
                    self.list_again(&part);
                }
            }
        }
        Ok(())
    }

    /// Returns true if a job has got a retry since a part of it was forgotten at this index.
    fn is_overtaken(&self, original: JobId, removed_index: LogIndex) -> bool {
        let mut retries = self.retries_of(original).filter_map(|id| self.jobs.get(&id));
        retries.any(|retry| retry.index > removed_index || !retry.state.is_final())
    }

    /// Reverses [`Cluster::forget`].
    fn list_again(&mut self, removed: &RemovedJob) {
        let id = removed.id;
        let job = Job { added: removed.added.clone(), ..removed.job.clone() };
        let original = job.original(id);
        let options = job.options();
        self.retention.relist(id, job.finished_us);
        self.merges.add(id, &job);
        self.jobs_by_index.insert(job.index, id);
        self.jobs.insert(id, Arc::new(job));
        self.add_retry(id, &options);
        for RemovedLog { key, log, keeps_files } in &removed.logs {
            let log = Log { keeps_files: *keeps_files, ..log.clone() };
            self.attempt_logs.entry(id).or_default().insert(*key, log);
        }
        for (key, saved) in &removed.checkpoints {
            self.checkpoints.current.entry(*key).or_insert(*saved);
        }
        // Readers must see that the results of the whole job have changed.
        if original != id
            && let Some(first) = self.jobs.get_mut(&original)
        {
            Arc::make_mut(first).added.shrunk_index = self.applied.0;
        }
        let related = Vec::from_iter(self.retries_of(original).chain([original]));
        related.into_iter().for_each(|part| self.review_expiry(part));
    }
}
