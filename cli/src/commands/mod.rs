//! Implements the commands, with one module per command or group of related commands.
//!
//! `run` passes the parsed flags to the matching module. Commands get their client from
//! `connect.rs`, parse addresses of stored data with `source.rs`, and wait for jobs with
//! `waiting.rs`. They return a `Failure`, which determines the exit code.

mod access;
mod accounting;
mod backup;
mod change;
pub(crate) mod cluster;
mod completion;
mod config;
pub(crate) mod connect;
mod df;
mod doctor;
mod download;
mod drain;
mod dry_run;
mod entries;
mod explain;
mod failed_workers;
mod files;
mod follow;
mod health;
mod invitations;
pub(crate) mod jobs;
mod kv;
mod lacking;
mod lock;
mod logs;
mod masters;
mod mount;
mod names;
mod nodes;
mod outputs;
mod owners;
mod progress;
mod register;
mod retry;
mod ring;
mod ring_change;
mod roster;
mod run;
mod secure;
pub(crate) mod serve;
mod source;
mod submit;
mod survey;
mod values;
mod waiting;

pub(crate) use self::run::run;
