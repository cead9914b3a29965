//! Reads and writes the facts for which released messages and logs have no field.
//!
//! Each lies in a field that means something else. No other module knows these encodings.

use crate::description::{JobDescription, Options};
use crate::status::{Cause, TaskState};

/// The request for CPUs that marks a question. A setting would keep nodes of 0.3.0 from running it.
const QUESTION_CPU_MILLI: u32 = 1;

/// The first format whose workers say if a done task has notices.
const FORMAT_OF_NOTICES: u32 = 4;

/// Makes a transfer a question: a short task that runs without a slot.
pub fn mark_as_question(job: &mut JobDescription) {
    job.cpu_milli = QUESTION_CPU_MILLI;
}

#[must_use]
pub fn is_question(job: &JobDescription, options: &Options) -> bool {
    options.is_transfer && job.cpu_milli == QUESTION_CPU_MILLI
}

/// Returns the newest data format of a peer, from its `hello`. Only the version tells that of a release
/// before 0.5.0, and 0.2.0 calls itself 0.1.0.
#[must_use]
pub fn format_of_peer(stated: u32, version: &[u8]) -> u32 {
    match stated {
        0 if version.starts_with(b"0.1.") => 2,
        0 if version.starts_with(b"0.3.") => 3,
        0 => 4,
        stated => stated,
    }
}

/// What is known about the notices of some tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Notices {
    /// The tasks are not done, or their worker is older than 0.4.0.
    #[default]
    Unknown,
    Absent,
    Present,
}

/// Returns the field `cause` of a worker's status. A done task needs no cause, so any stands for a notice.
#[must_use]
pub fn write_status_cause(state: TaskState, cause: Cause, has_notice: bool) -> Cause {
    if state == TaskState::Done && has_notice { Cause::OutputFailed } else { cause }
}

/// Reads that field, from a worker of `format`.
#[must_use]
pub fn read_status_cause(state: TaskState, field: Cause, format: u32) -> (Cause, Notices) {
    match (state, field) {
        (TaskState::Done, Cause::None) if format >= FORMAT_OF_NOTICES => {
            (Cause::None, Notices::Absent)
        }
        _ => read_logged_cause(state, field),
    }
}

/// Returns the field `cause` of a run in the masters' log, which lacks the worker's format. Masters before
/// 0.4.0 ignore the cause of a done task.
#[must_use]
pub fn write_logged_cause(cause: Cause, notices: Notices) -> Cause {
    match notices {
        Notices::Unknown => cause,
        Notices::Absent => Cause::Shutdown,
        Notices::Present => Cause::OutputFailed,
    }
}

#[must_use]
pub fn read_logged_cause(state: TaskState, field: Cause) -> (Cause, Notices) {
    match field {
        _ if state != TaskState::Done => (field, Notices::Unknown),
        Cause::None => (Cause::None, Notices::Unknown),
        Cause::Shutdown => (Cause::None, Notices::Absent),
        _ => (Cause::None, Notices::Present),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_success_has_the_released_bytes_and_no_cause() {
        for (has_notice, format, in_status, in_log, notices) in [
            (false, 0, Cause::None, Cause::None, Notices::Unknown),
            (false, 4, Cause::None, Cause::Shutdown, Notices::Absent),
            (true, 5, Cause::OutputFailed, Cause::OutputFailed, Notices::Present),
        ] {
            assert_eq!(write_status_cause(TaskState::Done, Cause::None, has_notice), in_status);
            assert_eq!(
                read_status_cause(TaskState::Done, in_status, format),
                (Cause::None, notices)
            );
            assert_eq!(write_logged_cause(Cause::None, notices), in_log);
            assert_eq!(read_logged_cause(TaskState::Done, in_log), (Cause::None, notices));
        }
        assert_eq!(
            read_logged_cause(TaskState::Lost, Cause::Shutdown),
            (Cause::Shutdown, Notices::Unknown)
        );
    }

    #[test]
    fn each_release_has_its_format() {
        assert_eq!(
            [b"0.1.0", b"0.3.0", b"0.4.0"].map(|version| format_of_peer(0, version)),
            [2, 3, 4]
        );
        assert_eq!(format_of_peer(6, b"0.1.0"), 6);
    }
}
