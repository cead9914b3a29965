//! Checks that exactly the tasks that need it get the second size of memory (invariant 17).

use std::ops::Range;

use master::logic::replicated::cluster::Cluster;
use proto::status::Cause;

use super::violation::{Violation, check};

/// The memory of a worker, and the two sizes of a job. The second fits twice.
pub(crate) const WORKER_BYTES: u64 = 64 << 30;
pub(crate) const SIZES: [u64; 2] = [1 << 30, 30 << 30];

/// Returns true if a task exceeds the first size. Three in a row do, so that they compete for a worker.
pub(crate) fn is_hungry(task: u64) -> bool {
    task < 500 && (2..5).contains(&(task % 50))
}

/// Checks tasks that start with this limit, while the worker's other slots have reserved `others`.
pub(crate) fn check_start(tasks: &Range<u64>, limit: u64, others: u64) -> Result<(), Violation> {
    let promise = "invariant 17: only a task that has exceeded the first size gets the second";
    check(limit != SIZES[1] || tasks.clone().all(is_hungry), promise, || {
        format!("tasks {tasks:?}")
    })?;
    let promise = "invariant 17: no worker reserves more memory than it has";
    check(limit == 0 || limit + others <= WORKER_BYTES, promise, || {
        format!("{limit} beside {others}")
    })
}

/// Checks the outcomes. No simulated task exceeds the second size.
pub(crate) fn check_outcomes(cluster: &Cluster) -> Result<(), Violation> {
    let failed = cluster
        .jobs
        .iter()
        .find(|(_, job)| job.failed.keys().any(|it| it.cause == Cause::MemoryLimit));
    let promise = "invariant 17: the memory limit is final only at the second size";
    check(failed.is_none(), promise, || format!("job {:?}", failed.map(|it| it.0)))
}
