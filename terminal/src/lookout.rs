//! Tells a waiting user once why a job is stuck or has lost an attempt, and what its outputs wait for.

use std::thread::JoinHandle;

use client::Code;
use proto::ids::JobId;
use proto::time::{Duration, Instant};
use remuda::blocking::Cluster;

const FIRST_LOOK: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_secs(15);

/// A wait says by itself that the masters are away.
const MASTER_TIMEOUT: Duration = Duration::from_secs(1);

/// The reasons that last until another worker comes, or somebody acts.
const STUCK: [&str; 5] = ["held", "no_worker", "too_large", "no_folder", "no_time"];

#[derive(Debug)]
pub struct Finding {
    pub code: Code,
    pub text: String,
    /// Set if no worker is large enough. It is the text without the advice.
    pub too_large: Option<String>,
}

#[derive(Debug)]
pub struct Lookout {
    due: Instant,
    /// A thread asks, so that a silent node delays neither Ctrl-C nor the end of the wait.
    asking: Option<JoinHandle<Vec<Finding>>>,
    told: Vec<Code>,
}

impl Lookout {
    #[must_use]
    pub fn new(now: Instant) -> Lookout {
        Lookout { due: now + FIRST_LOOK, asking: None, told: Vec::new() }
    }

    /// Returns what is new.
    pub fn look(&mut self, now: Instant, cluster: &Cluster, job: JobId) -> Vec<Finding> {
        let answered = self.asking.take_if(|thread| thread.is_finished());
        let mut found = answered.and_then(|thread| thread.join().ok()).unwrap_or_default();
        found.retain(|finding| !self.told.contains(&finding.code));
        self.told.extend(found.iter().map(|finding| finding.code));
        if self.asking.is_none() && self.due <= now {
            self.due = now + INTERVAL;
            let cluster = cluster.with_timeout(MASTER_TIMEOUT.to_std());
            self.asking = std::thread::Builder::new().spawn(move || findings(&cluster, job)).ok();
        }
        found
    }
}

fn findings(cluster: &Cluster, job: JobId) -> Vec<Finding> {
    let loss = cluster.client().trouble(job).unwrap_or_default();
    let loss = loss.map(|why| Finding {
        code: Code::LostAttempts,
        text: format!("an attempt was lost: {why}"),
        too_large: None,
    });
    let reasons = cluster
        .job_with_id(job.to_uuid())
        .explain(None)
        .map(|explained| explained.reasons)
        .unwrap_or_default();
    let storage = reasons.iter().find(|found| found.reason == "storage").map(|found| Finding {
        code: Code::Waiting,
        text: format!("outputs of finished tasks wait for storage: {}", found.text),
        too_large: None,
    });
    let delay = reasons.iter().find(|found| found.reason == "retry_delay").map(|_| Finding {
        code: Code::Waiting,
        text: "failed tasks wait for their retry delay".to_owned(),
        too_large: None,
    });
    // Workers also refuse tasks for a moment while their results are on the way.
    let is_worth_telling = |found: &&remuda::view::Reason| {
        found.reason == "stopping" || found.reason == "workers_full" && found.text.contains("disk")
    };
    let waiting = reasons.iter().find(is_worth_telling).map(|found| Finding {
        code: Code::Waiting,
        text: found.words.clone(),
        too_large: None,
    });
    let stuck = reasons.iter().find(|found| STUCK.contains(&found.reason)).map(|found| {
        let advice = found.advice.as_ref().map(|advice| format!("; {advice}")).unwrap_or_default();
        Finding {
            code: Code::Stuck,
            text: format!("the tasks wait: {}{advice}", found.words),
            too_large: (found.reason == "too_large").then(|| found.words.clone()),
        }
    });
    [loss, storage, delay, waiting, stuck].into_iter().flatten().collect()
}
