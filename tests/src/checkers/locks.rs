//! Checks that the holders of a lock never conflict, and that fencing tokens rise (invariant 12).

use std::collections::BTreeMap;

use proto::time::Instant;

use super::violation::{Violation, check};

/// The claims that have held the one lock of a run.
#[derive(Debug, Default)]
pub(crate) struct LockHolders {
    /// By token: true for a shared claim, and the time until which its client relies on it.
    holders: BTreeMap<u64, (bool, Instant)>,
}

impl LockHolders {
    /// Records that a client relies on its lock from `now` to `until`. The two are equal for a
    /// release. Returns true if the token is new.
    pub(crate) fn holds(
        &mut self,
        (now, until): (Instant, Instant),
        token: u64,
        is_shared: bool,
    ) -> Result<bool, Violation> {
        let is_new = self.holders.insert(token, (is_shared, until)).is_none();
        for (&other, &(is_other_shared, other_until)) in &self.holders {
            let conflicts = other != token && !(is_shared && is_other_shared) && until > now;
            check(
                !conflicts || (other_until <= now && other < token),
                "invariant 12: a writer holds a lock alone, and tokens rise",
                || format!("token {token} holds at {now:?}, token {other} until {other_until:?}"),
            )?;
        }
        Ok(is_new)
    }
}
