//! Reads processes from `/proc`, and finds and kills those that must not keep running.
//!
//! Process IDs are reused, so a PID file identifies a process by its ID, its start time and the
//! boot ID. The processes of a task are also found by the folder that their environment names, and
//! the children of a helper by their parent.

use std::fs::File;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::OnceLock;

use node::process::ProcessHandle;
use proto::time::Duration;
use rustix::fs::OFlags;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid,
};
use rustix::time::{ClockId, clock_gettime};

use super::user::TaskUser;

/// The name of the PID file in a task's folder. A helper's PID file has this name plus a number,
/// and is in the folder of all tasks.
pub(crate) const PID_FILE: &str = "process";

/// An upper bound on the size of a PID file.
const LIVE_SET_BYTES: u64 = 256;

/// The environment variable that every task has and that names a path in its folder.
pub(crate) const OUTPUTS_VARIABLE: &str = "REMUDA_OUTPUTS";

/// Shows whose a process is, if its task has a mirror and so no outputs.
pub(crate) const FOLDER_VARIABLE: &str = "_REMUDA_FOLDER";

/// The number of attempts to kill processes. Each waits up to [`TIMEOUT`] for one to exit.
const ROUNDS: usize = 50;

/// The most processes of a task that are measured. It may fork without end.
const MEASURED: usize = 1 << 16;

const TIMEOUT: Duration = Duration::from_millis(200);

/// A process as described by `/proc/PID/stat`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Process {
    pub(super) pid: Pid,
    /// The CPU time of the process and of the children that it has reaped.
    pub(super) cpu_ticks: u64,
    parent: i32,
    group: i32,
    session: i32,
    /// The start time, in clock ticks since boot.
    start: u64,
    resident_pages: u64,
    is_ended: bool,
    is_stopped: bool,
    is_held_by_tracer: bool,
}

impl Process {
    fn read(pid: Pid) -> Option<Process> {
        // The file is shorter than the buffer, and one read returns all of it.
        let mut text = [0; 1024];
        let length = File::open(format!("/proc/{pid}/stat")).ok()?.read(&mut text).ok()?;
        let text = text.get(..length)?;
        // The second field is the program's name, which may contain anything.
        let behind_name = text.iter().rposition(|&byte| byte == b')')?;
        let text = str::from_utf8(text.get(behind_name + 1..)?).ok()?;
        let fields: Vec<&str> = text.split_ascii_whitespace().collect();
        Some(Process {
            pid,
            is_ended: matches!(*fields.first()?, "Z" | "X"),
            is_stopped: matches!(*fields.first()?, "T" | "t"),
            is_held_by_tracer: *fields.first()? == "t",
            parent: fields.get(1)?.parse().ok()?,
            group: fields.get(2)?.parse().ok()?,
            session: fields.get(3)?.parse().ok()?,
            cpu_ticks: fields.get(11..15)?.iter().filter_map(|it| it.parse::<u64>().ok()).sum(),
            start: fields.get(19)?.parse().ok()?,
            resident_pages: fields.get(21)?.parse().ok()?,
        })
    }

    /// Returns all processes that are visible to this one.
    fn all() -> io::Result<Vec<Process>> {
        let mut found = Vec::new();
        for entry in std::fs::read_dir("/proc")? {
            let name = entry?.file_name();
            let pid = name.to_str().and_then(|name| name.parse().ok()).and_then(Pid::from_raw);
            found.extend(pid.and_then(Process::read));
        }
        Ok(found)
    }

    fn children() -> io::Result<Vec<Process>> {
        let own = rustix::process::getpid().as_raw_nonzero().get();
        Ok(Process::all()?.into_iter().filter(|it| it.parent == own).collect())
    }

    /// Returns true if the process was started with an output folder below `folder`.
    fn is_task_of(&self, folder: &Path) -> bool {
        let Ok(environment) = std::fs::read(format!("/proc/{}/environ", self.pid)) else {
            return false;
        };
        // With checkpoints, only the second has the path that the worker knows.
        [OUTPUTS_VARIABLE, crate::checkpoint::VARIABLE, FOLDER_VARIABLE].iter().any(|name| {
            let prefix = [name.as_bytes(), b"=", folder.as_os_str().as_bytes(), b"/"].concat();
            environment.split(|&byte| byte == 0).any(|variable| variable.starts_with(&prefix))
        })
    }
}

/// Returns the boot ID, or an empty string if it is unavailable.
fn boot() -> &'static str {
    static BOOT: OnceLock<String> = OnceLock::new();
    BOOT.get_or_init(|| {
        let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        text.trim().to_owned()
    })
}

