//! The load for the recovery benchmark: 10 ms tasks that append a line to a file on each execution.

use std::collections::BTreeSet;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use client::Client;
use client::logic::jobs::{JobSelector, Submission};
use node::clock::Clock;
use proto::description::{JobDescription, Program, Runtime};
use proto::ids::JobId;
use proto::status::TaskState;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use crate::cluster::BenchCluster;
use crate::noop::new_job;

/// More tasks than can run in the hours that any number of kills takes.
const TASKS: u64 = 10_000_000;

/// The task's script. It logs the task index and the working folder, which identifies the worker.
/// Such a short line is written atomically.
const SCRIPT: &str = "echo $REMUDA_TASK $PWD >> \"$LOAD\"; exec sleep 0.01";

/// The number of bytes at the end of the file that are searched for a worker's newest tasks.
const TAIL: u64 = 32 << 10;

/// The number of outcome ranges fetched per request.
const PAGE: u32 = 4_096;

/// The running load job.
pub(super) struct Load {
    job: JobId,
    log: PathBuf,
    /// All tasks below this index have a final outcome.
    settled: u64,
}

/// The progress of the load at one moment.
pub(super) struct Moment {
    /// The size of the execution log.
    log_bytes: u64,
    /// All tasks below this index have an outcome, except those in `open`.
    end: u64,
    open: BTreeSet<u64>,
}

impl Moment {
    fn is_recorded(&self, task: u64) -> bool {
        task < self.end && !self.open.contains(&task)
    }
}

impl Load {
    /// Submits the job and waits for its first outcome.
    pub(super) fn begin(cluster: &BenchCluster) -> Result<Load, Failure> {
        let log = cluster.folder().join("load");
        std::fs::write(&log, "").context(|| format!("write {}", log.display()))?;
        let runtime = Runtime::Command {
            program: Program::Path("/bin/sh".into()),
            arguments: ["-c", SCRIPT].map(|it| it.as_bytes().to_vec()).to_vec(),
        };
        let mut description = JobDescription::new(runtime);
        description.environment = vec![("LOAD".into(), log.display().to_string())];
        let job = new_job()?;
        let submission =
            Submission::new(job, &description, TASKS, Vec::new()).context(|| "submit".into())?;
        cluster.client().submit(submission).or_fail()?;
        let load = Load { job, log, settled: 0 };
        while load.ended(cluster.client())? == 0 {
            std::thread::sleep(POLL_INTERVAL.to_std());
        }
        Ok(load)
    }

    /// Returns the number of tasks that have an outcome.
    pub(super) fn ended(&self, client: &Client) -> Result<u64, Failure> {
        let it = client.status(JobSelector::Id(self.job)).or_fail()?;
        if it.failed_count > 0 {
            return Err(Failure::failed("a task of the load failed"));
        }
        Ok(it.done_count)
    }

    /// Returns the current progress.
    pub(super) fn moment(&mut self, client: &Client) -> Result<Moment, Failure> {
        let log_bytes = self.log.metadata().context(|| "look at the load".into())?.len();
        let (open, end) = self.look(client, self.settled)?;
        self.settled = open.first().copied().unwrap_or(end);
        Ok(Moment { log_bytes, end, open })
    }

    /// Waits until a worker starts another task.
    pub(super) fn until_begun(&self, worker: &str) -> Result<(), Failure> {
        let clock = Clock::start();
        let newest = || Ok::<_, Failure>(self.begun(worker)?.last().copied());
        let before = newest()?;
        while newest()? == before {
            if clock.now().0 > TIMEOUT.0 {
                return Err(Failure::failed(format!("{worker} begins no more tasks")));
            }
            std::thread::sleep(POLL_INTERVAL.to_std());
        }
        Ok(())
    }

    /// Returns the newest tasks that a worker started.
    fn begun(&self, worker: &str) -> Result<Vec<u64>, Failure> {
        let failed = || format!("read {}", self.log.display());
        let file = std::fs::File::open(&self.log).context(failed)?;
        let length = file.metadata().context(failed)?.len();
        let mut tail = vec![0; length.min(TAIL) as usize];
        file.read_exact_at(&mut tail, length.saturating_sub(TAIL)).context(failed)?;
        let text = String::from_utf8_lossy(&tail);
        // The first line may be truncated.
        let lines = text.lines().skip(usize::from(length > TAIL));
        let folder = format!("/{worker}/");
        let of_it = lines.filter(|line| line.contains(&folder));
        Ok(of_it.filter_map(task_of).collect())
    }

