//! Cancels the jobs of a run, also while its loop is busy with an upload.

use std::sync::Arc;

use node::stop::Stop;
use parking_lot::Mutex;
use proto::ids::JobId;
use remuda::blocking::Cluster;
use terminal::failure::Failure;

const CANCEL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// Ends the process at a signal that comes during an upload, which can take hours and has no way back.
#[derive(Clone)]
pub(crate) struct UploadWatch {
    /// The open jobs, while an upload runs.
    jobs: Arc<Mutex<Option<Vec<JobId>>>>,
    stop: Stop,
    cluster: Cluster,
}

impl UploadWatch {
    pub(crate) fn start(stop: &Stop, cluster: Cluster) -> UploadWatch {
        let watch = UploadWatch { jobs: Arc::default(), stop: stop.clone(), cluster };
        let on_signal = watch.clone();
        stop.on_request(move || on_signal.end_upload());
        watch
    }

    pub(crate) fn during<T>(&self, open_jobs: Vec<JobId>, upload: impl FnOnce() -> T) -> T {
        *self.jobs.lock() = Some(open_jobs);
        if self.stop.is_requested() {
            self.end_upload();
        }
        let result = upload();
        *self.jobs.lock() = None;
        result
    }

    fn end_upload(&self) {
        // The lock keeps the loop from submitting a further job.
        if let Some(jobs) = &*self.jobs.lock() {
            if let Err(failure) = cancel_all(&self.cluster, jobs) {
                failure.report();
            }
            Failure::interrupted(&self.stop).report();
        }
    }
}

pub(crate) fn cancel_all<'a>(
    cluster: &Cluster,
    jobs: impl IntoIterator<Item = &'a JobId>,
) -> Result<(), Failure> {
    let cluster = cluster.with_timeout(CANCEL_TIMEOUT);
    for job in jobs.into_iter().map(|job| cluster.job_with_id(job.to_uuid())) {
        if let Err(error) = job.cancel()
            && !job.status().is_ok_and(|status| status.state.is_final())
        {
            let hint = format!(
                "the submitted tasks may go on: --resume fetches their results, and `remuda cancel {}` ends that job",
                job.id()
            );
            return Err(Failure::from(error).within("the run is not cancelled").hint(hint));
        }
    }
    Ok(())
}
