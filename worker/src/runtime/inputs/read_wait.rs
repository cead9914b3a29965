//! Lets the reads that a worker does for a task wait for storage as long as the task's own reads do.

use mount::logic::read_retries::ReadRetries;
use node::clock::Clock;

use crate::inputs::InputError;
use crate::runtime::{Cancel, RuntimeContext};

/// The tries of one read that have met an outage.
#[derive(Debug, Default)]
pub(crate) struct ReadWait {
    /// It starts at the first failure, because the try before that may have made progress for hours.
    clock: Option<Clock>,
    retries: ReadRetries,
}

impl ReadWait {
    /// Records an outage. Returns false if the attempt should be given up.
    pub(crate) fn goes_on(&mut self, context: &RuntimeContext, cancel: &Cancel) -> bool {
        if self.clock.is_none() {
            tracing::info!("a task waits for storage to read its inputs");
        }
        let now = self.clock.get_or_insert_with(Clock::start).now();
        !cancel.is_cancelled() && self.retries.allow_another(now) && !context.storage.is_cut_off()
    }
}

/// Repeats a read that leaves nothing behind if it fails.
pub(crate) fn patiently<T>(
    context: &RuntimeContext,
    cancel: &Cancel,
    mut read: impl FnMut() -> Result<T, InputError>,
) -> Result<T, InputError> {
    let mut wait = ReadWait::default();
    loop {
        match read() {
            Err(InputError::Outage(_)) if wait.goes_on(context, cancel) => {}
            result => return result,
        }
    }
}
