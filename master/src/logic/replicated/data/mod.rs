//! Where stored data lies, what keeps it, and what is lost.

pub(crate) mod backups;
pub mod collections;
pub(crate) mod keepers;
pub(crate) mod loss_changes;
pub mod losses;
pub mod merges;
pub mod ring;
pub mod segments;
pub mod trash;
