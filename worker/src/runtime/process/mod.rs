//! Starts the process of a task, keeps it to its limits, and judges its end.

pub(crate) mod conclusion;
pub(crate) mod cut_off_watch;
pub(crate) mod invocation;
pub(crate) mod memory;
pub(crate) mod observation;
pub(crate) mod overlap;
pub(crate) mod program_watch;
pub(crate) mod secrets;
pub(crate) mod software;
pub(crate) mod startup;
pub(crate) mod supervision;
