//! Gives tasks the modification times of the project's files.
//!
//! Reuse compares them only for tasks that may run `make`, so that `touch` or a new checkout runs no other again.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use client::Client;
use proto::flow::{self, Times, TimesByPath};
use proto::limits::TREE_DEPTH;
use proto::tree::ModificationTime;

use super::step::Step;
use super::words::{text_of_script, words_of};
use crate::error::Result;

/// The programs that act on the times of files.
const PROGRAMS: [&str; 5] = ["make", "gmake", "cmake", "ninja", "ninja-build"];

/// Returns true if a step's command, or one of these scripts, starts such a program.
pub(super) fn are_compared(step: &Step, mut scripts: impl Iterator<Item = PathBuf>) -> bool {
    let is_program = |word: &str| PROGRAMS.contains(&word.rsplit('/').next().unwrap_or(word));
    // Elsewhere in a script, "make" is more often a word of a comment.
    let starts_program = |script: PathBuf| {
        let text = text_of_script(&script);
        let commands = text.split(|letter| "\n;&|(`'\"".contains(letter));
        commands.filter_map(|command| command.split_whitespace().next()).any(is_program)
    };
    words_of(step).chain([step.spec.words[0].as_str()]).any(is_program)
        || scripts.any(starts_program)
}

/// Returns true for a makefile, and for a folder that has one.
pub(super) fn has_build_file(path: &Path) -> bool {
    let is_build_file = |file: &Path| flow::is_build_file(file.as_os_str().as_bytes());
    is_build_file(path) || files_in(path).iter().any(|file| is_build_file(file))
}

/// Returns the times of a file or folder, and stores those of a folder.
pub(super) fn store(path: &Path, client: &Client) -> Result<Option<Times>> {
    if !path.is_dir() {
        return Ok(time_of(path).map(Times::OfFile));
    }
    let with_time =
        |file: &PathBuf| Some((file.as_os_str().as_bytes().to_vec(), time_of(&path.join(file))?));
    let times = TimesByPath::from_iter(files_in(path).iter().filter_map(with_time));
    let bytes = flow::encode(&times);
    let length = bytes.len() as u64;
    Ok(Some(Times::OfFolder { file: client.put_bytes(bytes)?, length }))
}

fn time_of(path: &Path) -> Option<ModificationTime> {
    Some(node::files::time_of(&path.metadata().ok()?))
}

/// Returns the paths of a folder's files. The upload reports what cannot be read.
fn files_in(top: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut followed = BTreeSet::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(top.join(&folder)).into_iter().flatten().flatten() {
            let path = folder.join(entry.file_name());
            let Ok(kind) = entry.file_type() else { continue };
            // The upload follows links that lead out of the folder. They may form a circle.
            let is_new_folder = kind.is_symlink()
                && entry.path().is_dir()
                && entry.path().canonicalize().is_ok_and(|target| followed.insert(target));
            if !kind.is_dir() && !is_new_folder {
                files.push(path);
            } else if path.iter().count() < TREE_DEPTH {
                folders.push(path);
            }
        }
    }
    files
}
