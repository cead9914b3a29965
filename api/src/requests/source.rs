//! The addresses of stored data.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::str::FromStr;

use node::text::{is_url, tidy_path};
use proto::ids::{FileId, TaskIndex};
use uuid::Uuid;

use crate::error::{Error, Result};

/// The address of a file or folder in the cluster.
///
/// Its text is that of the command line: `name:NAME[/PATH]`, `file:UUID[/PATH]`, or
/// `job:JOB[/TASK[/PATH]]` for outputs. For reading and fetching, `TASK@N` selects one attempt, and
/// `TASK@now` the one that runs.
///
/// ```
/// let source = remuda::Source::name("genome").join("chr1.fa");
/// assert_eq!("name:genome/chr1.fa".parse(), Ok(source));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    pub(crate) root: Root,
    /// The path below the root, without empty parts.
    pub(crate) path: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Root {
    Name(String),
    File(FileId),
    /// The UUID of a job, or any other text that selects one.
    Job(String),
}

impl Source {
    /// The most bytes of a stored file: almost 4 TiB.
    pub const LARGEST_FILE: u64 = proto::limits::FILE_BYTES;

    /// Returns the address of the file or folder that has this name.
    pub fn name(name: impl Into<String>) -> Source {
        Source { root: Root::Name(name.into()), path: Vec::new() }
    }

    /// Returns the address of the stored file or folder with this UUID.
    #[must_use]
    pub fn file(file: Uuid) -> Source {
        Source { root: Root::File(FileId(file.as_u128())), path: Vec::new() }
    }

    /// Returns the address of a job's outputs: a folder for each task, named by its position. Each
    /// has the task's files, and its `stdout` and `stderr`.
    #[must_use]
    pub fn job(job: Uuid) -> Source {
        Source { root: Root::Job(job.to_string()), path: Vec::new() }
    }

    /// Returns the address of an entry of this folder.
    #[must_use]
    pub fn join(&self, path: impl AsRef<Path>) -> Source {
        let parts = [&b"."[..], &self.path, path.as_ref().as_os_str().as_bytes()];
        Source { root: self.root.clone(), path: tidy_path(&parts.join(&b'/')) }
    }

    /// Returns true if a text begins like an address, as opposed to a plain name or a local path.
    #[doc(hidden)]
    #[must_use]
    pub fn has_prefix(text: &OsStr) -> bool {
        ["name:", "file:", "job:"].iter().any(|kind| text.as_bytes().starts_with(kind.as_bytes()))
    }

    /// Parses an address whose path need not be UTF-8.
    pub fn parse(text: impl AsRef<OsStr>) -> Result<Source> {
        let text = text.as_ref();
        let wrong = || {
            let error = Error::invalid(format!(
                "{text:?} is not the address of a stored file, folder or output"
            ));
            match text.to_str().filter(|text| !text.is_empty() && !text.contains(':')) {
                None if is_url(text.as_bytes()) => {
                    error.with_hint("import it first, and write name:NAME: remuda put URL NAME")
                }
                Some(text) => {
                    error.with_hint(format!("write name:{text}, or job:{text} for a job"))
                }
                None => error.with_hint(
                    "write name:NAME[/PATH] or file:UUID[/PATH], as `remuda put` prints it, or \
                     job:JOB[/TASK[/PATH]]",
                ),
            }
        };
        let (kind, rest) = split_at(text.as_bytes(), b':');
        let (root, path) = split_at(rest.ok_or_else(wrong)?, b'/');
        let root = str::from_utf8(root).map_err(|_| wrong())?;
        let path = tidy_path(&[b"./", path.unwrap_or_default()].concat());
        if path.split(|byte| *byte == b'/').any(|part| part == b"..") {
            return Err(Error::invalid(format!("the path in {text:?} contains .."))
                .with_hint("write the path from the stored folder on, without .."));
        }
        let invalid = |error: &dyn std::error::Error| Error::invalid(error.to_string());
        let root = match kind {
            b"name" => proto::name::key(root)
                .map(|_| Root::Name(root.into()))
                .map_err(|it| invalid(&it))?,
            b"file" => Root::File(root.parse().map_err(|error| invalid(&error))?),
            b"job" if !root.is_empty() => task_and_path(&path).map(|_| Root::Job(root.into()))?,
            _ => return Err(wrong()),
        };
        Ok(Source { root, path })
    }

    /// Returns the last part of the address, which is the usual name of a local copy.
    #[must_use]
    pub fn file_name(&self) -> OsString {
        match (self.path.rsplit(|byte| *byte == b'/').next(), &self.root) {
            (Some(part @ [_, ..]), _) => OsStr::from_bytes(part).to_owned(),
            (_, Root::Name(name) | Root::Job(name)) => name.into(),
            (_, Root::File(file)) => file.to_string().into(),
        }
    }

