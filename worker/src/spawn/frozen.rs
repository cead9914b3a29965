//! Keeps all processes of a task stopped, so that its files stay as they are.

use std::collections::BTreeSet;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::processes::{is_at_rest, is_held_by_tracer, is_same, living_below};

const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// The most looks for threads that still run. A thread may wait in the kernel for a stopped process, as
/// after `vfork`. If it changes a file after all, the save notices that.
const LOOKS: usize = 200;

/// The processes go on when this is dropped.
pub(crate) struct Frozen {
    /// With their start times. Parents come first, so that none sees its child stop.
    stopped: Vec<(Pid, u64)>,
}

impl Frozen {
    /// Stops the processes below a helper. Returns `None` if it has none.
    pub(crate) fn below(helper: Pid) -> Option<Frozen> {
        let mut frozen = Frozen { stopped: Vec::new() };
        let mut known = BTreeSet::new();
        let mut was_at_rest = false;
        for _ in 0..LOOKS {
            let living = living_below(helper);
            let known_count = known.len();
            for &(pid, start) in &living {
                // A process that the task itself has stopped must stay so.
                if known.insert((pid.as_raw_nonzero(), start))
                    && (!is_at_rest(pid) || is_held_by_tracer(pid))
                {
                    _ = kill_process(pid, Signal::STOP);
                    frozen.stopped.push((pid, start));
                }
            }
            // Only a list that was made while all were at rest is complete.
            if was_at_rest && known.len() == known_count {
                break;
            }
            std::thread::sleep(LOOK_INTERVAL);
            was_at_rest = living.iter().all(|(pid, _)| is_at_rest(*pid));
        }
        (!known.is_empty()).then_some(frozen)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        for &(pid, start) in self.stopped.iter().rev() {
            if is_same(pid, start) {
                _ = kill_process(pid, Signal::CONT);
            }
        }
    }
}
