//! Reads CPU times from `/proc`: of a process, and of a command with its servers, in total and by thread.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};

use node::clock::Clock;
use proto::time::Duration;
use terminal::failure::{Context, Failure};

/// The clock ticks per second of CPU times in `/proc`. This is 100 on all Linux systems.
pub(super) const TICKS_PER_S: f64 = 100.0;

/// The interval at which the threads of the command are read. Their times are gone when it has ended.
const POLL: Duration = Duration::from_millis(10);

const TIMEOUT: Duration = Duration::from_secs(600);

/// The name and the CPU seconds of each thread, by its ID.
type Threads = BTreeMap<u32, (String, f64)>;

/// What a command has cost. The kernel's own threads do not count.
pub(super) struct Cost {
    pub(super) wall_s: f64,
    /// The CPU seconds of the command, the servers, and all that they have started.
    pub(super) total_s: f64,
    /// The name and the CPU seconds of each thread. A process's first thread is `main`.
    pub(super) threads: Vec<(String, f64)>,
    pub(super) output: String,
}

/// Runs a command that prints little, and fails if it does.
pub(super) fn measure(command: &mut Command, servers: &[u32]) -> Result<Cost, Failure> {
    let total = || {
        let of_commands = ticks_of(std::process::id())?.of_ended_children;
        Ok::<u64, Failure>(of_commands + servers.iter().map(|pid| ticks_of_tree(*pid)).sum::<u64>())
    };
    let of_servers = || Threads::from_iter(servers.iter().flat_map(|pid| threads_of(*pid)));
    let total_before = total()?;
    let before = of_servers();
    let clock = Clock::start();
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.context(|| "run remuda".into())?;
    let mut after = Threads::new();
    let status = loop {
        after.extend(threads_of(child.id()));
        if let Some(status) = child.try_wait().context(|| "wait for remuda".into())? {
            break status;
        }
        if clock.now().0 > TIMEOUT.0 {
            child.kill().context(|| "end remuda".into())?;
        }
        std::thread::sleep(POLL.to_std());
    };
    let wall_s = Duration(clock.now().0).as_secs_f64();
    if !status.success() {
        return Err(Failure::failed(format!("{command:?}: {}", text_of(child.stderr.take()))));
    }
    // A worker writes its cache after the reader has the bytes.
    std::thread::sleep(Duration::from_millis(200).to_std());
    after.extend(of_servers());
    let since_before = |(id, (name, seconds)): (u32, (String, f64))| {
        (name, seconds - before.get(&id).map_or(0.0, |(_, seconds)| *seconds))
    };
    let threads = after.into_iter().map(since_before).collect();
    let total_s = total()?.saturating_sub(total_before) as f64 / TICKS_PER_S;
    Ok(Cost { wall_s, total_s, threads, output: text_of(child.stdout.take()) })
}

fn text_of(pipe: Option<impl Read>) -> String {
    pipe.and_then(|pipe| std::io::read_to_string(pipe).ok()).unwrap_or_default()
}

/// The user and system time of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ticks {
    pub(super) own: u64,
    of_ended_children: u64,
}

/// Returns the CPU time that a process has used so far.
pub(super) fn cpu_time(pid: u32) -> Result<Duration, Failure> {
    Ok(Duration((ticks_of(pid)?.own as f64 * 1e6 / TICKS_PER_S) as u64))
}

pub(super) fn ticks_of(pid: u32) -> Result<Ticks, Failure> {
    let path = format!("/proc/{pid}/stat");
    let stat = std::fs::read_to_string(&path).context(|| format!("read {path}"))?;
    ticks(&stat).ok_or_else(|| Failure::failed(format!("read {path}")))
}

/// Parses a `/proc/PID/stat` line. The second field can contain any characters and ends at the last
/// parenthesis.
fn ticks(stat: &str) -> Option<Ticks> {
    let fields: Vec<&str> = stat.rsplit(')').next()?.split_whitespace().collect();
    let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
    Some(Ticks { own: number(11)? + number(12)?, of_ended_children: number(13)? + number(14)? })
}

/// Returns the time of a process and of all that it has started. One that has just ended counts for its parent.
fn ticks_of_tree(pid: u32) -> u64 {
    let lists = String::from_iter(thread_ids(pid).map(|id| read_of_thread(pid, id, "children")));
    let children = lists.split_whitespace().filter_map(|child| child.parse().ok());
    let ticks = ticks_of(pid).map_or(0, |ticks| ticks.own + ticks.of_ended_children);
    ticks + children.map(ticks_of_tree).sum::<u64>()
}

fn thread_ids(pid: u32) -> impl Iterator<Item = u32> {
    let entries =
        Path::new(&format!("/proc/{pid}/task")).read_dir().into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn read_of_thread(pid: u32, id: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/task/{id}/{file}")).unwrap_or_default()
}

fn threads_of(pid: u32) -> Threads {
    let read = |id: u32| {
        let nanos: f64 = read_of_thread(pid, id, "schedstat").split(' ').next()?.parse().ok()?;
        let name = if id == pid { "main".to_owned() } else { read_of_thread(pid, id, "comm") };
        Some((id, (name.trim().to_owned(), nanos / 1e9)))
    };
    thread_ids(pid).filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_parsed_after_the_process_name() {
        let stat = "77 (a) b) S 1 77 77 0 -1 4194560 1 0 0 0 31 11 5 7 20 0 1 0 99 8 9";
        assert_eq!(ticks(stat), Some(Ticks { own: 42, of_ended_children: 12 }));
        assert_eq!(ticks("77 (a) S 1"), None);
    }

    #[test]
    fn the_time_of_a_command_is_found_in_total_and_in_its_thread() {
        let spin = "while [ $(cut -d' ' -f1 /proc/$$/schedstat) -lt 100000000 ]; do :; done; sleep 0.2; echo done";
        let cost = measure(Command::new("sh").args(["-c", spin]), &[]).unwrap();
        assert_eq!(cost.output, "done\n");
        assert!(cost.total_s >= 0.08, "{}", cost.total_s);
        assert!(
            matches!(&cost.threads[..], [(name, 0.05..)] if name == "main"),
            "{:?}",
            cost.threads
        );
        assert!(measure(&mut Command::new("false"), &[]).is_err());
    }
}
