//! Tests closed clusters and their people.

pub(crate) mod addresses;
pub(crate) mod closed;
pub(crate) mod owners;
pub(crate) mod secrets;
