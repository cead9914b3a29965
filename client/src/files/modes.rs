//! Chooses the permission bits of downloaded files.

use std::path::Path;

/// Returns the mode that a program has asked for. One that only the umask has narrowed was not chosen.
#[must_use]
pub fn requested_mode(stored: u16, umask: u16) -> u16 {
    [0o666, 0o777].into_iter().find(|full| stored == full & !umask).unwrap_or(stored)
}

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
    /// Returns the permissions for a new entry at `path`. A default access list of its folder takes the
    /// place of the umask.
    pub(crate) fn at(self, path: &Path, stored: u16) -> u16 {
        let Modes::Masked(umask) = self else { return self.of(stored) };
        let folder = Path::new(".").join(path);
        match folder.parent().and_then(node::acl::default_bits) {
            Some(allowed) => requested_mode(stored, umask) & allowed,
            None => stored & !umask,
        }
    }

    /// Returns the permissions with which to create a file. The kernel applies the umask or the list.
    pub(crate) fn requested(self, stored: u16) -> u16 {
        match self {
            Modes::Masked(umask) => requested_mode(stored, umask),
            Modes::Exact | Modes::ReadOnly => stored,
        }
    }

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
