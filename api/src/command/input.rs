//! The origin of one input, as the user names it.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use node::text::{is_url, tidy_path};
use template::Part;

use crate::error::{Error, Result};
use crate::remote::Location;
use crate::requests::source::{Root, Source};

/// The origin of an input. A path or a string is local unless it is a URL; a [`Source`] is in the
/// cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Input {
    /// A file or folder of this machine, which is uploaded with the job.
    Local(PathBuf),
    /// A stored file or folder, or the outputs of a job.
    Stored(Source),
    /// An object or prefix in S3, or a file on the web, which workers import when the job is submitted.
    Url(String),
    /// The outputs of a job with all its retries.
    Job {
        /// A text as [`Command::after_job`](crate::Command::after_job) takes it.
        job: String,
        /// Empty, or `TASK[/PATH]`.
        path: String,
    },
}

impl<P: AsRef<Path>> From<P> for Input {
    fn from(path: P) -> Input {
        match path.as_ref().to_str().filter(|text| is_url(text.as_bytes())) {
            Some(url) => Input::Url(url.to_owned()),
            None => Input::Local(path.as_ref().to_owned()),
        }
    }
}

impl From<Source> for Input {
    fn from(source: Source) -> Input {
        Input::Stored(source)
    }
}

impl From<&Source> for Input {
    fn from(source: &Source) -> Input {
        Input::Stored(source.clone())
    }
}

impl Input {
    /// Parses a value of `--input`: `name:NAME[/PATH]`, `file:UUID[/PATH]`, `job:JOB[/TASK[/PATH]]`, a
    /// URL, or else a local path.
    pub fn parse(text: impl AsRef<OsStr>) -> Result<Input> {
        let text = text.as_ref();
        let not_text = || Error::invalid(format!("{text:?} is not UTF-8"));
        if let Some(rest) = text.as_bytes().strip_prefix(b"job:") {
            let rest = String::from_utf8(tidy_path(rest)).map_err(|_| not_text())?;
            let (job, path) = rest.split_once('/').unwrap_or((&rest, ""));
            check_task(job, path)?;
            return Ok(Input::Job { job: job.to_owned(), path: path.to_owned() });
        } else if is_url(text.as_bytes()) {
            let url = text.to_str().ok_or_else(not_text)?;
            return Location::parse(Braces::AnyWord.split_url(url).0)
                .map(|_| url.into())
                .map_err(Error::from);
        }
        Input::parse_software(text)
    }

    /// Parses a value of `--image` or `--conda`: an address in the cluster, or else what is imported.
    #[doc(hidden)]
    pub fn parse_software(text: impl AsRef<OsStr>) -> Result<Input> {
        let text = text.as_ref();
        Ok(if Source::has_prefix(text) { Source::parse(text)?.into() } else { text.into() })
    }

    /// Returns the last part of the path, unless it is a UUID or differs from task to task.
    #[doc(hidden)]
    #[must_use]
    pub fn usual_name(&self, has_table: bool) -> Option<OsString> {
        match self {
            Input::Job { job, path } => {
                let last = if path.is_empty() { job } else { path.rsplit('/').next()? };
                (!last.contains('{')).then(|| last.into())
            }
            _ if Braces::of(has_table).are_in(self.path()) => None,
            Input::Url(url) => Location::parse(url).ok()?.file_name().map(OsString::from),
            // `.` has a name only once it is resolved.
            Input::Local(path) => path
                .file_name()
                .map(OsStr::to_owned)
                .or_else(|| Some(path.canonicalize().ok()?.file_name()?.to_owned())),
            Input::Stored(Source { root: Root::File(_), path }) if path.is_empty() => None,
            Input::Stored(source) => Some(source.file_name()),
        }
    }

    /// Returns true if each row names a file of its own: no folder holds them all.
    pub(crate) fn is_named_by_rows(&self, braces: Braces) -> bool {
        let first = self.path().split(|byte| *byte == b'/').find(|part| !part.is_empty());
        match self {
            Input::Local(_) => first.is_some_and(|part| braces.are_in(part)),
            Input::Url(url) => !url.starts_with("s3://") && braces.are_in(self.path()),
            Input::Stored(_) | Input::Job { .. } => false,
        }
    }

    pub(crate) fn path(&self) -> &[u8] {
        match self {
            Input::Local(path) => path.as_os_str().as_bytes(),
            Input::Stored(source) => &source.path,
            Input::Url(text) | Input::Job { path: text, .. } => text.as_bytes(),
        }
    }
}

pub(crate) fn check_task(job: &str, path: &str) -> Result<()> {
    let task = path.split('/').next().unwrap_or_default();
    if task.is_empty() || task.contains('{') || task.parse::<u64>().is_ok() {
        return Ok(());
    }
    Source { root: Root::Job(job.into()), path: path.into() }.refuse_attempt()?;
    Err(Error::invalid(format!("the input \"job:{job}/{path}\" names no task")).with_hint(format!(
        "write job:{job} for all tasks, or job:{job}/{{task}}/{path} for the task of the same index"
    )))
}

/// The words in braces that are placeholders in a path.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Braces {
    Text,
    IndexAndLine,
    /// The job has a table.
    AnyWord,
}

impl Braces {
    pub(crate) fn of(has_table: bool) -> Braces {
        if has_table { Braces::AnyWord } else { Braces::IndexAndLine }
    }

    /// Returns true if a path has a placeholder.
    pub(crate) fn are_in(self, path: &[u8]) -> bool {
        let opened = path.split(|byte| *byte == b'{').skip(1);
        let mut words =
            opened.filter_map(|rest| rest.get(..rest.iter().position(|byte| *byte == b'}')?));
        words.any(|word| match self {
            Braces::Text => false,
            Braces::IndexAndLine => Part::readings(&String::from_utf8_lossy(word))
                .any(|(name, _)| name == "index" || name == "line"),
            Braces::AnyWord => true,
        })
    }

    /// Splits a URL before the first part of its path that has a placeholder.
    pub(crate) fn split_url(self, url: &str) -> (&str, &str) {
        let shared = url.split_inclusive('/').take_while(|part| !self.are_in(part.as_bytes()));
        url.split_at(shared.map(str::len).sum())
    }
}