/// Returns the fixed length of a PID file.
pub(crate) fn pid_file_bytes() -> u64 {
    // The fields and their separators.
    (10 + 1 + 20 + 1 + 20 + 1 + boot().len() + 1) as u64
}

/// Returns the time since boot, in the clock ticks that `/proc` uses for start times.
pub(super) fn ticks() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    let seconds = now.tv_sec.unsigned_abs();
    let nanos = now.tv_nsec.unsigned_abs();
    seconds.saturating_mul(per_second) + nanos / (1_000_000_000 / per_second)
}

/// Returns the content of the PID file for a process that was started between the tick `first` and
/// now.
///
/// The fields are the process ID, the earliest and latest start tick, and the boot ID. Reading the
/// exact tick would cost one more `/proc` file per task. The length is fixed, so that a new content
/// can overwrite an old one.
pub(super) fn pid_file(pid: Pid, first: u64) -> String {
    format!("{:010} {first:020} {:020} {}\n", pid.as_raw_nonzero(), ticks(), boot())
}

pub(crate) fn invalidate_pid_file(pid_file: impl AsFd) -> io::Result<()> {
    // One byte is enough: the first field no longer parses as a process ID.
    rustix::io::pwrite(pid_file, b"x", 0)?;
    Ok(())
}

/// Reads a PID file, or returns an empty string. A task may have enlarged the file or replaced it
/// with a pipe, so the read is bounded and does not block.
fn read_pid_file(pid_file: &Path) -> String {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file = File::options().read(true).custom_flags(flags).open(pid_file);
    let mut text = String::new();
    let read = file.and_then(|file| file.take(LIVE_SET_BYTES).read_to_string(&mut text));
    if read.is_ok() { text } else { String::new() }
}

/// Parses a PID file into the process ID and the range of start ticks. Returns `None` if the file
/// is invalid or from another boot.
fn reported(text: &str) -> Option<(Pid, RangeInclusive<u64>)> {
    let mut parts = text.strip_suffix('\n')?.split(' ');
    let pid = Pid::from_raw(parts.next()?.parse().ok()?)?;
    let starts = parts.next()?.parse().ok()?..=parts.next()?.parse().ok()?;
    (parts.next() == Some(boot()) && parts.next().is_none()).then_some((pid, starts))
}

/// Returns the process that a PID file names, if it is still running. A task could have forged the
/// file, so if tasks have a separate user, the process must belong to that user, or to the
/// person who owns the file.
fn marked(live_set_file: &Path, user: Option<TaskUser>) -> Option<Process> {
    let (pid, starts) = reported(&read_pid_file(live_set_file))?;
    let process = Process::read(pid).filter(|process| !process.is_ended)?;
    let owner =
        std::fs::symlink_metadata(live_set_file).ok().map(|it| it.uid()).filter(|it| *it != 0);
    let is_theirs = user.is_none_or(|user| user_of(pid) == Some(owner.unwrap_or(user.uid)));
    (is_theirs && starts.contains(&process.start)).then_some(process)
}

/// Returns true if a folder has a valid PID file from this boot, which means that its task was
/// running when the worker died. After a reboot this returns false, so that a task is not blamed
/// for a machine failure.
pub(super) fn was_running(folder: &Path) -> bool {
    reported(&read_pid_file(&folder.join(PID_FILE))).is_some()
}

fn user_of(pid: Pid) -> Option<u32> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("Uid:"))?;
    line.split_ascii_whitespace().next()?.parse().ok()
}

/// Returns the processes below a helper, each after its parent.
fn descendants(helper: Pid) -> Vec<Process> {
    let has_lists = Path::new("/proc/thread-self/children").exists();
    let mut others = if has_lists { Vec::new() } else { Process::all().unwrap_or_default() };
    let mut parents = vec![helper];
    let mut own = Vec::new();
    while own.len() < MEASURED
        && let Some(parent) = parents.pop()
    {
        let children = match has_lists {
            true => listed_children(parent),
            false => {
                others.extract_if(.., |it| it.parent == parent.as_raw_nonzero().get()).collect()
            }
        };
        parents.extend(children.iter().map(|it| it.pid));
        own.extend(children);
    }
    own
}

/// Returns the living processes below a helper, each after its parent, with their start times.
pub(super) fn living_below(helper: Pid) -> Vec<(Pid, u64)> {
    let living = descendants(helper).into_iter().filter(|process| !process.is_ended);
    living.map(|process| (process.pid, process.start)).collect()
}

/// Returns true if a process ID still means the process with this start time.
pub(super) fn is_same(pid: Pid, start: u64) -> bool {
    Process::read(pid).is_some_and(|process| process.start == start)
}

