//! Who may use a closed cluster, with which limits and secrets.

pub mod access;
pub(crate) mod access_changes;
pub(crate) mod owners;
pub(crate) mod privacy;
pub(crate) mod secret_changes;
pub(crate) mod secrets;
pub(crate) mod tokens;
pub(crate) mod transfer;
