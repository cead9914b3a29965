//! Provides the outputs of other jobs that a job uses as inputs.
//!
//! An input that is the same for all tasks is mounted with the job's other inputs. One with a
//! placeholder in its path is mounted for each task. A worker that
//! cannot mount copies them all.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::{ClientError, CutStreams, ResultReader, ResultTree, Selection, WholeJob};
use mount::ResolvedInput;
use proto::description::PATH_BYTES;
use proto::ids::TaskIndex;
use proto::status::Cause;
use proto::tree::{ModificationTime, TreeError};
use template::PlaceholderValues;

use super::dates::Dates;
use super::error::{InputError, refused};
use super::fetch::Fetch;
use super::link_trees::NamedPath;
use super::mounted::input_of;
use super::omissions;
use super::other_jobs::refuse_private;
use super::view::JobOutputsInput;
use super::{Inputs, Shown, read_only};
use crate::logic::job::JobSpec;

/// The most tasks whose results are mounted as one folder. Its listing stays in memory.
const MOUNTED_TASKS: u64 = 2_000_000;

/// The task that supplies a reader's index and line, and the values of its placeholders.
type Reader<'a> = (TaskIndex, &'a PlaceholderValues);

impl JobOutputsInput {
    /// Resolves all such inputs of a job, and lists or fetches the shared ones. Also returns the folder
    /// with the ordered lists of their parts.
    pub(super) fn prepare(
        spec: &JobSpec,
        fetch: &Fetch<'_>,
        dates: &mut Dates,
    ) -> Result<(Vec<JobOutputsInput>, PathBuf), InputError> {
        let client = fetch.client;
        let mut all = Vec::new();
        let folder = fetch.folder.join(read_only::RESULTS);
        let parts = folder.join("parts");
        let trouble = |error| fetch.trouble(&error);
        for input in &spec.options.results {
            let failed = |error| refused(fetch.client, input, &error);
            let chosen = match &spec.description.retry {
                Some(retry) if !retry.job.is_nil() && input.path.contains("{task}") => {
                    client.chosen_tasks(retry.job).map_err(failed)?
                }
                retry => retry.clone().filter(|it| it.job.is_nil()),
            };
            let whole = client.whole_of_original(input.job).map_err(failed)?;
            // The masters have checked the named job, but its original may have come later.
            if whole.id() != input.job {
                refuse_private(spec.reader(), whole.id(), whole.owner()).map_err(failed)?;
            }
            let done = whole.summary().done_count;
            let count = whole.task_count();
            let gap = (input.path.is_empty() && done < count).then(|| {
                format!(
                    "the input {:?} has the results of only {done} of {count} tasks",
                    input.name
                )
            });
            let mut results = JobOutputsInput {
                input: input.clone(),
                client: client.clone(),
                reader: Arc::new(ResultReader::new(whole.clone())),
                tree: None,
                gap,
                omission: None,
                shared: None,
                chosen,
            };
            if !input.is_per_task() {
                dates.move_after(&whole);
                make_folders(&parts).map_err(trouble)?;
                let name = format!("{}/{}", read_only::RESULTS, all.len());
                let is_mounted =
                    fetch.show.is_some() && (done <= MOUNTED_TASKS || !input.path.is_empty());
                let tasks = match is_mounted.then(|| results.list(&name, dates.now())) {
                    None | Some(Err(ClientError::Tree(TreeError::TooLarge { .. }))) => {
                        results.copy(&whole, &fetch.folder.join(name), fetch)?
                    }
                    Some(tasks) => tasks.map_err(failed)?,
                };
                if input.path.is_empty() {
                    write_parts(tasks, &parts.join(&input.name)).map_err(trouble)?;
                }
            } else {
                results.omission = omissions::of_pieces(spec, input, client, &results.reader);
            }
            all.push(results);
        }
        Ok((all, parts))
    }

    /// Returns its name and path, if all tasks share it.
    pub(super) fn shared_path(&self) -> Option<NamedPath> {
        let (path, _) = self.shared.as_ref()?;
        Some(NamedPath { name: self.input.name.clone(), path: path.clone() })
    }

    /// Builds the tree of a shared input, for the folder `name` of the job's mount. If it is the whole job,
    /// returns the tasks in it.
    fn list(&mut self, name: &str, modified: ModificationTime) -> Result<Vec<u64>, ClientError> {
        let path = self.input.path.as_bytes();
        let mut cut = CutStreams::default();
        let ((tree, tasks), at) = if path.is_empty() {
            (ResultTree::of_all(&self.client, &self.reader, modified, &mut cut)?, name.into())
        } else {
            let selection = Selection::of(&self.client, &self.reader, path, &mut cut)?;
            (
                (ResultTree::of_selection(&selection, modified)?, Vec::new()),
                selection.path_in(name.as_ref()),
            )
        };
        self.omission = self.note_of_withheld(&cut);
        (self.tree, self.shared) =
            (Some((name.to_owned(), Arc::new(tree))), Some((at, cut.note())));
        Ok(tasks)
    }

    /// Works like [`JobOutputsInput::list`], but fetches everything into the new folder `to`.
    fn copy(
        &mut self,
        whole: &WholeJob,
        to: &Path,
        fetch: &Fetch<'_>,
    ) -> Result<Vec<u64>, InputError> {
        let path = self.input.path.as_bytes();
        let mut cut = CutStreams::default();
        let fetched = self.client.get_results_with(whole, path, to, &mut cut);
        let (at, size) = fetched.map_err(|error| refused(&self.client, &self.input, &error))?;
        (fetch.reserve)(size.bytes)?;
        self.omission = self.note_of_withheld(&cut);
        self.shared = Some((at, cut.note()));
        let names = fs::read_dir(to).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let names = names.map_err(|error| fetch.trouble(&error))?;
        Ok(names.iter().filter_map(|it| it.file_name().to_str()?.parse().ok()).collect())
    }

