//! The interface of a simulated process of the pipeline.

use master::logic::replicated::cluster::Cluster;
use proto::ids::{BlockId, JobId, RingVersion, TaskIndex};
use proto::time::Instant;

use super::edge::Edge;
use super::events::{Done, Event, Job, Queue, Request};
use crate::report::Report;

/// A process of the pipeline: a tier's production logic with a stand-in for its service.
pub(crate) trait Tier {
    /// Returns the process's connections.
    fn edge(&mut self) -> &mut Edge;

    /// Returns the connections of a client embedded in the process, if any.
    fn second_edge(&mut self) -> Option<&mut Edge> {
        None
    }

    /// Passes an event to the logic and performs the resulting effects.
    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>);

    /// Sends a stop signal to a worker's tasks, and a moment later to the worker.
    fn signal(&mut self, _now: Instant) {}

    /// Executes a batch of jobs on the disk thread.
    fn work(&mut self, _jobs: Vec<Job>) -> Done {
        unreachable!("a process without a disk thread gives it no jobs")
    }

    fn next_deadline(&self) -> Option<Instant>;

    fn check_invariants(&self);

    /// Calls `each` for every queue that may have grown in the last step.
    fn queues(&self, each: &mut dyn FnMut(Queue));

    /// Adds the logic's counters since the process started to the report.
    fn report(&self, _report: &mut Report) {}

    /// Returns the first of `blocks` that is not on the process's disk.
    fn missing(&self, _blocks: &[BlockId]) -> Option<BlockId> {
        None
    }

    /// Returns the ring version of a storage node's last replica check, if no work remains.
    fn passed(&self) -> Option<RingVersion> {
        None
    }

    /// Returns true if the process has nothing left to do.
    fn is_settled(&self) -> bool {
        true
    }

    /// Returns a master's applied state.
    fn cluster(&self) -> Option<&Cluster> {
        None
    }

    /// Returns true if the process is a master that believes it is the leader.
    fn leads(&self) -> bool {
        false
    }

    /// Describes the current state in a few words.
    fn describe(&self) -> String;

    /// Explains a task's state as far as this process knows it.
    fn explain(&self, job: JobId, task: TaskIndex) -> String;
}
