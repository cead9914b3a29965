//! Combines the results of a job and its retries: every task that is done, under its index in the
//! original job.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use proto::description::{NamedFile, Retry};
use proto::ids::{JobId, LogIndex, TaskIndex};
use proto::name::Pointer;
use proto::segment::{Output, OutputContent};
use proto::status::{OutputKind, RootKind, TaskState};
use proto::tree::{Entry, Folder, Node};

use super::cut::CutStreams;
use super::get::write;
use super::tree::TreeWriter;
use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::jobs::JobSelector;
use crate::modes::Modes;
use crate::output_paths::{OutputAt, at, output_path};
use crate::tree::TreeProgress;
use crate::tree::get::{FinalAttributes, TreeDownload, fill_new_folder};

/// A job and its retries.
#[derive(Clone, Debug)]
pub struct Lineage {
    original: JobId,
    task_count: u64,
    /// The task numbers of the original job, if it has only a selection of an array.
    chosen: Option<Retry>,
    /// Each retry and its tasks, oldest first.
    retries: Vec<(JobId, Retry)>,
}

impl Lineage {
    /// Maps a task of a retry to its index in the original job.
    fn first_index(&self, retry: &Retry, task: u64) -> Option<u64> {
        let origin = retry.origin(TaskIndex(task))?;
        Some(self.chosen.as_ref().map_or(Some(origin), |it| it.position(origin))?.0)
    }

    /// Returns each job that contains a task of the original, with the task's index in that job.
    fn holders(&self, task: TaskIndex) -> impl Iterator<Item = (JobId, TaskIndex)> {
        let origin = self.chosen.as_ref().map_or(Some(task), |it| it.origin(task));
        let retries = self
            .retries
            .iter()
            .filter_map(move |(job, retry)| Some((*job, retry.position(origin?)?)));
        [(self.original, task)].into_iter().chain(retries)
    }
}

impl Client {
    /// Finds the original of a job and all retries of that original.
    pub fn lineage(&self, job: JobId) -> Result<Lineage, ClientError> {
        let mut first = self.status(JobSelector::Id(job))?;
        if let Some(original) = first.retry_of {
            first = self.status(JobSelector::Id(original))?;
        }
        let (original, mut retries) = (first.job, Vec::new());
        let mut before = (first.done_count < first.task_count).then_some(LogIndex(0));
        while let Some(index) = before {
            let page = self.jobs(index, 1_000)?;
            before = page.next.filter(|_| page.items.iter().all(|it| it.job != original));
            for retry in page.items.iter().filter(|it| it.retry_of == Some(original)) {
                retries.extend(self.retried_tasks(retry.job)?.map(|tasks| (retry.job, tasks)));
            }
        }
        retries.reverse();
        Ok(Lineage {
            original,
            task_count: first.task_count,
            chosen: self.chosen_tasks(original)?,
            retries,
        })
    }

    /// Returns the task numbers of a job that has only a selection of an array, as with `--array
    /// 1,3,7`.
    pub fn chosen_tasks(&self, job: JobId) -> Result<Option<Retry>, ClientError> {
        Ok(self.retried_tasks(job)?.filter(|it| it.job.is_nil()))
    }

    /// Fetches `TASK[/PATH]`, or all tasks if the path is empty, into the new folder `to`. The
    /// files are world-readable and read-only. Returns the path and the size of the result.
    ///
    /// # Errors
    /// [`ClientError::NotEnded`] for a task that is not done, and [`ClientError`].
    pub fn get_results(
        &self,
        lineage: &Lineage,
        path: &[u8],
        to: &Path,
    ) -> Result<(PathBuf, TreeProgress), ClientError> {
        self.get_results_with(lineage, path, to, &mut CutStreams::default())
    }

