//! Writes the files that the steps of a run name with `get`.
//!
//! The project's own record says which files earlier fetches have written. Only those are replaced unasked.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use client::{Client, Code, Notes, StepResult};
use node::logic::range_set::RangeSet;
use node::text::first_few;
use proto::flow::Outcome;
use proto::segment::Output;
use proto::status::{OutputKind, TaskState};
use template::placeholders::{Values, fill, fill_pattern, names};

use super::graph::Graph;
use super::history::{RunStep, each_result, find_job};
use super::project::{Project, place_of_record};
use super::record::RowRecord;
use super::run::FlowRun;
use super::run_record::{RunRecord, StepRecord};
use super::step::Get;
use crate::error::{Error, Result};
use crate::fetch::{Claims, Record, Writer};
use crate::local::home::with_home;

pub(super) struct Fetch<'a> {
    client: &'a Client,
    /// By their paths from the project's folder.
    wanted: Claims<Output>,
    empty_folders: Vec<PathBuf>,
    /// None of them keeps the other files from being fetched.
    problems: Vec<String>,
    /// A path whose task is sought, and then the row of that task with its output.
    pub(super) sought: Option<Vec<u8>>,
    pub(super) found: Option<(RowRecord, Output)>,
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

/// Finds the mistakes that show before the flow has run. Returns the paths that are known to be fetched.
pub(super) fn check_paths(graph: &Graph) -> Result<BTreeSet<PathBuf>> {
    let mut taken = BTreeSet::new();
    for step in &graph.steps {
        for get in
            step.gets.iter().filter(|get| names(&get.path).all(|name| !step.table.is_late(name)))
        {
            for row in 0..step.table.rows.len() {
                let values = names(&get.path)
                    .filter_map(|name| Some((name.to_owned(), step.table.value(row, name)?)))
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
    let paths = taken.iter().map(|(_, path)| &path[..]).chain(graph.fetched.paths());
    Ok(paths.map(|path| OsStr::from_bytes(path).into()).collect())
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
        let mut fetch = Fetch::new(client);
        for step in
            RunRecord::read(client, self.run.steps.iter().filter(|step| !step.gets.is_empty()))?
                .steps
        {
            fetch.add_step(&step)?;
        }
        let place = place_of_record(folder, flow);
        let mut writer = Writer::new(client, folder, Record::read(&place), overwrites);
        writer.adopts_equal_files = true;
        for (path, output) in fetch.wanted.iter() {
            writer.plan(path, output)?;
        }
        writer.save(&place)?;
        let written = fetch.write(&mut writer);
        writer.save(&place)?;
        written?;
        fetch.problems.append(&mut writer.blocked);
        if !fetch.problems.is_empty() {
            return Err(Error::failed(format!("{} files are not fetched: {}", fetch.problems.len(), first_few(fetch.problems)))
                .with_hint("mend the cause, and run again; `remuda get --file FILE --overwrite` also replaces your own files"));
        }
        let mut notes = Notes::default();
        if let count @ 1.. = writer.missing().len() {
            notes.push(
                Code::Fetched,
                [format!("{count} of {} files fetched", writer.wanted_count())],
            );
        }
        let stale = Vec::from_iter(writer.stale_files().map(|path| path.display().to_string()));
        // The steps that `--until` has left out still have their results.
        if !stale.is_empty() && self.run.tail.left_out.is_none() {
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

impl<'a> Fetch<'a> {
    pub(super) fn new(client: &'a Client) -> Fetch<'a> {
        Fetch {
            client,
            wanted: Claims::default(),
            empty_folders: Vec::new(),
            problems: Vec::new(),
            sought: None,
            found: None,
        }
    }

    pub(super) fn add_step(&mut self, record: &StepRecord) -> Result<()> {
        let client = self.client;
        let step = &record.step;
        if !record.is_closed
            && let Some((planner, _)) = record.details.planner
            && find_job(client, planner)?.is_none()
        {
            self.problems
                .push(format!("the planner that knows the rows of {} was forgotten", step.name));
        }
        for job in &step.jobs {
            let Some(whole) = find_job(client, *job)? else {
                self.problems
                    .push(format!("the job of {} was forgotten, or never submitted", step.name));
                continue;
            };
            let done =
                RangeSet::from_iter(client.tasks_in(&whole, &|run| run.state == TaskState::Done)?);
            let mut unread = BTreeMap::from_iter(record.rows().filter_map(|row| {
                let address =
                    row.address().filter(|it| it.job == *job && done.contains(it.task))?;
                Some((address.task, row))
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

    fn add_task(&mut self, step: &RunStep, row: &RowRecord, result: &StepResult) -> Result<()> {
        if result.report.outcome != Outcome::Ran {
            return Ok(());
        }
        let values = &row.values;
        for get in &step.gets {
            let pattern = fill_pattern(&get.pattern, values);
            let path = path_of(get, values)?;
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
                    if self.sought.as_ref().is_some_and(|sought| {
                        Path::new(OsStr::from_bytes(&path)).starts_with(OsStr::from_bytes(sought))
                    }) {
                        self.found.get_or_insert_with(|| (row.clone(), output.clone()));
                    }
                    let leads_out = output.name[start.len()..]
                        .split(|byte| *byte == b'/')
                        .any(|part| part == b"..");
                    if output.is_cut || output.kind == OutputKind::Link || leads_out {
                        self.problems.push(format!(
                            "{} lacks its middle, or is a link whose target was not kept",
                            shown(&path)
                        ));
                    } else if output.kind == OutputKind::Folder {
                        self.empty_folders.push(OsStr::from_bytes(&path).into());
                    } else if output.kind == OutputKind::File
                        && self.wanted.add(OsStr::from_bytes(&path).as_ref(), output).is_err()
                    {
                        return Err(clash(&path));
                    }
                }
            }
        }
        Ok(())
    }

    fn write(&self, writer: &mut Writer<'_>) -> Result<()> {
        self.empty_folders.iter().try_for_each(|folder| writer.make_folder(folder))?;
        for (path, output) in self.wanted.iter() {
            writer.write(path, output)?;
        }
        Ok(())
    }
}
