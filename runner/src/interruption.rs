//! Cancels the jobs of a run.

use proto::ids::JobId;
use remuda::blocking::Cluster;
use terminal::failure::Failure;

const CANCEL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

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
