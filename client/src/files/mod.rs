//! Stores and fetches files, folders and their names.

pub(crate) mod block_source;
pub(crate) mod extent;
pub(crate) mod file_watch;
pub(crate) mod known_files;
pub(crate) mod local;
pub(crate) mod local_blocks;
pub(crate) mod modes;
pub mod named_files;
pub(crate) mod names;
pub(crate) mod partial;
pub(crate) mod protection;
pub(crate) mod referred;
pub(crate) mod rehearsal;
pub(crate) mod source;
pub(crate) mod splice;
pub(crate) mod tree;
pub(crate) mod writer;
