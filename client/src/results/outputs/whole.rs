//! Fetches or keeps the results of a whole job: the outputs of its done tasks.

use std::path::{Path, PathBuf};

use node::logic::range_set::RangeSet;
use proto::description::NamedFile;
use proto::name::Pointer;
use proto::segment::{Output, OutputContent};
use proto::status::{OutputKind, RootKind, TaskState};
use proto::tree::{Entry, Folder, Node};

use super::cut::CutStreams;
use super::get::write;
use super::left_files::Audience;
use super::reader::ResultReader;
use super::selection::Selection;
use super::tree::TreeWriter;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::modes::Modes;
use crate::files::tree::TreeProgress;
use crate::files::tree::get::{FinalAttributes, TreeDownload, fill_new_folder};
use crate::logic::whole::WholeJob;
use crate::results::output_paths::{OutputAt, empty_stream};

impl Client {
    /// Fetches `TASK[/PATH]`, or all tasks if the path is empty, into the new folder `to`. The
    /// files are world-readable and read-only. Returns the path and the size of the result.
    ///
    /// # Errors
    /// [`ClientError::NotEnded`] for a task that is not done, and [`ClientError`].
    pub fn get_results(
        &self,
        whole: &WholeJob,
        path: &[u8],
        to: &Path,
    ) -> Result<(PathBuf, TreeProgress), ClientError> {
        self.get_results_with(whole, path, to, &mut CutStreams::default())
    }

    /// Works like [`Client::get_results`], and adds the streams that lack their middle to `cut`.
    pub fn get_results_with(
        &self,
        whole: &WholeJob,
        path: &[u8],
        to: &Path,
        cut: &mut CutStreams,
    ) -> Result<(PathBuf, TreeProgress), ClientError> {
        let reader = ResultReader::new(whole.clone());
        let selection =
            (!path.is_empty()).then(|| Selection::of(self, &reader, path, cut)).transpose()?;
        let size = fill_new_folder(to, |part| {
            let mut unseen = |_| {};
            let mut fetching = TreeDownload::new(self, Modes::ReadOnly, &mut unseen);
            fetching.finish_later(FinalAttributes {
                path: part.to_owned(),
                mode: 0o755,
                modified: None,
            });
            match &selection {
                Some(selection) => write(&mut fetching, &selection.outputs, part)?,
                None => self.each_result(whole, Audience::Job, cut, &mut |task, outputs| {
                    let path = part.join(task.to_string());
                    fetching.make_folder(FinalAttributes {
                        path: path.clone(),
                        mode: 0o755,
                        modified: None,
                    })?;
                    write(&mut fetching, &outputs, &path)
                })?,
            }
            fetching.finish()
        })?;
        Ok((selection.map_or_else(|| to.to_owned(), |it| it.path_in(to)), size))
    }

    /// Stores `TASK[/PATH]`, or all tasks if the path is empty, as a file or tree that a name can
    /// point to. Returns its pointer and the `stored_round` for [`Client::set_name`].
    pub fn put_results(
        &self,
        whole: &WholeJob,
        path: &[u8],
    ) -> Result<(Pointer, u64), ClientError> {
        self.put_results_with(whole, path, &mut CutStreams::default())
    }

    /// Works like [`Client::put_results`], and adds the streams that lack their middle to `cut`.
    pub fn put_results_with(
        &self,
        whole: &WholeJob,
        path: &[u8],
        cut: &mut CutStreams,
    ) -> Result<(Pointer, u64), ClientError> {
        let round = self.ring()?.sweep_round;
        let found = (!path.is_empty())
            .then(|| ResultReader::new(whole.clone()).at(self, path, Audience::Person, cut))
            .transpose()?;
        let pointer = match found {
            Some(OutputAt::Folder(outputs)) => self.put_outputs(&outputs)?,
            Some(OutputAt::One(output)) => match output.content {
                OutputContent::File { file, length } => Pointer { is_tree: false, file, length },
                OutputContent::Packed(target) if output.kind == OutputKind::Link => {
                    return Err(ClientError::IsLink {
                        target: String::from_utf8_lossy(&target).into_owned(),
                    });
                }
                OutputContent::Packed(bytes) => Pointer {
                    is_tree: false,
                    length: bytes.len() as u64,
                    file: self.put_bytes(bytes)?,
                },
            },
            None => {
                let mut writer = TreeWriter::new(self);
                let mut entries = Vec::new();
                self.each_result(whole, Audience::Person, cut, &mut |task, outputs| {
                    let node = Node::Folder(writer.folder(&outputs)?);
                    entries.push(Entry {
                        name: task.to_string().into_bytes(),
                        mode: 0o755,
                        modified: None,
                        node,
                    });
                    Ok(())
                })?;
                writer.finish(&Folder::new(entries)?)?
            }
        };
        // The job may be forgotten before a name refers to its large files.
        let kind = if pointer.is_tree { RootKind::Tree } else { RootKind::File };
        self.keep(&NamedFile { file: pointer.file, kind, length: pointer.length })?;
        Ok((pointer, round))
    }

    /// Calls `visit` once for each task that is done.
    pub(super) fn each_result(
        &self,
        whole: &WholeJob,
        audience: Audience,
        cut: &mut CutStreams,
        visit: &mut dyn FnMut(u64, Vec<Output>) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let done = self.tasks_in(whole, &|range| range.state == TaskState::Done)?;
        let mut outputs = self.outputs_in(whole, &done);
        let mut silent = RangeSet::from_iter(done.iter().cloned());
        while let Some((task, files)) = outputs.next_files()? {
            let files = match audience {
                Audience::Person => files.into_all(),
                Audience::Job => {
                    cut.add_withheld(task, &files);
                    files.declared
                }
            };
            if !files.is_empty() {
                silent.remove(task..task + 1);
                cut.add(task, &files);
                visit(task, files)?;
            }
        }
        // Without a folder for each, a list of the tasks would shift against their rows.
        for task in silent.iter().flatten() {
            visit(task, vec![empty_stream(OutputKind::Stdout)])?;
        }
        Ok(())
    }
}
