//! The origin of one input, and its division into a shared folder and each task's entry.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use client::{DraftInput, InputFrom};
use node::text::{is_url, tidy_path};
use proto::description::ResultsInput;
use proto::ids::FileId;
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::remote::{ImageSource, Import, Location};
use crate::source::{Root, Source};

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
        match path.as_ref().to_str().filter(|it| is_url(it.as_bytes())) {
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

/// An input in the form of the job's draft.
pub(super) enum Drafted {
    Files(DraftInput),
    Results(ResultsInput),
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
    pub(super) fn is_named_by_rows(&self, braces: Braces) -> bool {
        let first = self.path().split(|it| *it == b'/').find(|it| !it.is_empty());
        match self {
            Input::Local(_) => first.is_some_and(|it| braces.are_in(it)),
            Input::Url(url) => !url.starts_with("s3://") && braces.are_in(self.path()),
            Input::Stored(_) | Input::Job { .. } => false,
        }
    }

    fn path(&self) -> &[u8] {
        match self {
            Input::Local(path) => path.as_os_str().as_bytes(),
            Input::Stored(source) => &source.path,
            Input::Url(text) | Input::Job { path: text, .. } => text.as_bytes(),
        }
    }

    pub(super) fn draft(
        &self,
        name: &str,
        braces: Braces,
        imports: &mut Imports,
    ) -> Result<Drafted> {
        let name = String::from_utf8_lossy(&tidy_path(name.as_bytes())).into_owned();
        let wrong = |why: &str| Error::invalid(format!("the input {name:?} {why}"));
        let text = |path: Vec<u8>| String::from_utf8(path).map_err(|_| wrong("is not UTF-8"));
        let is_divided = braces.are_in(self.path());
        let (from, entry) = match self {
            _ if self.is_named_by_rows(braces) => {
                return Ok(Drafted::Files(imports.add_rows(name, self.path().to_vec())));
            }
            Input::Local(path) if !is_divided => (InputFrom::Local(path.clone()), Vec::new()),
            Input::Local(_) => {
                // Upload only the folder that is needed.
                let mut parts: Vec<&[u8]> = self.path().split(|byte| *byte == b'/').collect();
                let shared = parts.iter().take_while(|it| !braces.are_in(it)).count();
                let entry = tidy_path(&parts.split_off(shared).join(&b'/'));
                (InputFrom::Local(OsString::from_vec(parts.join(&b'/')).into()), entry)
            }
            Input::Url(url) => {
                let (shared, entry) = braces.split_url(url);
                let location = Location::parse(shared)?;
                let entry = text(tidy_path(entry.as_bytes()))?;
                return Ok(Drafted::Files(imports.add(name, Import::Data(location), entry)));
            }
            Input::Job { job, path } => return results(name, job, path.clone()),
            Input::Stored(source) => {
                let (path, entry) = match is_divided {
                    true => (Vec::new(), source.path.clone()),
                    false => (source.rooted_path(), Vec::new()),
                };
                match &source.root {
                    Root::Name(name) => (InputFrom::Name { name: name.clone(), path }, entry),
                    Root::File(file) => (InputFrom::File { file: *file, path }, entry),
                    Root::Job(job) => {
                        return results(name.clone(), job, text(source.path.clone())?);
                    }
                }
            }
        };
        let entry = text(entry)?;
        Ok(Drafted::Files(DraftInput { name, from, entry }))
    }
}

/// An input that each row names. Until it is stored, the draft has a random UUID in its place.
#[derive(Clone, Debug)]
pub(crate) struct RowInput {
    pub(crate) stand_in: FileId,
    pub(crate) name: String,
    /// The text that names a row's file once its placeholders are filled.
    pub(crate) template: Vec<u8>,
    /// The `{index}` of each task, and what its row names.
    pub(crate) cells: Vec<(u64, Cell)>,
    /// The local files and their size.
    pub(crate) extent: client::Extent,
}

#[derive(Clone, Debug)]
pub(crate) enum Cell {
    Empty,
    Local(PathBuf),
    Url(Box<Location>),
    Stored(Box<Source>),
}

/// The imports of one command. Until one is done, the draft has a random UUID in its place.
#[derive(Clone, Debug, Default)]
pub(crate) struct Imports {
    pub(super) wholes: Vec<(FileId, Import)>,
    pub(crate) of_rows: Vec<RowInput>,
    /// Keeps the finished imports on storage while the rest of the flow is uploaded.
    pub(super) protecting: Option<std::sync::Arc<client::Client>>,
}

impl Imports {
    /// Returns the input that an import becomes.
    pub(super) fn add(&mut self, name: String, import: Import, entry: String) -> DraftInput {
        let file = FileId(Uuid::new_v4().as_u128());
        self.wholes.push((file, import));
        DraftInput { name, from: InputFrom::File { file, path: Vec::new() }, entry }
    }

    fn add_rows(&mut self, name: String, template: Vec<u8>) -> DraftInput {
        let file = FileId(Uuid::new_v4().as_u128());
        let cells = Vec::new();
        let extent = Default::default();
        self.of_rows.push(RowInput { stand_in: file, name: name.clone(), template, cells, extent });
        DraftInput {
            name,
            from: InputFrom::File { file, path: Vec::new() },
            entry: "{index}".into(),
        }
    }
}

impl Input {
    /// Returns the import that makes this an image, unless it is stored.
    pub(super) fn image_import(&self) -> Result<Option<Import>> {
        let source = self.outside().map(ImageSource::parse).transpose();
        Ok(source.map_err(|it| Error::from(it).about("image"))?.map(Import::Image))
    }

    /// Returns the import that makes this a conda environment, unless it is stored.
    pub(super) fn conda_import(&self) -> Result<Option<Import>> {
        match self.outside() {
            Some(file) if !file.is_file() => {
                Err(Error::invalid(format!("--conda {} is not a file", file.display()))
                    .with_hint("describe the environment: conda env export >environment.yml")
                    .about("conda"))
            }
            file => Ok(file.map(|it| Import::Conda(it.into()))),
        }
    }

    fn outside(&self) -> Option<&Path> {
        match self {
            Input::Local(path) => Some(path),
            Input::Url(url) => Some(url.as_ref()),
            Input::Stored(_) | Input::Job { .. } => None,
        }
    }
}

fn results(name: String, job: &str, path: String) -> Result<Drafted> {
    check_task(job, &path)?;
    let job = job.parse().map_err(|_| {
        Error::invalid(format!("the input {name:?} names its job without a UUID"))
            .with_hint("Cluster::submit finds such a job")
    })?;
    Ok(Drafted::Results(ResultsInput { name, job, path }))
}

fn check_task(job: &str, path: &str) -> Result<()> {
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
pub(super) enum Braces {
    Text,
    IndexAndLine,
    /// The job has a table.
    AnyWord,
}

impl Braces {
    pub(super) fn of(has_table: bool) -> Braces {
        if has_table { Braces::AnyWord } else { Braces::IndexAndLine }
    }

    /// Returns true if a path has a placeholder.
    fn are_in(self, path: &[u8]) -> bool {
        let opened = path.split(|it| *it == b'{').skip(1);
        let mut words =
            opened.filter_map(|rest| rest.get(..rest.iter().position(|it| *it == b'}')?));
        words.any(|word| match self {
            Braces::Text => false,
            Braces::IndexAndLine => matches!(word, b"index" | b"line"),
            Braces::AnyWord => !word.is_empty(),
        })
    }

    /// Splits a URL before the first part of its path that has a placeholder.
    fn split_url(self, url: &str) -> (&str, &str) {
        let shared = url.split_inclusive('/').take_while(|it| !self.are_in(it.as_bytes()));
        url.split_at(shared.map(str::len).sum())
    }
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
            ("{line}".into(), Some(("the rows", "{index}"))),
            ("/{line}".into(), Some(("the rows", "{index}"))),
            (name("b/{index}/c"), Some(("n", "b/{index}/c"))),
            (name("b"), Some(("n/b", ""))),
            (Source::job(uuid::Uuid::max()).join("out").into(), None),
        ] {
            let found =
                input.draft("a", Braces::IndexAndLine, &mut Imports::default()).ok().map(|it| {
                    match it {
                        Drafted::Files(DraftInput {
                            from: InputFrom::Local(path), entry, ..
                        }) => (path.display().to_string(), entry),
                        Drafted::Files(DraftInput {
                            from: InputFrom::Name { name, path },
                            entry,
                            ..
                        }) => (name + &String::from_utf8_lossy(&path), entry),
                        Drafted::Files(DraftInput { entry, .. }) => ("the rows".into(), entry),
                        Drafted::Results(_) => panic!("{input:?}"),
                    }
                });
            assert_eq!(found.as_ref().map(|it| (&*it.0, &*it.1)), wanted, "{input:?}");
        }
    }
}
