//! The guard of a named lock.

use std::time::Duration;

use client::{Client, LockStatus};

use crate::background::threads::SlowDrop;
use crate::error::{Error, ErrorKind, Result};

/// The ways to hold a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// Nobody else holds it.
    Exclusive,
    /// Others may hold it as shared too.
    Shared,
}

/// A named lock that this process holds. Dropping it releases the lock.
///
/// The lock is lost if no master confirms it for 8 s, so check [`Lock::token`] before each step.
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
pub struct Lock(pub(crate) SlowDrop<client::Lock>);

impl Lock {
    /// Returns a number that is higher than that of every earlier holder, or `None` if the lock is
    /// lost. A resource that refuses lower numbers is safe from a holder that stood still.
    #[must_use]
    pub fn token(&self) -> Option<u64> {
        self.0.token()
    }

    /// Joins the queue of a lock.
    pub(crate) fn claim(client: &Client, name: &str, mode: LockMode) -> Result<Lock> {
        let mode = match mode {
            LockMode::Exclusive => client::LockMode::Exclusive,
            LockMode::Shared => client::LockMode::Shared,
        };
        Ok(Lock(SlowDrop::new(client.begin_lock(name, mode)?)))
    }

    /// Waits at most `longest` for the claim. Returns `None` if the masters have not answered yet,
    /// and else true if the lock is held.
    pub(crate) fn wait(&self, longest: Duration) -> Result<Option<bool>> {
        match self.0.wait_for(proto::time::Duration::from_std(longest))? {
            LockStatus::Requested => Ok(None),
            LockStatus::Waiting => Ok(Some(false)),
            LockStatus::Held { .. } => Ok(Some(true)),
            LockStatus::Lost => Err(Error::new(
                ErrorKind::Unreachable,
                "the lock was lost, because no master confirmed it for 8 s",
            )),
        }
    }
}
