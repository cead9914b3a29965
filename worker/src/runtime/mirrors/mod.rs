//! Gives a task of `remuda run` a mirror of the user's folder, and watches what it does there.

pub(crate) mod listing_watch;
pub(crate) mod lookup_watch;
pub(crate) mod mirror;
pub(crate) mod mirror_copy;
