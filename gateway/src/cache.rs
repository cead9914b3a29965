//! Lets equal requests share one computation, so that fifty tabs cost the cluster as much as one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// A value stays for four times the time that it took, within these bounds. So a slow view leaves
/// the cluster alone for most of the time.
const SHORTEST: Duration = Duration::from_millis(900);
const LONGEST: Duration = Duration::from_secs(5);

/// The most values that stay after their requests have ended.
const KEPT: usize = 128;

type Cell<T> = Arc<OnceCell<(T, Instant)>>;

#[derive(Debug)]
pub(crate) struct Cache<T>(Mutex<BTreeMap<String, Cell<T>>>);

impl<T: Clone> Cache<T> {
    pub(crate) fn new() -> Cache<T> {
        Cache(Mutex::default())
    }

    pub(crate) async fn get(&self, key: String, compute: impl Future<Output = T>) -> T {
        let cell = {
            let mut cells = self.cells();
            let now = Instant::now();
            let is_full = cells.len() > KEPT;
            cells.retain(|_, cell| match cell.get() {
                Some((_, until)) => now < *until && !is_full,
                None => Arc::strong_count(cell) > 1,
            });
            cells.entry(key).or_default().clone()
        };
        let timed = || async {
            let began = Instant::now();
            let value = compute.await;
            (value, Instant::now() + (4 * began.elapsed()).clamp(SHORTEST, LONGEST))
        };
        cell.get_or_init(timed).await.0.clone()
    }

    /// Drops all values, also those that are being computed, so that a reader sees their own change.
    pub(crate) fn clear(&self) {
        self.cells().clear();
    }

    fn cells(&self) -> MutexGuard<'_, BTreeMap<String, Cell<T>>> {
        self.0.lock()
    }
}
