//! Checks that no request of a revoked key takes effect (invariant 13).

use proto::ids::LogIndex;

use super::violation::{Violation, check};

/// The name of the invariant.
pub(crate) const ACCESS: &str =
    "invariant 13: a key changes only its own, and nothing once revoked";

/// The log indexes of the one revocation of a run, and of the last write with the revoked key.
#[derive(Debug, Default)]
pub(crate) struct Revocation {
    revoked: Option<LogIndex>,
    written: LogIndex,
}

impl Revocation {
    /// Records an acknowledged revocation or write.
    pub(crate) fn saw(&mut self, index: LogIndex, is_revocation: bool) -> Result<(), Violation> {
        if is_revocation {
            self.revoked.get_or_insert(index);
        } else {
            self.written = self.written.max(index);
        }
        check(self.revoked.is_none_or(|revoked| self.written < revoked), ACCESS, || {
            format!("{self:?}")
        })
    }
}
