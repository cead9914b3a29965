//! Reads `[OUTPUT=]PATH`, and says for each task which of its outputs belong at which local paths.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use client::{JobTasks, OutputAt, TaskFiles, output_path};
use node::text::{first_few, is_url};
use proto::description::{Options, PATH_BYTES, RESULT_OUTPUT};
use proto::segment::Output;
use proto::status::OutputKind;
use template::PlaceholderValues;
use template::placeholders::braces_in;

use super::writer::Claims;
use crate::error::{Error, Result};
use crate::rows::{Columns, has_file_columns};

const CHOOSE_ONE: &str = "choose one with OUTPUT=PATH, or take all with a path that ends with /";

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
pub(super) struct Placeholders<'a> {
    pub(super) tasks: &'a JobTasks,
    options: Options,
    has_dir: bool,
    current_folder: PathBuf,
}

pub(super) struct TaskValues {
    pub(super) number: u64,
    values: PlaceholderValues,
}

/// How a path without `OUTPUT=` chooses among the files of a task. One rule holds for a whole job:
/// otherwise a task that lacks its file would have another one put in its place.
#[derive(Clone, Debug, Default)]
pub(super) struct Choice {
    declared: Fit,
    /// These files count only if no task has a declared one that fits.
    left: Fit,
    first: Option<Chosen>,
}

/// The best way in which the files of any task fit their path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Fit {
    #[default]
    Nothing,
    Ending,
    /// Only this name fits. All tasks may use it, because a sample may be called `out` by chance.
    OneName(OsString),
    /// The file must have the name of its path.
    NameOfPath,
}

/// The file that a task has for its path.
#[derive(Clone, Debug)]
struct Chosen {
    name: PathBuf,
    /// Set if its folder ends with those that the task's values give the path, as `new/a` does for
    /// `out/{sample}/x.bam`: what stands before them.
    base: Option<PathBuf>,
}

impl Choice {
    /// Takes account of the files of one task.
    pub(super) fn observe(
        &mut self,
        layout: &Layout,
        task: &TaskValues,
        files: &TaskFiles,
    ) -> Result<()> {
        if layout.is_bare() {
            let path = layout.path(task)?;
            self.declared.observe(layout, &files.declared, &path);
            self.left.observe(layout, &files.left, &path);
        }
        Ok(())
    }

    pub(super) fn takes_left_files(&self) -> bool {
        self.declared == Fit::Nothing && self.left != Fit::Nothing
    }

    /// Fails if a task's file lies in another folder than that of the first, as `tmp/b.bam` does beside `final/a.bam`.
    fn compare(&mut self, chosen: &Chosen) -> Result<()> {
        let first = self.first.get_or_insert_with(|| chosen.clone());
        if first.name.parent() == chosen.name.parent()
            || first.base.is_some() && first.base == chosen.base
        {
            return Ok(());
        }
        let names = format!("{}, {}", first.name.display(), chosen.name.display());
        Err(Error::invalid(format!("the tasks have their files in different folders: {names}"))
            .with_hint(CHOOSE_ONE))
    }
}

