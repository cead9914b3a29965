//! Sizes the searches of tests. `make test` runs a few seeds of each, and `make test-long` all.

/// Returns true in `make test-long`.
#[must_use]
pub fn is_long() -> bool {
    std::env::var_os("REMUDA_LONG").is_some()
}

/// Returns the number of seeds or turns for this run.
#[must_use]
pub fn short_or_long(short: u64, long: u64) -> u64 {
    if is_long() { long } else { short }
}
