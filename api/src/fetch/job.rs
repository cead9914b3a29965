//! Fetches the outputs of a job to the paths of its layouts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};

use client::{Client, Code, Notes, TaskFiles, TreeProgress, WholeJob, output_length};
use node::logic::numbering::Numbering;
use node::text::first_few;
use proto::description::{RESULT_OUTPUT, Runtime};
use proto::digest::Digest;
use proto::ids::JobId;
use proto::segment::{Output, OutputContent};
use proto::status::{BlockKind, OutputKind, TaskState};
use roaring::RoaringTreemap;

use super::layout::{Choice, Layout, Placeholders, TaskValues, claim, name_of};
use super::provenance::{Conflict, Provenance};
use super::record::Record;
use super::writer::{Claims, Standing, Writer, key_of};
use crate::blocking::Job;
use crate::error::{Error, ErrorKind, Result};
use crate::local::home::{cache_folder, lock_in_cache};
use crate::requests::transfer::Transferred;

/// The done tasks of a job.
struct Tasks<'a> {
    client: &'a Client,
    whole: &'a WholeJob,
    /// The current folder. The record has absolute paths, so that all spellings of one are equal.
    here: &'a Path,
    placeholders: Placeholders<'a>,
    is_of_calls: bool,
}

/// The fetch for one layout.
struct Fetch<'a> {
    layout: &'a Layout,
    choice: Choice,
    writer: Writer<'a>,
    /// The place of the record, if this user has a cache.
    place: Option<PathBuf>,
    /// The jobs whose files this fetch must leave.
    conflicts: BTreeMap<u128, Conflict>,
    /// The tasks that lack its outputs.
    lacking: Vec<u64>,
}

/// What planning has found, for all layouts.
#[derive(Default)]
struct Findings {
    claims: Claims<u64>,
    /// The files of other jobs that stop the fetch.
    protected: BTreeMap<Conflict, Vec<(String, JobId)>>,
    replaced_count: u64,
    /// The paths of lacking outputs at which an older file lies.
    outdated: Vec<String>,
    /// What a task has in place of a lacking output.
    example: Vec<String>,
    links: Vec<String>,
    cut: Vec<String>,
}

/// # Outputs by sample
impl Job {
    /// Fetches outputs of the done tasks to paths such as `results/{sample}.bam`, as far as those lack
    /// them. Returns remarks for people.
    ///
    /// It writes nothing if two tasks have the same path, or if a row leads out of the folder. It
    /// replaces only files that it has written itself for an earlier job of this name from the same
    /// folder, unless `overwrites` is true. If another file is in the way, it writes the rest and fails.
    pub fn lay_out(&self, layouts: &[Layout], overwrites: bool) -> Result<Vec<String>> {
        Ok(self.lay_out_with(layouts, overwrites, &mut |_| {})?.texts().to_vec())
    }

