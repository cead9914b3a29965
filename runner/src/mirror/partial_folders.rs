//! Finds the folders from which a task gets some files, but not all. A task that lists one would find
//! fewer files than here, so its worker reports that.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::items::tasks::Task;
use crate::mirror::named::{Named, Source};
use crate::mirror::paths::typed_path_of;
use crate::mirror::patterns::{ANY_DEPTH, matches_of};
use crate::mirror::python_scripts;
use crate::mirror::selection::Selection;

/// If a job has no more such folders, each of its tasks is watched for all. A folder costs a task some system calls.
const FEW: usize = 16;

/// Sets [`Task::partial_folders`], and returns those around what the tasks name.
/// The selection must have all that they name.
pub(crate) fn find(tasks: &mut [Task], selection: &Selection) -> BTreeSet<PathBuf> {
    let mut search = Search { selection, known: BTreeMap::new(), scripts: BTreeMap::new() };
    let found = Vec::from_iter(tasks.iter().map(|task| search.folders_of(task)));
    let all = BTreeSet::from_iter(found.iter().flat_map(|folders| folders.of_data.clone()));
    let of_run = search.folders_of_run();
    for (task, folders) in tasks.iter_mut().zip(&found) {
        let of_data = if all.len() <= FEW { &all } else { &folders.of_data };
        let explained = |folder: &PathBuf| {
            let mut count = usize::from(folders.of_scripts.contains(folder));
            // A worker that cannot count would take a computed pattern's listing for that of another.
            if !(folders.has_computed_pattern && of_data.contains(folder)) {
                for pattern in folders.patterns.iter().filter(|pattern| pattern.lists(folder)) {
                    count += pattern.listing_count?;
                }
            }
            Some((folder.clone(), count))
        };
        let watched = [of_data, &folders.of_patterns, &folders.of_scripts, &of_run];
        task.partial_folders = watched.into_iter().flatten().filter_map(explained).collect();
    }
    let others = found.into_iter().flat_map(|folders| [folders.of_scripts, folders.of_patterns]);
    others.flatten().chain(all).collect()
}

/// The partial folders around the paths of one task.
#[derive(Default)]
struct Folders {
    of_data: BTreeSet<PathBuf>,
    /// Python lists the folder of its script.
    of_scripts: BTreeSet<PathBuf>,
    /// Those in which a shell's pattern begins. A program may read its own any number of times.
    of_patterns: BTreeSet<PathBuf>,
    /// The task's patterns, which explain listings of these folders.
    patterns: Vec<Pattern>,
    /// True if it has a pattern whose folder only its shell knows, such as `"$d"/*`.
    has_computed_pattern: bool,
}

/// Returns the names of the files that a task's programs only read, even if they are Python scripts.
fn data_names(task: &Task) -> BTreeSet<&OsStr> {
    let items = task.named.iter().filter(|named| named.source == Source::Value);
    let mut names = BTreeSet::from_iter(items.filter_map(|item| item.path.file_name()));
    let parts =
        task.words.iter().flat_map(|word| word.split(|byte| template::shell::ends_word(*byte)));
    let operands = parts.filter(|part| !part.is_empty() && !part.starts_with(b"-"));
    let operands = operands.filter_map(|part| Path::new(OsStr::from_bytes(part)).file_name());
    let mut is_program = true;
    for name in operands {
        if is_program {
            names.remove(name);
        }
        is_program = name == "bash" || name.as_bytes().starts_with(b"python");
    }
    names
}

struct Search<'a> {
    selection: &'a Selection,
    /// Says of each folder so far whether it is sent in part.
    known: BTreeMap<PathBuf, bool>,
    /// Says of each file so far whether it is a Python script that explains a listing.
    scripts: BTreeMap<PathBuf, bool>,
}

