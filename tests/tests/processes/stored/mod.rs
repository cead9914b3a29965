//! Tests files, registers and their upkeep.

pub(crate) mod backups;
pub(crate) mod bad_files;
pub(crate) mod block_counts;
pub(crate) mod collected;
pub(crate) mod coordination;
pub(crate) mod dated_backups;
pub(crate) mod files;
pub(crate) mod forgetting;
pub(crate) mod garbage_collection;
pub(crate) mod long_uploads;
pub(crate) mod losses;
pub(crate) mod merging;
pub(crate) mod mount;
pub(crate) mod mount_comparison;
pub(crate) mod registers;
pub(crate) mod replicas;
pub(crate) mod shared_machines;
pub(crate) mod space;
