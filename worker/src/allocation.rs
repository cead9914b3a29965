//! Finds the time, CPUs and memory that a batch system or a cgroup gives this worker.

use std::path::Path;

use node::clock::time_of_day;
use proto::time::Duration;

use crate::logic::Tenure;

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
    pub(crate) tenure: Tenure,
}

/// Runs a command of the batch system, and returns its output.
type Ask<'a> = &'a dyn Fn(&[&str]) -> Option<String>;

impl Allocation {
    /// Reads the environment variables of Slurm and PBS, and the cgroup of this process.
    pub(crate) fn find() -> Allocation {
        Allocation::of(&|name| std::env::var(name).ok(), (time_of_day(), cgroup_memory()), &ask)
    }

    fn of(
        variable: &dyn Fn(&str) -> Option<String>,
        (now, cgroup_bytes): (Duration, Option<u64>),
        ask: Ask<'_>,
    ) -> Allocation {
        let number = |name: &str| variable(name)?.trim().parse::<u64>().ok().filter(|it| *it > 0);
        let seconds = |count: u64| Duration(count.saturating_mul(1_000_000));
        let slurm = variable("SLURM_JOB_ID");
        let pbs = variable("PBS_JOBID");
        // `srun -n` starts several workers on one node, which share what the step has there.
        let node = variable("SLURM_NODEID").and_then(|it| it.parse().ok()).unwrap_or(0);
        let peers = variable("SLURM_STEP_TASKS_PER_NODE").and_then(|it| tasks_on(&it, node));
        let share = |all: u64| (all / peers.unwrap_or(1)).max(1);
        let cpus = number("SLURM_CPUS_PER_TASK").or(number("SLURM_CPUS_ON_NODE").map(share));
        let cpus = cpus.or(number("PBS_NUM_PPN")).or(pbs.as_ref().and(number("NCPUS")));
        let per_cpu = || Some(number("SLURM_MEM_PER_CPU")?.saturating_mul(cpus?));
        let memory_mib = number("SLURM_MEM_PER_NODE").map(share).or_else(per_cpu);
        let memory_bytes = memory_mib.map(|mib| mib.saturating_mul(1 << 20));
        let end =
            number("SLURM_JOB_END_TIME").map(|end| Duration(seconds(end).0.saturating_sub(now.0)));
        // Slurm sets `SLURM_JOB_END_TIME` only since version 23.02, and OpenPBS sets no variable.
        let asked = || slurm.as_ref().and_then(|job| left_in_slurm(job, ask));
        let asked =
            || asked().or(number("PBS_WALLTIME")).or_else(|| left_in_pbs(pbs.as_ref()?, ask));
        Allocation {
            left: end.or_else(|| asked().map(seconds)),
            cpu_count: cpus.and_then(|it| it.try_into().ok()),
            memory_bytes: memory_bytes.into_iter().chain(cgroup_bytes.map(share)).min(),
            tenure: if slurm.is_some() || pbs.is_some() { Tenure::Allocation } else { Tenure::Own },
        }
    }
}

/// Returns how long a worker may work if it must have exited after `left`.
pub(crate) fn working_time(left: Duration) -> Duration {
    left - MARGIN.min(Duration(left.0 / 2))
}

fn ask(words: &[&str]) -> Option<String> {
    let mut command = std::process::Command::new("timeout");
    let output = command.arg("20").args(words).stdin(std::process::Stdio::null()).output().ok()?;
    String::from_utf8(output.stdout).ok()
}

fn left_in_slurm(job: &str, ask: Ask<'_>) -> Option<u64> {
    let text = ask(&["squeue", "--noheader", "--format=%A %L", "--jobs", job])?;
    // For the ID of the first job of a job array, `squeue` lists the whole array.
    clock_seconds(text.lines().find_map(|line| line.strip_prefix(job)?.strip_prefix(' '))?)
}

fn left_in_pbs(job: &str, ask: Ask<'_>) -> Option<u64> {
    let text = ask(&["qstat", "-f", job])?;
    let seconds = |key: &str| {
        clock_seconds(text.lines().find_map(|it| it.trim().strip_prefix(key)?.strip_prefix(" = "))?)
    };
    let used = seconds("resources_used.walltime").unwrap_or(0);
    Some(seconds("Resource_List.walltime")?.saturating_sub(used))
}

/// Returns the number of tasks on the node with this index, from a list such as `2(x3),1`.
fn tasks_on(list: &str, node: usize) -> Option<u64> {
    let counts = list.split(',').flat_map(|item| {
        let (count, times) = item.trim_end_matches(')').split_once("(x").unwrap_or((item, "1"));
        std::iter::repeat_n(count, times.parse().unwrap_or(1))
    });
    { counts }.nth(node)?.parse().ok().filter(|count| *count > 0)
}

/// Parses `[DAYS-][HOURS:]MINUTES:SECONDS`. Returns `None` for `UNLIMITED`.
fn clock_seconds(text: &str) -> Option<u64> {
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

    fn found(variables: &str, reported: &str) -> (Option<u64>, Option<u32>, Option<u64>) {
        let variable = |name: &str| {
            variables
                .split(' ')
                .find_map(|it| Some(it.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        let answer =
            if variables.contains("SLURM") { format!("7 {reported}") } else { reported.to_owned() };
        let now = Duration::from_secs(1_000);
        let it = Allocation::of(&variable, (now, None), &|_| Some(answer.clone()));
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
        let qstat =
            "    resources_used.walltime = 00:00:10\n    Resource_List.walltime = 48:00:00\n";
        assert_eq!(found("PBS_JOBID=1.a NCPUS=8", qstat), (Some(172_790), Some(8), None));
    }

    #[test]
    fn workers_of_one_step_share_their_node() {
        let step = "SLURM_JOB_ID=7 SLURM_CPUS_ON_NODE=8 SLURM_MEM_PER_NODE=800 \
                    SLURM_STEP_TASKS_PER_NODE=4(x2),2 SLURM_NODEID";
        assert_eq!(found(&format!("{step}=1"), ""), (None, Some(2), Some(200)));
        assert_eq!(found(&format!("{step}=2"), ""), (None, Some(4), Some(400)));
    }
}
