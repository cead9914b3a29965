//! Views of the nodes, the storage and the people of a cluster.

pub(crate) mod access;
pub(crate) mod check;
pub(crate) mod diagnosis;
pub(crate) mod events;
pub(crate) mod files;
pub(crate) mod health;
pub(super) mod last_backup;
pub(crate) mod losses;
pub(crate) mod metrics;
pub(crate) mod nodes;
pub(crate) mod pools;
pub(crate) mod ring;
pub(crate) mod secrets;
pub(crate) mod shared_machines;
pub(crate) mod space;
pub(crate) mod status;
pub(crate) mod storage;
pub(crate) mod survey;
pub(crate) mod tokens;
pub(crate) mod totals;
pub(crate) mod values;
