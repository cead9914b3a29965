//! The kinds of simulated cluster.

/// The kind of cluster to simulate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum World {
    /// A replicated bank of three members with its clients. Tests the masters' log alone.
    Bank,
    /// All tiers, running jobs.
    Pipeline,
    /// All tiers, collecting garbage while a named folder changes and storage nodes are away.
    Folders,
}
