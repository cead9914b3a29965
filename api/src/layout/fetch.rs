//! Writes the files of layouts. A first pass finds all paths, so that a mistake changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use client::{Client, Code, Lineage, Notes, content_id, local_id, output_length};
use node::logic::numbering::Numbering;
use node::text::first_few;
use proto::description::{RESULT_OUTPUT, Runtime, name_for_get};
use proto::ids::JobId;
use proto::segment::{Output, OutputContent};
use proto::status::{OutputKind, TaskState};
use roaring::RoaringTreemap;

use super::folders::Chosen;
use super::provenance::{Conflict, Provenance};
use super::record::{self, Record};
use super::{Choice, Claims, Layout, Naming, Places, Scope, TaskValues, name_of};
use crate::blocking::Job;
use crate::error::{Error, ErrorKind, Result};
use crate::requests::transfer::Transferred;

struct Fetch<'a> {
    client: &'a Client,
    whole: &'a Lineage,
    provenance: Provenance,
    layouts: &'a [Layout],
    places: Places<'a>,
    is_of_calls: bool,
    /// One for each layout.
    rules: Vec<Rule>,
}

/// How a layout finds its files.
#[derive(Clone)]
struct Rule {
    scope: Scope,
    choice: Choice,
}

/// The outcome of the first pass.
#[derive(Default)]
struct Plan {
    claims: Claims,
    /// The paths that lack their content.
    wanted: BTreeSet<PathBuf>,
    replaced_count: u64,
    /// Those of the replaced files that may be another project's, since release 0.4.0 recorded no job.
    of_unknown_jobs: BTreeSet<PathBuf>,
    /// For each layout, the tasks that lack its outputs.
    lacking: Vec<Vec<u64>>,
    /// Those of them whose worker has deleted the files for `--get`, because it is too old to keep them.
    dropped: BTreeSet<u64>,
    /// Those that have kept files for `--get`, which do not count beside the outputs of other tasks.
    undeclared: BTreeSet<u64>,
    /// An example of what a task has in place of them.
    example: Vec<String>,
    links: Vec<String>,
    cut: Vec<String>,
    /// For each layout that chooses by the name, its first file, and one that lies in another folder.
    folders: BTreeMap<usize, (Chosen, Option<Chosen>)>,
    /// For each layout that chooses by the ending, an example of each kind of name that it has chosen.
    chosen: BTreeMap<usize, BTreeMap<String, String>>,
}

/// The files that a fetch must leave for one reason.
#[derive(Default)]
struct Protected {
    paths: Vec<String>,
    /// The job from which one of them was fetched.
    job: Option<JobId>,
}

