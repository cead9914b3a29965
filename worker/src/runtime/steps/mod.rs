//! Sets up the task of a flow's step.

pub(crate) mod included;
pub(crate) mod step;
pub(crate) mod step_folder;
pub(crate) mod step_layout;
pub(crate) mod step_times;
