//! Fetches the outputs of a job's tasks to paths that are made of their rows.
//!
//! This file reads and fills the patterns. `fetch.rs` plans and writes the files, and `record.rs`
//! remembers them for the next time. `provenance.rs` decides which of them a job may replace.

mod fetch;
mod folders;
mod nesting;
mod provenance;
mod record;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use client::{JobTasks, OutputAt, output_at, output_path};
use node::text::{first_few, is_url};
use proto::description::RESULT_OUTPUT;
use proto::description::{PATH_BYTES, PlaceholderValues, name_for_get, substitute};
use proto::segment::Output;
use proto::status::OutputKind;

use self::nesting::Nesting;
pub(crate) use self::record::{Stamp, stamp_of};
use crate::error::{Error, Result};
use crate::file_rows::has_file_columns;

/// The placeholder for the folder of a file of `--each-file`.
const DIR: &str = "{dir}";

/// The local path for an output of each task, such as `results/{sample}.bam`. See
/// [`Job::lay_out`](crate::Job::lay_out).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The output's path in its task, unless the pattern is to choose it.
    output: Option<Vec<u8>>,
    /// The folder that the pattern names before any placeholder, and the rest of it.
    folder: PathBuf,
    rest: Vec<u8>,
}

/// The placeholders that the tasks of a job have.
struct Places<'a> {
    tasks: &'a JobTasks,
    columns: Option<Vec<(u32, String)>>,
    has_dir: bool,
    current_folder: PathBuf,
}

struct TaskValues<'a> {
    task: u64,
    values: PlaceholderValues,
    /// Its line, or all its cells with NUL bytes between them.
    row: &'a [u8],
}

/// How a path without `OUTPUT=` chooses among the files of a task. One rule holds for a whole job:
/// otherwise a task that lacks its file would have another one put in its place.
#[derive(Clone, Debug, Default)]
struct Choice {
    naming: Naming,
    /// Set if the whole name of some task's file, with its folders, ends that task's path.
    nesting: Option<Nesting>,
}

#[derive(Clone, Debug, Default)]
enum Naming {
    /// No task has a file with the name of its path, so the ending decides.
    #[default]
    Ending,
    /// Only this name fits. All tasks may use it, because a sample may be called `out` by chance.
    OneName(OsString),
    /// The file must have the name of its path.
    NameOfPath,
}

impl Choice {
    /// Takes account of the outputs of one task, whose path is `path`.
    fn observe(&mut self, outputs: &[Output], path: &Path, row: &[u8]) {
        let name = path.file_name().unwrap_or_default();
        if !candidates(outputs).any(|file| has_name(file, name)) {
            return;
        }
        match &self.naming {
            Naming::Ending => self.naming = Naming::OneName(name.to_owned()),
            Naming::OneName(known) if known != name => self.naming = Naming::NameOfPath,
            Naming::OneName(_) | Naming::NameOfPath => {}
        }
        let nestings = candidates(outputs).filter_map(|file| Nesting::of(name_of(file), path, row));
        self.nesting = nestings.chain(self.nesting.take()).max();
    }
}

/// The outputs in which a layout looks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// Those that the job has asked to keep.
    Declared,
    /// Those that are kept only for `--get`. They count only if no task has a declared one that fits.
    ForGet,
}

impl Scope {
    fn select(self, outputs: &[Output]) -> Cow<'_, [Output]> {
        let is_declared = |output: &Output| name_for_get(&output.name).is_none();
        let renamed = |output: &Output| {
            Some(Output {
                name: name_for_get(&output.name).filter(|name| !name.is_empty())?.to_vec(),
                ..output.clone()
            })
        };
        match self {
            Scope::Declared if outputs.iter().all(is_declared) => Cow::Borrowed(outputs),
            Scope::Declared => {
                outputs.iter().filter(|output| is_declared(output)).cloned().collect()
            }
            Scope::ForGet => outputs.iter().filter_map(renamed).collect(),
        }
    }
}

/// Returns the outputs among which a path without `OUTPUT=` chooses.
fn candidates(outputs: &[Output]) -> impl Iterator<Item = &Output> {
    let excluded = [OutputKind::Stdout, OutputKind::Stderr, OutputKind::Folder];
    outputs.iter().filter(move |output| !excluded.contains(&output.kind))
}

