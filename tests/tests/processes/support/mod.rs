//! Clusters, networks and probes for the tests.

pub(crate) mod closed_site;
pub(crate) mod cluster;
pub(crate) mod counters;
pub(crate) mod false_clock;
pub(crate) mod http;
pub(crate) mod islands;
pub(crate) mod lab;
pub(crate) mod namespaces;
pub(crate) mod outsider;
pub(crate) mod ports;
pub(crate) mod register_history;
pub(crate) mod shell;
pub(crate) mod small_disk;
pub(crate) mod strangers;
pub(crate) mod work;
