//! Tells a waiting user once why a job has lost an attempt, and once what its outputs wait for.

use std::thread::JoinHandle;

use client::Client;
use client::logic::jobs::JobSelector;
use proto::ids::JobId;
use proto::status::Reason;
use proto::time::{Duration, Instant};
use terminal::output;

const FIRST_LOOK: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_secs(15);

/// A wait says by itself that the masters are away.
const MASTER_TIMEOUT: Duration = Duration::from_secs(1);

struct Findings {
    loss: Option<String>,
    wait: Option<String>,
}

pub(super) struct Lookout {
    due: Instant,
    /// A thread asks, so that a silent node delays neither Ctrl-C nor the end of the wait.
    asking: Option<JoinHandle<Findings>>,
    has_told_loss: bool,
    has_told_wait: bool,
}

impl Lookout {
    pub(super) fn new(now: Instant) -> Lookout {
        Lookout { due: now + FIRST_LOOK, asking: None, has_told_loss: false, has_told_wait: false }
    }

    pub(super) fn look(&mut self, now: Instant, client: &Client, job: JobId) {
        if let Some(thread) = self.asking.take_if(|thread| thread.is_finished())
            && let Ok(found) = thread.join()
        {
            if let Some(loss) = found.loss.filter(|_| !self.has_told_loss) {
                self.has_told_loss = true;
                output::note(&format!("an attempt was lost: {loss}"));
            }
            if let Some(wait) = found.wait.filter(|_| !self.has_told_wait) {
                self.has_told_wait = true;
                output::note(&format!("outputs of finished tasks wait for storage: {wait}"));
            }
        }
        if self.asking.is_none() && self.due <= now {
            self.due = now + INTERVAL;
            let mut client = client.with_replicas(0);
            client.set_timeout(MASTER_TIMEOUT);
            let ask = move || Findings {
                loss: client.trouble(job).unwrap_or_default(),
                wait: wait_for_storage(&client, job),
            };
            self.asking = std::thread::Builder::new().spawn(ask).ok();
        }
    }
}

fn wait_for_storage(client: &Client, job: JobId) -> Option<String> {
    let whole = client.whole(job).ok()?;
    let explained =
        whole.open_parts().filter_map(|part| client.explain(JobSelector::Id(part.id()), None).ok());
    let mut reasons = explained.flat_map(|explained| explained.told);
    reasons.find(|told| told.reason == Reason::Storage).map(|told| told.text)
}
