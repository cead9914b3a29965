//! Implements the commands, in folders by what they are for.
//!
//! `run` passes the parsed flags to the matching module. Commands get their cluster from
//! the package `terminal`, call the crate `remuda`, and print what it returns.
//! Commands return a `Failure`, which determines the exit code.

mod admin;
mod completion;
mod coordination;
mod files;
mod in_task;
mod jobs;
mod monitoring;
mod people;
mod run;

pub(crate) use self::run::run;
