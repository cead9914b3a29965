//! Finds the task behind a request of the kernel. Its reads wait for storage, and only it gets the
//! blame if they fail.
//!
//! Process IDs belong to the whole machine, so all mounts of this process share one list of tasks.

use std::collections::BTreeMap;

use node::clock::Clock;
use parking_lot::{Mutex, MutexGuard};

use crate::logic::failed_reads::FailedReads;
use crate::logic::read_retries::ReadRetries;
use crate::refusal::Refusal;
use crate::stalls::{OpenRead, is_any_stalled};

/// The longest chain of parents that is followed.
const GENERATIONS: usize = 256;

/// The failed reads of each running task, by the process that all of its own descend from.
static TASKS: Mutex<BTreeMap<i32, TaskFailures>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Default)]
struct TaskFailures {
    /// A process may begin its next task a moment before the last one is judged.
    watch_count: u32,
    all: FailedReads,
    /// True if a read has waited for storage that was away.
    has_waited: bool,
}

fn tasks() -> MutexGuard<'static, BTreeMap<i32, TaskFailures>> {
    TASKS.lock()
}

/// The reads of a task. While this value lives, their failures count here, and not for a job's inputs.
#[derive(Debug)]
pub struct TaskReads {
    ancestor: i32,
}

impl TaskReads {
    /// Watches the reads of a process and all its descendants.
    #[must_use]
    pub fn of(ancestor: rustix::process::Pid) -> TaskReads {
        let ancestor = ancestor.as_raw_pid();
        tasks().entry(ancestor).or_default().watch_count += 1;
        TaskReads { ancestor }
    }

    #[must_use]
    pub fn failed(&self) -> FailedReads {
        tasks().get(&self.ancestor).map(|task| task.all).unwrap_or_default()
    }

    /// Returns true if a read has waited for storage that was away, since the last call. Any read that
    /// waits now counts too: the kernel sends one request for all tasks that need a page.
    #[must_use]
    pub fn take_wait(&self) -> bool {
        tasks().get_mut(&self.ancestor).is_some_and(|task| std::mem::take(&mut task.has_waited))
            || is_any_stalled()
    }
}

impl Drop for TaskReads {
    fn drop(&mut self) {
        let mut tasks = tasks();
        if let Some(task) = tasks.get_mut(&self.ancestor) {
            task.watch_count -= 1;
            if task.watch_count == 0 {
                tasks.remove(&self.ancestor);
            }
        }
    }
}

/// The thread that has caused a request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Requester {
    /// `None` for the kernel, which reads a loop device for all tasks.
    thread: Option<i32>,
}

enum Owner {
    Task(i32),
    /// The thread has ended or is being killed. Others that wait for the same page ask again.
    Gone,
    /// The worker itself, which must stay able to cancel.
    ThisProcess,
    Unknown,
}

impl Requester {
    pub(crate) fn of(request: &fuser::Request) -> Requester {
        let thread = request.pid().cast_signed();
        // The kernel's threads are in session 0. By the time of a failure, this one may be gone.
        // SAFETY: the call takes only a number.
        let is_program = thread > 0 && unsafe { libc::getsid(thread) } > 0;
        Requester { thread: is_program.then_some(thread) }
    }

    /// Returns true if it has ended, or is being killed.
    pub(crate) fn is_gone(self) -> bool {
        matches!(self.owner(), Owner::Gone)
    }

    /// Counts a failure for the requester's task. Returns false if it must count for all tasks.
    pub(crate) fn take_blame(self, failed: FailedReads) -> bool {
        match self.owner() {
            Owner::Task(ancestor) => {
                if let Some(task) = tasks().get_mut(&ancestor) {
                    task.all = task.all + failed;
                }
                true
            }
            Owner::Gone => true,
            // The worker sees the error itself, while it prepares one task. The others go on.
            Owner::ThisProcess => failed.lasting == 0,
            Owner::Unknown => false,
        }
    }

    /// Runs a read, and repeats it for a task while storage is away. Single tries stay short, so
    /// they hold up neither the reads of other tasks nor the end of a killed one for long.
    pub(crate) fn patiently<T: 'static>(
        self,
        read: impl Fn(Then<T>) + Clone + Send + 'static,
        then: impl FnOnce(Result<T, Refusal>) + Send + 'static,
    ) {
        let open = OpenRead::begin();
        self.try_read(Clock::start(), ReadRetries::default(), read, move |result| {
            drop(open);
            then(result);
        });
    }

    fn try_read<T: 'static>(
        self,
        clock: Clock,
        mut retries: ReadRetries,
        read: impl Fn(Then<T>) + Clone + Send + 'static,
        then: impl FnOnce(Result<T, Refusal>) + Send + 'static,
    ) {
        let again = read.clone();
        read(Box::new(move |result| match result {
            Err(Refusal::Unavailable)
                if retries.allow_another(clock.now()) && self.begin_wait() =>
            {
                self.try_read(clock, retries, again, then);
            }
            result => then(result),
        }));
    }

    /// Returns false if the reader is no task.
    fn begin_wait(self) -> bool {
        match self.owner() {
            Owner::Task(ancestor) => {
                tasks().entry(ancestor).and_modify(|task| task.has_waited = true);
                true
            }
            Owner::Unknown => !tasks().is_empty(),
            Owner::Gone | Owner::ThisProcess => false,
        }
    }

    fn owner(self) -> Owner {
        let Some(thread) = self.thread else { return Owner::Unknown };
        let Some(first) = Status::of(thread) else {
            // /proc may hide a process, and this one may lack descriptors.
            // SAFETY: the call takes only a number.
            let is_gone = unsafe { libc::getsid(thread) } < 0;
            return if is_gone { Owner::Gone } else { Owner::Unknown };
        };
        if first.is_killed {
            return Owner::Gone;
        } else if first.process.cast_unsigned() == std::process::id() {
            return Owner::ThisProcess;
        }
        let line = std::iter::successors(Some(first), |child| Status::of(child.parent));
        let mut processes = line.take(GENERATIONS).map(|status| status.process);
        processes.find(|process| tasks().contains_key(process)).map_or(Owner::Unknown, Owner::Task)
    }
}

type Then<T> = Box<dyn FnOnce(Result<T, Refusal>) + Send>;

/// Some lines of a thread's `status` in /proc.
struct Status {
    process: i32,
    parent: i32,
    is_killed: bool,
}

impl Status {
    fn of(thread: i32) -> Option<Status> {
        let bytes = std::fs::read(format!("/proc/{thread}/status")).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let field =
            |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let pending = u64::from_str_radix(field("SigPnd:")?, 16).ok()?;
        Some(Status {
            process: field("Tgid:")?.parse().ok()?,
            parent: field("PPid:")?.parse().ok()?,
            // The kernel turns every fatal signal into a SIGKILL for each thread.
            is_killed: pending & (1 << (libc::SIGKILL - 1)) != 0
                || field("State:")?.starts_with('Z'),
        })
    }
}
