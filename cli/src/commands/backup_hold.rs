//! Keeps garbage collection away from the data of a backup while it runs.

use std::sync::mpsc::{RecvTimeoutError, channel};

use client::Client;
use proto::messages::recovery::BackupHold;
use proto::wire::WireUuid;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

/// Runs `work` under a hold. The masters must have data format 4.
pub(super) fn with_hold<T>(
    client: &Client,
    work: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let backup_uuid = WireUuid::new(node::random::bits().context(|| "draw a UUID".into())?);
    let hold = BackupHold { backup_uuid, ..BackupHold::default() };
    client.ask(&hold, &[]).or_fail()?;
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
