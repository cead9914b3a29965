//! Writes the files that the steps of a run name with `get`.
//!
//! The project's own record says which files earlier fetches have written. Only those are replaced unasked.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use client::{Client, Code, Notes, StepResult, content_id, local_id};
use node::logic::range_set::RangeSet;
use node::text::first_few;
use proto::flow::Outcome;
use proto::segment::Output;
use proto::status::{OutputKind, TaskState};
use template::placeholders::{Values, fill, fill_pattern, names};

use super::fetch_record::{self, FetchRecord, Written};
use super::graph::Graph;
use super::history::{RunStep, RunTask, each_result, find_job};
use super::project::Project;
use super::run::FlowRun;
use super::step::Get;
use crate::error::{Error, Result};
use crate::layout::stamp_of;
use crate::local::home::with_home;

struct Fetch<'a> {
    client: &'a Client,
    folder: &'a Path,
    /// By their paths from that folder.
    wanted: BTreeMap<Vec<u8>, Output>,
    empty_folders: Vec<Vec<u8>>,
    record: FetchRecord,
    /// None of them keeps the other files from being fetched.
    problems: Vec<String>,
}

/// Returns a path with a task's values, none of which may lead it elsewhere.
fn path_of(get: &Get, values: &Values) -> Result<Vec<u8>> {
    for value in names(&get.path).filter_map(|name| values.get(name)) {
        if value.trim().is_empty() || !is_downward(value.as_ref()) {
            return Err(Error::invalid(format!(
                "{value:?} cannot be a part of the path {}",
                get.path
            )));
        }
    }
    let pattern = with_home(get.path.as_bytes());
    Ok(node::text::tidy_path(
        fill(&pattern.to_string_lossy(), |name| values.get(name).cloned()).as_bytes(),
    ))
}

fn is_downward(path: &OsStr) -> bool {
    Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))
}