    /// Returns true for an address such as `job:JOB/TASK@now`.
    #[doc(hidden)]
    #[must_use]
    pub fn is_of_running_task(&self) -> bool {
        let place = task_and_path(&self.path).ok().flatten();
        matches!(self.root, Root::Job(_)) && place.is_some_and(TaskPath::is_running)
    }

    /// Refuses the address of an attempt, for a use that takes only the results of done tasks.
    pub(crate) fn refuse_attempt(&self) -> Result<()> {
        match (&self.root, task_and_path(&self.path)) {
            (Root::Job(_), Ok(Some(TaskPath { attempt: Some(_), .. }))) => {
                Err(Error::invalid(format!("{self} is an attempt, and not a result"))
                    .with_hint(format!("fetch it, and use the copy: remuda get {self}")))
            }
            _ => Ok(()),
        }
    }

    /// Returns the path as the client's messages and job descriptions have it.
    pub(crate) fn rooted_path(&self) -> Vec<u8> {
        if self.path.is_empty() { Vec::new() } else { [b"/", &self.path[..]].concat() }
    }
}

impl FromStr for Source {
    type Err = Error;

    fn from_str(text: &str) -> Result<Source> {
        Source::parse(text)
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.root {
            Root::Name(name) => write!(f, "name:{name}"),
            Root::File(file) => write!(f, "file:{file}"),
            Root::Job(job) => write!(f, "job:{job}"),
        }?;
        f.write_str(&String::from_utf8_lossy(&self.rooted_path()))
    }
}

/// The part of an address behind `job:JOB/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TaskPath<'a> {
    pub(crate) task: TaskIndex,
    /// The text behind `@`. It is empty in the address that lists the attempts.
    pub(crate) attempt: Option<&'a [u8]>,
    pub(crate) path: &'a [u8],
}

impl TaskPath<'_> {
    pub(crate) fn is_running(self) -> bool {
        self.attempt == Some(b"now")
    }
}

/// Splits the path of a job's outputs, if it names a task.
pub(crate) fn task_and_path(path: &[u8]) -> Result<Option<TaskPath<'_>>> {
    let (task, path) = split_at(path, b'/');
    let (task, attempt) = split_at(task, b'@');
    let task = String::from_utf8_lossy(task);
    match task.parse() {
        _ if task.is_empty() && attempt.is_none() => Ok(None),
        Ok(task) => {
            Ok(Some(TaskPath { task: TaskIndex(task), attempt, path: path.unwrap_or_default() }))
        }
        Err(_) => Err(Error::invalid(format!("{task:?} is not a task index"))
            .with_hint("write job:JOB/TASK[/PATH] with the task's index, from 0 on")),
    }
}

fn split_at(text: &[u8], separator: u8) -> (&[u8], Option<&[u8]>) {
    let mut parts = text.splitn(2, |byte| *byte == separator);
    (parts.next().unwrap_or_default(), parts.next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_has_a_root_and_a_tidy_path() {
        let file = FileId(7).to_string();
        for (text, tidy, file_name) in [
            (&*format!("file:{file}"), &*format!("file:{file}"), &*file),
            ("name:data/a:b/c d/", "name:data/a:b/c d", "c d"),
            ("name:data", "name:data", "data"),
            ("job:last/", "job:last", "last"),
            ("job:my job/7", "job:my job/7", "7"),
            ("job:j/3//a/./b/", "job:j/3/a/b", "b"),
        ] {
            let source = Source::parse(text).unwrap();
            assert_eq!((source.to_string(), source.file_name()), (tidy.into(), file_name.into()));
        }
        let raw = Source::parse(OsStr::from_bytes(b"name:data/\xff")).unwrap();
        assert_eq!(raw.file_name(), OsStr::from_bytes(b"\xff"));
        assert_eq!(
            task_and_path(b"3/a/b"),
            Ok(Some(TaskPath { task: TaskIndex(3), attempt: None, path: b"a/b" }))
        );
    }

    #[test]
    fn wrong_sources_are_refused() {
        let stored = ["", "data", "file:", "file:x", "name:", "name:..", "name:a/../b", "x:y"];
        let outputs = ["job:", "job:/0", "job:j/x", "job:j/-1", "job:j/0/../a", "job:j/0x1"];
        for wrong in stored.into_iter().chain(outputs) {
            assert!(Source::parse(wrong).is_err(), "{wrong}");
        }
    }
}
