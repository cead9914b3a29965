//! Implements the commands, with one module per command or group of related commands.
//!
//! `run` passes the parsed flags to the matching module. Commands get their cluster from
//! the package `terminal`, call the crate `remuda`, and print what it returns.
//! Commands return a `Failure`, which determines the exit code.

mod access;
mod accounting;
mod backup;
mod change;
mod check;
mod checkpoint;
mod cluster;
mod completion;
mod config;
mod dashboard;
mod debug;
mod df;
mod doctor;
mod drain;
mod dry_run;
mod events;
mod explain;
mod files;
mod follow;
mod forget;
mod founders;
mod health;
mod invitations;
mod jobs;
mod kv;
mod lock;
mod logs;
mod masters;
mod mount;
mod names;
mod nodes;
mod probe;
mod progress;
mod read_backup;
mod register;
mod report;
mod retry;
mod ring;
mod ring_change;
mod run;
mod secret;
mod secure;
mod setting;
mod space;
mod submit;
mod tasks;
mod top;
mod values;
mod waiting;

pub(crate) use self::run::run;
