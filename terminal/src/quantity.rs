//! Parses quantities: whole numbers, CPUs, bytes and durations.
//!
//! Clap calls the parsers. Their error messages describe the accepted values.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use node::units::scaled;
pub use node::units::{bytes, duration};
use proto::time::Duration;

/// Returns a parser for whole numbers in `range`. A nonempty `note`, such as the default, is
/// appended to its error message.
pub fn number<T>(
    range: RangeInclusive<T>,
    note: &'static str,
) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static
where
    T: FromStr + PartialOrd + Display + Clone + Send + Sync + 'static,
{
    move |text| match text.parse() {
        Ok(number) if range.contains(&number) => Ok(number),
        _ => {
            let (first, last) = (range.start(), range.end());
            let note = if note.is_empty() { String::new() } else { format!(" ({note})") };
            Err(format!("expected a whole number from {first} to {last}{note}"))
        }
    }
}

/// Parses the address of a register, such as `7` or `0x1f`.
pub fn register(text: &str) -> Result<u64, String> {
    let (digits, radix) = text.strip_prefix("0x").map_or((text, 10), |digits| (digits, 16));
    // The standard library would also accept a sign.
    let is_number = digits.bytes().all(|it| it.is_ascii_hexdigit());
    let address = is_number.then(|| u64::from_str_radix(digits, radix).ok()).flatten();
    address.ok_or_else(|| "expected a number from 0 to 2^64-1, decimal or 0x1f".to_owned())
}

/// Parses a named resource with its amount: `gpu=2`, or `a100` for an amount of 1.
pub fn resource(text: &str) -> Result<(String, u64), String> {
    let (name, amount) = text.split_once('=').unwrap_or((text, "1"));
    let amount = amount.parse::<u32>().ok().filter(|amount| *amount > 0);
    let amount = amount.ok_or("the amount is a whole number from 1 on, as in gpu=1")?;
    Ok((name.to_owned(), amount.into()))
}

/// Parses a limit on running tasks: `matlab=5` for a named limit, or `5` for the job itself.
pub fn limit(text: &str) -> Result<(String, u64), String> {
    let (name, most) = text.split_once('=').unwrap_or(("", text));
    let most = most
        .parse()
        .ok()
        .filter(|it| *it > 0)
        .ok_or("expected a number from 1, as in 20 or matlab=5")?;
    Ok((name.to_owned(), most))
}

/// Parses a duration that may be 0.
pub fn duration_or_zero(text: &str) -> Result<Duration, String> {
    if ["0", "0s", "0ms"].contains(&text) { Ok(Duration::ZERO) } else { duration(text) }
}

/// Parses a number of CPUs, such as `2`, `0.5` or `all`, into thousandths.
pub fn cpu_milli(text: &str) -> Result<u32, String> {
    if text == "all" {
        return Ok(proto::description::ALL_CPUS);
    }
    let wrong = "expected a number of CPUs, such as 2 or 0.5";
    let milli = scaled(text, 1_000).ok_or(wrong)?;
    match u32::try_from(milli) {
        Ok(0) => Err("a task takes at least a thousandth of a CPU: 0.001".to_owned()),
        Ok(milli) => Ok(milli),
        Err(_) => Err(wrong.to_owned()),
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_whole_and_within_their_range() {
        let workers = number(1u32..=256, "default: 2");
        assert_eq!((workers("1"), workers("256")), (Ok(1), Ok(256)));
        for text in ["", "0", "257", "-1", "1.5", "many", "1 ", "99999999999999999999"] {
            let wrong = "expected a whole number from 1 to 256 (default: 2)";
            assert_eq!(workers(text), Err(wrong.to_owned()), "{text}");
        }
        let priority = number(-3i32..=3, "");
        assert_eq!(priority("-2"), Ok(-2));
        assert_eq!(priority("high"), Err("expected a whole number from -3 to 3".to_owned()));
    }

    #[test]
    fn registers_are_decimal_or_hexadecimal() {
        for (text, address) in
            [("0", 0), ("17", 17), ("0x1F", 31), ("18446744073709551615", u64::MAX)]
        {
            assert_eq!(register(text), Ok(address), "{text}");
        }
        for text in ["", "0x", "-1", "+1", "0x+1", "1f", "x", "18446744073709551616"] {
            assert!(register(text).is_err(), "{text}");
        }
    }

    #[test]
    fn cpus_are_read_in_thousandths() {
        for (text, milli) in [("1", 1000), ("0.5", 500), ("2.25", 2250), ("0.001", 1)] {
            assert_eq!(cpu_milli(text), Ok(milli), "{text}");
        }
        for text in ["", "0", "0.0001", "-1", "x", "1e3", ".5", "5.", "5000000", "1.5.2"] {
            assert!(cpu_milli(text).is_err(), "{text}");
        }
    }
}
