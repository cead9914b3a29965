//! What callers pass to both interfaces, apart from commands.

pub(crate) mod source;
pub(crate) mod transaction;
pub(crate) mod transfer;
