//! Formats sizes and times for people. See `units.rs` for parsing them.

use proto::time::Duration;

/// Formats a size, such as `17 B` or `1.5 MiB`.
#[must_use]
pub fn format_bytes(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut value = bytes as f64 / 1024.0;
    let mut units = UNITS.iter();
    let mut unit = units.next();
    // A value that would round to 1024.0 belongs to the next unit.
    while value >= 1023.95
        && let Some(next) = units.next()
    {
        value /= 1024.0;
        unit = Some(next);
    }
    format!("{value:.1} {}", unit.unwrap_or(&""))
}

/// Formats a measured time, such as `12 µs`, `3.4 ms` or `5.6 s`. Uses [`span`] for a minute or
/// more.
#[must_use]
pub fn format_time(time: Duration) -> String {
    match time.as_micros() {
        us @ 0..1_000 => format!("{us} µs"),
        us @ 1_000..1_000_000 => format!("{:.1} ms", us as f64 / 1e3),
        us @ 1_000_000..60_000_000 => format!("{:.1} s", us as f64 / 1e6),
        _ => span(time),
    }
}

/// Formats a time since the Unix epoch, such as `2027-01-01 09:30 UTC`.
#[must_use]
pub fn date(time: Duration) -> String {
    format!("{:.16} UTC", utc(std::time::UNIX_EPOCH + time.to_std()))
}

/// Formats a time to the second, such as `2027-01-01 09:30:00`.
#[must_use]
pub fn utc(time: std::time::SystemTime) -> String {
    // A wrong clock of a worker may name a year that the format does not have.
    let last = std::time::UNIX_EPOCH + std::time::Duration::from_secs(253_402_300_799);
    let text =
        humantime::format_rfc3339_seconds(time.clamp(std::time::UNIX_EPOCH, last)).to_string();
    format!("{:.19}", text.replace('T', " "))
}

/// Formats a duration in its two largest units, such as `3d 4h`, `2h 5m`, `1m 30s` or `7s`.
#[must_use]
pub fn span(duration: Duration) -> String {
    let seconds = duration.as_micros() / 1_000_000;
    let days = seconds / 86_400;
    let hours = seconds / 3_600 % 24;
    let minutes = seconds / 60 % 60;
    let rest = seconds % 60;
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{rest}s"),
        (0, 0, _) => format!("{minutes}m {rest}s"),
        (0, ..) => format!("{hours}h {minutes}m"),
        _ => format!("{days}d {hours}h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_have_their_two_largest_units() {
        for (seconds, text) in
            [(0, "0s"), (59, "59s"), (90, "1m 30s"), (7_500, "2h 5m"), (273_600, "3d 4h")]
        {
            assert_eq!(span(Duration::from_secs(seconds)), text);
        }
    }

    #[test]
    fn bytes_and_times_are_shown_in_the_unit_that_fits() {
        let bytes = [0, 1023, 1024, 1_048_575, 3 << 30].map(format_bytes);
        assert_eq!(bytes, ["0 B", "1023 B", "1.0 KiB", "1.0 MiB", "3.0 GiB"]);
        let times = [7, 1_500, 2_340_000, 125_000_000, 3_720_000_000];
        let times = times.map(|us| format_time(Duration::from_micros(us)));
        assert_eq!(times, ["7 µs", "1.5 ms", "2.3 s", "2m 5s", "1h 2m"]);
    }
}
