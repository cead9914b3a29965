//! A job that has passed the local checks, and whose program, inputs and lines may still be on this machine.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use client::named_files::{NamedFiles, local_start, path_of, script_at, start_of};
use client::{FolderOptions, InputFrom, JobTasks, Links, TaskList};
use proto::description::{
    IN_START_FOLDER, Input, InputSource, JobDescription, Labels, Lines, Noop, Options, Program,
    Runtime, Start,
};
use proto::ids::FileId;

use super::inputs::{JobInput, Origin};
use crate::error::{Error, Result};
use crate::rows::list::PlannedLines;

/// It stands for a file that is not stored yet. The checks measure the description, and no UUID has a longer encoding.
const ANY_FILE: FileId = FileId(u128::MAX);

const MAKEFILES: [&str; 3] = ["Makefile", "makefile", "GNUmakefile"];

#[derive(Clone, Debug)]
pub(crate) struct JobPlan {
    /// Its runtime, inputs and lines are yet to come from the next three fields.
    pub(crate) settings: JobDescription,
    pub(crate) work: Work,
    pub(crate) inputs: Vec<JobInput>,
    pub(crate) lines: Option<PlannedLines>,
    pub(crate) options: Options,
    pub(crate) labels: Labels,
    pub(crate) task_count: u64,
    /// See [`client::Reuse::accepts`].
    pub(super) accepts: bool,
    /// True if every link in a local folder stays a link.
    pub(super) keeps_links: bool,
    /// The hidden entries and keys that the copy of `--workdir` takes, and a path that it leaves out.
    pub(super) included: Vec<PathBuf>,
    pub(super) left_out: Option<Vec<u8>>,
    /// The lines of a local file, once they were needed.
    pub(super) loaded: OnceLock<Arc<TaskList>>,
}

/// What tasks execute.
#[derive(Clone, Debug)]
pub(crate) enum Work {
    Command { program: ProgramFrom, arguments: Vec<Vec<u8>> },
    Noop(Noop),
}

#[derive(Clone, Debug)]
pub(crate) enum ProgramFrom {
    /// On the workers: an absolute path, or a name that they look up.
    Installed(Vec<u8>),
    /// On this machine: an executable file, or a script.
    Local(PathBuf),
    /// A script that begins with `#!`.
    Script(Vec<u8>),
}

impl Work {
    /// Returns the runtime, with a stand-in for a program that is not stored yet.
    pub(crate) fn runtime(&self) -> Runtime {
        let (program, arguments) = match self {
            Work::Noop(noop) => return Runtime::Noop(*noop),
            Work::Command { program, arguments } => (program, arguments.clone()),
        };
        let program = match program {
            ProgramFrom::Installed(path) => Program::Path(path.clone()),
            ProgramFrom::Local(_) => Program::File(ANY_FILE),
            ProgramFrom::Script(_) => Program::Inline,
        };
        Runtime::Command { program, arguments }
    }
}

/// Returns the options for storing the folder of `--workdir`.
pub(super) fn workdir_options(folder: &Path, included: &[PathBuf], links: Links) -> FolderOptions {
    let mut options = FolderOptions::default();
    options.links = links;
    options.set_workdir(included);
    // With one time for all files, make would keep an outdated target. Other folders stay equal after a `touch`.
    options.keeps_times = MAKEFILES.iter().any(|name| folder.join(name).is_file());
    options
}

impl JobPlan {
    /// Returns the description, with stand-ins for the files that are not stored yet.
    pub(super) fn description(&self) -> JobDescription {
        let input = |input: &JobInput| {
            let source = match &input.origin {
                Origin::Files(InputFrom::Name { name, path }) if path.is_empty() => {
                    InputSource::Name(name.clone())
                }
                _ if !input.entry.is_empty() => InputSource::Tree { tree: ANY_FILE, length: 0 },
                _ => InputSource::File { file: ANY_FILE, length: 0, is_executable: false },
            };
            Input { name: input.name.clone(), source, entry: input.entry.clone() }
        };
        let lines = Lines { text: ANY_FILE, text_length: 0, offsets: ANY_FILE };
        JobDescription {
            runtime: self.work.runtime(),
            inputs: self.inputs.iter().map(input).collect(),
            lines: self.lines.as_ref().and(Some(lines)),
            ..self.settings.clone()
        }
    }

    /// Returns the options for storing an input's local folder.
    pub(super) fn folder_options(&self, input: &JobInput) -> FolderOptions {
        let links = if self.keeps_links {
            Links::Keep
        } else if input.entry.is_empty() {
            Links::FollowOutside
        } else {
            Links::FollowAll
        };
        if let Some(folder) = input.local_workdir() {
            return workdir_options(folder, &self.included, links);
        }
        let mut options = FolderOptions::default();
        options.links = links;
        options
    }

    /// Returns the tasks with their lines.
    pub(crate) fn tasks(&self) -> Result<JobTasks> {
        let list = match &self.lines {
            None => None,
            Some(PlannedLines::Memory(list)) => Some(list.clone()),
            Some(PlannedLines::Local { path, index }) => {
                if self.loaded.get().is_none() {
                    let text =
                        std::fs::read(path).map_err(|it| Error::unreadable("list", path, &it))?;
                    _ = self
                        .loaded
                        .set(TaskList { header: None, text, index: (**index).clone() }.into());
                }
                self.loaded.get().cloned()
            }
        };
        Ok(JobTasks::of(&self.settings, self.task_count, list))
    }

    /// Returns the start of the first line or cell, without reading the others.
    pub(super) fn first_value(&self) -> Option<Vec<u8>> {
        let start = match self.lines.as_ref()? {
            PlannedLines::Local { path, .. } => start_of(path, 4_096),
            PlannedLines::Memory(list) => list.text.iter().take(4_096).copied().collect(),
        };
        start.split(|byte| b"\n\0".contains(byte)).next().map(<[u8]>::to_vec)
    }

    /// Returns the text of its program, if that is a script which the job carries.
    fn script(&self) -> Vec<u8> {
        match &self.work {
            Work::Command { program: ProgramFrom::Local(path), .. } => script_at(path),
            Work::Command { program: ProgramFrom::Script(text), .. } => text.clone(),
            Work::Command { program: ProgramFrom::Installed(path), .. } => {
                let start = local_start(&self.options, &self.labels);
                let inside = start.zip(path.strip_prefix(IN_START_FOLDER));
                let script = |(start, inside)| script_at(&path_of(start).join(path_of(inside)));
                inside.map(script).unwrap_or_default()
            }
            Work::Noop(_) => Vec::new(),
        }
    }

    /// Makes the content of local scripts that the command names by absolute paths a part of the job.
    pub(super) fn count_named_scripts(&mut self) {
        // An image has files of its own at those paths.
        if self.options.has_image && !matches!(self.options.start, Start::InPlace(_)) {
            return;
        }
        let start = local_start(&self.options, &self.labels);
        let mut named = NamedFiles::of(&self.description(), &self.script(), start);
        self.inputs
            .iter()
            .filter_map(JobInput::local_path)
            .for_each(|path| named.add_carried(path));
        self.settings.environment.extend(named.variable());
    }
}
