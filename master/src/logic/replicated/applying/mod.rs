//! The commands of the log, and what applies any of them exactly once.

pub mod commands;
pub(crate) mod entry;
pub(crate) mod handlers;
pub(crate) mod happenings;
pub mod history;
pub mod notices;
pub mod output;
pub(crate) mod restore;
pub mod sessions;
pub(crate) mod state;
