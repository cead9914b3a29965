//! The draws of rendezvous hashing, in integer arithmetic.
//!
//! A draw is the negative logarithm of a hash of (member, partition), divided by the member's
//! weight. The logarithm has 44 fractional bits and is interpolated linearly between the 1,025
//! points of a table, with an error of at most 2^-20 / 8 / ln 2 = 1.8e-7. The error is the same for
//! every member, so it does not shift any member's share. The approximation is monotonic, so it
//! does not reorder draws of equal weight.

use crate::ids::NodeId;

const FRACTION_BITS: u32 = 44;

const TABLE_BITS: u32 = 10;

const POINTS: usize = (1 << TABLE_BITS) + 1;

/// `log2(1 + i / 1024)` in units of 2^-44.
static LOG2: [u64; POINTS] = {
    let mut table = [0; POINTS];
    let mut at = 0;
    while at < POINTS {
        table[at] = log2_of_point(at);
        at += 1;
    }
    table
};

/// Computes one table entry by repeated squaring. Each squaring of a number in [1, 2) with 63
/// fractional bits yields the next binary digit. Rounding down costs less than one unit in the last
/// place.
const fn log2_of_point(at: usize) -> u64 {
    if at == POINTS - 1 {
        return 1 << FRACTION_BITS;
    }
    let mut number = ((1u128 << TABLE_BITS) + at as u128) << (63 - TABLE_BITS);
    let mut digits = 0;
    let mut digit = 0;
    while digit < FRACTION_BITS {
        number = (number * number) >> 63;
        digits <<= 1;
        if number >> 64 != 0 {
            digits |= 1;
            number >>= 1;
        }
        digit += 1;
    }
    digits
}

/// Returns `-log2(u / 2^64)` in units of 2^-44: almost 0 for the highest `u`, and 64 for 1 and for
/// 0.
fn negative_log2(u: u64) -> u64 {
    let u = u.max(1);
    let zeros = u.leading_zeros();
    // Drop the leading one of the mantissa. The next 10 bits select a table point, and 29 more
    // interpolate. A table step is below 2^35, so the product below fits in 64 bits.
    let mantissa = (u << zeros) << 1;
    let point = (mantissa >> (64 - TABLE_BITS)) as usize;
    let between = (mantissa << TABLE_BITS) >> 35;
    let low = LOG2[point];
    let high = LOG2[point + 1];
    let log = low + (((high - low) * between) >> 29);
    ((u64::from(zeros) + 1) << FRACTION_BITS) - log
}

/// Applies the SplitMix64 finalizer: every bit of the result depends on every bit of `x`.
const fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// Returns a member's contribution to the hash of its draws.
pub(super) fn seed(node: NodeId) -> u64 {
    let upper = (node.0 >> 64) as u64;
    let lower = node.0 as u64;
    mix(mix(upper.wrapping_add(0x9e37_79b9_7f4a_7c15)) ^ lower)
}

/// Returns a partition's contribution to the hash of its draws.
pub(super) fn salt(partition: Partition) -> u64 {
    mix((u64::from(partition.0) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Returns the draw for `seed ^ salt`, or `None` for weight 0. The lowest draw wins.
///
/// The logarithm is below 2^51, so it can be shifted left by 13 bits before the division. The
/// quotient loses less than one part in 2^25 for the largest weights. Ties are broken by node UUID.
pub(super) fn weighted(seed_and_salt: u64, weight: u32) -> Option<u64> {
    let log = negative_log2(mix(seed_and_salt));
    (log << 13).checked_div(u64::from(weight))
}

/// A partition: all blocks whose UUIDs begin with the same bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Partition(pub u32);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logarithm_stays_within_its_error_bound() {
        let mut worst = 0f64;
        let mut x = 1;
        for step in 0..200_000u64 {
            x = mix(x + step);
            let u = x >> (step % 64);
            let exact = 64.0 - (u.max(1) as f64).log2();
            let error = negative_log2(u) as f64 / (1u64 << FRACTION_BITS) as f64 - exact;
            worst = worst.max(error.abs());
        }
        assert!(worst < 1.8e-7, "{worst}");
        assert!(worst > 1.0e-7, "the samples miss the worst places: {worst}");
        assert_eq!(negative_log2(1), 64 << FRACTION_BITS);
        assert_eq!(negative_log2(0), 64 << FRACTION_BITS);
        assert_eq!(negative_log2(1 << 63), 1 << FRACTION_BITS);
        assert!(negative_log2(u64::MAX) < 32);
    }

    #[test]
    fn the_logarithm_never_increases() {
        for middle in [1u64 << 20, 1 << 40, 1 << 53, 1 << 63, (1 << 63) + (1 << 53)] {
            let logs: Vec<u64> = (middle - 500..middle + 500).map(negative_log2).collect();
            assert!(logs.is_sorted_by(|a, b| a >= b), "around {middle}");
        }
    }
}