    /// Works like [`Job::lay_out`], and reports the progress.
    #[doc(hidden)]
    pub fn lay_out_with(
        &self,
        layouts: &[Layout],
        overwrites: bool,
        progress: &mut dyn FnMut(Transferred),
    ) -> Result<Notes> {
        let client = &self.cluster.with_umask();
        let whole = &self.whole()?;
        let summary = whole.summary();
        let rows = client.tasks_of(whole)?;
        let description = client.describe_fully(whole.id())?.0.description;
        let is_of_calls =
            matches!(client.whole_description(description)?.runtime, Runtime::Calls(_));
        let here = std::env::current_dir().unwrap_or_default();
        let placeholders = Placeholders::of(&rows, layouts)?;
        let tasks = Tasks { client, whole, here: &here, placeholders, is_of_calls };
        let provenance = Provenance::of(client, whole)?;
        let done = client.tasks_in(whole, &|range| range.state == TaskState::Done)?;
        let done_count: u64 = done.iter().map(|range| range.end - range.start).sum();

        let _locks = lock_records(&here, layouts, &summary.name);
        let mut fetches = Vec::new();
        for (layout, choice) in layouts.iter().zip(tasks.choices(&done, layouts)?) {
            let (record, place) = read_record(&here, layout, &summary.name);
            let conflicts =
                provenance.conflicts(&record.sources.jobs, &here.join(layout.pattern()), client)?;
            let writer = Writer::new(client, &here, record, overwrites);
            fetches.push(Fetch { layout, choice, writer, place, conflicts, lacking: Vec::new() });
        }
        let findings = tasks.plan(&done, &mut fetches, &provenance, overwrites)?;
        if !overwrites {
            findings.refuse_protected(&provenance, client)?;
            self.refuse_moved_name(&fetches, &here)?;
        }
        let is_unmet =
            |fetch: &&Fetch<'_>| done_count > 0 && fetch.lacking.len() as u64 == done_count;
        if let Some(fetch) = fetches.iter().find(is_unmet) {
            return Err(nothing_fits(fetch.layout, &findings.example));
        }
        fetches.iter_mut().for_each(Fetch::save);
        let written = tasks.write(&findings.claims, &mut fetches, progress);
        fetches.iter_mut().for_each(Fetch::save);
        written?;
        findings.refuse_gaps(&fetches)?;

        let mut notes = findings.into_notes(&fetches);
        // A retry alone does not know the files of its job's other tasks.
        if summary.retry_of.is_none() {
            let stale = fetches.iter().flat_map(|fetch| fetch.writer.stale_files());
            let what = "files are from an earlier fetch, and belong to no done task now";
            notes.push(Code::StaleFiles, counted(stale.map(shown).collect(), what));
        }
        if done_count < summary.task_count {
            let all = summary.task_count;
            let text =
                format!("only {done_count} of {all} tasks are done; the others have no files");
            notes.push(Code::Incomplete, [text]);
        }
        notes.push(Code::PartOfJob, self.part_note()?);
        Ok(notes)
    }

    /// Fails if the name has moved on from this folder's job to that of another project. Even files
    /// that replace none would then pass for this project's results.
    fn refuse_moved_name(&self, fetches: &[Fetch<'_>], here: &Path) -> Result<()> {
        let writes = fetches.iter().any(|fetch| !fetch.writer.missing().is_empty());
        let own = fetches.iter().find_map(|fetch| fetch.displaced_job(here));
        let (Some(name), Some(own), true) = (&self.name, own, writes) else { return Ok(()) };
        let text = format!("the name {name:?} now means job {} of another project", self.id);
        Err(Error::invalid(text)
            .with_hint(format!("name the job by its UUID; this folder has fetched job:{own}")))
    }
}

impl Tasks<'_> {
    fn each_task(
        &self,
        tasks: &[Range<u64>],
        mut visit: impl FnMut(&TaskValues, &TaskFiles) -> Result<()>,
    ) -> Result<()> {
        let origins = Numbering::of(self.placeholders.tasks.origins.iter().cloned());
        let values = |task| self.placeholders.values(task, origins.number(task).unwrap_or(task));
        let mut outputs = self.client.outputs_in(self.whole, tasks);
        let mut seen = RoaringTreemap::new();
        while let Some((task, files)) = outputs.next_files()? {
            seen.insert(task);
            if !(self.is_of_calls && is_unused_call(&files.declared)) {
                visit(&values(task), &files)?;
            }
        }
        let mut silent = tasks.iter().cloned().flatten().filter(|task| !seen.contains(*task));
        silent.try_for_each(|task| visit(&values(task), &TaskFiles::default()))
    }

