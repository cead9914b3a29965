//! Waits for the ends of any number of jobs, with one thread and a few open requests.
//!
//! A request for each wait would fill the client's window, and delay all other requests.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use client::{Client, Results};
use proto::ids::JobId;
use proto::limits::TASKS_PER_JOB;
use proto::time::Duration;
use tokio::sync::SetOnce;

use crate::error::{Error, Result};

/// The interval at which the thread checks that somebody still waits.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a failure, which keeps the waiters from asking again at once.
const FAILURE_PAUSE: Duration = Duration::from_millis(200);

/// A signal that a job has ended, or that watching it has failed. Its status tells which.
pub(crate) type Ending = Arc<SetOnce<()>>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Endings(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    jobs: BTreeMap<JobId, Ending>,
    /// The reader of the thread, or `None` if no thread runs.
    reader: Option<Arc<Results>>,
}

impl Endings {
    pub(crate) fn of(&self, client: &Client, job: JobId) -> Result<Ending> {
        let mut state = self.state();
        if let Some(ending) = state.jobs.get(&job) {
            return Ok(ending.clone());
        }
        let reader = state.reader.clone().map_or_else(|| self.start(client), Ok)?;
        // No job has this task, so it arrives when the job ends, and nothing is downloaded.
        state.reader.insert(reader).add(
            job,
            std::slice::from_ref(&(TASKS_PER_JOB..TASKS_PER_JOB + 1)),
            false,
        );
        Ok(state.jobs.entry(job).or_default().clone())
    }

    fn start(&self, client: &Client) -> Result<Arc<Results>> {
        let reader = Arc::new(Results::default());
        let endings = self.clone();
        let client = client.with_replicas(0);
        let shared = reader.clone();
        let thread = std::thread::Builder::new().name("remuda waits".into());
        let started = thread.spawn(move || endings.watch(&client, &shared));
        started.map(|_| reader).map_err(|error| Error::cannot("start a thread", &error))
    }

    fn watch(&self, client: &Client, reader: &Results) {
        loop {
            let ended = match reader.next(client, CHECK_INTERVAL) {
                Ok(arrival) => arrival.map(|it| it.job).into_iter().collect(),
                Err((jobs, _)) => {
                    std::thread::sleep(FAILURE_PAUSE.to_std());
                    jobs
                }
            };
            let mut state = self.state();
            for ending in ended.iter().filter_map(|job| state.jobs.remove(job)) {
                // Only this place sets it, and only once.
                let _ = ending.set(());
            }
            if state.jobs.values().all(|it| Arc::strong_count(it) == 1) {
                *state = State::default();
                return;
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A panic cannot leave the state half updated.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