impl Search<'_> {
    /// Returns those that any script may list: above the current folder, and around the included paths.
    fn folders_of_run(&mut self) -> BTreeSet<PathBuf> {
        let Selection { folder: current, included, .. } = self.selection;
        let typed = typed_path_of(current).unwrap_or_default();
        let above_typed = typed.ancestors().skip(1).flat_map(Path::canonicalize);
        let above = current.ancestors().skip(1).map(Path::to_owned).chain(above_typed);
        // The listings of the root show the walks of other programs.
        let above = above.filter(|above| above != "/" && self.is_partial(above));
        let mut folders = BTreeSet::from_iter(above);
        for Named { path, .. } in included {
            for path in matches_of(current, path).into_iter().chain([path.clone()]) {
                folders.extend(self.around(&Named { path, source: Source::Word }));
            }
        }
        folders
    }

    fn folders_of(&mut self, task: &Task) -> Folders {
        let words = BTreeSet::from_iter(&task.named);
        let pattern_of = |word| Pattern::of(word, task, &self.selection.folder);
        let patterns = Vec::from_iter(words.into_iter().filter_map(pattern_of));
        let starts = patterns.iter().filter(|it| it.is_of_shell).map(|it| &it.start);
        let mut folders = Folders {
            of_patterns: starts.filter(|start| self.is_partial(start)).cloned().collect(),
            has_computed_pattern: task.patterns.iter().any(|pattern| pattern.starts_with(b"$")),
            patterns,
            ..Folders::default()
        };
        let data_names = LazyCell::new(|| data_names(task));
        for named in &task.named {
            let around = self.around(named);
            let is_script = !around.is_empty()
                && named.path.file_name().is_some_and(|name| !data_names.contains(name))
                && self.explains_listing(&named.path);
            if is_script {
                folders.of_scripts.extend(around);
            } else {
                folders.of_data.extend(around);
            }
        }
        folders
    }

    fn explains_listing(&mut self, script: &Path) -> bool {
        let selection = self.selection;
        let Ok(script) = selection.folder.join(script).canonicalize() else { return false };
        let known = self.scripts.entry(script);
        *known.or_insert_with_key(|script| python_scripts::explains_listing(script, selection))
    }

    /// Returns the real paths of such folders around a path, and around the target of its link.
    fn around(&mut self, named: &Named) -> Vec<PathBuf> {
        let current = &self.selection.folder;
        if self.is_among_whole(&named.path) {
            return Vec::new();
        }
        let path = current.join(&named.path);
        let real = path.canonicalize().ok();
        // An item may be the start of names. A word that names nothing is no path.
        if real.is_none() && named.source == Source::Word {
            return Vec::new();
        }
        // The word `..` brings nothing along. That suits `cd`, but not `find`.
        if let Some(above) = real.clone().filter(|real| current.starts_with(real)) {
            return Vec::from_iter(self.is_partial(&above).then_some(above));
        }
        let parent = path.parent().and_then(|parent| parent.canonicalize().ok());
        let parent_of_target = real.and_then(|real| real.parent().map(Path::to_owned));
        let mut found = Vec::new();
        for parent in BTreeSet::from_iter(parent.into_iter().chain(parent_of_target)) {
            let above = parent.ancestors().skip(1).take_while(|above| !current.starts_with(above));
            let folders = [&*parent].into_iter().chain(above);
            found.extend(folders.filter(|folder| self.is_partial(folder)).map(Path::to_owned));
        }
        found
    }

    /// Returns true for a path in the current folder that needs no look at the disk: it is neither hidden
    /// nor behind a link.
    fn is_among_whole(&self, path: &Path) -> bool {
        let is_plain = |part: &OsStr| part == "." || !part.as_bytes().starts_with(b".");
        let is_link = |above: &Path| {
            let entry = self.selection.entries.get(&self.selection.folder.join(above));
            entry.is_some_and(fs::Metadata::is_symlink)
        };
        path.is_relative() && path.iter().all(is_plain) && !path.ancestors().any(is_link)
    }

    /// Returns true if a folder is sent, but lacks an entry that naming the folder would add.
    fn is_partial(&mut self, folder: &Path) -> bool {
        let selection = self.selection;
        *self.known.entry(folder.to_owned()).or_insert_with(|| {
            let mut entries = fs::read_dir(folder).into_iter().flatten().flatten();
            selection.entries.contains_key(folder)
                && !selection.brings_all_of(folder)
                && entries.any(|entry| selection.would_add(&entry.path()))
        })
    }
}

/// A word such as `../data/*.txt`. All its matches are sent, so it may list its folders.
struct Pattern {
    /// The real path of the folder in which it begins.
    start: PathBuf,
    /// The number of its parts after that.
    depth: usize,
    /// How often it lists each folder, if the command shows that.
    listing_count: Option<usize>,
    /// False if it stands in quotes, for a program.
    is_of_shell: bool,
}

impl Pattern {
    fn of(word: &Named, task: &Task, current: &Path) -> Option<Pattern> {
        let is_pattern = |part: &OsStr| part.as_bytes().iter().any(|byte| b"*?[".contains(byte));
        let depth = word.path.iter().skip_while(|part| !is_pattern(part)).count();
        if word.source != Source::Word || depth == 0 || current.join(&word.path).exists() {
            return None;
        }
        let start = word.path.ancestors().nth(depth).filter(|start| *start != "")?;
        let start = current.join(start).canonicalize().ok()?;
        let text = word.path.as_os_str().as_bytes();
        let is_of_shell = task.patterns.iter().any(|pattern| pattern == text);
        if word.path.iter().any(|part| part == ANY_DEPTH) {
            return Some(Pattern { start, depth: usize::MAX, listing_count: None, is_of_shell });
        }
        let places = task.words.iter().flat_map(|word| word.windows(text.len()));
        let place_count = places.filter(|place| *place == text).count();
        // Braces and variables make several patterns of it, and a function's may be reached any number of times.
        let is_plain = place_count > 0 && !text.iter().any(|byte| b"{$".contains(byte));
        Some(Pattern { start, depth, listing_count: is_plain.then_some(place_count), is_of_shell })
    }

    fn lists(&self, folder: &Path) -> bool {
        folder.strip_prefix(&self.start).is_ok_and(|way| way.iter().count() < self.depth)
    }
}
