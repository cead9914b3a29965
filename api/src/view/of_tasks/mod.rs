//! Views of single tasks, and of their lists.

pub(crate) mod accounting;
pub(crate) mod checkpoints;
pub(crate) mod outcomes;
pub(crate) mod rows;
pub(crate) mod table;
pub(crate) mod task;
pub(crate) mod task_map;
pub(crate) mod task_search;
pub(crate) mod tasks;
