//! What all commands share: their output, their failures, and finding the cluster that the user means.
//!
//! The packages `cli`, `launch`, `runner` and `bench` use it. Libraries do not, because they have no terminal.

pub mod connect;
pub mod diagnosis;
pub mod download;
pub mod failure;
pub mod lookout;
pub mod output;
pub mod quantity;
