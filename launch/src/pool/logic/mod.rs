//! Decides which allocations a pool starts and cancels, without I/O.
//!
//! `size` fits tasks into a worker, `trend` turns the observed demand into a number of workers, and
//! `decisions` compares that number with the provider's list.

pub(super) mod decisions;
pub(super) mod size;
#[cfg(test)]
mod tests;
mod trend;
