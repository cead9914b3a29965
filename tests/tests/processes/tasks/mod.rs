//! Tests what a task sees, may use and leaves.

pub(crate) mod autosave;
pub(crate) mod checkpoints;
pub(crate) mod descriptors;
pub(crate) mod fetches;
pub(crate) mod hostile;
pub(crate) mod images;
pub(crate) mod in_place;
pub(crate) mod inputs;
pub(crate) mod job_inputs;
pub(crate) mod locality;
pub(crate) mod outputs;
pub(crate) mod per_task_inputs;
pub(crate) mod pipelines;
pub(crate) mod resources;
pub(crate) mod second_size;
pub(crate) mod surroundings;
