//! The record of the last backup, from which the health of a cluster tells its age.

use client::Client;
use client::logic::jobs::Write;
use serde::{Deserialize, Serialize};

use crate::error::Result;

/// The start of the keys of [`LastBackup`]. Only admins may write there.
const LAST_PREFIX: &str = "setting/last_backup/";

/// The last whole backup of one kind, as the keyspace records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    /// Seconds since 1970.
    pub taken_s: u64,
    /// False if it has only the state of the masters.
    pub has_files: bool,
    /// Its folder or URL.
    pub place: String,
}

impl LastBackup {
    /// Returns at most one with files, and one without.
    pub fn read(client: &Client) -> Result<Vec<LastBackup>> {
        let keys = client.keys(LAST_PREFIX.as_bytes(), &[], 2)?.items;
        Ok(keys.iter().filter_map(|key| serde_json::from_slice(&key.value).ok()).collect())
    }

    /// Replaces the record of its kind.
    pub fn write(&self, client: &Client) -> Result<()> {
        let key = format!("{LAST_PREFIX}{}", if self.has_files { "files" } else { "state" });
        let write = Write { key: key.into_bytes(), value: serde_json::to_vec(self).ok() };
        Ok(client.transact(Vec::new(), vec![write]).map(drop)?)
    }
}