/// The outputs of a task for one layout: its position, the task, and each output with its path.
type Visit<'a> =
    dyn FnMut(usize, &TaskValues<'_>, &[Output], Vec<(PathBuf, Output)>) -> Result<()> + 'a;

/// # Outputs by sample
impl Job {
    /// Fetches outputs of the done tasks to paths such as `results/{sample}.bam`, as far as those lack
    /// them. Returns remarks for people.
    ///
    /// It writes nothing if two tasks have the same path, or if a row leads out of the folder. It
    /// replaces only files that it has written itself for an earlier job of this name from the same
    /// folder, unless `overwrites` is true.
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
        let tasks = client.tasks_of(whole)?;
        let summary = whole.summary();
        let places = Places::of(&tasks, layouts)?;
        let provenance = Provenance::of(client, whole)?;
        let description =
            client.whole_description(client.describe_fully(whole.id())?.0.description)?;
        let is_of_calls = matches!(description.runtime, Runtime::Calls(_));
        let mut fetch =
            Fetch { client, is_of_calls, whole, provenance, layouts, places, rules: Vec::new() };
        let done = client.tasks_in(whole, &|run| run.state == TaskState::Done)?;
        let first_rule = Rule { scope: Scope::Declared, choice: Choice::default() };
        fetch.rules = fetch.choose(&done, vec![first_rule; layouts.len()])?;
        let done_count: u64 = done.iter().map(|run| run.end - run.start).sum();
        let _locks = record::lock(layouts, &summary.name);
        let open = |layout| Record::open(layout, &summary.name, &fetch.provenance, client);
        let mut records = layouts.iter().map(open).collect::<Result<Vec<_>>>()?;
        let mut plan = fetch.plan(&done, &mut records, overwrites)?;
        let is_unmet = |lacking: &Vec<u64>| done_count > 0 && lacking.len() as u64 == done_count;
        if plan.lacking.iter().any(is_unmet) {
            let mut rules = std::mem::take(&mut fetch.rules);
            for (rule, lacking) in rules.iter_mut().zip(&plan.lacking) {
                if is_unmet(lacking) {
                    // Nobody has declared these files to be results, so an ending says too little.
                    let choice = Choice { naming: Naming::NameOfPath, nesting: None };
                    *rule = Rule { scope: Scope::ForGet, choice };
                }
            }
            fetch.rules = fetch.choose(&done, rules)?;
            plan = fetch.plan(&done, &mut records, overwrites)?;
        }
        let mixed_folders = plan.describe_mixed_folders(&fetch.rules)?;
        if !overwrites && !plan.wanted.is_empty() {
            self.refuse_moved_name(&records)?;
        }
        for (layout, lacking) in layouts.iter().zip(&plan.lacking) {
            if is_unmet(lacking) {
                return Err(nothing_fits(layout, &plan.example));
            }
        }
        // Without its record, the next fetch compares the files.
        let save = |records: &[Record]| records.iter().for_each(|it| _ = it.save());
        save(&records);
        let written = fetch.write(&plan, &mut records, progress);
        let leftovers =
            records.iter_mut().flat_map(|it| it.leftovers(|path| plan.claims.0.contains_key(path)));
        // A retry alone does not know the files of its job's other tasks.
        let leftovers = Vec::from_iter(leftovers.filter(|_| summary.retry_of.is_none()));
        save(&records);
        written?;
        plan.refuse_dropped()?;
        let mut notes = Notes::default();
        let mut counts = plan.counts();
        if fetch.rules.iter().any(|rule| rule.scope == Scope::ForGet) {
            counts += "; from the tasks' working folders";
        }
        notes.push(Code::Fetched, [counts]);
        if done_count < summary.task_count {
            let task_count = summary.task_count;
            notes.push(
                Code::Incomplete,
                [format!(
                    "only {done_count} of {task_count} tasks are done; the others have no files"
                )],
            );
        }
        notes.push(Code::ChosenByEnding, mixed_folders);
        plan.add_gaps(layouts, leftovers, &mut notes);
        notes.push(Code::PartOfJob, self.part_note()?);
        Ok(notes)
    }

    /// Fails if the name has moved on from this folder's job to that of another project. Even files
    /// that replace none would then pass for this project's results.
    fn refuse_moved_name(&self, records: &[Record]) -> Result<()> {
        let Some(name) = &self.name else { return Ok(()) };
        let Some(own) = records.iter().find_map(Record::displaced_job) else { return Ok(()) };
        let text = format!("the name {name:?} now means job {} of another project", self.id);
        Err(Error::invalid(text)
            .with_hint(format!("name the job by its UUID; this folder has fetched job:{own}")))
    }
}

impl Plan {
    fn compare_folder(&mut self, layout: usize, name: &Path, of_task: &TaskValues<'_>) {
        let places = of_task.values.places().into_iter().map(|(_, value)| value);
        let chosen = Chosen::of(name, places.chain(of_task.row.split(|byte| *byte == 0)));
        match self.folders.get_mut(&layout) {
            Some((first, other @ None)) if !first.lies_like(&chosen) => *other = Some(chosen),
            Some(_) => {}
            None => _ = self.folders.insert(layout, (chosen, None)),
        }
    }

    /// Names the files that layouts have chosen from different folders. Released scripts fetch such outputs, so
    /// only the files that no job has declared are refused.
    fn describe_mixed_folders(&self, rules: &[Rule]) -> Result<Vec<String>> {
        let mut notes = Vec::new();
        for (layout, (first, other)) in &self.folders {
            let Some(other) = other else { continue };
            let names = format!("{}, {}", first.name, other.name);
            let text = format!("the tasks have their files in different folders: {names}");
            if rules[*layout].scope == Scope::ForGet {
                return Err(Error::invalid(text).with_hint(
                    "choose one with OUTPUT=PATH, or take all with a path that ends with /",
                ));
            }
            notes.push(format!("{text}; if one is meant, write OUTPUT=PATH"));
        }
        Ok(notes)
    }

    fn refuse_dropped(&self) -> Result<()> {
        let what =
            "done tasks have lost their files, because workers before 0.5.0 keep none for --get";
        let Some(text) = counted(self.dropped.iter().map(u64::to_string).collect(), what) else {
            return Ok(());
        };
        Err(Error::new(ErrorKind::NotFound, text).with_hint(
            "the other files are here; upgrade those workers or add --output, and submit again with --reuse=tasks",
        ))
    }

