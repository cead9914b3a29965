//! Finds the inputs on which a text may take a lock. A lock that it cannot place counts for all.

use std::collections::BTreeSet;

use super::text::{after, is_printed};

/// The names with which shells and other languages take a lock.
const MARKS: [&str; 3] = ["flock", "lockf", "LOCK_EX"];

/// Returns the paths among the inputs that a word stands for.
type Locate<'a> = &'a dyn Fn(&str) -> Vec<String>;

/// What the commands so far lock, as patterns from the folder of inputs. An empty one is that folder.
#[derive(Default)]
pub(super) struct Locks {
    named: Vec<String>,
    /// What gets a descriptor of its own, as in `exec 9<FILE`. It is `None` until something does.
    opened: Option<Vec<String>>,
    locks_descriptor: bool,
    /// The variables that the text computes, and the links that it makes.
    computed: BTreeSet<String>,
}

impl Locks {
    /// Takes the text as it is written. Its words will have lost the default of `${LOCK:-$DATA/lock}`.
    pub(super) fn in_text(text: &str) -> Locks {
        let expansions = text.split("${").skip(1).filter_map(|rest| rest.split('}').next());
        let defaults = expansions.filter_map(|inner| inner.split_once(':'));
        // A default that begins with `${` ends here after its sign.
        let computed = defaults.filter(|(_, default)| default.contains('$') || default.len() == 1);
        Locks {
            computed: computed.map(|(name, _)| format!("${name}")).collect(),
            ..Locks::default()
        }
    }

    pub(super) fn follow(&mut self, words: &[&str], locate: Locate<'_>) {
        self.note_computed(words, locate);
        for file in opened_in(words) {
            let paths = self.paths_of(file, locate);
            self.opened.get_or_insert_default().extend(paths);
        }
        let gets_paths = words.iter().any(|word| *word == "xargs" || word.starts_with("-exec"));
        for (position, word) in words.iter().enumerate().filter(|(_, word)| has_mark(word)) {
            // That is mostly a message. It may be code for a shell if it names an input.
            if is_printed(&words[..1]) {
                self.named.extend(words[position + 1..].iter().flat_map(|word| locate(word)));
                continue;
            }
            if gets_paths || !["flock", "/bin/flock", "/usr/bin/flock"].contains(word) {
                self.named.push(String::new());
                continue;
            }
            let is_path = |word: &&&str| {
                !word.starts_with('-') && !word.contains(['<', '>']) && word.parse::<f64>().is_err()
            };
            let path = words[position + 1..].iter().find(is_path);
            // A variable may be that of `{fd}<FILE`.
            let may_be_descriptor = |word: &&str| self.opened.is_some() && !word.contains('/');
            self.locks_descriptor |= path.is_none_or(may_be_descriptor);
            self.named.extend(path.map(|word| self.paths_of(word, locate)).unwrap_or_default());
        }
    }

    pub(super) fn into_paths(mut self) -> Vec<String> {
        if self.locks_descriptor {
            self.named.extend(self.opened.unwrap_or(vec![String::new()]));
        }
        self.named
    }

    fn paths_of(&self, word: &str, locate: Locate<'_>) -> Vec<String> {
        // A placeholder has lost its braces.
        if let Some(path) = word.strip_prefix("input:") {
            return vec![path.to_owned()];
        }
        let paths = locate(word);
        if paths.is_empty() && !self.lies_elsewhere(word, locate) {
            return vec![String::new()];
        }
        paths
    }

    /// Returns true for a path that is written out, or begins with a variable of the task's surroundings.
    fn lies_elsewhere(&self, path: &str, locate: Locate<'_>) -> bool {
        if path.starts_with(['/', '~']) {
            return true;
        }
        let first_part = path.trim_start_matches("./").split('/').next().unwrap_or(path);
        if !first_part.starts_with('$') {
            let is_written_out = !path.is_empty() && !path.contains("input:");
            return is_written_out
                && locate(path).is_empty()
                && !self.computed.contains(first_part);
        }
        // As in `$RESULT.lock`, an ending may follow the name.
        let variable = first_part.split(['.', '-']).next().unwrap_or(first_part);
        let is_name = variable[1..].starts_with(|letter: char| letter.is_ascii_alphabetic())
            && variable[1..].bytes().all(template::shell::is_of_name);
        // After a `cd` to the inputs, its value may be a relative path.
        let may_be_relative = !path.contains('/') && !locate(".").is_empty();
        is_name
            && !may_be_relative
            && locate(variable).is_empty()
            && !self.computed.contains(variable)
    }

    fn note_computed(&mut self, words: &[&str], locate: Locate<'_>) {
        // A command ends at the parenthesis of `NAME=$(…)`, or at a backtick.
        let assignments = words.iter().filter_map(|word| word.split_once('='));
        let assigned = assignments.filter(|(_, value)| !self.lies_elsewhere(value, locate));
        let mut names = Vec::from_iter(assigned.map(|(name, _)| name));
        names.extend(after(words, "read").into_iter().flatten());
        names.extend(after(words, "for").and_then(<[_]>::first));
        self.computed.extend(names.into_iter().map(|name| format!("${name}")));
        if let Some(operands) = after(words, "ln") {
            let names = operands.iter().filter_map(|path| path.rsplit('/').next());
            self.computed.extend(names.map(str::to_owned));
        }
    }
}

/// Returns true if a word may be a program or a call that locks. In `flock.csv`, `my-flock` and `flock/a`, the
/// mark is part of a file's name.
fn has_mark(word: &str) -> bool {
    let pieces = word.split(|letter: char| !letter.is_alphanumeric() && !"_./-".contains(letter));
    pieces.filter_map(|piece| piece.rsplit(['.', '/']).next()).any(|name| MARKS.contains(&name))
}

/// Returns the files of the redirections that name a descriptor beyond the standard ones.
fn opened_in<'a>(words: &[&'a str]) -> Vec<&'a str> {
    let mut files = Vec::new();
    for (position, word) in words.iter().enumerate() {
        if let Some((descriptor, rest)) = word.split_once(['<', '>'])
            && !["", "0", "1", "2"].contains(&descriptor)
        {
            let file = rest.trim_start_matches('>');
            files.extend(if file.is_empty() { words.get(position + 1) } else { Some(&file) });
        }
    }
    files
}