/// Returns true if no thread of a process can run.
pub(super) fn is_at_rest(pid: Pid) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut threads = threads.filter_map(|thread| {
        Process::read(Pid::from_raw(thread.file_name().to_str()?.parse().ok()?)?)
    });
    threads.all(|thread| thread.is_stopped || thread.is_ended)
}

/// Returns true if a process is stopped for its tracer, which may let it go on at any moment.
pub(super) fn is_held_by_tracer(pid: Pid) -> bool {
    Process::read(pid).is_some_and(|process| process.is_held_by_tracer)
}

/// Returns the children of a process. The kernel's lists may miss one while others end.
fn listed_children(parent: Pid) -> Vec<Process> {
    let threads = std::fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
    let lists: String =
        threads.flat_map(|it| std::fs::read_to_string(it.path().join("children"))).collect();
    lists
        .split_ascii_whitespace()
        .filter_map(|it| Process::read(Pid::from_raw(it.parse().ok()?)?))
        .collect()
}

/// Returns the bytes of memory of a task. Its helper inherits orphans, and has no other descendants.
/// A shared page counts once. If the result is at most `known`, it may be too high.
///
/// Returns `None` as soon as `must_stop` is true. A process that forks holds the lock of its pages, so
/// measuring a fork bomb takes many seconds, in which nobody kills it.
pub(crate) fn task_memory(
    helper: Pid,
    known: u64,
    must_stop: &mut dyn FnMut() -> bool,
) -> Option<u64> {
    let own = descendants(helper);
    let resident =
        |it: &Process| it.resident_pages.saturating_mul(rustix::param::page_size() as u64);
    let bound = own.iter().map(resident).sum();
    // The kernel walks a process's pages to compute its proportional share.
    if own.len() == 1 || bound <= known {
        return Some(bound);
    }
    let share = |process: &Process| proportional_bytes(process.pid).unwrap_or(resident(process));
    own.iter().map(|process| (!must_stop()).then(|| share(process))).sum()
}

/// Returns a process's resident memory, with each shared page divided among its users.
fn proportional_bytes(pid: Pid) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("Pss:"))?;
    Some(line.split_ascii_whitespace().next()?.parse::<u64>().ok()? << 10)
}

/// Returns the children of this process, including those that have ended and are not reaped yet.
///
/// # Errors
/// Fails if `/proc` cannot be read.
pub fn children() -> io::Result<Vec<Pid>> {
    Ok(Process::children()?.iter().map(|child| child.pid).collect())
}

/// Returns the descendants of this process that still run in its session. A daemon has left that.
pub(super) fn attached_descendants() -> Vec<Process> {
    // Without `EXITED`, this fails if no child lives, which spares most tasks a walk through `/proc`.
    let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    if waitid(WaitId::All, options).is_err() {
        return Vec::new();
    }
    // A parent may end during the walk, but the session stays.
    let own = rustix::process::getpid();
    let is_attached =
        |it: &Process| it.pid != own && !it.is_ended && it.session == own.as_raw_nonzero().get();
    Process::all().unwrap_or_default().into_iter().filter(is_attached).collect()
}

/// Kills every child of this process and waits briefly for one to exit. If this process is a
/// subreaper, it inherits their children.
///
/// # Errors
/// Fails if `/proc` cannot be read.
pub(super) fn kill_children() -> io::Result<()> {
    let children = Process::children()?;
    // A child's process ID is not reused until the child is reaped.
    for child in &children {
        let _ = kill_process(child.pid, Signal::KILL);
    }
    let first = children.iter().find(|child| !child.is_ended);
    if let Some(Ok(first)) = first.map(|child| ProcessHandle::open(child.pid)) {
        first.wait(TIMEOUT);
    }
    Ok(())
}

