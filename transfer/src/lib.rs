//! Moves data and container images between a cluster and S3, web servers and registries.
//!
//! A transfer consists of ordinary jobs. `import.rs`, `export.rs` and `image.rs` run in the client:
//! they write the orders of `order.rs`, run them through `jobs.rs`, and build trees from the results.
//! `task.rs` carries out one order on a worker, with `s3.rs`, `web.rs` and `image/`. All make their
//! requests with `http.rs`, and repeat them as `patience.rs` says.
//!
//! See `docs/decisions/storage/transfers.md` for the reasons.

pub mod backup;
mod conda;
pub mod credentials;
mod error;
mod export;
mod hashing;
mod http;
mod image;
mod import;
mod jobs;
mod location;
mod meter;
mod order;
mod outline;
mod patience;
mod s3;
mod task;
mod tool;
mod web;

pub use self::error::Error;
pub use self::image::ImageSource;
pub use self::import::Import;
pub use self::jobs::{Transfers, Watcher};
pub use self::location::{Location, S3Location};
pub use self::task::task_main;