    /// Works like [`Client::get_results`], and adds the streams that lack their middle to `cut`.
    pub fn get_results_with(
        &self,
        lineage: &Lineage,
        path: &[u8],
        to: &Path,
        cut: &mut CutStreams,
    ) -> Result<(PathBuf, TreeProgress), ClientError> {
        let found = (!path.is_empty()).then(|| self.result_at(lineage, path, cut)).transpose()?;
        let (outputs, result) = match found {
            None => (None, to.to_owned()),
            Some(OutputAt::Folder(outputs)) => (Some(outputs), to.to_owned()),
            Some(OutputAt::One(Output {
                kind: OutputKind::Link,
                content: OutputContent::Packed(target),
                ..
            })) => {
                return Err(ClientError::IsLink {
                    target: String::from_utf8_lossy(&target).into_owned(),
                });
            }
            Some(OutputAt::One(output)) => {
                let name = output_path(&output)
                    .rsplit(|it| *it == b'/')
                    .next()
                    .unwrap_or_default()
                    .to_vec();
                let result = to.join(OsStr::from_bytes(&name));
                (Some(vec![Output { kind: OutputKind::File, name, ..output }]), result)
            }
        };
        let size = fill_new_folder(to, |part| {
            let mut unseen = |_| {};
            let mut fetching = TreeDownload::new(self, Modes::ReadOnly, &mut unseen);
            fetching.finish_later(FinalAttributes {
                path: part.to_owned(),
                mode: 0o755,
                modified: None,
            });
            match &outputs {
                Some(outputs) => write(&mut fetching, outputs, part)?,
                None => self.each_result(lineage, cut, &mut |task, outputs| {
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
        Ok((result, size))
    }

    /// Stores `TASK[/PATH]`, or all tasks if the path is empty, as a file or tree that a name can
    /// point to. Returns its pointer and the `stored_round` for [`Client::set_name`].
    pub fn put_results(
        &self,
        lineage: &Lineage,
        path: &[u8],
    ) -> Result<(Pointer, u64), ClientError> {
        self.put_results_with(lineage, path, &mut CutStreams::default())
    }

    /// Works like [`Client::put_results`], and adds the streams that lack their middle to `cut`.
    pub fn put_results_with(
        &self,
        lineage: &Lineage,
        path: &[u8],
        cut: &mut CutStreams,
    ) -> Result<(Pointer, u64), ClientError> {
        let round = self.sweep_round()?;
        let found = (!path.is_empty()).then(|| self.result_at(lineage, path, cut)).transpose()?;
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
                let (mut writer, mut entries) = (TreeWriter::new(self), Vec::new());
                self.each_result(lineage, cut, &mut |task, outputs| {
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

    fn retried_tasks(&self, job: JobId) -> Result<Option<Retry>, ClientError> {
        let description = self.describe(JobSelector::Id(job))?.description;
        if description.retry.is_none() {
            return Ok(None);
        }
        Ok(self.whole_description(description)?.retry)
    }

    fn result_at(
        &self,
        lineage: &Lineage,
        path: &[u8],
        cut: &mut CutStreams,
    ) -> Result<OutputAt, ClientError> {
        let lossy = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let mut parts = path.splitn(2, |it| *it == b'/');
        let task = parts.next().and_then(|it| str::from_utf8(it).ok()?.parse().ok());
        let task = TaskIndex(task.ok_or_else(|| ClientError::NoEntry { path: lossy(path) })?);
        if task.0 >= lineage.task_count {
            return Err(ClientError::NoTask { job: lineage.original, task });
        }
        let (inside, mut state) = (parts.next().unwrap_or_default(), TaskState::Queued);
        for (job, index) in lineage.holders(task) {
            state = self.outcomes(job, index.0, 1)?.items.first().map_or(state, |run| run.state);
            if state == TaskState::Done {
                let outputs = self.outputs(job, index.0..index.0 + 1).next_task()?;
                let found = at(outputs.map(|it| it.outputs).unwrap_or_default(), inside);
                match &found {
                    Some(OutputAt::One(output)) => cut.add(task.0, std::slice::from_ref(output)),
                    Some(OutputAt::Folder(outputs)) => cut.add(task.0, outputs),
                    None => {}
                }
                return found
                    .ok_or_else(|| ClientError::NoOutput { task: task.0, path: lossy(inside) });
            }
        }
        Err(ClientError::NotEnded { task: task.0, state })
    }

    /// Calls `visit` once for each task that is done and has outputs.
    fn each_result(
        &self,
        lineage: &Lineage,
        cut: &mut CutStreams,
        visit: &mut dyn FnMut(u64, Vec<Output>) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let retries = lineage.retries.iter().map(|(job, retry)| (*job, Some(retry)));
        let mut seen = BTreeSet::new();
        for (job, retry) in [(lineage.original, None)].into_iter().chain(retries) {
            let done = self.tasks_in(job, &|run| run.state == TaskState::Done, usize::MAX)?;
            let is_done = |task| {
                done.get(done.partition_point(|run| run.end <= task))
                    .is_some_and(|run| run.contains(&task))
            };
            let mut outputs = self.outputs(job, 0..u64::MAX);
            while let Some(task) = outputs.next_task()? {
                let first = retry
                    .map_or(Some(task.task_index), |it| lineage.first_index(it, task.task_index));
                if let Some(first) = first.filter(|_| is_done(task.task_index))
                    && (lineage.retries.is_empty() || seen.insert(first))
                {
                    cut.add(first, &task.outputs);
                    visit(first, task.outputs)?;
                }
            }
        }
        Ok(())
    }
}
