//! Limits the work that runs at once.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::problem::{Code, Result};

/// The longest wait for a free thread.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// A number of blocking threads for one kind of work.
#[derive(Clone, Debug)]
pub(crate) struct Threads(Arc<Semaphore>, u32);

impl Threads {
    pub(crate) fn new(count: u32) -> Threads {
        Threads(Arc::new(Semaphore::new(count as usize)), count)
    }

    /// Runs work on one of the threads. The work keeps its thread if the client leaves.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let permit = self.permit().await?;
        tokio::task::spawn_blocking(move || (work(), permit).0).await?
    }

    pub(crate) async fn permit(&self) -> Result<OwnedSemaphorePermit> {
        let permit = timeout(QUEUE_TIMEOUT, self.0.clone().acquire_owned()).await;
        permit
            .ok()
            .and_then(std::result::Result::ok)
            .ok_or_else(|| Code::Busy.because("the server is busy"))
    }

    /// Waits until no work runs.
    pub(crate) async fn idle(&self) {
        drop(self.0.acquire_many(self.1).await);
    }
}
