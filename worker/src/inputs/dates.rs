//! Chooses the modification time of inputs that are put together for an attempt.
//!
//! It is that of a copy: with an old one, `make` and `cp -u` would skip new results. With checkpoints, they
//! must also skip what an earlier attempt has made, so the time stops: for shared inputs when the job could
//! first start, and for a task's own at the attempt that its checkpoint goes back to.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use client::{Client, WholeJob};
use node::clock::time_of_day;
use proto::time::Duration;
use proto::tree::ModificationTime;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};

use super::error::{InputError, missing};
use crate::logic::job::JobSpec;

/// The times of the inputs of a job, or of one task.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dates {
    /// With checkpoints: the time of day at which the time stops.
    pub(crate) latest: Option<ModificationTime>,
}

impl Dates {
    /// Returns the times of the inputs that all tasks share.
    pub(super) fn of(spec: &JobSpec, client: &Client) -> Result<Dates, InputError> {
        if spec.options.checkpoint.is_none() {
            return Ok(Dates { latest: None });
        }
        let age = client
            .age_of_version(spec.job)
            .map_err(|it| missing(client, "the job's parts", &it))?;
        Ok(Dates { latest: Some(time_ago(age)) })
    }

    /// Moves the time to the end of a job that all tasks read: a retry may read more than the first part.
    pub(super) fn move_after(&mut self, source: &WholeJob) {
        let source = source.summary();
        let age = source.finished.map_or(Duration::ZERO, |it| source.time_since(it));
        self.latest = self.latest.map(|it| it.max(time_ago(age)));
    }

    /// Returns the time for an input that is mounted now.
    pub(crate) fn now(self) -> ModificationTime {
        self.latest.unwrap_or_else(|| time_ago(Duration::ZERO))
    }

    /// Makes a copied input no newer than a mounted one.
    pub(crate) fn backdate(self, path: &Path) -> io::Result<()> {
        let Some(wanted) = self.latest else { return Ok(()) };
        let found = path.symlink_metadata()?;
        if found.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| self.backdate(&entry?.path()))?;
        }
        let time = Timespec { tv_sec: wanted.seconds, tv_nsec: wanted.nanoseconds.into() };
        if (found.mtime(), found.mtime_nsec()) > (time.tv_sec, time.tv_nsec) {
            let times = Timestamps { last_access: time, last_modification: time };
            utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?;
        }
        Ok(())
    }
}

/// Returns the time of a file of that age, by this machine's clock.
pub(crate) fn time_ago(age: Duration) -> ModificationTime {
    let time = time_of_day().to_std().saturating_sub(age.to_std());
    ModificationTime { seconds: time.as_secs().cast_signed(), nanoseconds: time.subsec_nanos() }
}