/// Returns true for the result of a call, and for its buffers and warnings.
fn is_kept_for_call(name: &[u8]) -> bool {
    name.strip_prefix(RESULT_OUTPUT).is_some_and(|rest| matches!(rest, [] | [b'.', ..]))
}

fn has_name(output: &Output, name: &OsStr) -> bool {
    name_of(output).file_name() == Some(name)
}

impl Layout {
    /// Reads `[OUTPUT=]PATH`. Both may have `{task}`, `{index}`, `{line}` and the columns of a table.
    /// A job over files also has `{dir}`.
    ///
    /// `OUTPUT` is a file or folder that the task has left, or `stdout`. Without it, a path that ends with
    /// `/` gets all files of the task, and another path the one with its name. If no task has such a
    /// file, the path gets the one with its ending.
    /// A path that begins with `./` or `/` may contain `=`.
    pub fn parse(text: impl AsRef<OsStr>) -> Result<Layout> {
        let text = text.as_ref();
        let bytes = text.as_bytes();
        let is_path = [&b"/"[..], b"./", b"../"].iter().any(|it| bytes.starts_with(it));
        let (output, path) = match bytes.iter().position(|it| *it == b'=').filter(|_| !is_path) {
            Some(at) => (Some(node::text::tidy_path(&bytes[..at])), &bytes[at + 1..]),
            None => (None, bytes),
        };
        if path.is_empty() || output.as_ref().is_some_and(Vec::is_empty) || is_url(path) {
            return Err(Error::invalid(format!("{text:?} is no local path for outputs"))
                .with_hint("write a path such as results/{sample}.bam, or stdout={sample}.txt"));
        }
        let literal = path.iter().position(|it| *it == b'{').unwrap_or(path.len());
        let (folder, rest) = path
            .split_at(path[..literal].iter().rposition(|it| *it == b'/').map_or(0, |at| at + 1));
        Ok(Layout { output, folder: crate::local::home::with_home(folder), rest: rest.to_vec() })
    }

    /// Returns the text that [`Layout::parse`] reads as this layout.
    #[doc(hidden)]
    #[must_use]
    pub fn text(&self) -> String {
        let output = self.output.as_ref().map(|name| format!("{}=", String::from_utf8_lossy(name)));
        format!("{}{}", output.unwrap_or_default(), self.pattern().display())
    }

    /// Returns a pattern for all files of a task that this layout could choose. It has no placeholder,
    /// because a further column would make the job another one for `--reuse`.
    pub(crate) fn candidate_pattern(&self) -> Option<String> {
        let path = match self.output.as_deref() {
            Some(b"stdout" | b"stderr") => return None,
            None if self.takes_all() => return Some("*".to_owned()),
            output => String::from_utf8_lossy(output.unwrap_or(&self.rest)),
        };
        let name = path.rsplit('/').next().unwrap_or_default();
        let literal =
            |text: &str| text.replace(['[', '\\', '\n', char::REPLACEMENT_CHARACTER], "*");
        Some(match name.rsplit_once('}') {
            // Only a literal dot matches that of a hidden name.
            Some((_, ending)) if name.starts_with('.') => format!("**/.*{}", literal(ending)),
            Some((_, ending)) => format!("**/*{}", literal(ending)),
            None => format!("**/{}", literal(name)),
        })
    }

    fn takes_all(&self) -> bool {
        self.rest.is_empty() || self.rest.ends_with(b"/")
    }

    /// Returns true if each task's path gets one file, which no `OUTPUT=` names.
    fn needs_choice(&self) -> bool {
        self.output.is_none() && !self.takes_all() && self.rest.contains(&b'{')
    }

    fn has_task_number(&self) -> bool {
        String::from_utf8_lossy(&self.rest).contains("{task}")
    }

    fn pattern(&self) -> PathBuf {
        self.folder.join(OsStr::from_bytes(&self.rest))
    }

