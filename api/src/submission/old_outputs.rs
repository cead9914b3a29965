//! Warns of files that match a pattern of outputs before any task has run.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use client::note_of_earlier_files;
use proto::description::{Options, Start};
use proto::sentence;
use proto::sentence::Sentence;
use template::pattern::Pattern;

/// The most entries that the search visits. The folder of `--in-place` may be huge.
const VISITS: usize = 200_000;

/// Names the old files that each task would return. `workdir` is the local folder of `--workdir`.
pub(super) fn note(
    patterns: &[String],
    options: &Options,
    workdir: Option<&Path>,
) -> Option<Sentence> {
    let root = match &options.start {
        Start::InPlace(_) if options.keeps_only_changed => return Some(note_of_earlier_files()),
        _ if patterns.is_empty() || options.keeps_only_changed => return None,
        Start::InPlace(folder) => Path::new(OsStr::from_bytes(folder)),
        _ => workdir?,
    };
    let patterns: Vec<Pattern> = patterns.iter().map(|text| Pattern::new(text)).collect();
    let mut open = vec![(PathBuf::new(), false)];
    let mut found = Vec::new();
    let mut visits = 0..VISITS;
    while let Some((folder, is_inside_match)) = open.pop() {
        let entries = std::fs::read_dir(root.join(&folder)).into_iter().flatten().flatten();
        for (entry, _) in entries.zip(&mut visits) {
            let path = folder.join(entry.file_name());
            let name = path.as_os_str().as_bytes();
            let is_match = is_inside_match || patterns.iter().any(|it| it.matches(name));
            if !entry.file_type().is_ok_and(|it| it.is_dir()) {
                found.extend(is_match.then(|| format!("{path:?}")));
            } else if is_match || patterns.iter().any(|it| it.reaches_into(name)) {
                open.push((path, is_match));
            }
        }
    }
    (!found.is_empty()).then(|| {
        sentence!(
            [output, only_changed],
            "{output} matches files that are there already, so every task returns them: {}; remove \
             them, or submit with {only_changed}",
            node::text::first_few(found)
        )
    })
}
