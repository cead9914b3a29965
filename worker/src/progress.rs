//! The progress of a task: a line of text in a file that the task writes and its worker reads.
//!
//! `remuda progress` writes the file from inside a task. A script can also write it directly, as in
//! `echo 40% half way >$REMUDA_PROGRESS`. The content is untrusted and only displayed. A malformed
//! file counts as no progress.

use std::fmt;
use std::fs;
use std::io;
use std::path::Path;
use std::str::FromStr;

use proto::limits::PROGRESS_TEXT_BYTES;

/// The environment variable that gives a task the path of its progress file.
pub const VARIABLE: &str = "REMUDA_PROGRESS";

/// The number of bytes read from the file: enough for a fraction, a space and the longest text.
pub(crate) const FILE_BYTES: usize = 2 * PROGRESS_TEXT_BYTES;

/// 100 %, in the unit used on the wire.
const WHOLE: u16 = 1_000;

/// The progress that a task reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The thousandths of the task that are done, at most 1000.
    pub thousandths: u16,
    /// An optional one-line message of at most [`PROGRESS_TEXT_BYTES`].
    pub text: String,
}

/// The error for a text that is not a valid progress report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("progress is a part of the whole: 40%, 0.4 or 3/7, and a text behind it if wanted")]
pub struct NoProgress;

impl Progress {
    /// Creates a report from a fraction and a message. A message that is too long is truncated.
    ///
    /// # Errors
    /// Returns [`NoProgress`] if `part` is not a fraction such as `40%`, `0.4` or `3/7`.
    pub fn new(part: &str, text: &str) -> Result<Progress, NoProgress> {
        let thousandths = thousandths(part).ok_or(NoProgress)?;
        // The text is shown on terminals, which would interpret control characters.
        let text: String = text.chars().map(|it| if it.is_control() { ' ' } else { it }).collect();
        let text = text.trim();
        let end = text.floor_char_boundary(PROGRESS_TEXT_BYTES);
        let text = text.get(..end).unwrap_or_default().trim_end().to_owned();
        Ok(Progress { thousandths, text })
    }

    /// Replaces the file atomically, so a reader sees either the old or the new report.
    ///
    /// # Errors
    /// Fails if the file cannot be written or renamed.
    pub fn write(&self, file: &Path) -> io::Result<()> {
        let mut name = file.file_name().unwrap_or_default().to_owned();
        // Several processes of a task may report at the same time.
        name.push(format!(".{}", std::process::id()));
        let new = file.with_file_name(name);
        let written = fs::write(&new, format!("{self}\n")).and_then(|()| fs::rename(&new, file));
        if written.is_err() {
            // Report the original error, not one from the cleanup.
            let _ = fs::remove_file(&new);
        }
        written
    }
}

/// Parses the first line of a progress file.
impl FromStr for Progress {
    type Err = NoProgress;

    fn from_str(line: &str) -> Result<Progress, NoProgress> {
        let line = line.lines().next().unwrap_or_default().trim_start();
        let (part, text) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        Progress::new(part, text)
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = self.thousandths / 10;
        let tenth = self.thousandths % 10;
        match tenth {
            0 => write!(f, "{percent}%")?,
            _ => write!(f, "{percent}.{tenth}%")?,
        }
        if self.text.is_empty() { Ok(()) } else { write!(f, " {}", self.text) }
    }
}

fn thousandths(part: &str) -> Option<u16> {
    let number = |text: &str| text.parse::<f64>().ok().filter(|it| it.is_finite() && *it >= 0.0);
    let of_whole = match (part.strip_suffix('%'), part.split_once('/')) {
        (Some(percent), _) => number(percent)? / 100.0,
        (None, Some((done, whole))) => number(done)? / number(whole).filter(|it| *it > 0.0)?,
        (None, None) => number(part)?,
    };
    // Round down, so that 100 % really means done. The epsilon compensates for fractions that
    // binary floating point cannot represent.
    let is_part = of_whole <= 1.0;
    is_part.then(|| (of_whole * f64::from(WHOLE) + 1e-6).floor() as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(line: &str) -> Option<(u16, String)> {
        line.parse::<Progress>().ok().map(|it| (it.thousandths, it.text))
    }

    #[test]
    fn progress_is_a_percentage_a_fraction_or_a_ratio() {
        for (line, thousandths, text) in [
            ("40%", 400, ""),
            ("0.4 half way", 400, "half way"),
            ("3/7\tof the files\nmore lines", 428, "of the files"),
            ("  12.34%  x ", 123, "x"),
            ("29%", 290, ""),
            ("0", 0, ""),
            ("1", 1_000, ""),
            ("100%", 1_000, ""),
            ("99.99%", 999, ""),
            ("7/7 done\r", 1_000, "done"),
        ] {
            assert_eq!(reported(line), Some((thousandths, text.to_owned())), "{line:?}");
        }
        let wrong = ["", "40", "1.5", "101%", "-1%", "3/0", "0/0", "8/7", "nan", "inf%", "%", "/"];
        for line in wrong.iter().chain(&["1/nan", "half", "1/2/3"]) {
            assert_eq!(reported(line), None, "{line:?}");
        }
    }

    #[test]
    fn the_text_loses_control_characters_and_is_truncated() {
        let reported = Progress::new("1/2", "\x1b[2Ja\tb\nc").unwrap();
        assert_eq!(reported.text, "[2Ja b c");
        let long = Progress::new("1/2", &"€".repeat(100)).unwrap();
        assert_eq!(long.text, "€".repeat(PROGRESS_TEXT_BYTES / 3));
        assert!(long.to_string().len() < FILE_BYTES);
    }

    #[test]
    fn written_progress_replaces_the_old_and_can_be_read_back() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("progress");
        for progress in [Progress::new("12.5%", "an eighth"), Progress::new("7/7", "")] {
            let progress = progress.unwrap();
            progress.write(&file).unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap().parse(), Ok(progress));
        }
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "no other file is left");
        assert!(Progress::default().write(&folder.path().join("absent/progress")).is_err());
    }
}
