//! Finds out whether the segments of a worker wait only because it alone cannot reach storage.
//!
//! The event loop stores them, and must not block. So a thread asks the other nodes.

use std::sync::Arc;
use std::thread::JoinHandle;

use proto::time::{Duration, Instant};

use crate::logic::patience::{Obstacle, Patience};
use crate::runtime::outputs::storage_view::StorageView;

/// The time between two questions. In it, the leader misses a storage node that has died.
const INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(crate) struct CutOffWatch {
    patience: Patience,
    question: Option<JoinHandle<bool>>,
    ask_at: Instant,
}

impl CutOffWatch {
    /// Returns true if other workers should do the tasks. Call it regularly while a segment waits.
    pub(crate) fn gives_up(&mut self, now: Instant, storage: &Arc<StorageView>) -> bool {
        if self.question.is_none() && self.ask_at <= now {
            let storage = storage.clone();
            let thread = std::thread::Builder::new().name("cut off".to_owned());
            self.question = thread.spawn(move || storage.is_cut_off()).ok();
        }
        let Some(answered) = self.question.take_if(|thread| thread.is_finished()) else {
            return false;
        };
        self.ask_at = now + INTERVAL;
        let obstacle =
            if answered.join().unwrap_or(false) { Obstacle::CutOff } else { Obstacle::Away };
        self.patience.after(obstacle).is_none()
    }
}
