//! Tests how clusters are started and grow.

pub(crate) mod demo;
pub(crate) mod groups;
pub(crate) mod hosts;
pub(crate) mod joining;
pub(crate) mod large_clusters;
pub(crate) mod lifecycle;
pub(crate) mod phases;
pub(crate) mod pools;