fn shown(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

fn clash(path: &[u8]) -> Error {
    Error::invalid(format!("two outputs would both be fetched to {}", shown(path)))
        .with_hint("add a column that tells them apart")
}

/// Finds the mistakes that show before the flow has run.
pub(super) fn check_paths(graph: &Graph) -> Result<()> {
    let mut taken = BTreeSet::new();
    for step in &graph.steps {
        for get in step
            .gets
            .iter()
            .filter(|get| names(&get.path).all(|name| !step.late_columns.contains(name)))
        {
            for row in 0..step.table.rows.len() {
                let values = names(&get.path)
                    .filter_map(|name| Some((name.to_owned(), step.value(row, name)?)))
                    .collect();
                let path =
                    path_of(get, &values).map_err(|error| step.spec.keys.locate("get", error))?;
                // Of two branches, each row may take only one.
                let branch = step.may_skip.then_some(&step.spec.name);
                if !get.path.ends_with('/') && !taken.insert((branch, path.clone())) {
                    return Err(step.spec.keys.locate("get", clash(&path)));
                }
            }
        }
    }
    Ok(())
}

impl FlowRun {
    /// Fetches what the steps name with `get`, of all done tasks. Returns remarks for people.
    ///
    /// It replaces only files that it has written itself, unless `overwrites` is true. It fails if a newer run
    /// has taken over.
    pub fn fetch(&self, overwrites: bool) -> Result<Vec<String>> {
        Ok(self.fetch_with_codes(overwrites)?.texts().to_vec())
    }

    /// Works like [`FlowRun::fetch`].
    #[doc(hidden)]
    pub fn fetch_with_codes(&self, overwrites: bool) -> Result<Notes> {
        let _lock = self.project.lock("fetch")?;
        self.check_is_last()?;
        let Project { folder, flow, .. } = &self.project;
        let client = &self.cluster.with_umask();
        let mut fetch = Fetch {
            client,
            folder,
            wanted: BTreeMap::new(),
            empty_folders: Vec::new(),
            record: fetch_record::read(folder, flow),
            problems: Vec::new(),
        };
        for step in self.run.steps.iter().filter(|step| !step.gets.is_empty()) {
            fetch.add_step(step)?;
        }
        let missing = fetch.missing(overwrites)?;
        fetch_record::write(folder, flow, &fetch.record)?;
        let written = fetch.write(&missing);
        // A file that was in the way has an entry without any content.
        fetch.record.retain(|path, written| {
            !written.contents.is_empty() && folder.join(OsStr::from_bytes(path)).is_file()
        });
        fetch_record::write(folder, flow, &fetch.record)?;
        written?;
        if !fetch.problems.is_empty() {
            return Err(Error::failed(format!("{} files are not fetched: {}", fetch.problems.len(), first_few(fetch.problems)))
                .with_hint("mend the cause, and run again; `remuda get --file FILE --overwrite` also replaces your own files"));
        }
        let mut notes = Notes::default();
        notes.push(
            Code::Fetched,
            (!missing.is_empty())
                .then(|| format!("{} of {} files fetched", missing.len(), fetch.wanted.len())),
        );
        let stale = Vec::from_iter(
            fetch
                .record
                .keys()
                .filter(|path| !fetch.wanted.contains_key(*path))
                .map(|path| shown(path)),
        );
        if !stale.is_empty() {
            notes.push(
                Code::StaleFiles,
                [format!(
                    "{} files are from an earlier fetch, and belong to no done task now: {}",
                    stale.len(),
                    first_few(stale)
                )],
            );
        }
        Ok(notes)
    }
}

impl Fetch<'_> {
    fn add_step(&mut self, step: &RunStep) -> Result<()> {
        let client = self.client;
        let tasks = step.read_tasks(client)?;
        for job in &step.jobs {
            let Some(whole) = find_job(client, *job)? else {
                self.problems
                    .push(format!("the job of {} was forgotten, or never submitted", step.name));
                continue;
            };
            let done =
                RangeSet::from_iter(client.tasks_in(&whole, &|run| run.state == TaskState::Done)?);
            let mut unread = BTreeMap::from_iter(tasks.iter().filter_map(|task| {
                let address = task
                    .address
                    .filter(|address| address.job == *job && done.contains(address.task))?;
                Some((address.task, task))
            }));
            each_result(client, &whole, |number, result| match unread.remove(&number) {
                Some(task) => self.add_task(step, task, &result),
                None => Ok(()),
            })?;
            for task in unread.into_values() {
                self.add_task(step, task, &StepResult::default())?;
            }
        }
        Ok(())
    }

    fn add_task(&mut self, step: &RunStep, task: &RunTask, result: &StepResult) -> Result<()> {
        if result.report.outcome != Outcome::Ran {
            return Ok(());
        }
        let mut values = result.report.values.clone();
        values.extend(task.values.clone());
        for get in &step.gets {
            let pattern = fill_pattern(&get.pattern, &values);
            let path = path_of(get, &values)?;
            let is_folder = get.path.ends_with('/');
            let mut matches = result.matches(&pattern);
            matches.retain(|found| !found.outputs.is_empty());
            if matches.is_empty() && !get.is_optional || matches.len() > 1 && !is_folder {
                self.problems.push(format!(
                    "{} has {} outputs {pattern:?} for {}",
                    step.name,
                    matches.len(),
                    shown(&path)
                ));
                continue;
            }
            for found in matches {
                let name = if is_folder { found.file_name() } else { b"" };
                let start = if path.is_empty() { b"." } else { &path[..] };
                for output in found.moved_to(&[start, name].join(&b'/')) {
                    let path = node::text::tidy_path(&output.name);
                    let leads_out = output.name[start.len()..]
                        .split(|byte| *byte == b'/')
                        .any(|part| part == b"..");
                    if output.is_cut || output.kind == OutputKind::Link || leads_out {
                        self.problems.push(format!(
                            "{} lacks its middle, or is a link whose target was not kept",
                            shown(&path)
                        ));
                    } else if output.kind == OutputKind::Folder {
                        self.empty_folders.push(path);
                    } else if output.kind == OutputKind::File
                        && self.wanted.insert(path.clone(), output).is_some()
                    {
                        return Err(clash(&path));
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the paths that lack their content and may get it, and adds that content to the record.
    fn missing(&mut self, overwrites: bool) -> Result<Vec<Vec<u8>>> {
        let mut missing = Vec::new();
        for (key, output) in &self.wanted {
            let path = self.folder.join(OsStr::from_bytes(key));
            let wanted = content_id(output)?;
            let written = self.record.entry(key.clone()).or_default();
            if let Ok(found) = path.symlink_metadata() {
                let content = match written.stamp {
                    _ if !found.is_file() => None,
                    Some(stamp) if stamp == stamp_of(&found) => written.contents.first().copied(),
                    _ => Some(local_id(&path)?),
                };
                let mode = Some(output.mode);
                if content == Some(wanted) && written.mode.or(mode) == mode {
                    *written =
                        Written { contents: vec![wanted], stamp: Some(stamp_of(&found)), mode };
                    continue;
                }
                let is_fetched = content.is_some_and(|content| written.contents.contains(&content));
                if found.is_dir() || !is_fetched && !overwrites {
                    self.problems.push(format!("{} exists with other content", shown(key)));
                    continue;
                }
            }
            written.contents.push(wanted);
            written.stamp = None;
            missing.push(key.clone());
        }
        Ok(missing)
    }

    fn write(&mut self, missing: &[Vec<u8>]) -> Result<()> {
        let make = |folder: &Path| {
            std::fs::create_dir_all(folder)
                .map_err(|error| Error::cannot(format!("make {}", folder.display()), &error))
        };
        self.empty_folders
            .iter()
            .try_for_each(|key| make(&self.folder.join(OsStr::from_bytes(key))))?;
        let mut folders = BTreeSet::<PathBuf>::new();
        for key in missing {
            let path = self.folder.join(OsStr::from_bytes(key));
            let folder = path.with_file_name("");
            if folders.insert(folder.clone()) {
                make(&folder)?;
                _ = client::remove_leftovers(&folder);
            }
            let output = &self.wanted[key];
            self.client.get_output(output, &path, &mut |_| {})?;
            let stamp = path.symlink_metadata().ok().map(|found| stamp_of(&found));
            self.record.insert(
                key.clone(),
                Written { contents: vec![content_id(output)?], stamp, mode: Some(output.mode) },
            );
        }
        Ok(())
    }
}
