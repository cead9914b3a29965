//! Moves data and container images between a cluster and S3, web servers and registries.
//!
//! A transfer consists of ordinary jobs. `import.rs`, `export.rs` and `image.rs` write the orders of
//! `order.rs`, run them through `jobs.rs`, and build trees from the results. Crate `transfer` carries
//! out the orders on workers, and uses the public modules here.
//!
//! See `docs/internals/decisions/storage/transfers.md` for the reasons.

mod conda;
pub mod credentials;
mod earlier;
pub mod error;
pub mod export;
pub mod hashing;
pub mod image;
mod import;
mod jobs;
pub mod location;
pub mod order;
mod origin;
pub mod outline;
mod tool;

pub use self::conda::{cuda_note, key_of as conda_key};
pub use self::error::Error;
pub(crate) use self::jobs::Transfers;
pub use self::jobs::Watcher;
pub use self::location::{Location, S3Location};
pub use self::origin::{ImageSource, Import};
