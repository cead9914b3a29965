//! Finds the inputs on which a text takes a lock.

use std::collections::BTreeSet;

use super::text::after;

/// What the commands so far lock, as patterns from the folder of inputs. An empty one is that folder.
#[derive(Default)]
pub(super) struct Locks {
    named: Vec<String>,
    /// The paths that get a descriptor of their own, as in `exec 9<FILE`.
    opened: Vec<String>,
    locks_descriptor: bool,
    /// The variables whose values a program gives, and the links to inputs that the text makes.
    unknown: BTreeSet<String>,
}

impl Locks {
    /// `locate` returns the paths among the inputs that a word stands for.
    pub(super) fn follow(&mut self, words: &[&str], locate: &dyn Fn(&str) -> Vec<String>) {
        self.note_unknown(words, locate);
        let paths_of = |word: &str| match locate(word) {
            // A placeholder has lost its braces.
            _ if word.starts_with("input:") => vec![word["input:".len()..].to_owned()],
            paths if paths.is_empty() && self.may_be_any_input(word) => vec![String::new()],
            paths => paths,
        };
        let opened = Vec::from_iter(opened_in(words).into_iter().flat_map(paths_of));
        if let Some(arguments) = after(words, "flock") {
            let is_path = |word: &&&str| {
                !word.starts_with('-') && !word.contains(['<', '>']) && word.parse::<f64>().is_err()
            };
            let path = arguments.iter().find(is_path);
            let before = &words[..words.len() - arguments.len()];
            let gets_path = before.iter().any(|word| *word == "xargs" || word.starts_with("-exec"));
            let paths =
                if gets_path { Some(vec![String::new()]) } else { path.map(|it| paths_of(it)) };
            self.named.extend(paths.unwrap_or_default());
            // A variable may be that of `{fd}<FILE`.
            self.locks_descriptor |= path.is_none_or(|word| !word.contains('/'));
        }
        self.opened.extend(opened);
        // Python, Perl and others have this name, and their paths are beyond this reading.
        if words.iter().any(|word| word.contains("LOCK_EX")) {
            self.named.push(String::new());
        }
    }

    fn note_unknown(&mut self, words: &[&str], locate: &dyn Fn(&str) -> Vec<String>) {
        // A command ends at the parenthesis of `NAME=$(…)`, or at a backtick.
        let assigned = words.last().and_then(|word| word.trim_end_matches('$').strip_suffix('='));
        let read = after(words, "read").into_iter().flatten().copied();
        self.unknown.extend(read.chain(assigned).map(|name| format!("${name}")));
        if let Some([sources @ .., link]) = after(words, "ln")
            && sources.iter().any(|word| !locate(word).is_empty())
        {
            let names = sources.iter().filter_map(|source| source.rsplit('/').next());
            self.unknown.extend(names.chain([*link]).map(str::to_owned));
        }
    }

    /// A lone `$` is what a command keeps of a substitution.
    fn may_be_any_input(&self, path: &str) -> bool {
        let first_part = path.trim_start_matches("./").split('/').next().unwrap_or(path);
        first_part == "$" || self.unknown.contains(first_part) || self.unknown.contains(path)
    }

    pub(super) fn into_paths(mut self) -> Vec<String> {
        if self.locks_descriptor {
            self.named.append(&mut self.opened);
        }
        self.named
    }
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