    /// Fits the choice of each layout to the files of all tasks.
    fn choices(&self, done: &[Range<u64>], layouts: &[Layout]) -> Result<Vec<Choice>> {
        let mut choices = vec![Choice::default(); layouts.len()];
        if layouts.iter().any(Layout::is_bare) {
            self.each_task(done, |task, files| {
                let mut pairs = layouts.iter().zip(&mut choices);
                pairs.try_for_each(|(layout, choice)| choice.observe(layout, task, files))
            })?;
        }
        // Such a script may pass a file on only after a check, so what it has left may be rejected.
        if choices.iter().any(Choice::takes_left_files)
            && self.client.has_word(self.whole.newest().summary.job, "REMUDA_OUTPUTS")?
        {
            let text =
                "the tasks have such files only outside $REMUDA_OUTPUTS, which their script uses";
            return Err(Error::new(ErrorKind::NotFound, text)
                .with_hint("if they are results all the same, name them with OUTPUT=PATH"));
        }
        Ok(choices)
    }

    /// Returns a test for the tasks of a retry that have another number in the whole job.
    fn renumbered_tasks(&self, first: JobId) -> Result<impl Fn(u64) -> bool> {
        let own = Numbering::of(self.placeholders.tasks.origins.iter().cloned());
        let mut of_whole = None;
        if first != self.whole.id() {
            let tasks = self.client.tasks_of(&self.client.whole(first)?)?;
            of_whole = Some(Numbering::of(tasks.origins.iter().cloned()));
        }
        Ok(move |task| {
            of_whole.as_ref().is_some_and(|whole| whole.number(task) != own.number(task))
        })
    }