    /// Returns the path for a task.
    fn path(&self, task: u64, values: &PlaceholderValues) -> Result<PathBuf> {
        let filled = values.fill(&self.rest, PATH_BYTES);
        let wrong = |why: &str| {
            let path = self.folder.join(OsStr::from_bytes(filled.as_ref().unwrap_or(&self.rest)));
            Error::invalid(format!("the path {path:?} of task {task} {why}"))
                .with_hint("use another column, or {task}")
        };
        let filled = filled.as_deref().ok_or_else(|| wrong("is too long"))?;
        let mut parts = Vec::from_iter(filled.split(|it| *it == b'/'));
        parts.truncate(parts.len() - usize::from(self.takes_all()));
        if filled.starts_with(b"/") || parts.contains(&&b".."[..]) {
            return Err(wrong("leads out of its folder"));
        } else if parts.contains(&&b""[..])
            || parts.last() == Some(&&b"."[..]) && !self.rest.ends_with(b"{dir}/")
        {
            let hint = "fill in the row's empty cell, or remove the row, such as one of units";
            return Err(wrong("lacks a name").with_hint(hint));
        } else if parts.iter().any(|it| it.len() > 255) {
            return Err(wrong("is too long"));
        }
        let path = self.folder.join(OsStr::from_bytes(filled));
        Ok(path.components().filter(|it| *it != Component::CurDir).collect())
    }

    /// Returns the text after the last placeholder, if that may choose a file.
    fn ending(&self) -> Option<&[u8]> {
        let ending = &self.rest[self.rest.iter().rposition(|byte| *byte == b'}')? + 1..];
        (self.output.is_none() && !ending.is_empty() && !ending.contains(&b'/')).then_some(ending)
    }

    /// Returns the file of a task that belongs at `path`, if the task has it.
    fn choose_file(
        &self,
        &TaskValues { task, row, .. }: &TaskValues<'_>,
        outputs: &[Output],
        path: &Path,
        choice: &Choice,
    ) -> Result<Option<Output>> {
        let fits = |file: &&Output| match (&choice.naming, self.ending()) {
            (Naming::NameOfPath, _) | (_, None) => {
                has_name(file, path.file_name().unwrap_or_default())
            }
            (Naming::OneName(name), _) => has_name(file, name),
            (Naming::Ending, Some(ending)) => file.name.ends_with(ending),
        };
        let lies_right = |file: &&Output| {
            choice.nesting.as_ref().is_none_or(|nesting| nesting.admits(name_of(file), path, row))
        };
        let mut files = Vec::from_iter(candidates(outputs).filter(fits));
        if files.len() <= 1 {
            return Ok(files.pop().filter(lies_right).cloned());
        }
        let names = first_few(files.iter().map(|it| name_of(it).display().to_string()).collect());
        Err(Error::invalid(format!("task {task} has several files for {path:?}: {names}"))
            .with_hint("choose one with OUTPUT=PATH, or take all with a path that ends with /"))
    }

    /// Returns the paths for the outputs of a task. The list is empty if it lacks the wanted ones.
    fn place(
        &self,
        of_task: &TaskValues<'_>,
        outputs: &[Output],
        choice: &Choice,
        is_of_calls: bool,
    ) -> Result<Vec<(PathBuf, Output)>> {
        let TaskValues { task, values, .. } = of_task;
        let path = self.path(*task, values)?;
        let is_stream = |it: &Output| matches!(it.kind, OutputKind::Stdout | OutputKind::Stderr);
        let files = || Vec::from_iter(outputs.iter().filter(|it| !is_stream(it)).cloned());
        let found = match &self.output {
            Some(name) => {
                values.fill(name, PATH_BYTES).and_then(|it| output_at(outputs.to_vec(), &it))
            }
            None if self.takes_all() => {
                let mut files = files();
                // In a folder that all tasks share, these would clash.
                files.retain(|file| {
                    self.rest.contains(&b'{') || !is_of_calls || !is_kept_for_call(&file.name)
                });
                Some(OutputAt::Folder(files))
            }
            None => self.choose_file(of_task, outputs, &path, choice)?.map(OutputAt::One),
        };
        Ok(match found {
            None => Vec::new(),
            Some(OutputAt::One(output)) if self.takes_all() => {
                vec![(path.join(name_of(&output).file_name().unwrap_or_default()), output)]
            }
            Some(OutputAt::One(output)) => vec![(path, output)],
            Some(OutputAt::Folder(inside)) => {
                let is_inside = |it: &Output| {
                    name_of(it).components().all(|it| matches!(it, Component::Normal(_)))
                };
                let files =
                    inside.into_iter().filter(|it| it.kind != OutputKind::Folder && is_inside(it));
                files.map(|it| (path.join(name_of(&it)), it)).collect()
            }
        })
    }
}

