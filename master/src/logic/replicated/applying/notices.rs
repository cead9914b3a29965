//! Stores whether done tasks have notices. The log has no field for that, so it uses their `cause`.

use proto::status::{Cause, TaskState};

/// What is known about the notices of some tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Notices {
    /// The tasks are not done, or a worker before 0.4.0 has run them.
    #[default]
    Unknown,
    Absent,
    Present,
}

/// Returns the field `cause` of a range in the log.
pub(crate) fn write_logged_cause(cause: Cause, notices: Notices) -> Cause {
    match notices {
        Notices::Unknown => cause,
        Notices::Absent => Cause::Shutdown,
        Notices::Present => Cause::OutputFailed,
    }
}

pub(crate) fn read_logged_cause(state: TaskState, field: Cause) -> (Cause, Notices) {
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
    fn a_success_has_the_stored_bytes_and_no_cause() {
        for (in_log, notices) in [
            (Cause::None, Notices::Unknown),
            (Cause::Shutdown, Notices::Absent),
            (Cause::OutputFailed, Notices::Present),
        ] {
            assert_eq!(write_logged_cause(Cause::None, notices), in_log);
            assert_eq!(read_logged_cause(TaskState::Done, in_log), (Cause::None, notices));
        }
        assert_eq!(
            read_logged_cause(TaskState::Lost, Cause::Shutdown),
            (Cause::Shutdown, Notices::Unknown)
        );
    }
}