/// Kills the process that a PID file names, its group, and all other task processes below `folder`.
/// Waits until they have exited and returns their number.
///
/// # Errors
/// Fails if `/proc` cannot be read or a process does not exit.
pub(super) fn kill_left_over(
    folder: &Path,
    live_set_file: &Path,
    user: Option<TaskUser>,
) -> io::Result<usize> {
    let mut killed = 0;
    for _ in 0..ROUNDS {
        let marked = marked(live_set_file, user);
        let mut found: Vec<Process> = Process::all()?
            .into_iter()
            .filter(|process| !process.is_ended && process.is_task_of(folder))
            .collect();
        found.extend(marked);
        let Some(first) = found.first() else { return Ok(killed) };
        let ending = ProcessHandle::open(first.pid);
        if let Some(leader) = marked
            && leader.group == leader.pid.as_raw_nonzero().get()
        {
            // The group may have exited in the meantime.
            let _ = kill_process_group(leader.pid, Signal::KILL);
        }
        for process in &found {
            // The process ID may have been reused since it was read.
            let is_same = Process::read(process.pid).is_some_and(|now| now.start == process.start);
            if is_same && kill_process(process.pid, Signal::KILL).is_ok() {
                killed += 1;
            }
        }
        if let Ok(ending) = ending {
            ending.wait(TIMEOUT);
        }
    }
    let text = format!("processes that were started below {} do not end", folder.display());
    Err(io::Error::other(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pid_file_identifies_exactly_one_process() {
        let folder = tempfile::tempdir().unwrap();
        let own = rustix::process::getpid();
        let start = Process::read(own).unwrap().start;
        let text = pid_file(own, start);
        assert_eq!(text.len() as u64, pid_file_bytes());
        std::fs::write(folder.path().join(PID_FILE), &text).unwrap();
        assert_eq!(marked(&folder.path().join(PID_FILE), None).unwrap().pid, own);
        let uid = rustix::process::getuid().as_raw();
        let of = |uid| marked(&folder.path().join(PID_FILE), Some(TaskUser { uid, gid: 0 }));
        // The file's owner counts, unless that is root.
        assert_eq!((of(uid).is_some(), of(uid + 1).is_some()), (true, uid != 0));
        assert!(was_running(folder.path()));
        let later = pid_file(own, start + 1);
        let earlier = text.replace(&text[32..52], &format!("{:020}", start - 1));
        for other in [&later, &earlier, "", "1", "x y z", &text[..text.len() - 3]] {
            std::fs::write(folder.path().join(PID_FILE), other).unwrap();
            assert!(marked(&folder.path().join(PID_FILE), None).is_none(), "{other:?}");
        }
        for (text, was) in [(later.as_str(), true), ("", false), (&text[..text.len() - 1], false)] {
            std::fs::write(folder.path().join(PID_FILE), text).unwrap();
            assert_eq!(was_running(folder.path()), was, "{text:?}");
        }
        std::fs::write(folder.path().join(PID_FILE), "7 9 9 another-boot\n").unwrap();
        assert!(!was_running(folder.path()));
        let large = File::create(folder.path().join(PID_FILE)).unwrap();
        large.set_len(1 << 40).unwrap();
        assert!(
            !was_running(folder.path()) && marked(&folder.path().join(PID_FILE), None).is_none()
        );
        std::fs::write(folder.path().join(PID_FILE), &text).unwrap();
        invalidate_pid_file(
            File::options().write(true).open(folder.path().join(PID_FILE)).unwrap(),
        )
        .unwrap();
        assert!(!was_running(folder.path()));
        std::fs::write(folder.path().join(PID_FILE), &text).unwrap();
        assert!(was_running(folder.path()));
        std::fs::remove_file(folder.path().join(PID_FILE)).unwrap();
        let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
        rustix::fs::mkfifoat(rustix::fs::CWD, folder.path().join(PID_FILE), mode).unwrap();
        assert!(!was_running(folder.path()));
    }

    #[test]
    fn a_pid_file_covers_the_start_time_that_the_kernel_reports() {
        let first = ticks();
        let mut child = std::process::Command::new("/bin/sleep").arg("60").spawn().unwrap();
        let text = pid_file(Pid::from_child(&child), first);
        let start = Process::read(Pid::from_child(&child)).unwrap().start;
        child.kill().unwrap();
        child.wait().unwrap();
        let (pid, starts) = reported(&text).unwrap();
        assert!(pid == Pid::from_child(&child) && starts.contains(&start), "{start} of {starts:?}");
    }

    #[test]
    fn the_memory_of_a_task_is_measured() {
        let parent = rustix::process::getppid().unwrap();
        assert!(task_memory(parent, 0, &mut || false).unwrap() > 100_000);
        assert_eq!(task_memory(Pid::from_raw(i32::MAX).unwrap(), 0, &mut || false), Some(0));
    }

    #[test]
    fn a_measurement_of_many_processes_ends_when_it_is_told_to() {
        // With this process, its parent has at least two descendants. The child ends with its input.
        let mut child = std::process::Command::new("cat");
        let mut child = child.stdin(std::process::Stdio::piped()).spawn().unwrap();
        let mut asked_count = 0;
        let measured = task_memory(rustix::process::getppid().unwrap(), 0, &mut || {
            asked_count += 1;
            asked_count == 2
        });
        child.wait().unwrap();
        assert_eq!((measured, asked_count), (None, 2));
    }
}
