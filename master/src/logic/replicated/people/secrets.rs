//! The stored secrets. See `secret_changes.rs` for who changes and reads them.

use std::fmt;

use imbl::OrdMap;
use proto::access::PublicKey;
use serde::{Deserialize, Serialize};

/// The secrets by owner. An open cluster keeps all under the empty name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Secrets(
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate)  OrdMap<String, Vec<Secret>>,
);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Secret {
    pub(crate) name: String,
    pub(crate) value: Vec<u8>,
    /// The log time at which it was set.
    pub(crate) since_us: u64,
    /// For the key of tasks: its public half. The secret is void once that is revoked.
    pub(crate) key: Option<PublicKey>,
}

impl fmt::Debug for Secret {
    /// Leaves the value out.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({})", self.name)
    }
}
