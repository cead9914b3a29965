//! Decides which files the workers keep only because `--get` names them.
//!
//! A job may pass a file to its outputs only after a check. What it has rejected must not be fetched, so
//! such a job keeps only what it chooses, and a fetch that finds nothing fails.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use template::shell::lines_without_comments;

use crate::command::Input;
use crate::command::{Command, Identity, Program, Start};
use crate::flags::start_of;
use crate::layout::Layout;

/// The bytes of each script that are searched.
const SCRIPT_BYTES: u64 = 1 << 20;

/// Returns the patterns of those files. `outputs` are the job's own patterns.
pub(super) fn patterns(command: &Command, outputs: &[String]) -> Vec<String> {
    let mut patterns = Vec::from_iter(command.layouts.iter().filter_map(Layout::candidate_pattern));
    patterns.retain(|pattern| !outputs.iter().any(|output| may_overlap(output, pattern)));
    // A job under a given UUID may be submitted again, with or without `--get`, and must then be equal.
    let is_fixed = matches!(command.identity, Identity::Given(_))
        || matches!(command.program, Program::Noop(_));
    if patterns.is_empty() || is_fixed || names_folder_of_outputs(command) {
        return Vec::new();
    }
    patterns
}

/// Returns true if a pattern of `--output` chooses among the files for `--get`.
fn may_overlap(output: &str, for_get: &str) -> bool {
    match (Path::new(output).extension(), Path::new(for_get).extension()) {
        _ if for_get == "*" => true,
        (Some(own), Some(wanted)) => {
            let is_literal = own.as_bytes().iter().all(u8::is_ascii_alphanumeric);
            own == wanted || !is_literal
        }
        // It may be a folder for such files.
        (None, Some(_)) => true,
        (_, None) => false,
    }
}

fn names_folder_of_outputs(command: &Command) -> bool {
    let names_it = |text: &[u8]| {
        lines_without_comments(&String::from_utf8_lossy(text)).map(str::as_bytes).any(|line| {
            has_word(line, &["REMUDA_OUTPUTS"])
                || command.start == Start::Scratch && has_relative_path(line)
        })
    };
    command.arguments.iter().any(|word| names_it(word.as_bytes()))
        || matches!(&command.program, Program::Script(script) if names_it(script))
        || possible_scripts(command)
            .iter()
            .any(|path| start_of(path, SCRIPT_BYTES).is_ok_and(|text| names_it(&text)))
}

/// Looks for the path of the folder of outputs from an empty working folder.
fn has_relative_path(line: &[u8]) -> bool {
    // Alone, the word is mostly the name of a variable.
    let puts_file_there = has_word(line, &["outputs"]) && has_word(line, &["cp", "mv", "ln"]);
    puts_file_there || line.windows(8).any(|part| part == b"outputs/")
}

fn has_word(text: &[u8], wanted: &[&str]) -> bool {
    let mut words = text.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
    words.any(|word| wanted.iter().any(|wanted| wanted.as_bytes() == word))
}

/// Returns the local files that are the program, an argument or an input.
fn possible_scripts(command: &Command) -> BTreeSet<PathBuf> {
    let start = match &command.start {
        Start::CopyOf(folder) => folder,
        _ => Path::new(""),
    };
    let mut paths = BTreeSet::from_iter(command.arguments.iter().map(|word| start.join(word)));
    // Code for a shell names its scripts among other words.
    for code in &command.arguments {
        let words = code.as_bytes().split(|byte| b" \t\n;&|()<>'\"".contains(byte));
        paths.extend(words.map(|word| start.join(OsStr::from_bytes(word))));
    }
    if let Program::Path(program) = &command.program {
        paths.insert(start.join(program));
    }
    for (_, input) in &command.inputs {
        if let Input::Local(path) = input {
            paths.insert(path.clone());
        }
    }
    // A gateway reads no file that its user names.
    paths.retain(|path| command.front_end != crate::front_end::FrontEnd::Http && path.is_file());
    paths
}
