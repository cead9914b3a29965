//! Measures the disk of a data folder, and keeps its daily samples in the file `disk-history`.

use std::path::{Path, PathBuf};

use proto::time::{Duration, Instant};

use crate::clock::time_of_day;
use crate::logic::disk_forecast::DiskForecast;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The interval at which a warning that still holds is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(86_400);

/// The watch over one disk.
#[derive(Debug)]
pub(crate) struct DiskWatch {
    folder: PathBuf,
    forecast: DiskForecast,
    check_due: Instant,
    announcement_due: Instant,
    pub(crate) free_bytes: Option<u64>,
    /// A text that is equal for the nodes that share the file system.
    pub(crate) id: Option<String>,
    /// The current warning.
    pub(crate) warning: Option<String>,
}

/// The name of the file. Each line has a time in seconds and the free bytes.
const FILE: &str = "disk-history";

impl DiskWatch {
    pub(crate) fn open(folder: &Path) -> DiskWatch {
        let text = std::fs::read_to_string(folder.join(FILE)).unwrap_or_default();
        let samples = text.split_inclusive('\n').filter_map(|line| {
            let (time, free) = line.strip_suffix('\n')?.split_once(' ')?;
            Some((time.parse().ok()?, free.parse().ok()?))
        });
        let boot = crate::machine::id("");
        DiskWatch {
            folder: folder.to_owned(),
            forecast: DiskForecast(samples.take(365).collect()),
            check_due: Instant(0),
            announcement_due: Instant(0),
            free_bytes: None,
            id: if boot.is_nil() {
                None
            } else {
                rustix::fs::stat(folder).ok().map(|it| format!("{boot}/{}", it.st_dev))
            },
            warning: None,
        }
    }

    /// Measures the disk if that is due. Returns a warning that is due to be announced.
    pub(crate) fn check(&mut self, now: Instant) -> Option<String> {
        if now < self.check_due {
            return None;
        }
        self.check_due = now + CHECK_INTERVAL;
        let disk = rustix::fs::statvfs(&self.folder).ok()?;
        let [total, free] =
            [disk.f_blocks, disk.f_bavail].map(|it| it.saturating_mul(disk.f_frsize));
        if self.forecast.sample(time_of_day().as_millis() / 1_000, free) {
            let lines = self.forecast.0.iter().map(|(time, free)| format!("{time} {free}\n"));
            // A lost history only delays the forecast.
            let _ = std::fs::write(self.folder.join(FILE), lines.collect::<String>());
        }
        (self.free_bytes, self.warning) = (Some(free), self.forecast.warning(total, free));
        if now < self.announcement_due {
            return None;
        }
        let warning = self.warning.clone()?;
        self.announcement_due = now + REPEAT_INTERVAL;
        Some(warning)
    }
}
