//! What admins do to a cluster: drain workers, change the ring and the masters, invite, back up.
//!
//! The commands and `remuda up` share these functions. They block, print nothing, and end a wait early
//! once its `Stop` is requested. They use the types of `client`, so they are not part of the stable API.

pub mod backup;
pub mod compaction;
pub mod drain;
pub mod keys;
pub mod masters;
pub mod nodes;
mod pause;
pub mod privacy;
pub mod ring;
pub mod secure;
