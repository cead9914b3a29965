//! Keeps an SQLite database and its logs in step: all of a task's changes to them are written, or none.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use client::ClientError;
use proto::segment::Output;

use crate::mirror::sent_trees::Content;
use crate::mirror::sqlite;

/// Returns what a task was sent of a path.
pub(crate) type FindSent<'a> = &'a mut dyn FnMut(&Path) -> Result<Option<Content>, ClientError>;

/// What one task has done to files, by their absolute paths here.
pub(crate) struct FileChanges<'a> {
    pub(crate) written: BTreeMap<PathBuf, &'a Output>,
    pub(crate) deleted: BTreeSet<PathBuf>,
}

impl FileChanges<'_> {
    /// Returns true for what a mere reader leaves beside a database.
    pub(crate) fn is_trace_of_reader(&self, path: &Path) -> bool {
        let Some(output) = self.written.get(path) else { return false };
        let is_empty_log = client::output_length(output) == 0
            && sqlite::owner_of_log(path).is_some_and(sqlite::is_database)
            && !path.exists();
        is_empty_log || sqlite::is_index(path)
    }

    /// Returns a reason if a file is part of a database whose other parts here would not fit it.
    pub(crate) fn misfit(
        &self,
        path: &Path,
        find_sent: FindSent<'_>,
    ) -> Result<Option<String>, ClientError> {
        let database = sqlite::owner_of_log(path).unwrap_or(path);
        if !self.written.contains_key(path) || !sqlite::is_database(database) {
            return Ok(None);
        }
        let logs = sqlite::logs_of(database);
        let is_filled = |path: &&PathBuf| path.metadata().is_ok_and(|found| found.len() > 0);
        let logs_here = Vec::from_iter(logs.iter().filter(is_filled).map(PathBuf::as_path));
        if let Some(log) = logs_here.iter().find(|log| self.deleted.contains(**log)) {
            return Ok(Some(format!(
                "the task has merged the log {:?}, and yours would damage the result: \
                 when no program has the database open, move it away and use --resume",
                log.file_name().unwrap_or_default()
            )));
        }
        // Without logs, it is a file like any other.
        if logs_here.is_empty() && !logs.iter().any(|log| self.written.contains_key(log)) {
            return Ok(None);
        }
        for part in logs_here.into_iter().chain([database]) {
            let now = client::local_id(part)?;
            let left = self.written.get(part).copied().map(client::content_id).transpose()?;
            if left != Some(now) && find_sent(part)? != Some(Content::File(now)) {
                return Ok(Some(
                    "the database or its log was changed meanwhile, here or by another task".into(),
                ));
            }
        }
        Ok(None)
    }
}
