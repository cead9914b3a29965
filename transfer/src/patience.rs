//! The one policy by which requests to S3, web servers and registries are repeated.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, io};

use node::clock::Clock;
use node::display::span;
use proto::description::TRANSFER_TIMEOUT_VARIABLE;
use proto::time::Duration;
use remuda::remote::error::{Error, Result, fail};
use remuda::remote::order::KNOWN_VARIABLE;

use crate::meter;

/// The longest silence of a server. A request that makes progress may take any time.
pub(crate) static TIMEOUT: LazyLock<Duration> = LazyLock::new(|| {
    let seconds = std::env::var(TRANSFER_TIMEOUT_VARIABLE).ok().and_then(|it| it.parse().ok());
    Duration::from_secs(seconds.filter(|it| *it > 0).unwrap_or(30))
});

/// The length of an outage that a transfer outlasts, in timeouts.
const OUTAGE: u64 = 20;

/// The tries for a server that has never answered. Its address is probably wrong.
const FIRST_TRIES: u32 = 3;

/// The longest `Retry-After` that is obeyed.
const LONGEST_WAIT: Duration = Duration::from_secs(3_600);

pub(crate) static HAS_ANSWERED: AtomicBool = AtomicBool::new(false);

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// How often a pause looks at [`IS_INTERRUPTED`].
const LONGEST_SLEEP: Duration = Duration::from_millis(100);

/// Ends the copying and the waiting of this process with an error.
pub fn interrupt() {
    IS_INTERRUPTED.store(true, Ordering::Relaxed);
}

pub(crate) fn check_interruption() -> Result<()> {
    if IS_INTERRUPTED.load(Ordering::Relaxed) {
        fail!("interrupted");
    }
    Ok(())
}

/// The failure of one try.
pub(crate) enum Setback {
    Passing(Passing),
    Lasting(Error),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Passing {
    pub(crate) text: String,
    /// The server's own explanation. It may quote a key, so only the final error has it.
    pub(crate) words: String,
    pub(crate) retry_after: Duration,
}

impl fmt::Display for Passing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.text, if self.words.is_empty() { "" } else { ": " }, self.words)
    }
}

impl std::error::Error for Passing {}

impl Setback {
    pub(crate) fn passing(text: String) -> Setback {
        Setback::Passing(Passing { text, ..Passing::default() })
    }
}

impl From<Error> for Setback {
    fn from(error: Error) -> Setback {
        Setback::Lasting(error)
    }
}

impl From<io::Error> for Setback {
    fn from(error: io::Error) -> Setback {
        Setback::Lasting(error.into())
    }
}

pub(crate) fn persist<T>(attempt: impl FnMut() -> Result<T, Setback>) -> Result<T> {
    persist_with(|| 0, attempt)
}

/// Repeats an attempt. Only the failures since `progress` has last reached a new height count.
pub(crate) fn persist_with<T>(
    progress: impl Fn() -> u64,
    mut attempt: impl FnMut() -> Result<T, Setback>,
) -> Result<T> {
    let clock = Clock::start();
    let outage = Duration(TIMEOUT.0 * OUTAGE);
    let mut best = 0;
    let mut failures = 0;
    let mut since = None;
    loop {
        let began = clock.now();
        let passing = match attempt() {
            Ok(value) => return Ok(value),
            Err(Setback::Lasting(error)) => return Err(error),
            Err(Setback::Passing(passing)) => passing,
        };
        if progress() > best {
            (best, failures, since) = (progress(), 0, None);
            continue;
        }
        failures += 1;
        let is_known =
            HAS_ANSWERED.load(Ordering::Relaxed) || std::env::var_os(KNOWN_VARIABLE).is_some();
        if !is_known && failures == FIRST_TRIES {
            fail!("{passing}");
        } else if began > *since.get_or_insert(clock.now()) + outage {
            fail!("{passing} (no progress for {})", span(outage));
        } else if passing.retry_after > LONGEST_WAIT {
            fail!("{passing} (it asks to try again in {})", span(passing.retry_after));
        }
        // The pause doubles up to the timeout. Chance keeps many tasks from returning together.
        let longest = TIMEOUT.0 >> 7u32.saturating_sub(failures);
        let until =
            clock.now() + passing.retry_after + Duration(fastrand::u64(longest / 2..=longest));
        if failures >= FIRST_TRIES || passing.retry_after > Duration::ZERO {
            let limit = span(outage.max(passing.retry_after));
            meter::say(format!("waiting up to {limit}: {}", passing.text));
        }
        while clock.now() < until {
            check_interruption()?;
            std::thread::sleep(until.since(clock.now()).min(LONGEST_SLEEP).to_std());
        }
    }
}
