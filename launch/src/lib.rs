//! Starts nodes: one in the foreground (`serve`), a cluster on this machine (`dev`), a cluster on hosts
//! that SSH reaches (`hosts`), and workers in a batch system (`pool`).
//!
//! All of them run the program that contains this crate.

mod child;
pub mod dev;
pub mod flags;
pub mod founding;
pub mod hosts;
pub mod identity;
pub mod pool;
pub mod private;
pub mod serve;
mod units;
