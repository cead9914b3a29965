//! Chooses the permission bits of downloaded files.

/// The permissions that downloads get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Modes {
    /// The stored permissions.
    Exact,
    /// The stored permissions minus this umask.
    Masked(u16),
    /// Readable by all, and executable by all if the owner may execute it.
    ReadOnly,
}

impl Modes {
    pub(crate) fn of(self, stored: u16) -> u16 {
        match self {
            Modes::Exact => stored,
            Modes::Masked(mask) => stored & !mask,
            Modes::ReadOnly if stored & 0o100 == 0 => 0o444,
            Modes::ReadOnly => 0o555,
        }
    }

    /// Returns the mode for an entry that was stored without one. [`Modes::of`] is applied
    /// afterwards.
    pub(crate) fn unstored(self, full: u16) -> u16 {
        if self == Modes::Exact { full & !0o022 } else { full }
    }
}
