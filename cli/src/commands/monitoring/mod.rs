//! Commands that show how a cluster is.

pub(super) mod check;
pub(super) mod dashboard;
pub(super) mod df;
pub(super) mod doctor;
pub(super) mod events;
pub(super) mod follow;
pub(super) mod health;
pub(super) mod probe;
pub(super) mod space;
