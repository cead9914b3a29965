//! The idle interpreters of a worker, which all its slots share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use client::Client;
use proto::description::Lines;
use proto::ids::FileId;
use proto::status::Cause;
use proto::time::{Duration, Instant};

use super::environment::Environment;
use super::interpreter::Interpreter;
use crate::inputs::LineReader;

/// An interpreter ends after this long without a call.
const IDLE: Duration = Duration::from_secs(600);

/// An environment that did not start fails its calls for this long without another try.
const REFUSED: Duration = Duration::from_secs(5);

/// The pool. Copies share it, and its interpreters end with the last copy.
#[derive(Clone, Debug, Default)]
pub struct Pool(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    last_number: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    /// The most recently used one comes last.
    idle: Vec<(Instant, Interpreter)>,
    room: usize,
    refused: Vec<(Instant, Environment, Cause, String)>,
    /// By the files of their text and offsets.
    items: BTreeMap<(FileId, FileId), Weak<LineReader>>,
}

impl Pool {
    /// Makes room for the idle interpreters of one more slot.
    pub(crate) fn add_slot(&self) {
        self.state().room += 2;
    }

    /// A number that no other interpreter has.
    pub(super) fn next_number(&self) -> u64 {
        self.0.last_number.fetch_add(1, Ordering::Relaxed)
    }

    /// Takes the idle interpreter of an environment that ran last.
    pub(super) fn take(&self, environment: &Environment) -> Option<Interpreter> {
        let mut state = self.state();
        let at = state.idle.iter().rposition(|(_, it)| it.environment == *environment)?;
        Some(state.idle.remove(at).1)
    }

    /// Keeps an interpreter, and ends the one that was idle longest if there is no room.
    pub(super) fn keep(&self, now: Instant, interpreter: Interpreter) {
        let mut state = self.state();
        state.idle.push((now, interpreter));
        let surplus = (state.idle.len() > state.room).then(|| state.idle.remove(0));
        // Ending a process takes time, and other slots need the lock.
        drop(state);
        drop(surplus);
    }

    /// Ends the idle interpreters that may hold memory on these devices, except those of `own`.
    pub(in crate::runtime) fn free_devices(&self, devices: &[(String, String)]) {
        self.free_devices_for(devices, None);
    }

    pub(super) fn free_devices_for(&self, devices: &[(String, String)], own: Option<&Environment>) {
        if !devices.is_empty() {
            drop(self.take_all(|_, it| it.shares_device(devices) && Some(it) != own));
        }
    }

    /// Ends the interpreters that were idle for too long, on a thread of their own.
    pub(crate) fn end_idle(&self, now: Instant) {
        let old = self.take_all(|since, _| now.since(since) >= IDLE);
        if !old.is_empty() {
            // Without a thread they end here.
            let _ = std::thread::Builder::new().name("interpreters".into()).spawn(|| drop(old));
        }
    }

    fn take_all(&self, is_over: impl Fn(Instant, &Environment) -> bool) -> Vec<Interpreter> {
        let mut state = self.state();
        let over = state.idle.extract_if(.., |(since, it)| is_over(*since, &it.environment));
        over.map(|(_, interpreter)| interpreter).collect()
    }

    /// The reason why an environment did not start a moment ago.
    pub(super) fn refusal(
        &self,
        now: Instant,
        environment: &Environment,
    ) -> Option<(Cause, String)> {
        let mut state = self.state();
        state.refused.retain(|(since, ..)| now.since(*since) < REFUSED);
        let found = state.refused.iter().find(|(_, refused, ..)| refused == environment);
        found.map(|(_, _, cause, reason)| (*cause, reason.clone()))
    }

    pub(super) fn refuse(
        &self,
        now: Instant,
        environment: Environment,
        cause: Cause,
        reason: String,
    ) {
        self.state().refused.push((now, environment, cause, reason));
    }

    /// The reader of a job's items. Slots share it, so that each block is fetched once.
    pub(super) fn items(&self, client: &Arc<Client>, lines: Lines) -> Arc<LineReader> {
        let mut state = self.state();
        let key = (lines.text, lines.offsets);
        if let Some(reader) = state.items.get(&key).and_then(Weak::upgrade) {
            return reader;
        }
        state.items.retain(|_, reader| reader.strong_count() > 0);
        let reader = Arc::new(LineReader::new(client.clone(), lines));
        state.items.insert(key, Arc::downgrade(&reader));
        reader
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A holder that panics leaves nothing half done.
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
