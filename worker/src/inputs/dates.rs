//! Chooses the modification time of inputs that are put together for an attempt.

use std::path::Path;
use std::{fs, io};

use mount::logic::tree::NO_TIME;
use proto::description::Options;
use proto::tree::ModificationTime;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};

/// A time after that of stored files, and before that of all that a task has made.
const STEADY: ModificationTime = ModificationTime { seconds: NO_TIME.seconds + 86_400, ..NO_TIME };

/// Returns the time that a copy would have: with an old one, `make` and `cp -u` would skip new results.
/// With checkpoints, they must also skip what an earlier attempt has made.
pub(crate) fn input_time(options: &Options) -> ModificationTime {
    if options.checkpoint.is_some() {
        return STEADY;
    }
    let now = node::clock::time_of_day().to_std();
    ModificationTime { seconds: now.as_secs().cast_signed(), nanoseconds: now.subsec_nanos() }
}

/// Gives a copied input of a job with checkpoints the time of a mounted one.
pub(crate) fn backdate(path: &Path) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| backdate(&entry?.path()))?;
    }
    let time = Timespec { tv_sec: STEADY.seconds, tv_nsec: 0 };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