    /// Says how many files were written.
    fn counts(&self) -> String {
        let new_count = self.wanted.len();
        let all_count = self.claims.0.len();
        let mut line = format!("{new_count} of {all_count} files fetched");
        if self.replaced_count > 0 {
            line += &format!(", {} in place of older ones", self.replaced_count);
        }
        if new_count < all_count {
            line += "; the others were there already";
        }
        let chosen =
            Vec::from_iter(self.chosen.values().filter_map(|kinds| kinds.values().next().cloned()));
        if !chosen.is_empty() {
            line += &format!("; by their ending, such as {}", first_few(chosen));
        }
        line
    }

    /// Says in which ways the local files are not simply the job's results.
    fn add_gaps(self, layouts: &[Layout], leftovers: Vec<String>, notes: &mut Notes) {
        for (layout, lacking) in layouts.iter().zip(self.lacking) {
            let what = format!("done tasks have no output for {}", layout.pattern().display());
            notes.push(
                Code::Incomplete,
                counted(lacking.iter().map(u64::to_string).collect(), &what),
            );
        }
        let what = "of those tasks have left files outside their outputs, which `remuda get job:JOB/TASK` fetches";
        notes.push(
            Code::Incomplete,
            counted(self.undeclared.iter().map(u64::to_string).collect(), what),
        );
        notes.push(
            Code::StaleFiles,
            counted(leftovers, "files are from an earlier fetch, and belong to no done task now"),
        );
        for kinds in self.chosen.into_values().filter(|kinds| kinds.len() > 1) {
            let names = first_few(kinds.into_values().collect());
            let text = format!(
                "the ending has chosen files with different names: {names}; if one is meant, write OUTPUT=PATH"
            );
            notes.push(Code::ChosenByEnding, [text]);
        }
        let kept = self.of_unknown_jobs.iter().map(|path| aside(path).display().to_string());
        notes.push(
            Code::StaleFiles,
            counted(kept.collect(), "replaced files may be of another project, and are kept"),
        );
        notes.push(Code::TransferLeftOut, counted(self.links, "symbolic links are left out"));
        notes.push(
            Code::Incomplete,
            counted(
                self.cut,
                "files lack their middle, because their task printed more than is kept",
            ),
        );
    }
}

/// Returns the words of an output's name that neither its local path nor a number explains.
fn kind_of(name: &str, path: &Path) -> String {
    let is_separator = |letter: char| !letter.is_alphabetic();
    let path = path.to_string_lossy();
    let is_in_path = |word: &&str| path.split(is_separator).any(|other| other == *word);
    name.split(is_separator).filter(|word| !is_in_path(word)).collect()
}

/// Returns true for a task beyond the last row of a stage. See `python/remuda/_on_worker/_rows.py`.
fn is_unused_call(outputs: &[Output]) -> bool {
    matches!(outputs, [Output { name, content: OutputContent::Packed(result), .. }]
        if name == RESULT_OUTPUT && result.ends_with(b"U"))
}

/// Returns a hidden path for a replaced file. Refusing to replace it would stop scripts that worked.
fn aside(path: &Path) -> PathBuf {
    let mut name = std::ffi::OsString::from(".replaced-");
    name.extend(path.file_name());
    path.with_file_name(name)
}

fn counted(all: Vec<String>, what: &str) -> Option<String> {
    (!all.is_empty()).then(|| format!("{} {what}: {}", all.len(), first_few(all)))
}

fn nothing_fits(layout: &Layout, example: &[String]) -> Error {
    let pattern = layout.pattern();
    let example = first_few(example.to_vec());
    let has = if example.is_empty() { String::new() } else { format!("; one has {example}") };
    let (text, hint) = match &layout.output {
        Some(name) => (
            format!("no task has the output {:?}{has}", String::from_utf8_lossy(name)),
            "write OUTPUT=PATH; if the = belongs to the path, begin that with ./",
        ),
        None => (
            format!("no task has a file for {pattern:?}{has}"),
            "name it with OUTPUT=PATH, or stdout=PATH; files are kept in $REMUDA_OUTPUTS, or by --output",
        ),
    };
    Error::new(ErrorKind::NotFound, text).with_hint(hint)
}

