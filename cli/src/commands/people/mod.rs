//! Commands for the keys and secrets of people.

pub(super) mod access;
pub(super) mod invitations;
pub(super) mod secret;
