//! Implements the state machine that `consensus` replicates.
//!
//! A snapshot contains the state of format 1, followed by each later piece in the order of its
//! introduction. Trailing empty pieces are omitted, so masters of two versions have the same
//! digests until the newer format takes effect.

use std::ops::Range;
use std::sync::Arc;

use consensus::{Applied, RestoreError, StateMachine};
use proto::ids::{JobId, LogIndex};
use proto::messages::access::AccessRevoke;
use proto::messages::loss::{LossGiveUp, LossReport};
use proto::messages::part::TaskCancel;
use proto::messages::recovery::BackupHold;
use proto::record::Message;
use proto::status::ErrorCode;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::commands::{ClientChange, Command};
use super::output::Output;
use crate::logic::replicated::cluster::{Cluster, FORMAT};
use crate::logic::replicated::work::attempt_logs::{Log, LogKey, with_files};
use crate::logic::replicated::work::growth::Growth;
use crate::logic::replicated::work::jobs::Added;

impl StateMachine for Cluster {
    type Output = Output;
    type Snapshot = Cluster;

    fn apply(&mut self, at: &Applied, command: &[u8]) -> Output {
        match Command::decode(command) {
            Some(command) => Cluster::apply(self, at.index, at.log_time.0, command),
            None => Output::refused(
                ErrorCode::Malformed,
                "the log has a command that this version does not know",
            ),
        }
    }

    fn is_allowed_on_full_disk(command: &[u8]) -> bool {
        let command = match Command::decode(command) {
            Some(Command::FromNode(_, inner)) => Command::decode_inner(&inner),
            command => command,
        };
        match command {
            // These commands make the log grow with the workload. Workers keep their outcomes until
            // there is room.
            Some(Command::Complete { .. }) | None => false,
            Some(
                Command::Client(_, ClientChange::Message { record })
                | Command::Keyed(_, _, ClientChange::Message { record }),
            ) => {
                let urgent = [
                    AccessRevoke::TYPE,
                    BackupHold::TYPE,
                    LossReport::TYPE,
                    LossGiveUp::TYPE,
                    TaskCancel::TYPE,
                ];
                record.first().is_some_and(|it| urgent.contains(it))
            }
            Some(Command::Client(_, change) | Command::Keyed(_, _, change)) => {
                !matches!(change, ClientChange::Submit { .. } | ClientChange::Transaction { .. })
            }
            Some(_) => true,
        }
    }

    fn snapshot(&self) -> Cluster {
        self.clone()
    }

    fn encode(snapshot: &Cluster) -> Vec<u8> {
        let mut bytes = postcard::to_stdvec(snapshot).expect("the state has an encoding");
        let mut end = bytes.len();
        write_piece(&snapshot.format, &mut bytes, &mut end);
        write_piece(&snapshot.read_jobs, &mut bytes, &mut end);
        write_piece(&snapshot.dependencies, &mut bytes, &mut end);
        write_piece(&snapshot.limited, &mut bytes, &mut end);
        write_piece(&snapshot.attempt_logs, &mut bytes, &mut end);
        write_piece(&snapshot.locks, &mut bytes, &mut end);
        write_piece(&snapshot.access, &mut bytes, &mut end);
        write_piece(&snapshot.profiles, &mut bytes, &mut end);
        write_piece(&snapshot.history, &mut bytes, &mut end);
        write_piece(&snapshot.tokens, &mut bytes, &mut end);
        write_piece(&snapshot.secrets, &mut bytes, &mut end);
        write_piece(&snapshot.losses, &mut bytes, &mut end);
        write_piece(&snapshot.backups, &mut bytes, &mut end);
        let added = snapshot.jobs.iter().map(|(id, job)| (id, &job.added));
        let none = Added::default();
        write_piece(&Vec::from_iter(added.filter(|it| *it.1 != none)), &mut bytes, &mut end);
        write_piece(&snapshot.reuses, &mut bytes, &mut end);
        write_piece(&snapshot.cancellations, &mut bytes, &mut end);
        write_piece(&snapshot.checkpoints, &mut bytes, &mut end);
        write_piece(&with_files(&snapshot.attempt_logs), &mut bytes, &mut end);
        write_piece(&snapshot.trash, &mut bytes, &mut end);
        write_piece(&snapshot.stops, &mut bytes, &mut end);
        let growths = snapshot.jobs.iter().map(|(id, job)| (id, &job.growth));
        let plain = Growth::default();
        write_piece(&Vec::from_iter(growths.filter(|it| *it.1 != plain)), &mut bytes, &mut end);
        write_piece(&snapshot.trash.growths(), &mut bytes, &mut end);
        bytes.truncate(end);
        bytes
    }

