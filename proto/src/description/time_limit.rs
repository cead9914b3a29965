//! Reads and replaces the time limit in a `job_submit` record.

use super::FullDescription;
use crate::messages::job::JobSubmit;
use crate::record::{Record, encode};
use crate::time::Duration;

#[must_use]
pub fn time_limit_of(record: &[u8]) -> Option<Duration> {
    let (_, [_, _, description]) = Record::first(record).ok()?.open::<JobSubmit, 3>().ok()?;
    FullDescription::decode(description).ok()?.description.time_limit
}

/// Returns the record with this limit, and its description. Returns `None` if either would be invalid.
#[must_use]
pub fn with_time_limit(record: &[u8], limit: Duration) -> Option<(Vec<u8>, FullDescription)> {
    let (submit, [program, inputs, description]) =
        Record::first(record).ok()?.open::<JobSubmit, 3>().ok()?;
    let mut full = FullDescription::decode(description).ok()?;
    full.description.time_limit = Some(limit);
    full.validate().ok()?;
    let description = full.encode().ok()?;
    let fits = description.len() <= crate::limits::DESCRIPTION_BYTES;
    fits.then(|| (encode(&submit, &[program, inputs, &description]), full))
}
