//! Chooses the answers that are sent before a task asks for them.
//!
//! A program opens hundreds of files of its installation one after another, and each question costs several round trips.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

use proto::mirror::{Answer, Answers, Entry, Kind, PYTHON_CACHE, Question, RawPath};

use super::grants::Grants;

/// The most names that follow a question about a name.
const LISTED_ENTRIES: usize = 2_000;

/// A folder up to this size is taken for one package, of which a program needs much.
const PACKAGE_ENTRIES: usize = 8_000;
const PACKAGE_BYTES: u64 = 64 << 20;

/// Of a larger folder, only so many files up to that size follow.
const NEIGHBOURS: usize = 128;
const SMALL_BYTES: u64 = 256 << 10;

/// Returns the entries on the ways from a folder to that of the tasks, and to the installations.
pub(super) fn ways_from(grants: &Grants, folder: &Path) -> Answers {
    let ends = grants.boundary.installations.iter().chain([&grants.folder]);
    let is_below = |way: &&Path| way.starts_with(folder) && *way != folder && grants.admits(way);
    let ways = BTreeSet::from_iter(ends.flat_map(|end| end.ancestors()).filter(is_below));
    let answer = |way| (Question::Entry(RawPath::of(way)), Answer::Entry(grants.entry(way)));
    ways.into_iter().map(answer).collect()
}

/// Returns the listings of a folder of an installation and of those below it, the upper ones first.
pub(super) fn listings_below(grants: &Grants, folder: &Path) -> Answers {
    walk(grants, folder, LISTED_ENTRIES)
}

/// Returns the files of an installation that have the extension of this one and lie near it, with their listings.
pub(super) fn files_like(grants: &Grants, path: &Path) -> (Vec<PathBuf>, Answers) {
    let Some((folder, extension)) = path.parent().zip(path.extension()) else {
        return Default::default();
    };
    if !grants.admits(path) || !grants.boundary.is_installed(folder) {
        return Default::default();
    }
    let is_alike = |other: &PathBuf| other.extension() == Some(extension) && other != path;
    let package = folder.parent().filter(|_above| folder.ends_with(PYTHON_CACHE)).unwrap_or(folder);
    if has_at_most(package, PACKAGE_ENTRIES) {
        let listings = walk(grants, package, PACKAGE_ENTRIES);
        let files = listings.iter().flat_map(files_in).filter(|(other, _)| is_alike(other));
        let (files, lengths): (Vec<_>, Vec<_>) = files.unzip();
        if lengths.into_iter().sum::<u64>() <= PACKAGE_BYTES {
            return (files, listings);
        }
    }
    let beside = fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path());
    (beside.filter(is_alike).take(NEIGHBOURS).filter(|it| is_small(it)).collect(), Vec::new())
}

pub(super) fn is_small(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| it.is_file() && it.len() <= SMALL_BYTES)
}

/// Counts the names below a folder, which is much quicker than to describe them.
fn has_at_most(folder: &Path, most: usize) -> bool {
    let mut open = vec![folder.to_owned()];
    let mut count = 0;
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            count += 1;
            if count > most {
                return false;
            } else if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                open.push(entry.path());
            }
        }
    }
    true
}

/// Lists up to `room` names at and below a folder of an installation.
fn walk(grants: &Grants, folder: &Path, mut room: usize) -> Answers {
    let mut answers = Vec::new();
    let mut open =
        VecDeque::from_iter(grants.boundary.is_installed(folder).then(|| folder.to_owned()));
    while let Some(folder) = open.pop_front() {
        let Some(Answer::Listing(listing)) = grants.listing(&folder, room) else { break };
        room = room.saturating_sub(listing.entries.len() + 1);
        let is_folder =
            |entry: &Entry| matches!(entry, Entry::Present(it) if it.kind == Kind::Folder);
        let inner = listing.entries.iter().filter(|(_, entry)| is_folder(entry));
        open.extend(inner.map(|(name, _)| folder.join(name)));
        answers.push((Question::Listing(RawPath(folder)), Answer::Listing(listing)));
    }
    answers
}

/// Returns the files of a listing, with their lengths.
fn files_in(listed: &(Question, Answer)) -> Vec<(PathBuf, u64)> {
    let (Question::Listing(folder), Answer::Listing(listing)) = listed else { return Vec::new() };
    let file = |(name, entry): &(RawPath, Entry)| match entry {
        Entry::Present(it) if it.kind == Kind::File => Some((folder.join(name), it.length)),
        _ => None,
    };
    listing.entries.iter().filter_map(file).collect()
}