    fn plan(
        &self,
        done: &[Range<u64>],
        fetches: &mut [Fetch<'_>],
        provenance: &Provenance,
        overwrites: bool,
    ) -> Result<Findings> {
        let mut findings = Findings::default();
        let has_numbers = fetches.iter().any(|fetch| fetch.layout.has_task_number());
        let is_renumbered = self.renumbered_tasks(if has_numbers {
            JobId(provenance.job)
        } else {
            self.whole.id()
        })?;
        self.each_task(done, |task, files| {
            for fetch in &mut *fetches {
                let placed =
                    fetch.layout.place(task, files, &mut fetch.choice, self.is_of_calls)?;
                if placed.is_empty() {
                    fetch.add_lacking(task, files, &mut findings)?;
                }
                for (path, output) in placed {
                    if output.kind == OutputKind::Link {
                        findings.links.push(shown(&path));
                        continue;
                    }
                    claim(&mut findings.claims, &path, task.number)?;
                    findings.cut.extend(output.is_cut.then(|| shown(&path)));
                    let path = self.here.join(path);
                    let standing = fetch.writer.plan(&path, &output)?;
                    let source =
                        fetch.writer.record.sources.job_by_path.get(&key_of(&path)).copied();
                    let is_of_other_task = source == Some(provenance.job)
                        && fetch.layout.has_task_number()
                        && is_renumbered(task.number);
                    let conflict = if overwrites {
                        None
                    } else if is_of_other_task {
                        Some(Conflict::OtherTask)
                    } else {
                        source.and_then(|job| fetch.conflicts.get(&job).copied())
                    };
                    match (standing, conflict.zip(source)) {
                        (Standing::Fetched, Some((conflict, job))) => {
                            let files = findings.protected.entry(conflict).or_default();
                            files.push((shown(&path), JobId(job)));
                        }
                        // A protected file does not become this job's merely by being equal.
                        (Standing::Equal, Some(_)) => {}
                        (Standing::Foreign, _) if !overwrites => {}
                        (standing, _) => {
                            let replaces =
                                matches!(standing, Standing::Fetched | Standing::Foreign);
                            findings.replaced_count += u64::from(replaces);
                            fetch
                                .writer
                                .record
                                .sources
                                .job_by_path
                                .insert(key_of(&path), provenance.job);
                        }
                    }
                }
            }
            Ok(())
        })?;
        for fetch in fetches {
            fetch.writer.record.sources.jobs.insert(provenance.job, provenance.clone());
        }
        Ok(findings)
    }

    fn write(
        &self,
        claims: &Claims<u64>,
        fetches: &mut [Fetch<'_>],
        progress: &mut dyn FnMut(Transferred),
    ) -> Result<()> {
        let missing = fetches.iter().flat_map(|fetch| fetch.writer.missing());
        let owner = |path: &PathBuf| {
            claims.owner(path).or_else(|| claims.owner(path.strip_prefix(self.here).ok()?))
        };
        let mut ranges = Vec::new();
        for task in BTreeSet::from_iter(missing.filter_map(owner)) {
            node::logic::ranges::push(&mut ranges, *task..task + 1);
        }
        let mut so_far = TreeProgress::default();
        self.each_task(&ranges, |task, files| {
            for fetch in &mut *fetches {
                let placed =
                    fetch.layout.place(task, files, &mut fetch.choice, self.is_of_calls)?;
                for (path, output) in placed {
                    let path = self.here.join(path);
                    if output.kind != OutputKind::Link && fetch.writer.write(&path, &output)? {
                        so_far.files += 1;
                        so_far.bytes += output_length(&output);
                        progress(Transferred::of_folder(so_far));
                    }
                }
            }
            Ok(())
        })
    }
}

impl Fetch<'_> {
    fn add_lacking(
        &mut self,
        task: &TaskValues,
        files: &TaskFiles,
        findings: &mut Findings,
    ) -> Result<()> {
        self.lacking.push(task.number);
        let all = files.declared.iter().chain(&files.left);
        findings.example = all.map(|output| shown(name_of(output))).collect();
        let path = self.layout.path(task)?;
        // A folder that all tasks share says nothing about this one.
        let has_own_files = self.layout.has_placeholder()
            && path.read_dir().is_ok_and(|mut entries| entries.next().is_some());
        if path.is_file() || has_own_files {
            findings.outdated.push(shown(&path));
        }
        Ok(())
    }

    /// Returns the last job that this folder has submitted and fetched, if this fetch is one of another project.
    fn displaced_job(&self, here: &Path) -> Option<JobId> {
        let displaced = self.writer.record.sources.jobs.values().filter(|earlier| {
            earlier.project() == Some(here)
                && self.conflicts.get(&earlier.job) == Some(&Conflict::OtherProject)
        });
        displaced.max_by_key(|earlier| earlier.submitted_us()).map(|earlier| JobId(earlier.job))
    }

    fn save(&mut self) {
        // A fetch also works with a cache that is read-only. The next one then compares the files.
        if let Some(place) = &self.place {
            _ = self.writer.save(place);
        }
    }
}

impl Findings {
    fn refuse_protected(&self, provenance: &Provenance, client: &Client) -> Result<()> {
        let Some((conflict, files)) = self.protected.last_key_value() else { return Ok(()) };
        let paths = files.iter().map(|(path, _)| path.clone()).collect();
        let text = counted(paths, &provenance.describe(*conflict)).unwrap_or_default();
        let advice = match files.last() {
            Some((_, job)) if client.whole(*job).is_ok() => {
                format!("fetch their own job, job:{job}")
            }
            _ => "move them away".to_owned(),
        };
        Err(Error::invalid(text)
            .with_hint(format!("{advice}, or replace them with `remuda get --overwrite`")))
    }

