//! Judges the end of an attempt, of a command or of a call.
//!
//! A task fails only through its own fault. If its inputs, the disk or an outage are to blame, the
//! attempt is lost, and the task runs again.

use proto::status::{Cause, TaskState};

use super::dispatches::EXIT_NOT_STARTED;

/// How an attempt has ended, by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Succeeded,
    /// `cause` is a limit or a signal, if the exit code does not tell all.
    Failed {
        exit_code: i32,
        cause: Cause,
    },
    Cancelled {
        exit_code: i32,
    },
    /// The task asks for something that no worker can start.
    Invalid(Cause),
    /// This worker lacks the program, the interpreter or the user.
    Unfit,
    /// This worker does not see the folder of `--in-place`, or for now that of `remuda run`.
    NoFolder,
    /// The machine or storage has failed, or the result is unknown.
    Broken(Cause),
}

/// The worst that happened to the attempt's reads of its inputs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reads {
    #[default]
    Complete,
    /// Storage lacks data that some task of the job has asked for.
    DataLost,
    /// A read has failed that may succeed later, or another task may have changed an input.
    Interrupted,
    /// Storage lacks data that this task has asked for.
    OwnDataLost,
}

/// The worker's disk while the attempt ran.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Disk {
    #[default]
    HadRoom,
    FilledByTask,
    FilledByOthers,
}

/// What happened around an attempt.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Circumstances {
    pub(crate) reads: Reads,
    pub(crate) disk: Disk,
    /// True if an outage made the attempt's last save of a checkpoint fail.
    pub(crate) save_met_outage: bool,
    /// True if a read has waited for the end of an outage.
    pub(crate) read_met_outage: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) state: TaskState,
    pub(crate) exit_code: i32,
    pub(crate) cause: Cause,
}

pub(crate) fn judge(end: End, around: Circumstances) -> Verdict {
    use TaskState::{Done, Failed, Lost, Returned};
    let verdict = |state, exit_code, cause| Verdict { state, exit_code, cause };
    let is_interrupted = around.reads == Reads::Interrupted;
    match end {
        End::Cancelled { exit_code } => verdict(Lost, exit_code, Cause::Cancelled),
        End::NoFolder => verdict(Returned, 0, Cause::None),
        // Another attempt would do no better.
        End::Succeeded | End::Broken(_) if around.reads == Reads::OwnDataLost => {
            verdict(Failed, EXIT_NOT_STARTED, Cause::InputFailed)
        }
        End::Broken(cause) => verdict(Lost, 0, cause),
        End::Succeeded if around.reads == Reads::Complete => verdict(Done, 0, Cause::None),
        // The task may have ignored the error, and worked on incomplete data.
        End::Succeeded => verdict(Lost, 0, Cause::InputFailed),
        End::Invalid(_) | End::Unfit if is_interrupted => verdict(Lost, 0, Cause::InputFailed),
        End::Invalid(cause) => verdict(Failed, EXIT_NOT_STARTED, cause),
        End::Unfit => verdict(Returned, EXIT_NOT_STARTED, Cause::NotStarted),
        End::Failed {
            exit_code,
            cause: cause @ (Cause::None | Cause::Signal | Cause::DiskFull),
        } => match around.disk {
            _ if is_interrupted => verdict(Lost, exit_code, Cause::InputFailed),
            Disk::FilledByOthers => verdict(Lost, exit_code, Cause::DiskFull),
            Disk::FilledByTask => verdict(Failed, exit_code, Cause::DiskFull),
            Disk::HadRoom if around.save_met_outage => {
                verdict(Lost, exit_code, Cause::OutputFailed)
            }
            Disk::HadRoom => verdict(Failed, exit_code, cause),
        },
        End::Failed { exit_code, cause: Cause::TimeLimit } if around.read_met_outage => {
            verdict(Lost, exit_code, Cause::InputFailed)
        }
        // Otherwise a limit is the task's own matter.
        End::Failed { exit_code, cause } => verdict(Failed, exit_code, cause),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_fails_only_through_its_own_fault() {
        let calm = Circumstances::default();
        let reads = |reads| Circumstances { reads, ..calm };
        let disk = |disk| Circumstances { disk, ..calm };
        let outage = Circumstances { save_met_outage: true, ..calm };
        let failed = |cause| End::Failed { exit_code: 3, cause };
        for (end, around, wanted) in [
            (End::Succeeded, calm, "done 0 none"),
            (End::Succeeded, outage, "done 0 none"),
            (End::Succeeded, disk(Disk::FilledByOthers), "done 0 none"),
            (End::Succeeded, reads(Reads::Interrupted), "lost 0 input_failed"),
            (End::Succeeded, reads(Reads::DataLost), "lost 0 input_failed"),
            (End::Succeeded, reads(Reads::OwnDataLost), "failed 127 input_failed"),
            (failed(Cause::None), calm, "failed 3 none"),
            (failed(Cause::None), reads(Reads::DataLost), "failed 3 none"),
            (failed(Cause::Signal), reads(Reads::Interrupted), "lost 3 input_failed"),
            (failed(Cause::None), disk(Disk::FilledByTask), "failed 3 disk_full"),
            (failed(Cause::None), disk(Disk::FilledByOthers), "lost 3 disk_full"),
            (failed(Cause::None), outage, "lost 3 output_failed"),
            (
                failed(Cause::TimeLimit),
                Circumstances { read_met_outage: true, ..calm },
                "lost 3 input_failed",
            ),
            (failed(Cause::TimeLimit), outage, "failed 3 time_limit"),
            (failed(Cause::MemoryLimit), disk(Disk::FilledByOthers), "failed 3 memory_limit"),
            (End::Cancelled { exit_code: -15 }, reads(Reads::OwnDataLost), "lost -15 cancelled"),
            (End::Invalid(Cause::NotStarted), calm, "failed 127 not_started"),
            (End::Unfit, calm, "returned 127 not_started"),
            (End::Unfit, reads(Reads::Interrupted), "lost 0 input_failed"),
            (End::NoFolder, calm, "returned 0 none"),
            (End::Broken(Cause::CutOff), calm, "lost 0 cut_off"),
        ] {
            let Verdict { state, exit_code, cause } = judge(end, around);
            assert_eq!(format!("{state} {exit_code} {cause}"), wanted, "{end:?} {around:?}");
        }
    }
}
