//! Lists, reads and fetches the files of a running task, whose address is `job:JOB/TASK@now`.

use std::ffi::OsStr;
use std::fs;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::{Component, Path};

use client::{Partial, Workers};
use proto::ids::{JobId, TaskIndex};
use proto::messages::running::RunningFile;

use super::files::{is_link, refuse_used};
use super::job::Job;
use crate::error::{Error, ErrorKind, Result};
use crate::requests::source::TaskPath;
use crate::view::Entry;

pub(super) const SNAPSHOT: &str = "the task still runs, so its files may be incomplete";

/// How often a file of a folder is read, if it keeps being replaced.
const TRIES: u32 = 5;

/// A path in the folder of a running task.
pub(super) struct RunningPath<'a> {
    workers: Workers<'a>,
    /// The address of the task's worker.
    address: String,
    task: (JobId, TaskIndex),
    path: &'a [u8],
}

impl Job {
    /// Returns `None` unless the address is that of a running task.
    pub(super) fn running_path<'a>(
        &'a self,
        place: TaskPath<'a>,
    ) -> Result<Option<RunningPath<'a>>> {
        if !place.is_running() {
            return Ok(None);
        }
        let whole = self.whole()?;
        if place.task.0 >= whole.task_count() {
            return Err(client::ClientError::NoTask { job: self.id, task: place.task }.into());
        }
        let (job, task) = whole.locate(place.task.0);
        let mut workers = self.client().workers()?;
        let Some(worker) = workers.find(job, task, 0)? else {
            let text = format!("no worker that answers runs task {}", place.task);
            return Err(Error::new(ErrorKind::NotFound, text)
                .with_hint("for the outputs of a task that has ended, leave out @now; if they are not stored yet, `remuda explain` says why"));
        };
        Ok(Some(RunningPath {
            workers,
            address: worker.address,
            task: (job, task),
            path: place.path,
        }))
    }
}

impl RunningPath<'_> {
    pub(super) fn list(&mut self) -> Result<Vec<Entry>> {
        Ok(self.files()?.iter().map(Entry::of_running).collect())
    }

    pub(super) fn read_into(&mut self, target: &mut dyn Write) -> Result<()> {
        self.copy(self.path, target)
    }

    /// Writes the file or folder to the new path `to`: all of it, or nothing.
    pub(super) fn download(&mut self, to: &Path) -> Result<()> {
        let cannot = |error| Error::cannot(format!("write {}", to.display()), &error);
        let mut files = self.files()?;
        let beside = Partial::folder(to)?;
        let arrived = beside.path.join("new");
        match &files[..] {
            [RunningFile { path, target: Some(target), .. }] if path == self.path => {
                return Err(is_link(target));
            }
            [file] if file.path == self.path => self.write(file, &arrived)?,
            _ => {
                refuse_used(to)?;
                fs::create_dir(&arrived).map_err(cannot)?;
                let mut paths = Vec::new();
                // Links come last, and after all folders, so that nothing is written through one.
                files.sort_by_key(|file| file.target.is_some());
                for file in &files {
                    let path = arrived.join(self.inside(file)?);
                    fs::create_dir_all(path.parent().unwrap_or(&path)).map_err(cannot)?;
                    paths.push(path);
                }
                for (file, path) in files.iter().zip(paths) {
                    match &file.target {
                        Some(target) => symlink(OsStr::from_bytes(target), path).map_err(cannot)?,
                        None => self.write_unless_gone(file, &path)?,
                    }
                }
            }
        }
        fs::rename(arrived, to).map_err(cannot)
    }

    fn files(&mut self) -> Result<Vec<RunningFile>> {
        self.workers.list_files(&self.address, self.task, self.path).map_err(Error::of_worker)
    }

    /// Returns the path of a file below the requested folder. It comes from another machine.
    fn inside<'f>(&self, file: &'f RunningFile) -> Result<&'f Path> {
        let path =
            Path::new(OsStr::from_bytes(&file.path)).strip_prefix(OsStr::from_bytes(self.path));
        let is_inside =
            |path: &&Path| path.components().all(|it| matches!(it, Component::Normal(_)));
        Ok(path.ok().filter(is_inside).ok_or(client::ClientError::OtherAnswer)?)
    }

    /// A program removes and replaces its files as it goes.
    fn write_unless_gone(&mut self, file: &RunningFile, to: &Path) -> Result<()> {
        let mut try_count = 0;
        while let Err(error) = self.write(file, to) {
            try_count += 1;
            _ = fs::remove_file(to);
            if self.files()?.iter().all(|now| now.path != file.path) {
                break;
            } else if try_count == TRIES {
                return Err(error);
            }
        }
        Ok(())
    }

    fn write(&mut self, file: &RunningFile, to: &Path) -> Result<()> {
        let mut options = fs::File::options();
        let opened =
            options.write(true).create_new(true).mode(u32::from(file.mode) & 0o777).open(to);
        let mut opened = opened.map_err(|error| Error::cannot("write a file", &error))?;
        self.copy(&file.path, &mut opened)
    }

    /// Copies as many bytes as the file has at first, because it may grow without end.
    fn copy(&mut self, path: &[u8], target: &mut dyn Write) -> Result<()> {
        let mut read = |offset| {
            self.workers.read_file(&self.address, self.task, path, offset).map_err(Error::of_worker)
        };
        let (first, mut content) = read(0)?;
        let mut offset = 0;
        loop {
            target
                .write_all(&content)
                .map_err(|error| Error::cannot("write the output", &error))?;
            offset += content.len() as u64;
            if offset >= first.size_bytes {
                return Ok(());
            }
            let next;
            (next, content) = read(offset)?;
            if (next.attempt, next.inode) != (first.attempt, first.inode) || content.is_empty() {
                let name = String::from_utf8_lossy(path);
                return Err(Error::failed(format!("the task has replaced {name:?} meanwhile"))
                    .with_hint("try again"));
            }
        }
    }
}
