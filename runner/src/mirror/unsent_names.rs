//! Lists the files that lie in the sent folders, but stay here. A task that looks for one would go on
//! without it, and may well end with 0, so its worker reports that.

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use proto::mirror::UNSENT_LIST_BYTES;

use crate::mirror::mentions::Mentions;
use crate::mirror::paths::is_hidden;
use crate::mirror::selection::{PYTHON_CACHE, Selection, is_venv};
use crate::mirror::sqlite;

/// Each name costs each task a system call, so a folder with more gives only the likely ones.
const MOST_NAMES: usize = 100_000;

/// The endings of the settings that programs look for in the folders above the current one.
const SETTINGS: [&str; 6] = ["cfg", "ini", "json", "toml", "yaml", "yml"];

/// With this file, a program declares that it can make a folder anew.
const CACHE_TAG: &str = "CACHEDIR.TAG";

#[derive(Default)]
pub(crate) struct UnsentNames {
    /// They are read once, if a folder needs them.
    mentions: OnceCell<Mentions>,
}

#[derive(Default)]
pub(crate) struct NameList {
    /// The content of [`proto::mirror::UNSENT_LIST`].
    pub(crate) bytes: Vec<u8>,
    /// The folders with so many names that it lacks some.
    pub(crate) crowded: BTreeSet<PathBuf>,
}

impl UnsentNames {
    pub(crate) fn list(&self, selection: &Selection) -> NameList {
        let mut list = NameList::default();
        let mut paths = BTreeSet::from_iter(selection.passed_over().map(Path::to_owned));
        let folders = selection.entries.iter().filter(|(_, entry)| entry.is_dir());
        for folder in folders.map(|(path, _)| &**path).chain([Path::new("/")]) {
            if !selection.brings_all_of(folder) {
                paths.extend(self.of_folder(folder, selection, &mut list.crowded));
            }
        }
        for path in paths.iter().filter(|path| !is_cache(path)) {
            let from_root = &path.as_os_str().as_bytes()[1..];
            if ((list.bytes.len() + from_root.len()) as u64) < UNSENT_LIST_BYTES {
                list.bytes.extend(from_root);
                list.bytes.push(0);
            } else {
                list.crowded.extend(path.parent().map(Path::to_owned));
            }
        }
        list
    }

    fn of_folder(
        &self,
        folder: &Path,
        selection: &Selection,
        crowded: &mut BTreeSet<PathBuf>,
    ) -> Vec<PathBuf> {
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        let paths = entries.map(|entry| entry.path());
        let (sent, mut unsent): (Vec<_>, Vec<_>) =
            paths.partition(|path| selection.entries.contains_key(path));
        let is_large = unsent.len() > MOST_NAMES;
        crowded.extend(is_large.then(|| folder.to_owned()));
        // The names of the documents in a home folder are private, unless it holds files to work on.
        let is_item = |path: &PathBuf| {
            !selection.entries[path].is_dir() && !path.file_name().is_some_and(is_hidden)
        };
        if is_large || selection.holds_home(folder) && !sent.iter().any(is_item) {
            let mentions = self.mentions.get_or_init(|| Mentions::of(selection));
            let stems = HashSet::<&[u8]>::from_iter(sent.iter().filter_map(|path| stem_of(path)));
            unsent.retain(|path| {
                mentions.has_name_of(path)
                    || stem_of(path).is_some_and(|stem| stems.contains(stem))
                    || !is_large && (may_be_settings(path) || path.is_dir())
            });
        }
        unsent
    }
}

/// Returns true for what programs make anew, with the same results.
fn is_cache(path: &Path) -> bool {
    let has_tag = || path.join(CACHE_TAG).exists() && !is_venv(path);
    let is_hidden = path.file_name().is_some_and(is_hidden);
    path.ends_with(PYTHON_CACHE) || sqlite::is_index(path) || is_hidden && has_tag()
}

fn may_be_settings(path: &Path) -> bool {
    path.file_name().is_some_and(is_hidden)
        || path.extension().is_some_and(|ending| SETTINGS.iter().any(|it| ending == *it))
}

/// Returns what `genome.fa` has in common with `genome.fa.fai` and `genome.dict`.
fn stem_of(path: &Path) -> Option<&[u8]> {
    let name = path.file_name()?.as_bytes();
    name.split(|byte| *byte == b'.').next().filter(|stem| !stem.is_empty())
}
