//! The replicated state: what every master has, and what snapshots store.
//!
//! [`cluster`] is its root. Only [`applying::commands`] change it, in log order, through `apply` in `state.rs`.
//! Nothing here reads a clock, the configuration, or the two other folders.

pub mod applying;
pub mod cluster;
pub mod coordination;
pub mod data;
pub mod machines;
pub(crate) mod maps;
pub mod people;
pub(crate) mod rules;
#[cfg(test)]
pub(crate) mod test_cluster;
pub mod work;