fn name_of(output: &Output) -> &Path {
    Path::new(OsStr::from_bytes(output_path(output)))
}

impl<'a> Places<'a> {
    /// Fails if a layout has a placeholder that the tasks lack.
    fn of(tasks: &'a JobTasks, layouts: &[Layout]) -> Result<Places<'a>> {
        let texts = layouts.iter().flat_map(|it| it.output.iter().chain([&it.rest]));
        let texts = Vec::from_iter(texts.map(Vec::as_slice));
        let header = tasks.header().unwrap_or_default();
        let has_dir =
            has_file_columns(header) && !header.iter().any(|name| name.eq_ignore_ascii_case("dir"));
        // It is made of that column.
        let sources = Vec::from_iter(has_dir.then_some((DIR, &b"{path}"[..])));
        let of_columns =
            Vec::from_iter(texts.iter().filter_map(|text| substitute(text, &sources, usize::MAX)));
        let columns = tasks.columns_in(&Vec::from_iter(of_columns.iter().map(Vec::as_slice)))?;
        let places = Places {
            tasks,
            columns,
            has_dir,
            current_folder: std::env::current_dir().unwrap_or_default(),
        };
        let values = places.values(0, tasks.origins.first().map_or(0, |run| run.start));
        let known = Vec::from_iter(values.places().into_iter().map(|it| (it.0, &b""[..])));
        for text in texts {
            let rest = substitute(text, &known, usize::MAX).unwrap_or_default();
            let rest = String::from_utf8_lossy(&rest);
            if let Some((name, _)) = rest.split_once('{').and_then(|it| it.1.split_once('}')) {
                let columns =
                    tasks.header().unwrap_or_default().iter().map(|it| format!("{{{it}}}"));
                let known = BTreeSet::from_iter(columns.chain(known.iter().map(|it| it.0.into())));
                let known = Vec::from_iter(known).join(" ");
                return Err(Error::invalid(format!(
                    "the tasks have no {{{name}}} for the path of their outputs"
                ))
                .with_hint(format!("they have {known}")));
            }
        }
        Ok(places)
    }

    fn values(&self, task: u64, origin: u64) -> PlaceholderValues {
        let mut values = self.tasks.values(origin, self.columns.as_deref());
        values.add("{task}".to_owned(), task.to_string().into_bytes());
        if self.has_dir {
            let path = values.fill(b"{path}", usize::MAX).unwrap_or_default();
            let folder = Path::new(OsStr::from_bytes(&path)).parent().unwrap_or(Path::new(""));
            let folder =
                folder.strip_prefix(&self.current_folder).unwrap_or(folder).as_os_str().as_bytes();
            values.add(DIR.to_owned(), if folder.is_empty() { b"." } else { folder }.to_vec());
        }
        values
    }
}

/// The paths that tasks have claimed, each with its task.
#[derive(Default)]
struct Claims(BTreeMap<PathBuf, u64>);

impl Claims {
    /// Fails if the path is taken, or is a folder of another, or has one as its folder.
    fn add(&mut self, path: &Path, task: u64) -> Result<()> {
        let later = self.0.range(path.to_owned()..).next().filter(|it| it.0.starts_with(path));
        let earlier =
            || self.0.range(..path.to_owned()).next_back().filter(|it| path.starts_with(it.0));
        let Some((taken, other)) = later.or_else(earlier) else {
            self.0.insert(path.to_owned(), task);
            return Ok(());
        };
        let first = task.min(*other);
        let second = task.max(*other);
        let path = path.min(taken);
        let both = if first == second {
            format!("two outputs of task {task}")
        } else {
            format!("tasks {first} and {second}")
        };
        Err(Error::invalid(format!("{both} would both write {path:?}"))
            .with_hint("add a column that tells them apart, or {task}"))
    }
}

/// Finds the mistakes that show before a job has run.
pub(crate) fn check(layouts: &[Layout], tasks: &JobTasks) -> Result<()> {
    let places = Places::of(tasks, layouts)?;
    let mut claims = Claims::default();
    // An array may have more tasks than memory has room for, and its first two show a clash.
    let count = if tasks.list.is_some() { u64::MAX } else { 2 };
    for (task, origin) in (0..count).zip(tasks.origins.iter().cloned().flatten()) {
        for layout in layouts {
            let path = layout.path(task, &places.values(task, origin))?;
            if !layout.takes_all() {
                claims.add(&path, task)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use client::TaskList;
    use proto::segment::OutputContent;

    use super::*;

    fn samples(names: &[&str]) -> JobTasks {
        let list = TaskList::of(Some(vec!["sample".into()]), names.iter()).unwrap();
        let origins = std::iter::once(0..names.len() as u64).collect();
        JobTasks { list: Some(Arc::new(list)), array: Default::default(), origins }
    }

    #[test]
    fn a_path_stays_in_its_folder_and_belongs_to_one_task() {
        for (pattern, names, wanted) in [
            ("out/{sample}.bam", &["a", "b/c", "./d", "", "..."][..], ""),
            ("out/{sample}/", &["a", "a"], ""),
            ("{sample}.bam", &["a", "../b"], "task 1 leads out"),
            ("{sample}.bam", &["/etc/b"], "leads out"),
            ("out/.{sample}/x", &["."], "leads out"),
            ("out/{sample}", &[""], "lacks a name"),
            ("out/{sample}/x", &["a/"], "lacks a name"),
            ("out/{sample}", &["a", "b", "./a"], "tasks 0 and 2 would both write \"out/a\""),
            ("out/{sample}", &["a/b", "a-b", "a"], "tasks 0 and 2 would both write \"out/a\""),
            ("out/{sample}", &["a", "a-b", "a/b"], "tasks 0 and 2 would both write \"out/a\""),
            ("out/x", &["a", "b"], "tasks 0 and 1"),
            ("{SAMPLE}", &["a", "b"], ""),
            ("{smaple}", &["a"], "no {smaple}"),
            ("{sample}", &["x".repeat(256).as_str()], "too long"),
        ] {
            let found = check(&[Layout::parse(pattern).unwrap()], &samples(names));
            let found = found.err().map(|it| it.to_string()).unwrap_or_default();
            assert!(
                found.contains(wanted) && found.is_empty() == wanted.is_empty(),
                "{pattern}: {found}"
            );
        }
    }

    #[test]
    fn the_pattern_chooses_the_outputs() {
        let tasks = samples(&["s1"]);
        let placed = |pattern: &str, names: &str| {
            let file = |name: &str| {
                let content = OutputContent::Packed(Vec::new());
                Output {
                    kind: OutputKind::File,
                    name: name.into(),
                    mode: 0,
                    is_cut: false,
                    content,
                }
            };
            let layout = Layout::parse(pattern)?;
            let outputs = Vec::from_iter(names.split(' ').map(file));
            let places = Places::of(&tasks, std::slice::from_ref(&layout))?;
            let values = places.values(0, 0);
            let mut choice = Choice::default();
            choice.observe(&outputs, &layout.path(0, &values)?, b"s1");
            let of_task = TaskValues { task: 0, values, row: b"s1" };
            let placed = layout.place(&of_task, &outputs, &choice, false)?;
            let shown =
                placed.iter().map(|it| format!("{}>{}", name_of(&it.1).display(), it.0.display()));
            Ok::<_, Error>(Vec::from_iter(shown).join(" "))
        };
        for (pattern, names, wanted) in [
            ("{sample}.bam", "out.bam", "out.bam>s1.bam"),
            ("{sample}.bam", "out", ""),
            ("{sample}", "log", ""),
            ("{sample}_R2.fq.gz", "s1_R1.fq.gz", ""),
            ("{sample}/out.bam", "layout.bam", ""),
            ("{sample}.bam", "out.log", ""),
            ("{sample}.bam", "out.bam out.log", "out.bam>s1.bam"),
            ("{sample}.bam", "s1.bam tmp.bam", "s1.bam>s1.bam"),
            ("a/b=r/{sample}", "a/b a/c", "a/b>r/s1"),
            ("a=r/{sample}", "a/b a/c d", "b>r/s1/b c>r/s1/c"),
            ("{sample}.x=r/", "s1.x s2.x", "s1.x>r/s1.x"),
            ("./n={task}/", "a/b c", "a/b>n=0/a/b c>n=0/c"),
            ("stdout={sample}.txt", "a", "stdout>s1.txt"),
        ] {
            assert_eq!(placed(pattern, names).unwrap(), wanted, "{pattern}");
        }
        assert!(placed("{sample}.bam", "a.bam b.bam").is_err());
    }
}
