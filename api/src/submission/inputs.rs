//! Divides an input into what all tasks share and each task's entry, and says how it gets into the cluster.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use client::InputFrom;
use node::text::tidy_path;
use proto::description::WORKDIR_INPUT;
use proto::sentence;

use crate::command::{Braces, Input, check_task};
use crate::error::{Error, Result};
use crate::local::files::open_file;
use crate::remote::{ImageSource, Import, Location};
use crate::requests::source::{Root, Source};

/// A file or folder that tasks read under `$REMUDA_INPUTS`, unless it is among the outputs of a job.
#[derive(Clone, Debug)]
pub(crate) struct JobInput {
    pub(crate) name: String,
    /// For a folder of which each task sees a different entry, the path of that entry. Empty otherwise.
    pub(crate) entry: String,
    pub(crate) origin: Origin,
}

#[derive(Clone, Debug)]
pub(crate) enum Origin {
    /// The client can store them, or find them. The others become a stored file first.
    Files(InputFrom),
    Import(Box<Import>),
    Rows(RowInput),
}

/// An input of which each row names its own file.
#[derive(Clone, Debug, Default)]
pub(crate) struct RowInput {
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

impl JobInput {
    pub(super) fn whole(name: &str, origin: Origin) -> JobInput {
        JobInput { name: name.to_owned(), entry: String::new(), origin }
    }

    pub(super) fn local_path(&self) -> Option<&Path> {
        if let Origin::Files(InputFrom::Local(path)) = &self.origin { Some(path) } else { None }
    }

    pub(super) fn local_workdir(&self) -> Option<&Path> {
        if self.name == WORKDIR_INPUT { self.local_path() } else { None }
    }

    /// Fails if a local file or folder cannot be read.
    pub(super) fn check_local(&self) -> Result<()> {
        let Some(path) = self.local_path() else { return Ok(()) };
        let readable = if path.is_dir() {
            std::fs::read_dir(path)
                .map(drop)
                .map_err(|error| Error::unreadable("input", path, &error))
        } else {
            open_file("input", path).map(drop)
        };
        let hint = "for data on the cluster, write name:N or file:UUID; list it with: remuda ls";
        readable.map_err(|error| error.with_hint_if_unreadable(hint))?;
        if !self.entry.is_empty() && !path.is_dir() {
            return Err(Error::invalid(format!("the input {} is not a folder", path.display())));
        }
        Ok(())
    }
}

pub(super) fn tidy_name(name: &str) -> String {
    String::from_utf8_lossy(&tidy_path(name.as_bytes())).into_owned()
}

/// Converts a path inside the input of this name.
pub(super) fn path_as_text(name: &str, path: &[u8]) -> Result<String> {
    String::from_utf8(path.to_vec())
        .map_err(|_| Error::invalid(format!("the input {name:?} is not UTF-8")))
}

impl Input {
    /// Returns `None` for the outputs of a job, which are among the dependencies.
    pub(super) fn plan(&self, name: &str, braces: Braces) -> Result<Option<JobInput>> {
        let name = tidy_name(name);
        if self.is_named_by_rows(braces) {
            let rows = RowInput {
                name: name.clone(),
                template: self.path().to_vec(),
                ..RowInput::default()
            };
            return Ok(Some(JobInput {
                name,
                entry: "{index}".into(),
                origin: Origin::Rows(rows),
            }));
        }
        let ready = |from, entry: &[u8]| {
            Ok(Some(JobInput {
                name: name.clone(),
                origin: Origin::Files(from),
                entry: path_as_text(&name, entry)?,
            }))
        };
        let is_per_task = braces.are_in(self.path());
        match self {
            Input::Local(path) if !is_per_task => ready(InputFrom::Local(path.clone()), b""),
            Input::Local(_) => {
                // Upload only the folder that is needed.
                let mut parts = Vec::from_iter(self.path().split(|byte| *byte == b'/'));
                let shared_count = parts.iter().take_while(|part| !braces.are_in(part)).count();
                let entry = tidy_path(&parts.split_off(shared_count).join(&b'/'));
                ready(InputFrom::Local(OsString::from_vec(parts.join(&b'/')).into()), &entry)
            }
            Input::Url(url) => {
                let (shared, entry) = braces.split_url(url);
                let import = Import::Data(Location::parse(shared)?);
                Ok(Some(JobInput {
                    name,
                    entry: tidy_name(entry),
                    origin: Origin::Import(import.into()),
                }))
            }
            Input::Job { job, path } => check_task(job, path).map(|()| None),
            Input::Stored(source) => {
                let path = if is_per_task { Vec::new() } else { source.rooted_path() };
                let entry = if is_per_task { self.path() } else { b"" };
                match &source.root {
                    Root::Name(name) => ready(InputFrom::Name { name: name.clone(), path }, entry),
                    Root::File(file) => ready(InputFrom::File { file: *file, path }, entry),
                    Root::Job(job) => {
                        check_task(job, &path_as_text(&name, self.path())?).map(|()| None)
                    }
                }
            }
        }
    }

    /// Returns the import that makes this an image, unless it is stored.
    pub(super) fn image_import(&self) -> Result<Option<Import>> {
        let source = self.outside().map(ImageSource::parse).transpose();
        Ok(source.map_err(|error| Error::from(error).about("image"))?.map(Import::Image))
    }

    /// Returns the import that makes this a conda environment, unless it is stored.
    pub(super) fn conda_import(&self) -> Result<Option<Import>> {
        match self.outside() {
            Some(file) if !file.is_file() => {
                Err(Error::invalid(sentence!([conda], "{conda} {} is not a file", file.display()))
                    .with_hint("describe the environment: conda env export >environment.yml")
                    .about("conda"))
            }
            file => Ok(file.map(|file| Import::Conda(file.into()))),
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
            let planned = input.plan("a", Braces::IndexAndLine).ok().flatten();
            let found = planned.map(|JobInput { origin, entry, .. }| match origin {
                Origin::Files(InputFrom::Local(path)) => (path.display().to_string(), entry),
                Origin::Files(InputFrom::Name { name, path }) => {
                    (name + &String::from_utf8_lossy(&path), entry)
                }
                Origin::Rows(_) => ("the rows".into(), entry),
                _ => panic!("{input:?}"),
            });
            assert_eq!(found.as_ref().map(|it| (&*it.0, &*it.1)), wanted, "{input:?}");
        }
    }
}
