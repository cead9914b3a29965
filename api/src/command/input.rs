//! The origin of one input, and its division into a shared folder and each task's entry.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use client::{DraftInput, InputFrom};
use node::text::tidy_path;
use proto::description::ResultsInput;

use crate::error::{Error, Result};
use crate::source::{Root, Source};

/// The origin of an input. A path or a string is local; a [`Source`] is in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Input {
    /// A file or folder of this machine, which is uploaded with the job.
    Local(PathBuf),
    /// A stored file or folder, or the outputs of a job.
    Stored(Source),
}

impl<P: AsRef<Path>> From<P> for Input {
    fn from(path: P) -> Input {
        Input::Local(path.as_ref().to_owned())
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

/// An input in the form of the job's draft.
pub(super) enum Drafted {
    Files(DraftInput),
    Results(ResultsInput),
}

impl Input {
    /// Returns the last part of the path, unless it is a UUID or differs from task to task.
    #[doc(hidden)]
    #[must_use]
    pub fn usual_name(&self, has_table: bool) -> Option<OsString> {
        match self {
            _ if has_placeholder(self.path(), has_table) => None,
            // `.` has a name only once it is resolved.
            Input::Local(path) => path
                .file_name()
                .map(OsStr::to_owned)
                .or_else(|| Some(path.canonicalize().ok()?.file_name()?.to_owned())),
            Input::Stored(Source { root: Root::File(_), path }) if path.is_empty() => None,
            Input::Stored(source) => Some(source.file_name()),
        }
    }

    fn path(&self) -> &[u8] {
        match self {
            Input::Local(path) => path.as_os_str().as_bytes(),
            Input::Stored(source) => &source.path,
        }
    }

    pub(super) fn draft(&self, name: &str, has_table: bool) -> Result<Drafted> {
        let name = String::from_utf8_lossy(&tidy_path(name.as_bytes())).into_owned();
        let wrong = |why: &str| Error::invalid(format!("the input {name:?} {why}"));
        let text = |path: Vec<u8>| String::from_utf8(path).map_err(|_| wrong("is not UTF-8"));
        let is_divided = has_placeholder(self.path(), has_table);
        let (from, entry) = match self {
            Input::Local(path) if !is_divided => (InputFrom::Local(path.clone()), Vec::new()),
            Input::Local(_) => {
                // Upload only the folder that is needed.
                let mut parts: Vec<&[u8]> = self.path().split(|byte| *byte == b'/').collect();
                let shared = parts.iter().take_while(|it| !has_placeholder(it, has_table)).count();
                let entry = tidy_path(&parts.split_off(shared).join(&b'/'));
                let folder = parts.join(&b'/');
                if folder.is_empty() {
                    return Err(wrong("names no folder before its placeholder; ./ is this one").with_hint(
                        "write NAME=FOLDER/{index} or NAME=name:N/{line}: each task sees that entry of the folder",
                    ));
                }
                (InputFrom::Local(OsString::from_vec(folder).into()), entry)
            }
            Input::Stored(source) => {
                let (path, entry) = match is_divided {
                    true => (Vec::new(), source.path.clone()),
                    false => (source.rooted_path(), Vec::new()),
                };
                match &source.root {
                    Root::Name(name) => (InputFrom::Name { name: name.clone(), path }, entry),
                    Root::File(file) => (InputFrom::File { file: *file, path }, entry),
                    Root::Job(job) => {
                        let job = job.parse().map_err(|_| {
                            wrong("names its job without a UUID")
                                .with_hint("use Cluster::job and Job::outputs")
                        })?;
                        let path = text(source.path.clone())?;
                        let task = path.split('/').next().unwrap_or_default();
                        if !task.is_empty() && !task.contains('{') && task.parse::<u64>().is_err() {
                            return Err(wrong("names no task").with_hint(format!(
                                "write job:JOB for all tasks, or job:JOB/{{task}}/{path} for the task of the same index"
                            )));
                        }
                        return Ok(Drafted::Results(ResultsInput { name, job, path }));
                    }
                }
            }
        };
        let entry = text(entry)?;
        Ok(Drafted::Files(DraftInput { name, from, entry }))
    }
}

fn has_placeholder(path: &[u8], has_table: bool) -> bool {
    let opened = path.split(|it| *it == b'{').skip(1);
    let mut words = opened.filter_map(|rest| rest.get(..rest.iter().position(|it| *it == b'}')?));
    words.any(|word| matches!(word, b"index" | b"line") || has_table && !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_split_at_its_first_placeholder() {
        let name = |path: &str| Input::from(Source::name("n").join(path));
        for (input, wanted) in [
            (Input::from("b/c.csv"), Some(("b/c.csv", ""))),
            ("b/{index}.csv".into(), Some(("b", "{index}.csv"))),
            ("/b/c/{line}/d/".into(), Some(("/b/c", "{line}/d"))),
            ("./{line}".into(), Some((".", "{line}"))),
            ("b/{column}".into(), Some(("b/{column}", ""))),
            ("{line}".into(), None),
            ("/{line}".into(), None),
            (name("b/{index}/c"), Some(("n", "b/{index}/c"))),
            (name("b"), Some(("n/b", ""))),
            (Source::job(uuid::Uuid::max()).join("out").into(), None),
        ] {
            let found = input.draft("a", false).ok().map(|it| match it {
                Drafted::Files(DraftInput { from: InputFrom::Local(path), entry, .. }) => {
                    (path.display().to_string(), entry)
                }
                Drafted::Files(DraftInput {
                    from: InputFrom::Name { name, path }, entry, ..
                }) => (name + &String::from_utf8_lossy(&path), entry),
                _ => panic!("{input:?}"),
            });
            assert_eq!(found.as_ref().map(|it| (&*it.0, &*it.1)), wanted, "{input:?}");
        }
    }
}
