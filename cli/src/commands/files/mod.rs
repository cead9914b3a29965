//! Commands for stored files and names.

pub(super) mod mount;
pub(super) mod names;
pub(super) mod transfer;
