//! The only source of randomness, backed by the operating system.
//!
//! Logic receives a generator that this module or a test seeded. IDs use 128 bits directly from the
//! operating system.

use std::io;

/// Returns 128 random bits, for a unique ID.
///
/// # Errors
/// Fails if the operating system provides no randomness.
pub fn bits() -> io::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(format!("draw: {error}")))?;
    Ok(u128::from_le_bytes(bytes))
}

/// Returns a fast generator for logic. Do not use it for secrets or IDs.
pub fn generator() -> io::Result<fastrand::Rng> {
    Ok(fastrand::Rng::with_seed(bits()? as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_values_differ() {
        assert_ne!(bits().unwrap(), bits().unwrap());
        assert_ne!(generator().unwrap().u128(..), generator().unwrap().u128(..));
    }
}
