//! Writes durations and times as the numbers that the JSON forms have.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Serialize, Serializer};

/// A duration, or an optional one.
pub(super) trait Span: Copy + Into<Option<Duration>> {}

impl<T: Copy + Into<Option<Duration>>> Span for T {}

pub(super) fn seconds<S: Serializer>(span: &impl Span, to: S) -> Result<S::Ok, S::Error> {
    (*span).into().map(|it| it.as_micros() as f64 / 1e6).serialize(to)
}

pub(super) fn whole_seconds<S: Serializer>(span: &impl Span, to: S) -> Result<S::Ok, S::Error> {
    (*span).into().map(|it| it.as_secs()).serialize(to)
}

pub(super) fn micros<S: Serializer>(span: &Duration, to: S) -> Result<S::Ok, S::Error> {
    proto::time::Duration::from_std(*span).as_micros().serialize(to)
}

pub(super) fn unix_micros<S: Serializer>(time: &SystemTime, to: S) -> Result<S::Ok, S::Error> {
    micros(&time.duration_since(UNIX_EPOCH).unwrap_or_default(), to)
}

pub(super) fn time_of(unix_us: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(unix_us)
}
