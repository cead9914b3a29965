//! Lets a dry run take the steps of a submission, so that both come to the same conclusions.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use proto::ids::FileId;

/// The trees, lines and descriptions that a dry run would have stored. It reads them again.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rehearsal(Arc<Mutex<BTreeMap<FileId, Arc<[u8]>>>>);

impl Rehearsal {
    pub(crate) fn remember(&self, file: FileId, content: &Arc<[u8]>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(file, Arc::clone(content));
    }

    pub(crate) fn read(&self, file: FileId, range: &Range<u64>) -> Option<Vec<u8>> {
        let files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let content = files.get(&file)?;
        let [start, end] = [range.start, range.end].map(|it| it.min(content.len() as u64) as usize);
        Some(content.get(start..end).unwrap_or_default().to_vec())
    }
}
