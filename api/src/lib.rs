//! Runs jobs on a Remuda cluster.
//!
//! Your `Cargo.toml` needs a `[patch]` entry, which builds ZeroMQ with encryption. Cargo takes
//! patches only from your own project. Both lines name the git repository of Remuda:
//!
//! ```toml
//! [dependencies]
//! remuda = { git = "file:///opt/remuda" }
//!
//! [patch.crates-io]
//! zeromq-src = { git = "file:///opt/remuda" }
//! ```
//!
//! Describe a job with a [`Command`], give it to a [`Cluster`], and read its results from the
//! [`Job`]:
//!
//! ```no_run
//! use remuda::{Cluster, Command};
//!
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> remuda::Result<()> {
//!     let cluster = Cluster::connect().await?;
//!     let job = cluster.submit(Command::new("factor").arg("{index}").array(2..=100)).await?;
//!     let mut results = job.results();
//!     while let Some(result) = results.next().await? {
//!         print!("{}", result.check()?.text());
//!     }
//!     Ok(())
//! }
//! ```
//!
//! [`Cluster::connect`] finds the cluster as the command line does; `remuda dev --detach` starts one
//! on your machine. The folder `examples` of this crate has four complete programs.
//!
//! | to | use |
//! | --- | --- |
//! | run a job to its end | [`Cluster::run`] |
//! | run one job after another | [`Command::after`], [`Job::outputs`], [`Cluster::submit_all`] |
//! | watch and control a job | [`Job::status`], [`Job::logs`], [`Job::cancel`], [`Job::retry`] |
//! | store and fetch files | [`Cluster::put`], [`Cluster::get`], [`Source`] |
//! | use S3, the web and images | [`Input`], [`Command::import_image`], [`Cluster::export`] |
//! | coordinate programs | [`Cluster::lock`], [`Cluster::transact`], [`Cluster::register`] |
//! | inspect the cluster | [`Cluster::health`], [`Cluster::nodes`], [`view`] |
//!
//! # Async and blocking
//!
//! The async methods need a tokio runtime with timers, such as that of `#[tokio::main]`. They never
//! block its threads. [`blocking`] has the same methods for programs without a runtime.
//!
//! Dropping a future loses nothing. A change that has begun, such as a submission, runs to its end.
//! A dropped wait leaves its job alone, and a dropped [`Feed::next`] takes no item. So timeouts and
//! `select!` are safe. To repeat a submission whose outcome you have not seen, give it a
//! [`Command::id`]. When a runtime shuts down, it waits for the requests that have begun.
//!
//! # Failures
//!
//! Requests survive the failure of any one machine. They fail with [`ErrorKind::Unreachable`] if no
//! master answers for 30 seconds; see [`Cluster::with_timeout`]. Jobs go on meanwhile, and also
//! after your program has ended.

#![warn(missing_docs)]

#[doc(hidden)]
pub mod admin;
mod asynchronous;
mod background;
pub mod blocking;
mod command;
mod error;
mod fetch;

#[doc(hidden)]
pub mod flags;
#[doc(hidden)]
pub mod flows;
mod front_end;

mod local;
#[doc(hidden)]
pub mod options;
#[doc(hidden)]
pub mod remote;
mod requests;
mod results;
#[doc(hidden)]
pub mod rows;
mod submission;
pub mod view;

#[doc(hidden)]
pub use client::Code;
pub use client::{NoteKind, Notes};
#[doc(hidden)]
pub use proto::sentence::Sentence;
pub use uuid::Uuid;

pub use crate::asynchronous::cluster::Cluster;
pub use crate::asynchronous::content::Content;
pub use crate::asynchronous::flow::FlowRun;
pub use crate::asynchronous::job::Job;
pub use crate::background::feed::Feed;
pub use crate::background::lock::{Lock, LockMode};
pub use crate::command::{Command, Input};
pub use crate::error::{Error, ErrorKind, Result};
pub use crate::fetch::Layout;
pub use crate::flows::{
    FileOrigin, FlowFile, FlowRow, FlowStatus, FlowTask, PlannedStep, StepStatus,
};
pub use crate::options::{Limits, Settings};
pub use crate::requests::source::Source;
pub use crate::requests::transaction::Transaction;
pub use crate::requests::transfer::{Stored, Transferred, Upload};
pub use crate::results::{Log, TaskResult};
pub use crate::submission::CheckedCommand;
pub use crate::submission::Retry;
#[doc(hidden)]
pub use crate::{error::Detail, front_end::FrontEnd, submission::Flow};
