//! Says at the end of a run what tasks have needed in vain, and which private files have left.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use node::text::first_few;
use proto::mirror::is_hidden;

use super::answers::Record;
use super::boundary::{Found, Reach};
use super::git;
use super::grants::Grants;
use super::paths::typed_from;

/// The most paths in a hint.
const NAMED: usize = 20;

/// The flags that would give tasks what they were refused.
#[derive(Default)]
pub(super) struct Remedies {
    included: BTreeSet<PathBuf>,
    /// What no flag sends.
    keys: BTreeSet<PathBuf>,
}

impl Remedies {
    pub(super) fn add(&mut self, grants: &Grants, record: &Record, path: &Path) {
        let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let is_special = real.metadata().is_ok_and(|found| !found.is_dir() && !found.is_file());
        if is_special
            || record.keys.contains(path)
            || real
                .ancestors()
                .any(|it| node::keys::holds_keys(it) || node::private_keys::is_key_folder(it))
            || grants.boundary.closed.iter().any(|closed| real.starts_with(closed))
        {
            self.keys.insert(path.to_owned());
            return;
        }
        // A file seldom comes alone, as with the indexes of a genome.
        let is_narrow = |folder: &&Path| {
            super::covers::cover_above(folder).is_some()
                && !grants.boundary.home.as_ref().is_some_and(|home| home.starts_with(folder))
        };
        let folder = real.parent().filter(|folder| real.is_file() && is_narrow(folder));
        self.included.insert(folder.unwrap_or(&real).to_owned());
    }

    pub(super) fn hint(&self, folder: &Path) -> Option<String> {
        let flags = |flag: &str, paths: &BTreeSet<PathBuf>| {
            let is_top = |path: &&PathBuf| !path.ancestors().skip(1).any(|it| paths.contains(it));
            let all = paths.iter().filter(is_top).take(NAMED);
            let words =
                Vec::from_iter(all.map(|path| format!("{flag} {}", typed_from(path, folder))));
            (!words.is_empty()).then(|| words.join(" "))
        };
        let included = flags("--include", &self.included)
            .map(|flags| format!("run again with --resume and `{flags}`"));
        let keys = flags("--allow-missing", &self.keys).map(|flags| {
            format!("keys, pipes and sockets never leave; --secret gives tasks a key, and with `{flags}` they go on without")
        });
        included.into_iter().chain(keys).reduce(|first, second| format!("{first}; {second}"))
    }
}

/// Returns the note on the hidden and git-ignored files that have left without being named.
pub(super) fn private_files(grants: &Grants, sent: &BTreeSet<PathBuf>) -> Option<String> {
    let is_named = |path: &&PathBuf| grants.included.iter().any(|it| it == *path);
    let mut private = BTreeSet::new();
    let mut others = Vec::new();
    for path in sent.iter().filter(|path| !is_named(path)) {
        let is_inside = |it: &&Path| {
            grants.boundary.reach(it, Found::File) == Reach::Changeable
                && !grants.boundary.trees.contains(*it)
        };
        let hidden = path
            .ancestors()
            .take_while(is_inside)
            .filter(|it| it.file_name().is_some_and(is_hidden));
        match hidden.last() {
            Some(hidden) => _ = private.insert(hidden.to_owned()),
            None if path.starts_with(&grants.project) && !grants.placed.contains_key(path) => {
                others.push(path)
            }
            None => {}
        }
    }
    private.extend(git::ignored_among(&grants.project, &others).unwrap_or_default());
    let names = Vec::from_iter(private.iter().map(|path| typed_from(path, &grants.folder)));
    (!names.is_empty()).then(|| {
        format!("these hidden or git-ignored files were sent to the cluster: {}", first_few(names))
    })
}
