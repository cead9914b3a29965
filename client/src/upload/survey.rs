//! Measures how much an upload of a draft would read and send, without sending anything.
//!
//! The survey walks the same folders and fails in the same cases as the upload. It does not know
//! which blocks the cluster already has, so its result is an upper bound.

use std::path::Path;

use proto::description::JobDescription;
use proto::ids::FileId;
use proto::tree::{Folder, Node};

use super::draft::{CheckedDraft, Draft, DraftInput, DraftProgram, InputFrom, Tasks, Work};
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::tree::walk::{Visitor, walk};
use crate::files::tree::{FolderOptions, Resolved};

/// A count of local files and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// The number of files.
    pub files: u64,
    /// Their total size in bytes.
    pub bytes: u64,
}

/// The sizes of the local parts of a draft.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The program or script, or `None` if it is installed on the workers.
    pub program: Option<Extent>,
    /// The lines, or `None` if the tasks have none.
    pub lines: Option<Extent>,
    /// The inputs in the draft's order, with `None` for an input that is already in the cluster.
    pub inputs: Vec<Option<Extent>>,
}

impl Extent {
    /// Measures a local file or folder.
    pub fn of_path(path: &Path) -> Result<Extent, ClientError> {
        extent(path, &FolderOptions::default(), &mut Vec::new())
    }
}

impl Survey {
    /// Returns the sum of all parts.
    #[must_use]
    pub fn whole(&self) -> Extent {
        let parts = self.inputs.iter().chain([&self.program, &self.lines]).flatten();
        parts.fold(Extent::default(), |sum, it| Extent {
            files: sum.files + it.files,
            bytes: sum.bytes + it.bytes,
        })
    }
}

impl CheckedDraft {
    /// Returns all settings except the work, the inputs and the tasks.
    #[must_use]
    pub fn settings(&self) -> &JobDescription {
        &self.draft.settings
    }

    /// Returns the draft after checking.
    #[must_use]
    pub fn draft(&self) -> &Draft {
        &self.draft
    }

    /// Measures everything that an upload would store. Opens each file but reads none.
    ///
    /// # Errors
    /// [`ClientError`], with the path that could not be stored.
    pub fn survey(&self) -> Result<Survey, ClientError> {
        Ok(self.survey_with_notes()?.0)
    }

    /// Works like [`CheckedDraft::survey`]. Also returns the notes that storing the folders would
    /// produce.
    pub fn survey_with_notes(&self) -> Result<(Survey, Vec<String>), ClientError> {
        let mut notes = Vec::new();
        let memory = |bytes: &[u8]| Extent { files: 1, bytes: bytes.len() as u64 };
        let program = match &self.draft.work {
            Work::Command { program: DraftProgram::Local(path), .. } => Some(file(path)?),
            Work::Command { program: DraftProgram::Script(script), .. } => Some(memory(script)),
            Work::Command { program: DraftProgram::Installed(_), .. } | Work::Noop(_) => None,
        };
        let lines = match (&self.draft.tasks, &self.lines) {
            (Tasks::EachLine(_), Some(index)) => {
                let bytes = index.text_length + index.offsets.len() as u64;
                Some(Extent { files: 2, bytes })
            }
            _ => None,
        };
        let input = |input: &DraftInput| match &input.from {
            InputFrom::Local(path) => {
                extent(path, &self.extras.folder_options(input), &mut notes).map(Some)
            }
            InputFrom::Name { .. } | InputFrom::File { .. } => Ok(None),
        };
        let inputs = self.draft.inputs.iter().map(input).collect::<Result<_, _>>()?;
        Ok((Survey { program, lines, inputs }, notes))
    }
}

impl Client {
    /// Checks that the inputs that a draft takes from the cluster exist there.
    ///
    /// # Errors
    /// The [`ClientError`] that [`Client::upload`] would return.
    pub fn look_up_inputs(&self, draft: &CheckedDraft) -> Result<(), ClientError> {
        for input in &draft.draft.inputs {
            let found = match &input.from {
                InputFrom::Local(_) => continue,
                InputFrom::Name { name, path } => self.resolve(self.name(name)?.pointer, path)?,
                InputFrom::File { file, path } => self.resolve_file(*file, path)?,
            };
            if !input.entry.is_empty() && !matches!(found, Resolved::Folder(_)) {
                return Err(ClientError::NoEntry { path: input.entry.clone() });
            }
        }
        Ok(())
    }
}

