//! Named locks for programs. A thread drives the claim of `logic/lock.rs`.
//!
//! Each lock has its own connection, so that other requests never delay its renewals.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use node::clock::Clock;
use proto::ids::NodeId;
use proto::messages::session::Done;
use proto::time::Duration;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::lock::{Claim, LockMode, LockStatus};
use crate::logic::session::CallFailure;

/// How long a release waits for the masters. Without it, the claim expires by itself.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest delay in noticing a release while a request is open.
const RELEASE_CHECK: Duration = Duration::from_millis(20);

#[derive(Debug)]
struct State {
    claim: Claim,
    /// The failure that ended the claim before it held the lock.
    failure: Option<CallFailure>,
    is_released: bool,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    clock: Clock,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>, longest: Duration) -> MutexGuard<'a, State> {
        let waited = self.changed.wait_timeout(state, longest.to_std());
        waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

/// A claim on a named lock. Dropping it releases the lock, or leaves the queue.
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
pub struct Lock {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Client {
    /// Waits without a time limit until this process holds the lock `name`.
    ///
    /// The lock is lost if no master confirms it for 8 s. Check [`Lock::token`], and pass the token
    /// to the resource that the lock protects.
    ///
    /// # Errors
    /// See [`Client::begin_lock`] and [`Lock::wait_for`].
    pub fn lock(&self, name: &str, mode: LockMode) -> Result<Lock, ClientError> {
        let lock = self.begin_lock(name, mode)?;
        while let LockStatus::Requested | LockStatus::Waiting =
            lock.wait_for(Duration::from_secs(60))?
        {}
        Ok(lock)
    }

    /// Joins the queue of a lock without waiting.
    ///
    /// # Errors
    /// [`ClientError::NotSendable`] if the name is empty or longer than 255 bytes, or an error of
    /// [`Client::connect`].
    pub fn begin_lock(&self, name: &str, mode: LockMode) -> Result<Lock, ClientError> {
        let clock = Clock::start();
        let holder = node::random::bits().map_err(ClientError::Start)?;
        let claim = Claim::new(clock.now(), name.as_bytes(), NodeId(holder), mode)?;
        let state = Mutex::new(State { claim, failure: None, is_released: false });
        let shared = Arc::new(Shared { state, changed: Condvar::new(), clock });
        let client = self.connect_again()?;
        let driven = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("remuda lock".into());
        let thread = thread.spawn(move || drive(&client, &driven)).map_err(ClientError::Start)?;
        Ok(Lock { shared, thread: Some(thread) })
    }
}

impl Lock {
    /// Waits at most `longest` for the lock, and returns the status.
    ///
    /// # Errors
    /// [`ClientError`] if the masters refused the claim, or were unreachable for the client's
    /// timeout before it held the lock.
    pub fn wait_for(&self, longest: Duration) -> Result<LockStatus, ClientError> {
        let mut state = self.shared.state();
        let began = self.shared.clock.now();
        loop {
            if let Some(failure) = &state.failure {
                return Err(failure.clone().into());
            }
            let now = self.shared.clock.now();
            let status = state.claim.status(now);
            let waited = now.since(began);
            if waited >= longest || matches!(status, LockStatus::Held { .. } | LockStatus::Lost) {
                return Ok(status);
            }
            state = self.shared.wait(state, Duration(longest.0 - waited.0));
        }
    }

    /// Returns the fencing token, or `None` if the lock is not held now.
    #[must_use]
    pub fn token(&self) -> Option<u64> {
        match self.shared.state().claim.status(self.shared.clock.now()) {
            LockStatus::Held { token } => Some(token),
            _ => None,
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.shared.state().is_released = true;
        self.shared.changed.notify_all();
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Sends the claim's requests until it is released or fails.
fn drive(client: &Client, shared: &Shared) {
    let mut state = shared.state();
    while !state.is_released && state.failure.is_none() {
        let now = shared.clock.now();
        let Some(request) = state.claim.next_request(now) else {
            let due = state.claim.next_deadline();
            state = shared.wait(state, due.map_or(Duration::from_secs(60), |due| due.since(now)));
            continue;
        };
        drop(state);
        let mut pending = client.begin_exchange::<Done>(request, None);
        let result = loop {
            match pending.wait_for(RELEASE_CHECK) {
                Ok(None) if !shared.state().is_released => {}
                ended => break ended.ok().flatten(),
            }
        };
        state = shared.state();
        let now = shared.clock.now();
        let reply = result.as_ref().and_then(|result| result.as_ref().ok());
        state.claim.ended(now, reply.map(|reply| &reply.records[..]));
        if let Some(Err(ClientError::Call(failure))) = result
            && matches!(state.claim.status(now), LockStatus::Requested | LockStatus::Waiting)
        {
            state.failure = Some(failure);
        }
        shared.changed.notify_all();
    }
    let request = state.claim.release();
    let has_failed = state.failure.is_some();
    drop(state);
    if !has_failed {
        let _ = client.begin_exchange::<Done>(request, None).wait_for(RELEASE_TIMEOUT);
    }
}
