//! Work that goes on in other threads. The async and the blocking interface share it.

pub(crate) mod endings;
pub(crate) mod feed;
pub(crate) mod lock;
pub(crate) mod threads;
