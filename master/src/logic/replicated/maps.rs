//! Decodes the maps of a snapshot.
//!
//! `imbl` allocates room for as many entries as the bytes claim, so a wrong count would abort the
//! process. Postcard encodes a map like a list of pairs, and serde limits that allocation.

use imbl::OrdMap;
use serde::{Deserialize, Deserializer};

/// Decodes a map. Every map field of the replicated state needs this.
pub(crate) fn read<'de, D, K, V>(deserializer: D) -> Result<OrdMap<K, V>, D::Error>
where
    D: Deserializer<'de>,
    K: Deserialize<'de> + Ord + Clone,
    V: Deserialize<'de> + Clone,
{
    Vec::<(K, V)>::deserialize(deserializer).map(OrdMap::from_iter)
}
