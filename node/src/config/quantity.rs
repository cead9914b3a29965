//! Parses and formats durations and sizes such as `"250 ms"`, `"5 min"` and `"64 MiB"`.
//!
//! Use `#[serde(with = "node::config::span")]` on a [`proto::time::Duration`] field and
//! `#[serde(with = "node::config::bytes")]` on a `u64` field. A number without a unit is ambiguous
//! and is rejected.

/// Unit names with their multiples of the smallest unit, in ascending order.
type Units = &'static [(&'static str, u64)];

const TIME: Units = &[
    ("us", 1),
    ("ms", 1_000),
    ("s", 1_000_000),
    ("min", 60_000_000),
    ("h", 3_600_000_000),
    ("d", 86_400_000_000),
];

const BYTES: Units =
    &[("B", 1), ("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30), ("TiB", 1 << 40)];

/// Parses a quantity with `read`. Refuses one without a unit, and one that is rounded down to 0.
fn parse(text: &str, read: fn(&str) -> Option<u64>) -> Option<u64> {
    let has_unit = text.contains(|it: char| it.is_ascii_alphabetic());
    read(text)
        .filter(|&value| has_unit && (value > 0 || !text.contains(|it| ('1'..='9').contains(&it))))
}

/// Formats `value` in the largest unit that divides it.
fn format(value: u64, units: Units) -> String {
    let fitting =
        units.iter().rev().find(|(_, size)| value >= *size && value.is_multiple_of(*size));
    match fitting.or(units.first()) {
        Some((unit, size)) => format!("{} {unit}", value / size),
        None => value.to_string(),
    }
}

/// Serde functions for durations in `us`, `ms`, `s`, `min`, `h` or `d`.
pub mod span {
    use proto::time::Duration;
    use serde::de::{Error, Unexpected};
    use serde::{Deserialize, Deserializer, Serializer};

    /// Parses a duration such as `"0.9 s"`.
    ///
    /// # Errors
    /// Fails if the text is not a number with a time unit.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        let text = String::deserialize(deserializer)?;
        let span = super::parse(&text, crate::units::any_micros).map(Duration::from_micros);
        let expected = "a time such as \"250 ms\" or \"5 min\" (us, ms, s, min, h, d)";
        span.ok_or_else(|| D::Error::invalid_value(Unexpected::Str(&text), &expected))
    }

    /// Writes a duration in the form that [`deserialize`] reads.
    ///
    /// # Errors
    /// Any error of the serializer.
    pub fn serialize<S: Serializer>(span: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&super::format(span.as_micros(), super::TIME))
    }
}

/// Serde functions for sizes in `B`, `KiB`, `MiB`, `GiB` or `TiB`.
pub mod bytes {
    use serde::de::{Error, Unexpected};
    use serde::{Deserialize, Deserializer, Serializer};

    /// Parses a size such as `"64 MiB"`.
    ///
    /// # Errors
    /// Fails if the text is not a number with a size unit.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        let text = String::deserialize(deserializer)?;
        let expected = "a size such as \"64 MiB\" (B, KiB, MiB, GiB, TiB)";
        super::parse(&text, crate::units::any_bytes)
            .ok_or_else(|| D::Error::invalid_value(Unexpected::Str(&text), &expected))
    }

    /// Writes a size in the form that [`deserialize`] reads.
    ///
    /// # Errors
    /// Any error of the serializer.
    pub fn serialize<S: Serializer>(bytes: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&super::format(*bytes, super::BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::{any_bytes, any_micros};

    #[test]
    fn quantities_are_parsed_exactly() {
        let good = [
            ("250 ms", 250_000),
            ("250ms", 250_000),
            ("5m", 300_000_000),
            ("0.9 s", 900_000),
            ("0.000001 s", 1),
            (" 7 d ", 604_800_000_000),
            ("0 s", 0),
        ];
        for (text, micros) in good {
            assert_eq!(parse(text, any_micros), Some(micros), "{text}");
        }
        assert_eq!(parse("1.5 KiB", any_bytes), Some(1536));
        let bad = [
            "",
            "3",
            "s",
            "3 S",
            "-3 s",
            "1.2.3 s",
            ".5 s",
            "5. s",
            "0.0000001 s",
            "3 s 2",
            "999999999999 d",
            "1e3 s",
            "٣ s",
        ];
        for text in bad {
            assert_eq!(parse(text, any_micros), None, "{text}");
        }
        assert_eq!(parse("0.3 B", any_bytes), None);
        assert_eq!(parse(&format!("0.{} s", "0".repeat(60)), any_micros), None);
    }

    #[test]
    fn formatted_quantities_round_trip() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..1_000 {
            let value = rng.u64(..) >> rng.u32(0..64);
            for (units, read) in [(TIME, any_micros as fn(&str) -> _), (BYTES, any_bytes)] {
                assert_eq!(parse(&format(value, units), read), Some(value));
            }
        }
        assert_eq!(format(90_000_000, TIME), "90 s");
        assert_eq!(format(300_000_000, TIME), "5 min");
        assert_eq!(format(0, BYTES), "0 B");
        assert_eq!(format(64 << 20, BYTES), "64 MiB");
    }
}