    /// Lets the job's mount show a shared folder under its name in `common`.
    pub(super) fn show_among(&mut self, common: &str) {
        if let (Some((name, _)), Some((at, _))) = (&mut self.tree, &mut self.shared)
            && at == Path::new(name)
        {
            *name = format!("{common}/{}", self.input.name);
            *at = name.as_str().into();
        }
    }

    /// Moves a shared copy of a folder to its name in the folder `common`. A file keeps its own name.
    pub(super) fn move_into(&mut self, common: &Path) -> io::Result<()> {
        let is_folder = |at: &Path| at.symlink_metadata().is_ok_and(|found| found.is_dir());
        let Some((at, _)) = self.shared.as_mut().filter(|(at, _)| is_folder(at)) else {
            return Ok(());
        };
        let to = common.join(&self.input.name);
        to.parent().map(make_folders).transpose()?;
        let permissions = fs::metadata(&*at)?.permissions();
        // A move changes the folder around it, and a folder's entry for its parent.
        for changed in at.ancestors().take(2) {
            fs::set_permissions(changed, Permissions::from_mode(0o755))?;
        }
        fs::rename(&*at, &to)?;
        *at = to;
        fs::set_permissions(at, permissions)
    }

    /// Returns what the job's mount must show for this input.
    pub(super) fn to_mount(&self) -> Option<(String, ResolvedInput)> {
        self.tree.as_ref().map(|(name, tree)| (name.clone(), input_of(tree)))
    }

    pub(super) fn mounted_at(&mut self, mount: &Path) {
        if self.tree.is_some()
            && let Some((at, _)) = self.shared.as_mut()
        {
            *at = mount.join(&*at);
        }
    }

    /// Returns the input for one task. Unless the input is shared, adds it to `shown`
    /// or fetches it into the folder `to`. Fails if it is a standard output that lacks its middle, and adds
    /// a remark to `notes` for any other such stream.
    pub(crate) fn for_task(
        &self,
        reader: Reader<'_>,
        to: &Path,
        modified: ModificationTime,
        notes: &mut Vec<String>,
        provider: &Inputs,
        shown: &mut Vec<Shown>,
    ) -> Result<NamedPath, InputError> {
        let (at, cut) = match self.shared.clone() {
            Some(shared) => shared,
            None => {
                let mut cut = CutStreams::default();
                let selection = self.select(reader, &mut cut)?;
                let mounted = self.provide(&selection, to, modified, provider)?;
                let folder = mounted.as_ref().map_or_else(|| to.to_owned(), |it| it.path.clone());
                shown.extend(mounted);
                if reader.0 == TaskIndex(0) {
                    notes.extend(self.note_of_withheld(&cut));
                }
                (selection.path_in(&folder), cut.note())
            }
        };
        let name = self.input.name.clone();
        match cut.map(|it| format!("in the input {name:?}, {it}")) {
            Some(text) if at.ends_with("stdout") => {
                return Err(InputError::Job(Cause::InputFailed, text));
            }
            note => notes.extend(note.into_iter().chain(self.gap.clone())),
        }
        if reader.0 == TaskIndex(0) {
            notes.extend(self.omission.clone());
        }
        Ok(NamedPath { name, path: at })
    }

    fn note_of_withheld(&self, cut: &CutStreams) -> Option<String> {
        Some(format!("in the input {:?}, {}", self.input.name, cut.note_of_withheld()?))
    }

    /// Returns what one task reads of an input that is not shared.
    pub(super) fn select(
        &self,
        (origin, places): Reader<'_>,
        cut: &mut CutStreams,
    ) -> Result<Selection, InputError> {
        let task = self.chosen.as_ref().and_then(|it| it.position(origin)).unwrap_or(origin);
        let path = self.input.path.replace("{task}", &task.to_string());
        let path = places.fill(path.as_bytes(), PATH_BYTES).unwrap_or_else(|| path.into_bytes());
        Selection::of(&self.client, &self.reader, &path, cut)
            .map_err(|it| refused(&self.client, &self.input, &it))
    }

    /// Mounts a selection, or writes it into the folder `to`.
    fn provide(
        &self,
        selection: &Selection,
        to: &Path,
        modified: ModificationTime,
        provider: &Inputs,
    ) -> Result<Option<Shown>, InputError> {
        let failed = |error| refused(&self.client, &self.input, &error);
        if provider.is_mounted() {
            return provider.show_alone(selection, modified);
        }
        let trouble = |it| InputError::Trouble(format!("the input {:?}: {it}", self.input.name));
        make_folders(to).map_err(trouble)?;
        selection.write(&self.client, to).map_err(failed)?;
        fs::set_permissions(to, Permissions::from_mode(0o555)).map_err(trouble)?;
        Ok(None)
    }
}

/// Writes the numbers of tasks in order, one on each line.
fn write_parts(mut tasks: Vec<u64>, list: &Path) -> io::Result<()> {
    tasks.sort_unstable();
    list.parent().map(make_folders).transpose()?;
    fs::write(list, String::from_iter(tasks.iter().map(|task| format!("{task}\n"))))?;
    fs::set_permissions(list, Permissions::from_mode(0o444))
}

/// Creates folders that the tasks' user can read, with any umask.
fn make_folders(path: &Path) -> io::Result<()> {
    let new: Vec<&Path> = path.ancestors().take_while(|it| !it.exists()).collect();
    new.first().map(fs::create_dir_all).transpose()?;
    new.iter().try_for_each(|it| fs::set_permissions(it, Permissions::from_mode(0o755)))
}
