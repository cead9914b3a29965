//! Records where a run has tasks that write into the user's folder, because they may outlive it.
//!
//! The mark is a file beside the journal. A run that leaves no tasks removes it, so the next one finds
//! the others without reading any journal.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use proto::ids::JobId;
use terminal::failure::{Context, Failure};

use super::{History, Journal, Journals, MARK_EXTENSION, entries_of, is_alive, is_mark, writing};

/// What executes such tasks, by its name.
pub(crate) enum Writer {
    OwnWorker(String),
    /// With `--in-place`.
    Cluster(String),
}

/// The mark of a run that has ended.
pub(crate) struct LeftWriter {
    pub(crate) writer: Writer,
    journal: PathBuf,
}

impl Journal {
    pub(crate) fn add_writer(&self, writer: &Writer) -> Result<(), Failure> {
        let mark = match writer {
            Writer::OwnWorker(name) => format!("worker {name}"),
            Writer::Cluster(name) => format!("cluster {name}"),
        };
        fs::write(mark_of(&self.path), mark).context(writing)
    }

    pub(crate) fn remove_writer(&self) {
        _ = fs::remove_file(mark_of(&self.path));
    }
}

impl Journals {
    pub(crate) fn left_writers(&self) -> Vec<LeftWriter> {
        let marks = entries_of(&self.0).into_iter().filter(|path| is_mark(path));
        let journals = marks.map(|mark| mark.with_extension("")).filter(|path| !is_alive(path));
        // A run that is killed while it writes its mark has no tasks yet.
        let read = |journal: PathBuf| {
            let writer = match fs::read_to_string(mark_of(&journal)).ok()?.split_once(' ')? {
                ("worker", name) => Writer::OwnWorker(name.to_owned()),
                ("cluster", name) => Writer::Cluster(name.to_owned()),
                _ => return None,
            };
            Some(LeftWriter { writer, journal })
        };
        journals.filter_map(read).collect()
    }
}

impl History {
    /// Returns the jobs of that run whose end no run has seen.
    pub(crate) fn unclosed_jobs_of(&self, left: &LeftWriter) -> BTreeSet<JobId> {
        let jobs = self.unclosed_jobs.iter().filter(|(_, journal)| **journal == left.journal);
        jobs.map(|(job, _)| *job).collect()
    }
}

impl LeftWriter {
    pub(crate) fn remove(self) {
        _ = fs::remove_file(mark_of(&self.journal));
    }
}

fn mark_of(journal: &Path) -> PathBuf {
    journal.with_extension(MARK_EXTENSION)
}
