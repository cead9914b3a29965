//! Selects the outputs at one path of a job's results, for the task that reads them.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use proto::flow::TimesByPath;
use proto::ids::FileId;
use proto::segment::{Output, OutputContent};
use proto::status::OutputKind;

use super::cut::CutStreams;
use super::get::write;
use super::left_files::Audience;
use super::reader::ResultReader;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::modes::Modes;
use crate::files::tree::get::TreeDownload;
use crate::results::output_paths::{OutputAt, output_path};

/// The content of a folder, or a single file in a folder of its own.
#[derive(Clone, Debug)]
pub struct Selection {
    pub(super) outputs: Vec<Output>,
    pub(super) is_file: bool,
    /// The files that have times of their own in a mount.
    pub(super) times: TimesByPath,
}

impl Selection {
    /// Selects `TASK[/PATH]`, and adds the streams that lack their middle to `cut`.
    ///
    /// # Errors
    /// [`ClientError::NotEnded`] for a task that is not done, [`ClientError::IsLink`], and others.
    pub fn of(
        client: &Client,
        reader: &ResultReader,
        path: &[u8],
        cut: &mut CutStreams,
    ) -> Result<Selection, ClientError> {
        match reader.at(client, path, Audience::Job, cut)? {
            OutputAt::Folder(outputs) => {
                Ok(Selection { outputs, is_file: false, times: TimesByPath::new() })
            }
            OutputAt::One(Output {
                kind: OutputKind::Link,
                content: OutputContent::Packed(target),
                ..
            }) => {
                Err(ClientError::IsLink { target: String::from_utf8_lossy(&target).into_owned() })
            }
            OutputAt::One(output) => {
                let name = output_path(&output).rsplit(|it| *it == b'/').next();
                let name = name.unwrap_or_default().to_vec();
                let outputs = vec![Output { kind: OutputKind::File, name, ..output }];
                Ok(Selection { outputs, is_file: true, times: TimesByPath::new() })
            }
        }
    }

    /// Selects a stored file, as if a task had written it under this name.
    #[must_use]
    pub fn of_file(name: &[u8], mode: u16, (file, length): (FileId, u64)) -> Selection {
        let name = name.to_vec();
        let content = OutputContent::File { file, length };
        let output = Output { kind: OutputKind::File, name, mode, is_cut: false, content };
        Selection { outputs: vec![output], is_file: true, times: TimesByPath::new() }
    }

    /// Internal. Makes a folder of files with these paths.
    #[must_use]
    pub fn of_outputs(outputs: Vec<Output>, times: TimesByPath) -> Selection {
        Selection { outputs, is_file: false, times }
    }

    /// Returns the path of what was selected, if `folder` has the outputs.
    #[must_use]
    pub fn path_in(&self, folder: &Path) -> PathBuf {
        let file = if self.is_file { self.outputs.first() } else { None };
        file.map_or_else(|| folder.to_owned(), |it| folder.join(OsStr::from_bytes(&it.name)))
    }

    /// Returns the files that are not packed in a segment, with their lengths.
    pub fn stored_files(&self) -> impl Iterator<Item = (FileId, u64)> {
        self.outputs.iter().filter_map(|it| match it.content {
            OutputContent::File { file, length } => Some((file, length)),
            OutputContent::Packed(_) => None,
        })
    }

    /// Writes the outputs into an empty folder, readable by all and read-only.
    pub fn write(&self, client: &Client, folder: &Path) -> Result<(), ClientError> {
        let mut unseen = |_| {};
        let mut fetching = TreeDownload::new(client, Modes::ReadOnly, &mut unseen);
        write(&mut fetching, &self.outputs, folder)?;
        fetching.finish().map(drop)
    }
}
