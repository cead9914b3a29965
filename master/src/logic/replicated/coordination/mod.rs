//! The keys and locks that programs share.

pub mod keyspace;
pub(crate) mod locks;
