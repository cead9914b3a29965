//! Finds a cluster, says who the user is, and carries requests to its nodes.

mod block_work;
pub(crate) mod blocking;
pub(crate) mod caller;
pub(crate) mod completion;
pub mod credentials;
pub(crate) mod direct;
pub mod find;
pub mod owner;
pub mod private_folder;
pub(crate) mod reply;
pub(crate) mod service;
