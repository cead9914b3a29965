//! The nodes of the cluster, and the groups of its balancers.

pub(crate) mod arrivals;
pub(crate) mod departures;
pub mod groups;
pub mod nodes;
pub(crate) mod profiles;
pub mod registration;
