//! A log file that rotates by size, so that a node's logs never fill its disk.
//!
//! `tracing-appender` rotates only by time, and `file-rotate` brings `chrono` and `flate2`.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The number of full files that stay, as `NAME.1` (the newest) to `NAME.4`.
const KEPT_FILES: u32 = 4;

/// A log file. Each `write` is one event, so no event is split between two files.
#[derive(Debug)]
pub(super) struct RotatingFile {
    path: PathBuf,
    file: File,
    /// The size at which the file rotates; 0 for never.
    limit: u64,
}

impl RotatingFile {
    pub(super) fn open(path: &Path, limit: u64) -> io::Result<RotatingFile> {
        let file = OpenOptions::new().create(true).append(true).open(path)?;
        // Never rename a device, a pipe or a link such as /dev/stderr.
        let limit = if path.symlink_metadata()?.is_file() { limit } else { 0 };
        Ok(RotatingFile { path: std::path::absolute(path)?, file, limit })
    }

    fn numbered(&self, number: u32) -> PathBuf {
        if number == 0 {
            self.path.clone()
        } else {
            self.path.with_added_extension(number.to_string())
        }
    }

    fn rotate(&mut self) -> io::Result<()> {
        // Stop at the first gap. A rotation that failed halfway then loses nothing when it repeats.
        let gap = (0..KEPT_FILES).find(|it| !self.numbered(*it).exists()).unwrap_or(KEPT_FILES);
        for number in (0..gap).rev() {
            std::fs::rename(self.numbered(number), self.numbered(number + 1))?;
        }
        *self = RotatingFile::open(&self.path, self.limit)?;
        Ok(())
    }
}

impl Write for RotatingFile {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        if self.limit > 0 && self.file.metadata()?.len() >= self.limit {
            // If the folder refuses the change, the event still goes to the open file.
            let _ = self.rotate();
        }
        self.file.write_all(event).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_events_stay_in_five_files_also_across_restarts() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.log");
        for events in [10..17, 17..25] {
            let mut file = RotatingFile::open(&path, 4).unwrap();
            events.for_each(|event| file.write_all(event.to_string().as_bytes()).unwrap());
        }
        let read = |name| std::fs::read_to_string(folder.path().join(name)).unwrap();
        let texts = ["a.log.4", "a.log.3", "a.log.2", "a.log.1", "a.log"].map(read);
        assert_eq!(texts, ["1617", "1819", "2021", "2223", "24"]);
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 5);
    }

    #[test]
    fn a_link_and_a_file_without_a_limit_do_not_rotate() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a");
        let link = folder.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        for (path, limit) in [(&path, 0), (&link, 1)] {
            let mut file = RotatingFile::open(path, limit).unwrap();
            (0..3).for_each(|_| file.write_all(b"x").unwrap());
        }
        assert_eq!(std::fs::read(&path).unwrap(), b"xxxxxx");
    }
}
