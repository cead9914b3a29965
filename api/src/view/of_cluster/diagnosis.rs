//! The findings of `remuda doctor`.
//!
//! `checks.rs` runs the checks on every node, `survival.rs` judges the loss of each machine, and
//! `finding.rs` has the results.

mod checks;
mod finding;
mod survival;

pub use self::finding::{Diagnosis, Finding};
