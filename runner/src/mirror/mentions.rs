//! Collects the words of the scripts, settings and links that a run sends. They hint at the files that tasks need.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use crate::mirror::scripts;
use crate::mirror::selection::Selection;

/// The most that is read of all files together.
const MOST_BYTES: u64 = 4 << 20;

/// A larger file is taken for data.
const FILE_BYTES: u64 = 256 << 10;

/// What an empty file counts for, because opening it takes time too.
const LEAST_BYTES: u64 = 1 << 10;

pub(crate) struct Mentions(HashSet<String>);

impl Mentions {
    pub(crate) fn of(selection: &Selection) -> Mentions {
        let mut by_kind = BTreeMap::<_, Vec<_>>::new();
        let mut words = HashSet::new();
        for (path, entry) in &selection.entries {
            if entry.is_symlink() {
                words.extend(words_of(&path.read_link().unwrap_or_default().to_string_lossy()));
            } else if entry.is_file() && entry.len() <= FILE_BYTES {
                let kind = (path.parent(), path.extension());
                by_kind.entry(kind).or_default().push((path, entry.len().max(LEAST_BYTES)));
            }
        }
        // Data comes in many files of one kind, so the rare kinds go first.
        let mut kinds = Vec::from_iter(by_kind.into_values());
        kinds.sort_by_key(Vec::len);
        let mut byte_count = 0;
        for (path, length) in kinds.into_iter().flatten() {
            byte_count += length;
            if byte_count > MOST_BYTES {
                break;
            }
            words.extend(words_of(&scripts::text_of(path).unwrap_or_default()));
        }
        Mentions(words)
    }

    /// Returns true if the texts have each word of a path's name.
    pub(crate) fn has_name_of(&self, path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        words_of(&name).all(|word| self.0.contains(&word))
    }
}

fn words_of(text: &str) -> impl Iterator<Item = String> {
    let is_break = |letter: char| !letter.is_alphanumeric() && !"._-".contains(letter);
    text.split(is_break).filter(|word| !word.is_empty()).map(str::to_owned)
}
