//! Turns the user's command and items into the words of each task.

pub(crate) mod functions;
pub(crate) mod habits;
pub(crate) mod numbers;
pub(crate) mod placeholder;
pub(crate) mod template;
