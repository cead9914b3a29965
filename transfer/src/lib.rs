//! Speaks to S3, web servers and registries: in the tasks of a transfer, and for backups.
//!
//! `task.rs` carries out one order of `remuda::remote` on a worker, with `s3.rs`, `web.rs`,
//! `registry.rs` and `layer.rs`. All make their requests with `http.rs`, and repeat them as
//! `patience.rs` says.
//!
//! See `docs/internals/decisions/storage/transfers.md` for the reasons.

pub mod backup;
mod http;
mod layer;
mod meter;
mod patience;
mod registry;
mod s3;
mod task;
mod web;

pub use self::task::task_main;
