//! Finds the time, CPUs and memory that a batch system or a cgroup gives this worker.

use std::path::Path;

use node::clock::time_of_day;
use proto::time::Duration;

/// How long before the end of its allocation a worker stops. Covers the grace period of tasks, the
/// delivery of their outcomes and some slack.
const MARGIN: Duration = Duration::from_secs(20);

/// The limits of this worker's allocation, as far as they are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Allocation {
    /// The time until the allocation ends.
    pub(crate) left: Option<Duration>,
    pub(crate) cpu_count: Option<u32>,
    pub(crate) memory_bytes: Option<u64>,
}

impl Allocation {
    /// Reads the environment variables of Slurm and PBS, and the cgroup of this process.
    pub(crate) fn find() -> Allocation {
        let found = Allocation::of(&|name| std::env::var(name).ok(), time_of_day(), ask_slurm);
        let memory_bytes = found.memory_bytes.into_iter().chain(cgroup_memory()).min();
        Allocation { memory_bytes, ..found }
    }

    fn of(
        variable: &dyn Fn(&str) -> Option<String>,
        now: Duration,
        ask_slurm: impl FnOnce(&str) -> Option<String>,
    ) -> Allocation {
        let number = |name: &str| variable(name)?.trim().parse::<u64>().ok().filter(|it| *it > 0);
        let seconds = |count: u64| Duration(count.saturating_mul(1_000_000));
        let cpus = ["SLURM_CPUS_PER_TASK", "SLURM_CPUS_ON_NODE", "PBS_NUM_PPN"]
            .into_iter()
            .find_map(number);
        let cpus = cpus.or_else(|| variable("PBS_JOBID").and_then(|_| number("NCPUS")));
        let per_cpu = || Some(number("SLURM_MEM_PER_CPU")?.saturating_mul(cpus?));
        let end =
            number("SLURM_JOB_END_TIME").map(|end| Duration(seconds(end).0.saturating_sub(now.0)));
        // Slurm sets `SLURM_JOB_END_TIME` only since version 23.02.
        let asked = || slurm_seconds(&ask_slurm(&variable("SLURM_JOB_ID")?)?).map(seconds);
        Allocation {
            left: end.or_else(asked).or_else(|| number("PBS_WALLTIME").map(seconds)),
            cpu_count: cpus.and_then(|it| it.try_into().ok()),
            memory_bytes: number("SLURM_MEM_PER_NODE")
                .or_else(per_cpu)
                .map(|mib| mib.saturating_mul(1 << 20)),
        }
    }
}

/// Returns how long a worker may work if it must have exited after `left`.
pub(crate) fn working_time(left: Duration) -> Duration {
    left - MARGIN.min(Duration(left.0 / 2))
}

fn ask_slurm(job: &str) -> Option<String> {
    let mut command = std::process::Command::new("timeout");
    command.args(["20", "squeue", "--noheader", "--format=%A %L", "--jobs", job]);
    let output = command.stdin(std::process::Stdio::null()).output().ok()?;
    // For the ID of the first job of a job array, `squeue` lists the whole array.
    let text = String::from_utf8(output.stdout).ok()?;
    text.lines().find_map(|line| line.strip_prefix(job)?.strip_prefix(' ').map(str::to_owned))
}

/// Parses `[DAYS-][HOURS:]MINUTES:SECONDS`. Returns `None` for `UNLIMITED`.
fn slurm_seconds(text: &str) -> Option<u64> {
    let (days, clock) = text.trim().split_once('-').unwrap_or(("0", text.trim()));
    let add = |sum: u64, part: &str| Some(sum * 60 + u64::from(part.parse::<u16>().ok()?));
    Some(
        u64::from(days.parse::<u32>().ok()?) * 86_400
            + clock.split(':').take(3).try_fold(0, add)?,
    )
}

/// Returns the lowest memory limit among this process's cgroup and its ancestors.
fn cgroup_memory() -> Option<u64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let limit = |line: &str| {
        let (root, file, path) = match line.split_once(':')?.1.split_once(':')? {
            ("", path) => ("/sys/fs/cgroup", "memory.max", path),
            ("memory", path) => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", path),
            _ => return None,
        };
        let read =
            |group: &Path| std::fs::read_to_string(Path::new(root).join(group).join(file)).ok();
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        groups.filter_map(|group| read(group)?.trim().parse::<u64>().ok()).min()
    };
    groups.lines().filter_map(limit).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(variables: &str, squeue: &str) -> (Option<u64>, Option<u32>, Option<u64>) {
        let variable = |name: &str| {
            variables
                .split(' ')
                .find_map(|it| Some(it.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        let it = Allocation::of(&variable, Duration::from_secs(1_000), |_| Some(squeue.to_owned()));
        (it.left.map(|left| left.0 / 1_000_000), it.cpu_count, it.memory_bytes.map(|it| it >> 20))
    }

    #[test]
    fn a_worker_reads_the_allocations_of_slurm_and_pbs() {
        assert_eq!(found("NCPUS=4", "1:00"), (None, None, None));
        let new =
            "SLURM_JOB_ID=7 SLURM_JOB_END_TIME=1600 SLURM_CPUS_ON_NODE=4 SLURM_MEM_PER_CPU=100";
        assert_eq!(found(new, ""), (Some(600), Some(4), Some(400)));
        let old = "SLURM_JOB_ID=7 SLURM_MEM_PER_NODE=300";
        assert_eq!(found(old, "1-02:03:04"), (Some(93_784), None, Some(300)));
        assert_eq!(found(old, "3:04").0, Some(184));
        assert_eq!(found(old, "UNLIMITED").0, None);
        assert_eq!(found("PBS_JOBID=1.a NCPUS=8 PBS_WALLTIME=90", ""), (Some(90), Some(8), None));
    }
}
