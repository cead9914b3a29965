//! Tests of whole clusters in virtual time.

/// A common prefix for all test names, so that they can run separately from the tests with real
/// processes.
mod simulated;