impl Fetch<'_> {
    /// Fits the rule of each layout to the files of all tasks.
    fn choose(&self, done: &[Range<u64>], mut rules: Vec<Rule>) -> Result<Vec<Rule>> {
        // Other layouts have only one rule, and need no pass over the outputs.
        if self.layouts.iter().any(Layout::needs_choice) {
            self.read_outputs(done, |of_task, outputs| {
                for (layout, rule) in self.layouts.iter().zip(&mut rules) {
                    let path = layout.path(of_task.task, &of_task.values)?;
                    rule.choice.observe(&rule.scope.select(outputs), &path, of_task.row);
                }
                Ok(())
            })?;
        }
        Ok(rules)
    }

    fn each_task(&self, tasks: &[Range<u64>], visit: &mut Visit<'_>) -> Result<()> {
        self.read_outputs(tasks, |of_task, outputs| {
            for (position, layout) in self.layouts.iter().enumerate() {
                let selected = self.rules[position].scope.select(outputs);
                let placed = layout.place(
                    of_task,
                    &selected,
                    &self.rules[position].choice,
                    self.is_of_calls,
                )?;
                visit(position, of_task, outputs, placed)?;
            }
            Ok(())
        })
    }

    fn read_outputs(
        &self,
        tasks: &[Range<u64>],
        mut visit: impl FnMut(&TaskValues<'_>, &[Output]) -> Result<()>,
    ) -> Result<()> {
        let origins = Numbering::of(self.places.tasks.origins.iter().cloned());
        let mut visit_task = |task: u64, outputs: &[Output]| {
            let origin = origins.number(task).unwrap_or(task);
            let values = self.places.values(task, origin);
            let row = self.places.tasks.at_origin(origin).1.unwrap_or_default();
            visit(&TaskValues { task, values, row }, outputs)
        };
        let mut outputs = self.client.outputs_in(self.whole, tasks);
        let mut seen = RoaringTreemap::new();
        while let Some(task) = outputs.next_task()? {
            seen.insert(task.task_index);
            if !(self.is_of_calls && is_unused_call(&task.outputs)) {
                visit_task(task.task_index, &task.outputs)?;
            }
        }
        tasks
            .iter()
            .cloned()
            .flatten()
            .filter(|it| !seen.contains(*it))
            .try_for_each(|it| visit_task(it, &[]))
    }

    /// Returns a test for the tasks of a retry that have another number in the whole job.
    fn renumbered_tasks(&self) -> Result<impl Fn(u64) -> bool> {
        let first = JobId(self.provenance.job);
        let own = Numbering::of(self.places.tasks.origins.iter().cloned());
        let mut of_whole = None;
        if first != self.whole.id() && self.layouts.iter().any(Layout::has_task_number) {
            let tasks = self.client.tasks_of(&self.client.whole(first)?)?;
            of_whole = Some(Numbering::of(tasks.origins.iter().cloned()));
        }
        Ok(move |task| {
            of_whole.as_ref().is_some_and(|whole| whole.number(task) != own.number(task))
        })
    }

    fn plan(&self, done: &[Range<u64>], records: &mut [Record], overwrites: bool) -> Result<Plan> {
        let mut plan = Plan { lacking: vec![Vec::new(); self.layouts.len()], ..Plan::default() };
        let mut protected = BTreeMap::<Conflict, Protected>::new();
        let is_renumbered = self.renumbered_tasks()?;
        self.each_task(done, &mut |layout, of_task, outputs, placed| {
            let task = of_task.task;
            if placed.is_empty() {
                plan.lacking[layout].push(task);
                let mut for_get = outputs.iter().filter_map(|it| name_for_get(&it.name));
                match self.rules[layout].scope {
                    Scope::ForGet => plan.dropped.extend(for_get.next().is_none().then_some(task)),
                    Scope::Declared => {
                        plan.undeclared.extend(for_get.any(|it| !it.is_empty()).then_some(task));
                    }
                }
                let all =
                    [Scope::Declared, Scope::ForGet].map(|scope| scope.select(outputs)).concat();
                plan.example = all.iter().map(|it| name_of(it).display().to_string()).collect();
            }
            for (path, output) in placed {
                let shown = || path.display().to_string();
                if output.kind == OutputKind::Link {
                    plan.links.push(shown());
                    continue;
                }
                plan.claims.add(&path, task)?;
                if matches!(self.rules[layout].choice.naming, Naming::Ending)
                    && self.layouts[layout].ending().is_some()
                {
                    let name = name_of(&output).display().to_string();
                    plan.chosen.entry(layout).or_default().insert(kind_of(&name, &path), name);
                } else if self.layouts[layout].needs_choice() {
                    plan.compare_folder(layout, name_of(&output), of_task);
                }
                plan.cut.extend(output.is_cut.then(shown));
                let mut found = standing(&path, &output, &mut records[layout], overwrites)?;
                if matches!(found, Standing::Older)
                    && self.layouts[layout].has_task_number()
                    && is_renumbered(task)
                    && records[layout].job_of(&path) == Some(JobId(self.provenance.job))
                {
                    found = Standing::Protected(Conflict::OtherTask);
                }
                if matches!(found, Standing::Older)
                    && !overwrites
                    && records[layout].job_of(&path).is_none()
                    && !self.provenance.is_at_home(&path)
                {
                    plan.of_unknown_jobs.insert(path.clone());
                }
                match found {
                    Standing::Equal => continue,
                    Standing::Protected(conflict) if !overwrites => {
                        let files = protected.entry(conflict).or_default();
                        files.paths.push(shown());
                        files.job = records[layout].job_of(&path);
                    }
                    Standing::Protected(_) | Standing::Older => plan.replaced_count += 1,
                    Standing::Absent => {}
                }
                records[layout].plan(&path, content_id(&output)?);
                plan.wanted.insert(path);
            }
            Ok(())
        })?;
        let Some((conflict, files)) = protected.pop_last() else { return Ok(plan) };
        let text = counted(files.paths, &self.provenance.describe(conflict)).unwrap_or_default();
        let is_known = |job: &JobId| self.client.whole(*job).is_ok();
        let advice = match files.job.filter(|job| conflict != Conflict::NotFetched && is_known(job))
        {
            Some(job) => format!("fetch their own job, job:{job}"),
            None => "move them away".to_owned(),
        };
        Err(Error::invalid(text)
            .with_hint(format!("{advice}, or replace them with `remuda get --overwrite`")))
    }

    fn write(
        &self,
        plan: &Plan,
        records: &mut [Record],
        progress: &mut dyn FnMut(Transferred),
    ) -> Result<()> {
        let tasks = BTreeSet::from_iter(plan.wanted.iter().map(|path| plan.claims.0[path]));
        let mut runs = Vec::new();
        tasks.into_iter().for_each(|task| node::logic::ranges::push(&mut runs, task..task + 1));
        let mut folders = BTreeSet::new();
        let mut so_far = client::TreeProgress::default();
        self.each_task(&runs, &mut |layout, _, _, placed| {
            for (path, output) in placed
                .into_iter()
                .filter(|it| it.1.kind != OutputKind::Link && plan.wanted.contains(&it.0))
            {
                let folder = Path::new(".").join(path.parent().unwrap_or(&path));
                if folders.insert(folder.clone()) {
                    std::fs::create_dir_all(&folder)
                        .map_err(|it| Error::cannot(format!("make {}", folder.display()), &it))?;
                    _ = client::remove_leftovers(&folder);
                }
                if plan.of_unknown_jobs.contains(&path) {
                    std::fs::rename(&path, aside(&path)).map_err(|error| {
                        Error::cannot(format!("move {} aside", path.display()), &error)
                    })?;
                }
                self.client.get_output(&output, &path, &mut |_| {})?;
                records[layout].set(&path, content_id(&output)?);
                records[layout].set_mode(&path, output.mode);
                so_far.files += 1;
                so_far.bytes += output_length(&output);
                progress(Transferred::of_folder(so_far));
            }
            Ok(())
        })
    }
}