/// Measures a file or folder that the user named, following a link to it.
fn extent(
    path: &Path,
    options: &FolderOptions,
    notes: &mut Vec<String>,
) -> Result<Extent, ClientError> {
    let metadata = std::fs::metadata(path);
    let metadata = metadata.map_err(|error| ClientError::file("look at", path, error))?;
    if !metadata.is_dir() {
        return file(path);
    }
    let mut sum = Extent::default();
    notes.extend(walk(path, options, &mut sum)?.1);
    Ok(sum)
}

fn file(path: &Path) -> Result<Extent, ClientError> {
    let opened = std::fs::File::open(path).and_then(|file| file.metadata());
    let metadata = opened.map_err(|error| ClientError::file("read", path, error))?;
    Ok(Extent { files: 1, bytes: metadata.len() })
}

impl Visitor for Extent {
    fn file(&mut self, path: &Path, _: u64) -> Result<(FileId, u64), ClientError> {
        let bytes = file(path)?.bytes;
        *self = Extent { files: self.files + 1, bytes: self.bytes + bytes };
        Ok((FileId(1), bytes))
    }

    fn folder(&mut self, _: &Path, _: Folder) -> Result<Node, ClientError> {
        Ok(Node::Folder(Folder::default()))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;
    use crate::upload::LinesFrom;

    fn draft(inputs: &[(&str, InputFrom)]) -> Draft {
        let work = Work::Command {
            program: DraftProgram::Script(b"#!/bin/sh\n".to_vec()),
            arguments: Vec::new(),
        };
        let input = |(name, from): &(&str, InputFrom)| DraftInput {
            name: (*name).to_owned(),
            from: from.clone(),
            entry: String::new(),
        };
        Draft { inputs: inputs.iter().map(input).collect(), ..Draft::new(work) }
    }

    #[test]
    fn the_local_files_of_a_draft_are_counted() {
        let here = tempfile::tempdir().unwrap();
        let folder = here.path().join("folder");
        std::fs::create_dir_all(folder.join("inner")).unwrap();
        std::fs::write(folder.join("a"), "12345").unwrap();
        std::fs::write(folder.join("inner/b"), "123").unwrap();
        symlink("nowhere", folder.join("link")).unwrap();
        let local = InputFrom::Local(folder.clone());
        let remote = InputFrom::Name { name: "data".into(), path: Vec::new() };
        let mut draft = draft(&[("local", local), ("remote", remote)]);
        draft.tasks = Tasks::EachLine(LinesFrom::Memory(b"a\nb\n".to_vec()));
        let survey = draft.check().unwrap().survey().unwrap();
        assert_eq!(survey.inputs, [Some(Extent { files: 2, bytes: 8 }), None]);
        assert_eq!(survey.program, Some(Extent { files: 1, bytes: 10 }));
        assert_eq!(survey.lines, Some(Extent { files: 2, bytes: 4 + 24 }));
        assert_eq!(survey.whole(), Extent { files: 5, bytes: 46 });
    }

    #[test]
    fn a_pipe_is_skipped_as_in_an_upload() {
        let here = tempfile::tempdir().unwrap();
        let pipe = here.path().join("pipe");
        rustix::fs::mknodat(
            rustix::fs::CWD,
            &pipe,
            rustix::fs::FileType::Fifo,
            rustix::fs::Mode::from_raw_mode(0o600),
            0,
        )
        .unwrap();
        std::fs::set_permissions(&pipe, PermissionsExt::from_mode(0o600)).unwrap();
        let local = InputFrom::Local(here.path().to_owned());
        let survey = draft(&[("local", local)]).check().unwrap().survey().unwrap();
        assert_eq!(survey.inputs, [Some(Extent { files: 0, bytes: 0 })]);
    }
}
