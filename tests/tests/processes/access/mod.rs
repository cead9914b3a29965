//! Tests closed clusters and their people.

pub(crate) mod addresses;
pub(crate) mod closed;
pub(crate) mod owners;
pub(crate) mod privacy;
pub(crate) mod secrets;