    fn restore(mut bytes: &[u8]) -> Result<Cluster, RestoreError> {
        let mut cluster: Cluster = read(&mut bytes)?;
        cluster.format = read_piece(&mut bytes)?;
        cluster.read_jobs = read_piece(&mut bytes)?;
        cluster.dependencies = read_piece(&mut bytes)?;
        cluster.limited = read_piece(&mut bytes)?;
        // As lists, for the reason in `maps.rs`.
        for (job, logs) in read_piece::<Vec<(_, Vec<((u64, u64), Log)>)>>(&mut bytes)? {
            cluster.attempt_logs.insert(job, logs.into_iter().collect());
        }
        cluster.locks = read_piece(&mut bytes)?;
        cluster.access = read_piece(&mut bytes)?;
        cluster.profiles = read_piece(&mut bytes)?;
        cluster.history = read_piece(&mut bytes)?;
        cluster.tokens = read_piece(&mut bytes)?;
        cluster.secrets = read_piece(&mut bytes)?;
        cluster.losses = read_piece(&mut bytes)?;
        cluster.backups = read_piece(&mut bytes)?;
        for (id, added) in read_piece::<Vec<(JobId, Added)>>(&mut bytes)? {
            if let Some(job) = cluster.jobs.get_mut(&id) {
                Arc::make_mut(job).added = added;
            }
        }
        cluster.reuses = read_piece(&mut bytes)?;
        cluster.cancellations =
            read_piece::<Vec<(LogIndex, (JobId, Range<u64>))>>(&mut bytes)?.into_iter().collect();
        cluster.checkpoints = read_piece(&mut bytes)?;
        for (job, key) in read_piece::<Vec<LogKey>>(&mut bytes)? {
            if let Some(log) =
                cluster.attempt_logs.get_mut(&job).and_then(|logs| logs.get_mut(&key))
            {
                log.keeps_files = true;
            }
        }
        cluster.trash = read_piece(&mut bytes)?;
        cluster.stops = read_piece(&mut bytes)?;
        for (id, growth) in read_piece::<Vec<(JobId, Growth)>>(&mut bytes)? {
            if let Some(job) = cluster.jobs.get_mut(&id) {
                Arc::make_mut(job).growth = growth;
            }
        }
        for (index, growth) in read_piece::<Vec<(LogIndex, Growth)>>(&mut bytes)? {
            cluster.trash.restore_growth(index, growth);
        }
        if cluster.format > FORMAT || !bytes.is_empty() {
            return Err(RestoreError(format!(
                "the data has format {}, and this program reads format {FORMAT}: install the \
                 version that wrote it, or a later one",
                cluster.format
            )));
        }
        cluster.restore_dependencies();
        let firsts = cluster.jobs.keys().copied().filter(|id| cluster.first_of(*id) == *id);
        firsts.collect::<Vec<_>>().into_iter().for_each(|id| cluster.review_expiry(id));
        cluster.open_jobs = cluster.count_open_jobs();
        cluster.access.privacy = cluster.privacy();
        Ok(cluster)
    }

    fn digest(&self) -> [u8; 32] {
        *blake3::hash(&Cluster::encode(self)).as_bytes()
    }
}

/// Appends a later piece, and moves `end` past it unless the piece is empty.
fn write_piece<T: Serialize + Default + PartialEq>(
    piece: &T,
    bytes: &mut Vec<u8>,
    end: &mut usize,
) {
    bytes.extend(postcard::to_stdvec(piece).expect("the state has an encoding"));
    if *piece != T::default() {
        *end = bytes.len();
    }
}

/// Reads a later piece, or returns an empty one if the snapshot ends before it.
fn read_piece<T: DeserializeOwned + Default>(bytes: &mut &[u8]) -> Result<T, RestoreError> {
    if bytes.is_empty() { Ok(T::default()) } else { read(bytes) }
}

fn read<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, RestoreError> {
    let (value, rest) =
        postcard::take_from_bytes(bytes).map_err(|error| RestoreError(error.to_string()))?;
    *bytes = rest;
    Ok(value)
}
