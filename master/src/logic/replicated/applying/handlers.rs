//! The handler table for changes that the log stores as wire records.
//!
//! A handler decodes a record and returns the change. A master calls it when the request arrives,
//! so that no malformed record reaches the log, and again in `apply`. Once released, a handler must
//! never change which records it accepts or how it applies them. See `CONTRIBUTING.md`.

use proto::ids::JobId;
use proto::messages::access::{AccessInvite, AccessJoin, AccessRevoke, AccessToken, ClusterSecure};
use proto::messages::checkpoint::CheckpointSave;
use proto::messages::job::JobsRead;
use proto::messages::lock::{LockRelease, LockTake};
use proto::messages::loss::{LossGiveUp, LossReport};
use proto::messages::node::NodeDrain;
use proto::messages::open::TaskAppend;
use proto::messages::owner::{JobRank, OwnerBytes, OwnerSet};
use proto::messages::part::{JobLabel, JobReuse, JobTrouble, RetryTasks, ReuseSubmit, TaskCancel};
use proto::messages::recovery::{BackupHold, MemberRemove};
use proto::messages::running::JobLimit;
use proto::messages::secret::SecretSet;
use proto::messages::space::{OwnerTransfer, TrashRestore};
use proto::record::{Message, Record, RecordError};
use proto::status::{KeyRole, Role};

use super::entry::Entry;
use super::output::Output;
use crate::logic::replicated::cluster::{Change, Cluster, undo};
use crate::logic::replicated::coordination::locks::Claim;
use crate::logic::replicated::{
    data::loss_changes, machines::arrivals, people::access_changes, people::secret_changes,
    people::tokens, people::transfer, work::part_changes,
};

/// Decodes a request. Returns the data format that introduced it, and its change.
pub(crate) fn read(record: &Record<'_>) -> Result<(u32, Change), RecordError> {
    Ok(match record.message_type() {
        JobsRead::TYPE => (2, jobs_read(record)?),
        LockTake::TYPE => (2, lock_take(record)?),
        LockRelease::TYPE => (2, lock_release(record)?),
        AccessInvite::TYPE => {
            let is_gateway = record.open::<AccessInvite, 1>()?.0.role == KeyRole::Viewer.to_wire();
            (if is_gateway { 3 } else { 2 }, access_changes::invite(record)?)
        }
        AccessJoin::TYPE => {
            let is_gateway = record.open::<AccessJoin, 1>()?.0.role == Role::Gateway.to_wire();
            (if is_gateway { 3 } else { 2 }, access_changes::join(record)?)
        }
        AccessRevoke::TYPE => (2, access_changes::revoke(record)?),
        ClusterSecure::TYPE => (2, access_changes::secure(record)?),
        OwnerSet::TYPE => (2, access_changes::owner_set(record)?),
        OwnerBytes::TYPE => (2, access_changes::owner_bytes(record)?),
        JobRank::TYPE => (2, access_changes::job_rank(record)?),
        NodeDrain::TYPE => (3, arrivals::drain(record)?),
        AccessToken::TYPE => (3, tokens::add(record)?),
        SecretSet::TYPE => (3, secret_changes::set(record)?),
        // Raft removes the member. The entry is only for the audit trail.
        MemberRemove::TYPE => (3, Box::new(|_, entry| Output::done(entry.index))),
        LossReport::TYPE => (4, loss_changes::report(record)?),
        LossGiveUp::TYPE => (4, loss_changes::give_up(record)?),
        BackupHold::TYPE => (4, loss_changes::hold(record)?),
        JobLabel::TYPE => (4, part_changes::label(record)?),
        JobReuse::TYPE => (4, part_changes::reuse(record)?),
        RetryTasks::TYPE => (4, part_changes::retry_tasks(record)?),
        TaskCancel::TYPE => (4, part_changes::cancel(record)?),
        JobTrouble::TYPE => (4, part_changes::trouble(record)?),
        CheckpointSave::TYPE => (4, part_changes::checkpoint(record)?),
        ReuseSubmit::TYPE => (4, part_changes::submit(record)?),
        JobLimit::TYPE => (5, part_changes::limit(record)?),
        TrashRestore::TYPE => (5, undo::restore(record)?),
        OwnerTransfer::TYPE => (5, transfer::owner_transfer(record)?),
        TaskAppend::TYPE => (6, part_changes::append(record)?),
        message_type => return Err(RecordError::UnknownType { message_type }),
    })
}

impl Cluster {
    /// Applies a record from the log.
    pub(crate) fn apply_message(&mut self, entry: Entry, record: &[u8]) -> Output {
        match Record::first(record).and_then(|record| read(&record)) {
            Ok((_, change)) => change(self, entry),
            Err(error) => error.into(),
        }
    }
}

/// Decodes a `jobs_read` record into its change.
pub(crate) fn jobs_read(record: &Record<'_>) -> Result<Change, RecordError> {
    let (read, [owner]) = record.open::<JobsRead, 1>()?;
    let first = JobId::from(read.first_uuid);
    let last = JobId::from(read.last_uuid);
    if last.0.checked_sub(first.0).is_none_or(|distance| distance >= JobsRead::JOBS) {
        return Err(RecordError::Value { message_type: JobsRead::TYPE, field: "last_uuid" });
    }
    let owner = owner.to_vec();
    Ok(Box::new(move |cluster, entry| {
        // In a closed cluster the key decides the owner, not the client.
        let owner = entry.actor.map_or(owner, |actor| actor.name.into_bytes());
        let read = cluster.jobs.range(first..=last).filter(|(_, job)| {
            job.state.is_final() && job.name.is_empty() && job.owner.as_bytes() == owner
        });
        for id in read.map(|(id, _)| *id).filter(|id| !cluster.is_needed(*id)).collect::<Vec<_>>() {
            cluster.unlist(id);
            cluster.read_jobs.add(id, entry.log_time_us);
        }
        Output::done(entry.index)
    }))
}

fn lock_take(record: &Record<'_>) -> Result<Change, RecordError> {
    let (take, [name]) = record.open::<LockTake, 1>()?;
    let name = lock_name(record, name)?;
    Ok(Box::new(move |cluster, entry| {
        let holder = take.holder_uuid.into();
        let is_shared = take.is_shared != 0;
        cluster.locks.take(name, Claim { holder, is_shared, token: entry.index });
        Output::done(entry.index)
    }))
}

fn lock_release(record: &Record<'_>) -> Result<Change, RecordError> {
    let (release, [name]) = record.open::<LockRelease, 1>()?;
    let name = lock_name(record, name)?;
    Ok(Box::new(move |cluster, entry| {
        cluster.locks.remove(&name, |claim| claim.holder == release.holder_uuid.into());
        Output::done(entry.index)
    }))
}

fn lock_name(record: &Record<'_>, name: &[u8]) -> Result<Vec<u8>, RecordError> {
    if name.is_empty() || name.len() > LockTake::NAME_BYTES {
        return Err(RecordError::Part { message_type: record.message_type(), part: "name" });
    }
    Ok(name.to_vec())
}
