//! The requests of a backup to its cluster. `transfer::backup` writes what they return.

use std::sync::mpsc::{RecvTimeoutError, channel};

use client::logic::jobs::Write;
use client::{Client, ClientError, Lock, LockMode, LockStatus};
use proto::messages::recovery::{BackupHold, BackupPiece, BackupQuery};
use proto::name::PAUSED_KEY;
use proto::time::Duration;
use proto::wire::WireUuid;

use crate::error::{Error, Result};

/// The lock that lets backups with files take turns. One could delete packs that another counts on.
const LOCK: &str = "remuda/backup";

/// How often a backup starts again because its master has failed.
const RESTARTS: u32 = 5;

/// Returns the masters' state, with the last piece that has carried it.
pub fn fetch_state(client: &Client) -> Result<(BackupPiece, Vec<u8>)> {
    let mut attempts = (0..RESTARTS).map(|_| fetch_once(client));
    let fetched = attempts.find(|attempt| !attempt.as_ref().is_err_and(ClientError::is_lapsed));
    Ok(fetched.unwrap_or_else(|| fetch_once(client))?)
}

fn fetch_once(client: &Client) -> Result<(BackupPiece, Vec<u8>), ClientError> {
    let mut query = BackupQuery::default();
    let mut state = Vec::new();
    loop {
        let reply = client.ask(&query, &[])?;
        let (piece, [content]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
        state.extend_from_slice(content);
        (query.index, query.offset) = (piece.index, state.len() as u64);
        if query.offset >= piece.total_bytes {
            return Ok((piece, state));
        } else if content.is_empty() {
            return Err(ClientError::OtherAnswer);
        }
    }
}

/// Runs `work` while the masters keep garbage collection away.
pub fn with_hold<T, E: From<Error>>(
    client: &Client,
    work: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    let bits = node::random::bits().map_err(|error| Error::cannot("draw a UUID", &error))?;
    let hold = BackupHold { backup_uuid: WireUuid::new(bits), ..BackupHold::default() };
    client.ask(&hold, &[]).map_err(Error::from)?;
    std::thread::scope(|scope| {
        let (_running, ended) = channel::<()>();
        // A hold that is not renewed ends by itself. The backup then notices what it misses.
        scope.spawn(move || {
            while ended.recv_timeout(BackupHold::LASTS.to_std() / 6)
                == Err(RecvTimeoutError::Timeout)
            {
                let _ = client.ask(&hold, &[]);
            }
            let _ = client.ask(&BackupHold { has_ended: 1, ..hold }, &[]);
        });
        work()
    })
}

/// Waits until no other backup with files runs.
pub fn await_turn(client: &Client, note: &mut dyn FnMut(&str)) -> Result<Lock> {
    let lock = client.begin_lock(LOCK, LockMode::Exclusive)?;
    let mut text =
        Some(format!("waiting for another backup with files, which has the lock {LOCK}"));
    while let LockStatus::Requested | LockStatus::Waiting = lock.wait_for(Duration::from_secs(2))? {
        text.take().into_iter().for_each(|text| note(&text));
    }
    Ok(lock)
}

/// Lets garbage collection go on after a restore.
pub fn resume_deletion(client: &Client) -> Result<()> {
    let resume = Write { key: PAUSED_KEY.to_vec(), value: None };
    Ok(client.transact(Vec::new(), vec![resume]).map(drop)?)
}
