//! The async handle of an open file.

use std::ops::Range;

use uuid::Uuid;

use crate::background::threads::unblock;
use crate::blocking;
use crate::error::Result;

/// An open file. It stays the same if its name is pointed elsewhere.
#[derive(Clone, Debug)]
pub struct Content(pub(crate) blocking::Content);

impl Content {
    /// Returns the length in bytes.
    pub async fn length(&self) -> Result<u64> {
        let content = self.0.clone();
        unblock(move || content.length()).await
    }

    /// Returns the UUID of the file, or `None` for a small output, which is already in memory.
    #[must_use]
    pub fn file(&self) -> Option<Uuid> {
        self.0.file()
    }

    /// Returns true if a task wrote more than is kept, so that the middle is missing.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.0.is_cut()
    }

    /// Returns the bytes of a range, which may reach beyond the end.
    pub async fn read(&self, range: Range<u64>) -> Result<Vec<u8>> {
        let content = self.0.clone();
        let mut bytes = Vec::new();
        unblock(move || content.read_into(range, &mut bytes).map(|()| bytes)).await
    }
}
