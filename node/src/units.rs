//! Parses numbers, sizes and durations, for all front ends and for configuration files.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use proto::time::Duration;

/// Units of memory, in any letter case. A single letter means a power of 1024, as in other schedulers.
const BYTES: &[(&str, u64)] = &[
    ("", 1),
    ("B", 1),
    ("K", 1 << 10),
    ("Ki", 1 << 10),
    ("KiB", 1 << 10),
    ("KB", 1_000),
    ("M", 1 << 20),
    ("Mi", 1 << 20),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("G", 1 << 30),
    ("Gi", 1 << 30),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("T", 1 << 40),
    ("Ti", 1 << 40),
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
];

/// Units of time in microseconds, the longest first.
const TIMES: &[(&str, u64)] = &[
    ("d", 86_400_000_000),
    ("h", 3_600_000_000),
    ("m", 60_000_000),
    ("min", 60_000_000),
    ("s", 1_000_000),
    ("ms", 1_000),
    ("us", 1),
];

/// Parses a size in bytes, such as `512MiB`, `4G`, `1.5G` or `100000`.
///
/// # Errors
/// A message that describes the valid forms.
pub fn bytes(text: &str) -> Result<u64, String> {
    match any_bytes(text) {
        Some(0) => Err("expected a size above 0, such as 512M or 4G".to_owned()),
        Some(bytes) => Ok(bytes),
        None => Err("expected a size, such as 512M, 4G or 1.5GiB".to_owned()),
    }
}

/// Parses a duration such as `90s`, `1h30m`, `500ms` or `01:30:00`.
///
/// # Errors
/// A message that describes the valid forms.
pub fn duration(text: &str) -> Result<Duration, String> {
    match any_micros(text).or_else(|| micros_with_colons(text.trim())) {
        Some(0) => Err("expected a duration above 0, such as 90s, 5m or 1h30m".to_owned()),
        Some(micros) => Ok(Duration::from_micros(micros)),
        None => Err("expected a duration with units, such as 90s, 5m or 1h30m".to_owned()),
    }
}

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
            let first = range.start();
            let last = range.end();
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

/// Parses a duration that may be 0.
pub fn duration_or_zero(text: &str) -> Result<Duration, String> {
    if ["0", "0s", "0ms"].contains(&text) { Ok(Duration::ZERO) } else { duration(text) }
}

/// Parses a size that may be 0.
fn any_bytes(text: &str) -> Option<u64> {
    let digits = text.find(|it: char| it.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let (_, size) = BYTES.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit.trim_end()))?;
    scaled(number.trim(), *size)
}

/// Parses a duration that may be 0, in microseconds.
fn any_micros(text: &str) -> Option<u64> {
    let mut rest = text.trim();
    let mut longer = u64::MAX;
    let mut micros = 0u64;
    loop {
        let (number, tail) = rest.split_at(rest.find(|it: char| it.is_ascii_alphabetic())?);
        let length = tail.find(|it: char| !it.is_ascii_alphabetic()).unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(length);
        // Units must get shorter: `30m1h` is probably a typo.
        let &(_, size) = TIMES.iter().find(|&&(name, size)| name == unit && size < longer)?;
        micros = micros.checked_add(scaled(number.trim(), size)?)?;
        if tail.is_empty() {
            return Some(micros);
        }
        (rest, longer) = (tail, size);
    }
}

/// Parses `[DAYS-]HOURS:MM:SS`, as batch systems write it. They disagree on what `1:30` means.
fn micros_with_colons(text: &str) -> Option<u64> {
    let (days, rest) = text.split_once('-').unwrap_or(("0", text));
    let [hours, minutes, seconds] = rest.split(':').collect::<Vec<_>>()[..] else { return None };
    let parts = [(days, 86_400), (hours, 3_600), (minutes, 60), (seconds, 1)];
    parts.iter().try_fold(0u64, |sum, (it, unit)| sum.checked_add(scaled(it, unit * 1_000_000)?))
}

/// Multiplies a decimal number by `unit` exactly and rounds the result down. Returns `None` for an
/// invalid number or on overflow.
#[must_use]
pub fn scaled(number: &str, unit: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let is_number = |text: &str| {
        (1..=20).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit())
    };
    if !is_number(whole) || !is_number(fraction) {
        return None;
    }
    let whole: u64 = whole.parse().ok()?;
    let parts: u128 = fraction.parse().ok()?;
    let denominator = 10u128.pow(u32::try_from(fraction.len()).ok()?);
    let part = u64::try_from(parts * u128::from(unit) / denominator).ok()?;
    whole.checked_mul(unit)?.checked_add(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_units_are_binary_unless_explicitly_decimal() {
        for (text, size) in [
            ("100", 100),
            ("4G", 4 << 30),
            ("4 GiB", 4 << 30),
            ("512MiB", 512 << 20),
            ("1.5K", 1536),
            ("2GB", 2_000_000_000),
            ("4gb", 4_000_000_000),
            ("16Gi", 16 << 30),
            ("1T", 1 << 40),
        ] {
            assert_eq!(bytes(text), Ok(size), "{text}");
        }
        for text in ["", "0", "0G", "G", "4 0G", "4x", "4GiBs", "-4G", "99999999999T", "1.2.3M"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_are_sums_of_units_the_longest_first() {
        for (text, millis) in [
            ("90s", 90_000),
            ("5m", 300_000),
            (" 5 min", 300_000),
            ("1 h 30 min", 5_400_000),
            ("1h30m", 5_400_000),
            ("2d", 172_800_000),
            ("500ms", 500),
            ("1.5s", 1_500),
            ("01:00:30", 3_630_000),
            ("1-24:01:00", 172_860_000),
            ("1m1ms", 60_001),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in [
            "",
            "0s",
            "90",
            "s",
            "30m1h",
            "1h1h",
            "1m1min",
            "1w",
            "1:30",
            "0:00:00",
            "-1s",
            "999999999999999d",
        ] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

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
}
