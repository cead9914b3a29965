//! Finds what a task has written, and stores it.

pub(crate) mod delivery;
pub(crate) mod gathering;
pub(crate) mod inside;
pub(crate) mod leftovers;
pub(crate) mod listing;
pub(crate) mod output_file;
pub(crate) mod passed_streams;
pub(crate) mod pattern;
pub(crate) mod remains;
pub(crate) mod room_claim;
pub(crate) mod stamp;
pub(crate) mod storage_view;
pub(crate) mod streams;
pub(crate) mod uploads;
