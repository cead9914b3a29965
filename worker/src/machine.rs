//! Measures the CPUs and the memory of the worker's machine.

use std::io;

use node::status::MachineUse;
use proto::time::{Duration, Instant};

/// The time between two measurements. Each changes the worker's status.
const INTERVAL: Duration = Duration::from_secs(3);

/// The latest measurement, and the counters of that time.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    last: Option<(Instant, Ticks)>,
    measured: Option<MachineUse>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ticks {
    cpu_count: u64,
    busy: u64,
    all: u64,
}

/// Returns the machine's total memory in bytes.
pub(crate) fn total_memory() -> io::Result<u64> {
    let found = amount(&std::fs::read_to_string("/proc/meminfo")?, "MemTotal:");
    found.ok_or_else(|| io::Error::other("/proc/meminfo has no MemTotal"))
}

fn amount(meminfo: &str, name: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
    Some(line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok()?.saturating_mul(1024))
}

impl Ticks {
    fn of(stat: &str) -> Option<Ticks> {
        // The fields after the eighth repeat the time of guests.
        let fields = stat.strip_prefix("cpu ")?.split_whitespace().take(8);
        let fields: Vec<u64> = fields.map(|it| it.parse().ok()).collect::<Option<_>>()?;
        let all = fields.iter().sum();
        let idle = fields.get(3..5)?.iter().sum::<u64>();
        let cpu_count = stat.lines().skip(1).take_while(|it| it.starts_with("cpu")).count() as u64;
        Some(Ticks { cpu_count, busy: all - idle, all })
    }

    fn busy_milli_since(self, before: Ticks) -> u64 {
        let busy = self.busy.saturating_sub(before.busy);
        let all = self.all.saturating_sub(before.all);
        1_000 * self.cpu_count * busy.min(all) / all.max(1)
    }
}

impl Meter {
    /// Returns the use over the last seconds, from the second measurement on.
    pub(crate) fn read(&mut self, now: Instant) -> Option<MachineUse> {
        if self.last.is_some_and(|(then, _)| now < then + INTERVAL) {
            return self.measured;
        }
        let ticks = Ticks::of(&std::fs::read_to_string("/proc/stat").ok()?)?;
        let (_, before) = self.last.replace((now, ticks))?;
        let meminfo = std::fs::read_to_string("/proc/meminfo").ok()?;
        let memory_bytes = amount(&meminfo, "MemTotal:")?;
        self.measured = Some(MachineUse {
            cpu_count: ticks.cpu_count,
            busy_cpu_milli: ticks.busy_milli_since(before),
            memory_bytes,
            used_memory_bytes: memory_bytes.saturating_sub(amount(&meminfo, "MemAvailable:")?),
        });
        self.measured
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_and_waits_for_disks_are_not_busy() {
        let ticks =
            |line: &str| Ticks::of(&format!("cpu  {line}\ncpu0 1\ncpu1 1\nintr 5\n")).unwrap();
        let before = ticks("10 0 10 100 0 0 0 0 0 0");
        let after = ticks("110 0 60 130 20 0 0 0 70 0");
        assert_eq!(after.busy_milli_since(before), 1_500);
    }
}