/// What is at the path for an output.
enum Standing {
    Equal,
    Absent,
    /// A file from an earlier run of the same project.
    Older,
    Protected(Conflict),
}

fn standing(
    path: &Path,
    output: &Output,
    record: &mut Record,
    overwrites: bool,
) -> Result<Standing> {
    let now = match path.symlink_metadata() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Standing::Absent),
        Err(error) => return Err(Error::cannot(format!("write {}", path.display()), &error)),
        Ok(now) if now.is_symlink() => return Ok(Standing::Protected(Conflict::NotFetched)),
        Ok(now) if !now.is_file() => {
            return Err(Error::invalid(format!("{} exists, and is no file", path.display()))
                .with_hint("end the path with / to write into a folder"));
        }
        Ok(now) => now,
    };
    let wanted = content_id(output)?;
    let written = record.content(path, &now);
    let content = match written {
        Some((content, true)) => content,
        None if now.len() != output_length(output) => {
            return Ok(Standing::Protected(Conflict::NotFetched));
        }
        _ => local_id(path)?,
    };
    let is_fetched = written.is_some_and(|(recorded, _)| recorded == content);
    let conflict = if is_fetched { record.conflict(path) } else { Some(Conflict::NotFetched) };
    if content != wanted {
        return Ok(conflict.map_or(Standing::Older, Standing::Protected));
    }
    // A protected file does not become this job's merely by being equal.
    if is_fetched && (overwrites || conflict.is_none()) {
        if record.had_other_mode(path, output.mode) {
            return Ok(Standing::Older);
        }
        record.set(path, content);
        record.set_mode(path, output.mode);
    }
    Ok(Standing::Equal)
}
