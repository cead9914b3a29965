//! Chooses the modification time of inputs that are put together for an attempt.
//!
//! It is that of a copy: with an old one, `make` and `cp -u` would skip new results. With checkpoints, they
//! must also skip what an earlier attempt has made, so the time stops at the job's submission.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use client::{Client, ClientError};
use proto::time::Duration;
use proto::tree::ModificationTime;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};

use crate::logic::job::JobSpec;

/// The times of one job's inputs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dates {
    /// With checkpoints: the submission of the first part that has this version.
    latest: Option<Duration>,
}

impl Dates {
    pub(super) fn of(spec: &JobSpec, client: &Client) -> Result<Dates, ClientError> {
        let now = node::clock::time_of_day();
        let age = spec.options.checkpoint.map(|_| client.age_of_version(spec.job)).transpose()?;
        Ok(Dates { latest: age.map(|it| now - it.min(now)) })
    }

    /// Returns the time for an input that is mounted now.
    pub(crate) fn now(self) -> ModificationTime {
        let time = self.latest.unwrap_or_else(node::clock::time_of_day).to_std();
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
