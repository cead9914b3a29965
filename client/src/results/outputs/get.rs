//! Writes the outputs of tasks to a local folder.
//!
//! As with trees, everything is created in a new folder that is renamed when it is complete. The
//! names in a segment are not trusted, so they are checked again as a set. No output may be inside
//! a non-folder; otherwise a link could place a file outside its task's folder.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use proto::ids::JobId;
use proto::segment::{Output, OutputContent};
use proto::status::OutputKind;

use super::cut::CutStreams;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::local::FileProgress;
use crate::files::partial::Partial;
use crate::files::tree::TreeProgress;
use crate::files::tree::get::{FinalAttributes, TreeDownload, fill_new_folder};
use crate::logic::whole::WholeJob;
use crate::results::output_paths::output_path;

/// The mode of an implicit parent folder of an output.
const FOLDER_MODE: u16 = 0o777;

const STREAM_MODE: u16 = 0o666;

impl Client {
    /// Writes the outputs of all tasks of a job into the folder `to`, which must be absent or
    /// empty. Each task with outputs gets a subfolder named by its index. If the job is not final,
    /// writes the outputs recorded so far.
    ///
    /// # Errors
    /// [`ClientError`]. A failed download leaves nothing behind.
    pub fn get_job_outputs(
        &self,
        job: JobId,
        to: &Path,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<TreeProgress, ClientError> {
        self.get_job_outputs_with(job, to, progress, &mut CutStreams::default())
    }

    /// Works like [`Client::get_job_outputs`], and adds the streams that lack their middle to `cut`.
    pub fn get_job_outputs_with(
        &self,
        job: JobId,
        to: &Path,
        progress: &mut dyn FnMut(TreeProgress),
        cut: &mut CutStreams,
    ) -> Result<TreeProgress, ClientError> {
        self.get_outputs_in(&self.whole(job)?.first_alone(), to, progress, cut)
    }

    /// Works like [`Client::get_job_outputs_with`], for a whole job.
    pub fn get_outputs_in(
        &self,
        whole: &WholeJob,
        to: &Path,
        progress: &mut dyn FnMut(TreeProgress),
        cut: &mut CutStreams,
    ) -> Result<TreeProgress, ClientError> {
        fill_new_folder(to, |part| {
            let mut fetching = TreeDownload::new(self, self.modes, progress);
            let mut outputs = self.outputs_in(whole, WholeJob::ALL);
            while let Some(task) = outputs.next_task()? {
                cut.add(task.task_index, &task.outputs);
                let folder = part.join(task.task_index.to_string());
                std::fs::create_dir(&folder)
                    .map_err(|it| ClientError::file("make", &folder, it))?;
                write(&mut fetching, &task.outputs, &folder)?;
            }
            fetching.finish()
        })
    }

    /// Writes one file or stream of a task to a path, which is created or replaced atomically.
    ///
    /// # Errors
    /// [`ClientError`]. A failed download leaves nothing behind.
    pub fn get_output(
        &self,
        output: &Output,
        to: &Path,
        progress: &mut dyn FnMut(FileProgress),
    ) -> Result<(), ClientError> {
        let mode = if output.kind == OutputKind::File { output.mode & 0o777 } else { STREAM_MODE };
        match &output.content {
            OutputContent::File { file, .. } => {
                self.get_file_as(*file, mode, to, progress).map(drop)
            }
            OutputContent::Packed(bytes) => {
                let partial = Partial::file(to, self.modes.requested(mode).into())?;
                (&partial.file)
                    .write_all(bytes)
                    .map_err(|it| ClientError::file("write", to, it))?;
                partial.finish(to)
            }
        }
    }

    /// Writes outputs of one task into the folder `to`, which must be absent or empty.
    ///
    /// # Errors
    /// [`ClientError`]. A failed download leaves nothing behind.
    pub fn get_outputs(
        &self,
        outputs: &[Output],
        to: &Path,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<TreeProgress, ClientError> {
        fill_new_folder(to, |part| {
            let mut fetching = TreeDownload::new(self, self.modes, progress);
            write(&mut fetching, outputs, part)?;
            fetching.finish()
        })
    }
}

/// Writes the outputs of one task into a new folder.
pub(super) fn write(
    fetching: &mut TreeDownload<'_>,
    outputs: &[Output],
    to: &Path,
) -> Result<(), ClientError> {
    for (name, planned) in plan(outputs)? {
        let path = to.join(OsStr::from_bytes(name));
        let output = match planned {
            Planned::Folder(mode) => {
                fetching.make_folder(FinalAttributes { path, mode, modified: None })?;
                continue;
            }
            Planned::ImplicitFolder => {
                fetching.make_folder(FinalAttributes {
                    path,
                    mode: fetching.modes.unstored(FOLDER_MODE),
                    modified: None,
                })?;
                continue;
            }
            Planned::Output(output) => output,
        };
        let mode = match output.kind {
            OutputKind::Stdout | OutputKind::Stderr => fetching.modes.unstored(STREAM_MODE),
            _ => output.mode & 0o777,
        };
        match (&output.content, output.kind) {
            (OutputContent::Packed(target), OutputKind::Link) => {
                std::os::unix::fs::symlink(OsStr::from_bytes(target), &path)
                    .map_err(|it| ClientError::file("make the link", &path, it))?;
            }
            (OutputContent::Packed(bytes), _) => {
                fetching.packed(bytes, &FinalAttributes { path, mode, modified: None })?;
            }
            (OutputContent::File { file, length }, _) => {
                fetching.file(*file, *length, FinalAttributes { path, mode, modified: None })?;
            }
        }
    }
    Ok(())
}

/// An entry to create at a path.
enum Planned<'a> {
    Folder(u16),
    ImplicitFolder,
    Output(&'a Output),
}

/// Returns the entries to create, with each folder before its content.
fn plan(outputs: &[Output]) -> Result<BTreeMap<&[u8], Planned<'_>>, ClientError> {
    let wrong =
        |name: &[u8]| ClientError::OutputNames { name: String::from_utf8_lossy(name).into_owned() };
    let mut planned = BTreeMap::new();
    for output in outputs {
        let name = output_path(output);
        let what = match output.kind {
            OutputKind::Folder => Planned::Folder(output.mode & 0o777),
            _ => Planned::Output(output),
        };
        if planned.insert(name, what).is_some() {
            return Err(wrong(name));
        }
    }
    for output in outputs {
        let name = output_path(output);
        for (at, _) in name.iter().enumerate().filter(|(_, byte)| **byte == b'/') {
            let outer = name.get(..at).unwrap_or_default();
            let outer = planned.entry(outer).or_insert(Planned::ImplicitFolder);
            if matches!(outer, Planned::Output(_)) {
                return Err(wrong(name));
            }
        }
    }
    Ok(planned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn output(kind: OutputKind, name: &str) -> Output {
        let content = OutputContent::Packed(b"../..".to_vec());
        Output { kind, name: name.as_bytes().to_vec(), mode: 0o600, is_cut: false, content }
    }

    #[test]
    fn folders_come_before_their_content() {
        let outputs = [
            output(OutputKind::File, "a/b/c"),
            output(OutputKind::Folder, "a/b-c"),
            output(OutputKind::Stdout, ""),
            output(OutputKind::Link, "a/link"),
        ];
        let planned = plan(&outputs).unwrap();
        let names: Vec<&[u8]> = planned.keys().copied().collect();
        let wanted: [&[u8]; 6] = [b"a", b"a/b", b"a/b-c", b"a/b/c", b"a/link", b"stdout"];
        assert_eq!(names, wanted);
        let modes = planned.values().filter_map(|it| match it {
            Planned::Folder(mode) => Some(*mode),
            Planned::ImplicitFolder | Planned::Output(_) => None,
        });
        assert_eq!(modes.collect::<Vec<_>>(), [0o600]);
    }

    #[test]
    fn no_output_may_be_inside_a_link_a_file_or_a_stream() {
        for (kind, outer) in
            [(OutputKind::Link, "a"), (OutputKind::File, "a"), (OutputKind::Stdout, "")]
        {
            let outer = output(kind, outer);
            let inner = [output_path(&outer), b"/deep/inner"].concat();
            let inner = output(OutputKind::File, std::str::from_utf8(&inner).unwrap());
            for outputs in [[outer.clone(), inner.clone()], [inner, outer]] {
                assert!(matches!(plan(&outputs), Err(ClientError::OutputNames { .. })));
            }
        }
        let twice = [output(OutputKind::File, "a"), output(OutputKind::Link, "a")];
        assert!(plan(&twice).is_err());
        let twice = [output(OutputKind::File, "stdout"), output(OutputKind::Stdout, "")];
        assert!(plan(&twice).is_err());
    }
}