    /// Fails if a path has something else than the output of its task.
    fn refuse_gaps(&self, fetches: &[Fetch<'_>]) -> Result<()> {
        let blocked = fetches.iter().flat_map(|fetch| fetch.writer.blocked.clone());
        if let Some(text) = counted(blocked.collect(), "files are not fetched") {
            return Err(Error::failed(text)
                .with_hint("move them away, or replace them with `remuda get --overwrite`"));
        }
        match counted(self.outdated.clone(), "files are old, and their tasks have made no new ones")
        {
            Some(text) => Err(Error::failed(text).with_hint("remove them; the others are fetched")),
            None => Ok(()),
        }
    }

    fn into_notes(self, fetches: &[Fetch<'_>]) -> Notes {
        let new_count: usize = fetches.iter().map(|fetch| fetch.writer.missing().len()).sum();
        let all_count: usize = fetches.iter().map(|fetch| fetch.writer.wanted_count()).sum();
        let mut counts = format!("{new_count} of {all_count} files fetched");
        if self.replaced_count > 0 {
            counts += &format!(", {} in place of older ones", self.replaced_count);
        }
        if new_count < all_count {
            counts += "; the others were there already";
        }
        let mut notes = Notes::default();
        notes.push(Code::Fetched, [counts]);
        for fetch in fetches {
            let what =
                format!("done tasks have no output for {}", fetch.layout.pattern().display());
            let tasks = fetch.lacking.iter().map(u64::to_string).collect();
            notes.push(Code::Incomplete, counted(tasks, &what));
        }
        notes.push(Code::TransferLeftOut, counted(self.links, "symbolic links are left out"));
        let what = "files lack their middle, because their task printed more than is kept";
        notes.push(Code::Incomplete, counted(self.cut, what));
        notes
    }
}

/// Returns the name of the record for a fetch that runs in `folder`.
fn record_name(folder: &Path, layout: &Layout, job_name: &str) -> String {
    let pattern: PathBuf = folder.join(layout.pattern()).components().collect();
    let key = format!("{:?}", (pattern, layout.output(), job_name));
    Digest::of(BlockKind::Content, key.as_bytes()).file_id().to_string()
}

/// Returns the record of a layout, with its place.
fn read_record(here: &Path, layout: &Layout, job_name: &str) -> (Record, Option<PathBuf>) {
    let Some(cache) = cache_folder("fetched") else { return (Record::default(), None) };
    let of_format_5 = cache.join(record_name(here, layout, job_name));
    let place = of_format_5.with_extension("record");
    let record =
        if place.exists() { Record::read(&place) } else { Record::read_format_5(&of_format_5) };
    (record, Some(place))
}

/// Waits for other fetches with these records, and keeps new ones out while the files are open.
/// Otherwise a slow fetch would write over what a faster one has brought since its plan.
fn lock_records(here: &Path, layouts: &[Layout], job_name: &str) -> Vec<File> {
    // All fetches lock in the same order.
    let names = BTreeSet::from_iter(layouts.iter().map(|it| record_name(here, it, job_name)));
    let lock = |name| lock_in_cache(&cache_folder("fetched")?.join(name).with_extension("lock"));
    names.into_iter().filter_map(lock).collect()
}

/// Returns true for a task beyond the last row of a stage. See `python/remuda/_on_worker/_rows.py`.
fn is_unused_call(outputs: &[Output]) -> bool {
    matches!(outputs, [Output { name, content: OutputContent::Packed(result), .. }]
        if name == RESULT_OUTPUT && result.ends_with(b"U"))
}

fn shown(path: &Path) -> String {
    let here = std::env::current_dir().unwrap_or_default();
    path.strip_prefix(here).unwrap_or(path).display().to_string()
}

fn counted(all: Vec<String>, what: &str) -> Option<String> {
    (!all.is_empty()).then(|| format!("{} {what}: {}", all.len(), first_few(all)))
}

fn nothing_fits(layout: &Layout, example: &[String]) -> Error {
    let example = first_few(example.to_vec());
    let has = if example.is_empty() { String::new() } else { format!("; one has {example}") };
    let (text, hint) = match layout.output() {
        Some(name) => (
            format!("no task has the output {:?}{has}", String::from_utf8_lossy(name)),
            "write OUTPUT=PATH; if the = belongs to the path, begin that with ./",
        ),
        None => (
            format!("no task has a file for {:?}{has}", layout.pattern()),
            "name it with OUTPUT=PATH, or stdout=PATH",
        ),
    };
    Error::new(ErrorKind::NotFound, text).with_hint(hint)
}
