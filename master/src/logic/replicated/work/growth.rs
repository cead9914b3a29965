//! What an open job and a planner's job have beyond other jobs. Part of the replicated state since format 6.

use proto::description::NamedFile;
use proto::ids::{FileId, JobId, LogIndex};
use proto::messages::open::Closing;
use proto::status::RootKind;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Growth {
    pub closing: Closing,
    /// They hold the plans of appended tasks, or the record of a planner. The masters do not read them.
    pub(crate) pages: Vec<Page>,
    /// The jobs that a planner may append to.
    pub(crate) planned_jobs: Vec<JobId>,
    /// The rounds that a planner has made.
    pub(crate) round_count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) file: FileId,
    pub(crate) length: u64,
    /// The log index of its round.
    pub(crate) index: LogIndex,
}

impl Page {
    pub(crate) fn named(&self) -> NamedFile {
        NamedFile { file: self.file, kind: RootKind::File, length: self.length }
    }
}

impl Growth {
    pub(crate) fn files(&self) -> impl Iterator<Item = NamedFile> {
        self.pages.iter().map(Page::named)
    }
}
