//! Parses the values of flags. The errors describe the accepted values.

pub use node::units::{bytes, duration, duration_or_zero, number, register, resource};

/// Parses the number of masters of a local cluster.
pub fn odd_masters(text: &str) -> Result<u32, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("use 1, 3 or 5 masters: an even number tolerates no more failures than \
                one fewer"
            .into()),
    }
}
