//! Chooses the modification time of inputs that are put together for an attempt.
//!
//! It is that of a copy: with an old one, `make` and `cp -u` would skip new results. With checkpoints, they
//! must also skip what an earlier attempt has made, so the time stops when the task could first start.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use client::Client;
use node::clock::time_of_day;
use proto::time::Duration;
use proto::tree::ModificationTime;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};

use super::error::{InputError, missing, refused};
use crate::logic::job::JobSpec;

/// The times of the inputs of a job, or of one task.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dates {
    /// With checkpoints: the time of day at which the time stops.
    latest: Option<Duration>,
}

impl Dates {
    /// Returns the times of the inputs that all tasks share.
    pub(super) fn of(spec: &JobSpec, client: &Client) -> Result<Dates, InputError> {
        if spec.options.checkpoint.is_none() {
            return Ok(Dates { latest: None });
        }
        let mut age =
            client.age_of_version(spec.job).map_err(|it| missing("the job's parts", &it))?;
        for input in spec.options.results.iter().filter(|it| !it.is_per_task()) {
            let source = client.lineage(input.job).map_err(|it| refused(input, &it))?.summary();
            // A retry may read more results than the first part.
            age = age.min(source.finished.map_or(Duration::ZERO, |it| source.time_since(it)));
        }
        let now = time_of_day();
        Ok(Dates { latest: Some(now - age.min(now)) })
    }

    /// Returns the times of one task's own inputs. With checkpoints, it reads the `ends` of the tasks that
    /// have made them.
    pub(crate) fn of_task(
        self,
        ends: impl Iterator<Item = Result<Duration, InputError>>,
    ) -> Result<Dates, InputError> {
        let Some(mut latest) = self.latest else { return Ok(self) };
        for end in ends {
            latest = latest.max(end?);
        }
        // The clock of the source's worker may be ahead.
        Ok(Dates { latest: Some(latest.min(time_of_day())) })
    }

    /// Returns the time for an input that is mounted now.
    pub(crate) fn now(self) -> ModificationTime {
        let time = self.latest.unwrap_or_else(time_of_day).to_std();
        ModificationTime { seconds: time.as_secs().cast_signed(), nanoseconds: time.subsec_nanos() }
    }

    /// Makes a copied input no newer than a mounted one.
    pub(crate) fn backdate(self, path: &Path) -> io::Result<()> {
        if self.latest.is_none() {
            return Ok(());
        }
        let (found, wanted) = (path.symlink_metadata()?, self.now());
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