    /// Returns the tasks that a worker started recently and that have no outcome.
    pub(super) fn begun_and_open(
        &self,
        client: &Client,
        worker: &str,
    ) -> Result<BTreeSet<u64>, Failure> {
        let mut begun = self.begun(worker)?.into_iter().collect();
        self.close(client, &mut begun)?;
        Ok(begun)
    }

    /// Removes the tasks that have an outcome by now from `open`.
    pub(super) fn close(&self, client: &Client, open: &mut BTreeSet<u64>) -> Result<(), Failure> {
        let Some(first) = open.first().copied() else {
            return Ok(());
        };
        let (still, end) = self.look(client, first)?;
        open.retain(|task| still.contains(task) || *task >= end);
        Ok(())
    }

    /// Returns the tasks without an outcome starting at `from`, and the end of the last range that
    /// has one.
    fn look(&self, client: &Client, from: u64) -> Result<(BTreeSet<u64>, u64), Failure> {
        let mut open = BTreeSet::new();
        let mut waiting = Vec::new();
        let mut end = from;
        let mut next = Some(from);
        while let Some(first) = next {
            let page = client.outcomes(self.job, first, PAGE).or_fail()?;
            for range in page.items {
                if range.state == TaskState::Done {
                    end = range.tasks.end;
                    open.extend(waiting.drain(..).flatten());
                } else if range.tasks.end < TASKS {
                    waiting.push(range.tasks);
                }
            }
            next = page.next;
        }
        Ok((open, end))
    }

    /// Cancels the load and returns the number of reruns after each moment. Fails if a task ran
    /// again although it already had an outcome.
    pub(super) fn end(
        self,
        cluster: &BenchCluster,
        moments: &[Moment],
    ) -> Result<Vec<u64>, Failure> {
        cluster.client().cancel(self.job).or_fail()?;
        let text = std::fs::read(&self.log).context(|| format!("read {}", self.log.display()))?;
        reruns(&text, moments)
    }
}

/// Parses the task index from a log line.
fn task_of(line: &str) -> Option<u64> {
    line.split_whitespace().next()?.parse().ok()
}

/// Counts the repeated executions between each moment and the next.
fn reruns(log: &[u8], moments: &[Moment]) -> Result<Vec<u64>, Failure> {
    let mut seen = BTreeSet::new();
    let mut counts = vec![0; moments.len()];
    let mut at = 0;
    for line in log.split_inclusive(|byte| *byte == b'\n') {
        let begin = at;
        at += line.len() as u64;
        let task = std::str::from_utf8(line).ok().and_then(task_of);
        let task = task.ok_or_else(|| Failure::failed("a line of the load cannot be read"))?;
        if seen.insert(task) {
            continue;
        }
        let behind = moments.partition_point(|moment| moment.log_bytes <= begin);
        let Some(behind) = behind.checked_sub(1) else {
            return Err(Failure::failed(format!("task {task} ran twice before any kill")));
        };
        let (Some(moment), Some(count)) = (moments.get(behind), counts.get_mut(behind)) else {
            continue;
        };
        if moment.is_recorded(task) {
            return Err(Failure::failed(format!("task {task} ran again after it was recorded")));
        }
        *count += 1;
    }
    Ok(counts)
}

/// A timeout that is longer than any recovery.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// The polling interval.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn moment(log_bytes: u64, end: u64, open: &[u64]) -> Moment {
        Moment { log_bytes, end, open: open.iter().copied().collect() }
    }

    #[test]
    fn a_rerun_is_counted_for_the_preceding_kill() {
        let log = b"0\n1\n2\n3\n2\n4\n4\n3\n";
        let moments = [moment(6, 2, &[]), moment(10, 5, &[3, 4]), moment(14, 5, &[3])];
        assert_eq!(reruns(log, &moments).unwrap(), [1, 1, 1]);
        assert_eq!(reruns(b"0\n1\n", &moments[..1]).unwrap(), [0]);
    }

    #[test]
    fn a_recorded_task_must_not_run_again() {
        let refused = reruns(b"0\n1\n0\n", &[moment(4, 2, &[1])]).unwrap_err();
        assert!(format!("{refused:?}").contains("task 0 ran again"), "{refused:?}");
        assert!(reruns(b"0\n0\n", &[moment(4, 2, &[])]).is_err());
    }
}
