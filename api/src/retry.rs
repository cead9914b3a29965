//! Describes a job that runs some tasks of another job again.

use crate::limits::Limits;

/// The tasks that [`Job::retry`](crate::Job::retry) runs again, and the settings that it changes.
///
/// ```
/// use remuda::{Limits, Retry};
///
/// let mut retry = Retry::failed();
/// retry.limits(Limits::new().memory(8 << 30));
/// ```
#[derive(Clone, Debug)]
pub struct Retry {
    pub(crate) has_failed: bool,
    pub(crate) has_cancelled: bool,
    pub(crate) name: Option<String>,
    pub(crate) limits: Limits,
}

impl Retry {
    /// Selects the tasks that have failed.
    #[must_use]
    pub fn failed() -> Retry {
        Retry { has_failed: true, has_cancelled: false, name: None, limits: Limits::new() }
    }

    /// Selects the tasks that were cancelled.
    #[must_use]
    pub fn cancelled() -> Retry {
        Retry { has_failed: false, ..Retry::unsuccessful() }
    }

    /// Selects the tasks that have failed or were cancelled.
    #[must_use]
    pub fn unsuccessful() -> Retry {
        Retry { has_cancelled: true, ..Retry::failed() }
    }

    /// Names the new job. The default is the name of the old one.
    pub fn name(&mut self, name: impl Into<String>) -> &mut Retry {
        self.name = Some(name.into());
        self
    }

    /// Changes the limits that are set in `limits`.
    pub fn limits(&mut self, limits: &Limits) -> &mut Retry {
        self.limits.merge(limits);
        self
    }
}
