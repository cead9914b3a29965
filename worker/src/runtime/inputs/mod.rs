//! Puts a task's inputs where it reads them.

pub(crate) mod copy;
pub(crate) mod input_folder;
pub(crate) mod input_mounts;
pub(crate) mod input_search;
pub(crate) mod input_writes;
pub(crate) mod per_task_inputs;
pub(crate) mod read_wait;
pub(crate) mod shown_inputs;
pub(crate) mod stand_ins;
pub(crate) mod writable_inputs;
