//! The entries of the simulator's event queue.

use crate::faults::Fault;
use crate::network::{Arrival, SocketWritable, Step};
use crate::process::{Done, ProcessId};

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum Delivery {
    /// A process's deadline may have passed.
    Wake {
        process: ProcessId,
        life: u64,
    },
    /// A step of the network is due.
    Network(Step),
    /// A frame arrived while the process was paused.
    Arrived(Arrival),
    /// A busy server takes the next frame of its inbox.
    Serve(ProcessId),
    /// A socket became writable while the process was paused.
    Space(SocketWritable),
    /// A process's disk thread executes its next batch.
    Work {
        process: ProcessId,
        life: u64,
    },
    /// A process's disk thread has finished a batch.
    Worked {
        process: ProcessId,
        life: u64,
        done: Done,
    },
    /// The next fault is drawn.
    Trouble,
    /// A fault begins.
    Fault(Fault),
    Repair(FaultEnd),
    /// The phase with faults ends.
    Heal,
    /// The world checks whether all work is done.
    Look,
}

#[derive(Clone, Debug)]
pub(crate) enum FaultEnd {
    /// A machine that is down starts its process.
    Start(ProcessId),
    /// A worker that was told to stop is killed, and starts again.
    Restart(ProcessId),
    /// A clone or a revoked worker stops for good. Simulated balancers check no keys, and would go
    /// on using the worker.
    Retire(ProcessId),
    /// A machine returns to its snapshot.
    RollBack(ProcessId),
    /// Every process can connect to this one again.
    Firewall(ProcessId),
    /// A process resumes, if it is still in this pause.
    Continue { process: ProcessId, pause: u64 },
    /// The connections of a process time out, if it is still in this pause.
    CutOff { process: ProcessId, pause: u64 },
    /// A partition heals.
    Unblock(Vec<(ProcessId, ProcessId)>),
    /// A direction returns to its normal latency.
    Link((ProcessId, ProcessId)),
    /// A direction stops losing frames.
    Wire((ProcessId, ProcessId)),
    /// A disk returns to its normal latency.
    DiskSpeed(ProcessId),
    /// A disk has free space again.
    DiskSpace(ProcessId),
}