impl Fit {
    fn observe(&mut self, layout: &Layout, outputs: &[Output], path: &Path) {
        let name = path.file_name().unwrap_or_default();
        let has_any = |fits: &dyn Fn(&Output) -> bool| candidates(outputs).any(fits);
        if !layout.takes_all() && has_any(&|file| has_name(file, name)) {
            match self {
                Fit::Nothing | Fit::Ending => *self = Fit::OneName(name.to_owned()),
                Fit::OneName(known) if known != name => *self = Fit::NameOfPath,
                Fit::OneName(_) | Fit::NameOfPath => {}
            }
        } else if *self == Fit::Nothing
            && has_any(&|file| layout.takes_all() || layout.has_ending_of(file))
        {
            *self = Fit::Ending;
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
        let (output, path) = match bytes.iter().position(|it| *it == b'=') {
            Some(at) if !is_path => (Some(node::text::tidy_path(&bytes[..at])), &bytes[at + 1..]),
            _ => (None, bytes),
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

    /// Returns true if no `OUTPUT=` names what it takes.
    pub(super) fn is_bare(&self) -> bool {
        self.output.is_none()
    }

    pub(super) fn output(&self) -> Option<&[u8]> {
        self.output.as_deref()
    }

    pub(super) fn has_placeholder(&self) -> bool {
        self.rest.contains(&b'{')
    }

    pub(super) fn has_task_number(&self) -> bool {
        String::from_utf8_lossy(&self.rest).contains("{task}")
    }

    pub(super) fn pattern(&self) -> PathBuf {
        self.folder.join(OsStr::from_bytes(&self.rest))
    }

    /// Returns the path for a task.
    pub(super) fn path(&self, of_task: &TaskValues) -> Result<PathBuf> {
        let TaskValues { number: task, values } = of_task;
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
            || parts.last() == Some(&&b"."[..])
                && !self.rest.ends_with(b"{dir}/")
                && !self.rest.ends_with(b"//}/")
        {
            let hint = "fill in the row's empty cell, or remove the row, such as one of units";
            return Err(wrong("lacks a name").with_hint(hint));
        } else if parts.iter().any(|it| it.len() > 255) {
            return Err(wrong("is too long"));
        }
        let path = self.folder.join(OsStr::from_bytes(filled));
        Ok(path.components().filter(|it| *it != Component::CurDir).collect())
    }

    /// Returns true if a file ends with the text after the last placeholder.
    fn has_ending_of(&self, file: &Output) -> bool {
        let Some(last) = self.rest.iter().rposition(|byte| *byte == b'}') else { return false };
        let ending = &self.rest[last + 1..];
        !ending.is_empty() && !ending.contains(&b'/') && file.name.ends_with(ending)
    }

    /// See [`Chosen::base`].
    fn base_of(&self, name: &Path, path: &Path) -> Option<PathBuf> {
        let fixed_count = self.folder.components().filter(|it| *it != Component::CurDir).count();
        let own = PathBuf::from_iter(path.parent()?.components().skip(fixed_count));
        let folder = name.parent()?;
        let base = folder.ancestors().nth(own.components().count())?;
        folder.ends_with(&own).then(|| base.to_owned())
    }

    /// Returns the file of a task that belongs at `path`, if the task has it.
    fn choose_file(
        &self,
        task: u64,
        outputs: &[Output],
        path: &Path,
        choice: &mut Choice,
    ) -> Result<Option<Output>> {
        let fit = if choice.takes_left_files() { &choice.left } else { &choice.declared };
        let fits = |file: &&Output| match fit {
            Fit::Nothing => false,
            Fit::Ending => self.has_ending_of(file),
            Fit::OneName(name) => has_name(file, name),
            Fit::NameOfPath => has_name(file, path.file_name().unwrap_or_default()),
        };
        match Vec::from_iter(candidates(outputs).filter(fits))[..] {
            [] => Ok(None),
            [file] => {
                let name = name_of(file).to_owned();
                choice.compare(&Chosen { base: self.base_of(&name, path), name })?;
                Ok(Some(file.clone()))
            }
            ref files => {
                let names =
                    first_few(files.iter().map(|it| name_of(it).display().to_string()).collect());
                Err(Error::invalid(format!("task {task} has several files for {path:?}: {names}"))
                    .with_hint(CHOOSE_ONE))
            }
        }
    }

    /// Returns the paths for the outputs of a task. The list is empty if it lacks the wanted ones.
    pub(super) fn place(
        &self,
        task: &TaskValues,
        files: &TaskFiles,
        choice: &mut Choice,
        is_of_calls: bool,
    ) -> Result<Vec<(PathBuf, Output)>> {
        let path = self.path(task)?;
        let outputs = if choice.takes_left_files() { &files.left } else { &files.declared };
        let is_stream = |it: &Output| matches!(it.kind, OutputKind::Stdout | OutputKind::Stderr);
        let found = match &self.output {
            Some(name) => {
                task.values.fill(name, PATH_BYTES).and_then(|name| files.clone().into_input(&name))
            }
            None if self.takes_all() => {
                let mut files = Vec::from_iter(outputs.iter().filter(|it| !is_stream(it)).cloned());
                // In a folder that all tasks share, these would clash.
                files.retain(|file| {
                    self.rest.contains(&b'{') || !is_of_calls || !is_kept_for_call(&file.name)
                });
                Some(OutputAt::Folder(files))
            }
            None => self.choose_file(task.number, outputs, &path, choice)?.map(OutputAt::One),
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

pub(super) fn name_of(output: &Output) -> &Path {
    Path::new(OsStr::from_bytes(output_path(output)))
}

impl<'a> Placeholders<'a> {
    /// Fails if a layout has a placeholder that the tasks lack.
    pub(super) fn of(tasks: &'a JobTasks, layouts: &[Layout]) -> Result<Placeholders<'a>> {
        let texts = layouts.iter().flat_map(|it| it.output.iter().chain([&it.rest]));
        let texts = Vec::from_iter(texts.map(|text| String::from_utf8_lossy(text)));
        let names = BTreeSet::from_iter(texts.iter().flat_map(|text| braces_in(text)));
        let header = tasks.header().unwrap_or_default();
        let has_dir = names.contains("dir")
            && has_file_columns(header)
            && !header.iter().any(|name| name.eq_ignore_ascii_case("dir"));
        let mut options = Options::default();
        options.quotes_values = true;
        options.columns = tasks.header().map(|it| Columns::of(it).used(&names)).transpose()?;
        let current_folder = std::env::current_dir().unwrap_or_default();
        let places = Placeholders { tasks, options, has_dir, current_folder };
        let values = places.values(0, tasks.origins.first().map_or(0, |range| range.start)).values;
        if let Some(name) =
            names.iter().find(|name| values.places_in(format!("{{{name}}}").as_bytes()).is_empty())
        {
            let known = BTreeSet::from_iter(
                header.iter().map(String::as_str).chain(values.iter().map(|it| it.0)),
            );
            let known =
                String::from_iter(known.into_iter().take(30).map(|name| format!(" {{{name}}}")));
            return Err(Error::invalid(format!(
                "the tasks have no {{{name}}} for the path of their outputs"
            ))
            .with_hint(format!("they have{known}")));
        }
        Ok(places)
    }

    pub(super) fn values(&self, task: u64, origin: u64) -> TaskValues {
        let mut values = self.tasks.values(origin, &self.options);
        values.add("task", task.to_string().into_bytes());
        if self.has_dir {
            let path = values.fill(b"{path}", usize::MAX).unwrap_or_default();
            let folder = Path::new(OsStr::from_bytes(&path)).parent().unwrap_or(Path::new(""));
            let folder =
                folder.strip_prefix(&self.current_folder).unwrap_or(folder).as_os_str().as_bytes();
            values.add("dir", if folder.is_empty() { b"." } else { folder }.to_vec());
        }
        TaskValues { number: task, values }
    }
}

/// Fails if another output has the path, or one above or below it.
pub(super) fn claim(claims: &mut Claims<u64>, path: &Path, task: u64) -> Result<()> {
    let Err((taken, other)) = claims.add(path, task) else { return Ok(()) };
    let both = if task == *other {
        format!("two outputs of task {task}")
    } else {
        format!("tasks {} and {}", task.min(*other), task.max(*other))
    };
    Err(Error::invalid(format!("{both} would both write {:?}", path.min(taken)))
        .with_hint("add a column that tells them apart, or {task}"))
}

/// Finds the mistakes that show before a job has run.
pub(crate) fn check(layouts: &[Layout], tasks: &JobTasks) -> Result<()> {
    let places = Placeholders::of(tasks, layouts)?;
    let mut claims = Claims::default();
    // An array may have more tasks than memory has room for, and its first two show a clash.
    let count = if tasks.list.is_some() { u64::MAX } else { 2 };
    for (task, origin) in (0..count).zip(tasks.origins.iter().cloned().flatten()) {
        for layout in layouts {
            let path = layout.path(&places.values(task, origin))?;
            if !layout.takes_all() {
                claim(&mut claims, &path, task)?;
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
        let list = TaskList::of(Some(vec!["sample".into()]), names.iter());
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
            let files =
                TaskFiles { declared: names.split(' ').map(file).collect(), left: Vec::new() };
            let task = Placeholders::of(&tasks, std::slice::from_ref(&layout))?.values(0, 0);
            let mut choice = Choice::default();
            choice.observe(&layout, &task, &files)?;
            let placed = layout.place(&task, &files, &mut choice, false)?;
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

    #[test]
    fn tasks_have_their_files_in_one_folder_or_in_those_of_their_paths() {
        for (pattern, first, second, is_allowed) in [
            ("out/{s}.bam", "final/a.bam", "final/b.bam", true),
            ("out/{s}.bam", "final/a.bam", "tmp/b.bam", false),
            ("out/{s}.bam", "a/x.bam", "b/x.bam", false),
            ("out/final/{s}.bam", "final/a.bam", "b.bam", false),
            ("out/{s}/x.bam", "new/a/x.bam", "new/b/x.bam", true),
            ("out/{s}/x.bam", "new/a/x.bam", "tmp/b/x.bam", false),
        ] {
            let layout = Layout::parse(pattern).unwrap();
            let chosen = |name: &str, sample| {
                let path = pattern.replace("{s}", sample);
                Chosen { name: name.into(), base: layout.base_of(name.as_ref(), path.as_ref()) }
            };
            let mut choice = Choice::default();
            choice.compare(&chosen(first, "a")).unwrap();
            assert_eq!(choice.compare(&chosen(second, "b")).is_ok(), is_allowed, "{second}");
        }
    }
}
