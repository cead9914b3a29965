//! Commands for the small values and locks that tasks share.

pub(super) mod kv;
pub(super) mod lock;
pub(super) mod register;
pub(super) mod values;
