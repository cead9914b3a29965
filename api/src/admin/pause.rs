//! The pause between two looks of a wait.

use node::stop::Stop;
use proto::time::Duration;

use crate::error::{Error, Result};

/// The longest delay in noticing a stop.
const STEP: Duration = Duration::from_millis(50);

/// Sleeps, and fails as soon as a stop is requested.
pub(super) fn pause(time: Duration, stop: &Stop) -> Result<()> {
    for _ in 0..time.0.div_ceil(STEP.0) {
        if stop.is_requested() {
            return Err(Error::failed("the wait was interrupted"));
        }
        std::thread::sleep(STEP.to_std());
    }
    Ok(())
}
