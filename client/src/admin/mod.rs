//! Looks after the nodes and the stored data of a cluster.

pub(crate) mod data_check;
pub(crate) mod demand;
pub(crate) mod machine_checks;
pub(crate) mod nodes;
pub(crate) mod owner_usage;
pub(crate) mod replica_counts;
pub(crate) mod ring;
pub(crate) mod roster;
pub(crate) mod under_replicated;
