//! Divides an input into what all tasks share and each task's entry, and says how it gets into the cluster.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use client::{DraftInput, InputFrom};
use node::text::tidy_path;
use proto::ids::FileId;

use crate::command::{Braces, Input, check_task};
use crate::error::{Error, Result};
use crate::remote::{ImageSource, Import, Location};
use crate::requests::source::{Root, Source};

pub(super) enum Drafted {
    /// The client can store it, or find it.
    Ready(DraftInput),
    Pending(PendingInput),
    /// It is among the job's dependencies.
    Results,
}

/// An input that joins the draft once it is stored.
#[derive(Clone, Debug)]
pub(crate) struct PendingInput {
    pub(crate) name: String,
    pub(crate) entry: String,
    pub(crate) source: PendingSource,
}

#[derive(Clone, Debug)]
pub(crate) enum PendingSource {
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

impl PendingInput {
    pub(super) fn of_import(name: &str, import: Import, entry: String) -> PendingInput {
        PendingInput { name: name.to_owned(), entry, source: PendingSource::Import(import.into()) }
    }

    pub(super) fn stored_as(&self, file: FileId) -> DraftInput {
        let from = InputFrom::File { file, path: Vec::new() };
        DraftInput { name: self.name.clone(), from, entry: self.entry.clone() }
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
    pub(super) fn draft(&self, name: &str, braces: Braces) -> Result<Drafted> {
        let name = tidy_name(name);
        if self.is_named_by_rows(braces) {
            let rows = RowInput {
                name: name.clone(),
                template: self.path().to_vec(),
                ..RowInput::default()
            };
            let source = PendingSource::Rows(rows);
            return Ok(Drafted::Pending(PendingInput { name, entry: "{index}".into(), source }));
        }
        let ready = |from, entry: &[u8]| {
            Ok(Drafted::Ready(DraftInput {
                name: name.clone(),
                from,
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
                Ok(Drafted::Pending(PendingInput::of_import(&name, import, tidy_name(entry))))
            }
            Input::Job { job, path } => check_task(job, path).map(|()| Drafted::Results),
            Input::Stored(source) => {
                let path = if is_per_task { Vec::new() } else { source.rooted_path() };
                let entry = if is_per_task { self.path() } else { b"" };
                match &source.root {
                    Root::Name(name) => ready(InputFrom::Name { name: name.clone(), path }, entry),
                    Root::File(file) => ready(InputFrom::File { file: *file, path }, entry),
                    Root::Job(job) => check_task(job, &path_as_text(&name, self.path())?)
                        .map(|()| Drafted::Results),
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
                Err(Error::invalid(format!("--conda {} is not a file", file.display()))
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
            let found = input.draft("a", Braces::IndexAndLine).ok().map(|it| match it {
                Drafted::Ready(DraftInput { from: InputFrom::Local(path), entry, .. }) => {
                    (path.display().to_string(), entry)
                }
                Drafted::Ready(DraftInput {
                    from: InputFrom::Name { name, path }, entry, ..
                }) => (name + &String::from_utf8_lossy(&path), entry),
                Drafted::Pending(PendingInput { entry, .. }) => ("the rows".into(), entry),
                _ => panic!("{input:?}"),
            });
            assert_eq!(found.as_ref().map(|it| (&*it.0, &*it.1)), wanted, "{input:?}");
        }
    }
}
