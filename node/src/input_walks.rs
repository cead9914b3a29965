//! Tells from a shell's text whether a program would stop at an input that is a symbolic link.

mod functions;
pub mod inner_shells;
mod locks;
pub mod reading;
#[cfg(test)]
mod tests;
mod text;
mod variables;

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use proto::description::input_placeholder;

pub use self::text::FOLDER;
use self::text::{after, has_flag, has_letter};
use template::pattern::Pattern;

/// The short flags of GNU tar that take a value.
const TAR_VALUE_FLAGS: [char; 13] =
    ['b', 'C', 'f', 'F', 'g', 'H', 'I', 'K', 'L', 'N', 'T', 'V', 'X'];

/// What such a link leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    File,
    Folder,
    /// Such as a stored link. It has no content that a walk could miss.
    Other,
}

/// An input, as far as the choice between it and a link to it goes.
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    pub name: &'a str,
    pub target: Target,
    /// True if only a link tells the name that it has in its stored folder, such as that of a sample.
    pub has_own_name: bool,
}

/// How an input must appear in a task's folder of inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Released scripts may depend on its link.
    Link,
    /// The command would miss its content behind a link.
    Real,
    Either,
}

/// The programs in a text that follow no link, and that get inputs.
#[derive(Debug, Default)]
pub struct Walks {
    walks: Vec<Walk>,
    /// True if the text asks where a link leads, as scripts do to find a file's own name and its index.
    reads_links: bool,
    /// True if an input gets a plain `readlink`, which fails for anything but a link.
    needs_links: bool,
    /// The paths among the inputs that it locks.
    locked: Vec<String>,
    /// True if the text starts a program that might ask where a link leads.
    starts_other_program: bool,
    /// True if the text copies an input folder, and removes a folder. `cp -r` copies a link as such, but
    /// makes a read-only folder of a read-only one.
    pub removes_copy: bool,
    /// True if the text makes a hard link, which no input in a mount allows.
    pub makes_hard_links: bool,
    /// True also if only a named script makes one, which is worth a small copy, but no large one.
    pub may_make_hard_links: bool,
    /// The paths among the inputs that it moves, removes or replaces.
    replaced: Vec<String>,
}

#[derive(Debug)]
struct Walk {
    /// Its operands among the inputs, as patterns from their folder. An empty one is that folder.
    paths: Vec<String>,
    /// True if it follows an operand that is a link, but no link below that.
    follows_operands: bool,
    /// The most levels that it goes below an operand.
    depth: usize,
    /// True if it passes over a link to a file, and so not if it takes entries of any type.
    needs_files: bool,
    /// If there are any, it takes only the files whose names match one.
    names: Vec<Pattern>,
}

impl Walks {
    /// Returns true if a program that follows no link gets this input, or a folder above it.
    #[must_use]
    pub fn reach(&self, name: &str, target: Target) -> bool {
        self.walks.iter().any(|walk| walk.misses(name, target))
    }

    /// Returns true if that holds for a file or for a folder.
    #[must_use]
    pub fn may_reach(&self, name: &str) -> bool {
        self.reach(name, Target::File) || self.reach(name, Target::Folder)
    }

    /// Returns true if the text moves, removes or replaces this input, which a mount does not allow.
    #[must_use]
    pub fn replaces(&self, name: &str) -> bool {
        self.replaced.iter().any(|path| Pattern::new(path).matches(name.as_bytes()))
    }

    /// Returns true if the text locks this input, something in it, or a folder around it. A copy or a private
    /// layer would not share that lock with other tasks.
    #[must_use]
    pub fn locks(&self, name: &str) -> bool {
        self.locked.iter().any(|path| {
            let mut parts = path.split('/').filter(|part| !part.is_empty()).zip(name.split('/'));
            // A part with a variable may be any name.
            parts.all(|(locked, part)| {
                locked.contains('$') || Pattern::new(locked).matches(part.as_bytes())
            })
        })
    }

    /// Decides between an input and a link to it.
    #[must_use]
    pub fn need_of(&self, input: Input<'_>) -> Need {
        let Input { name, target, has_own_name } = input;
        // A released script may work although its walk finds nothing, as when that is for the log.
        let may_read_link = if has_own_name {
            self.reads_links || self.starts_other_program
        } else {
            self.reads_links && target == Target::File
        };
        if self.locks(name) {
            Need::Link
        } else if self.reach(name, target) && !may_read_link {
            Need::Real
        } else if has_own_name || self.needs_links {
            Need::Link
        } else {
            Need::Either
        }
    }
}

/// Spells out the placeholders of the inputs that all tasks share. Those of other inputs lead to no link.
#[must_use]
pub fn with_paths_of_shared<'a>(text: &str, names: impl Iterator<Item = &'a str>) -> String {
    names.fold(text.to_owned(), |text, name| {
        text.replace(&input_placeholder(name), &format!("${FOLDER}/{name}"))
    })
}

/// Returns the warning for an input that a walk misses.
#[must_use]
pub fn advice_for_link(name: &str) -> String {
    format!("${FOLDER}/{name} is a link: give tar -h, find -L or grep -R, or add --writable-inputs")
}

impl Walk {
    /// `locate` returns the paths among the inputs that a word stands for.
    fn of(words: &[&str], locate: &dyn Fn(&str) -> Vec<String>) -> Option<Walk> {
        let has = |word| words.contains(&word);
        let walk = |paths| Walk {
            paths,
            follows_operands: false,
            depth: usize::MAX,
            needs_files: true,
            names: Vec::new(),
        };
        let locate_all = |operands: &[&str]| {
            let operands = if operands.is_empty() { &["."] } else { operands };
            Vec::from_iter(operands.iter().flat_map(|word| locate(word)))
        };
        if let Some(rest) = after(words, "tar") {
            let has_mode = |letter| flags_of_tar(rest).any(|flags| has_letter(flags, letter));
            let creates = ['c', 'r', 'u'].into_iter().any(has_mode)
                || ["--create", "--append", "--update"].into_iter().any(has);
            let follows = has_mode('h') || has("--dereference");
            (creates && !follows).then(|| walk(operands_of_tar(rest, locate)))
        } else if let Some(rest) = after(words, "find") {
            // Later ones are flags of the program of `-exec`.
            let first_flag = rest.first().copied();
            let rest = rest.strip_prefix(&["-H"]).unwrap_or(rest);
            let path_count = rest.iter().take_while(|word| !word.starts_with(['-', '!'])).count();
            let values_of =
                |test| rest.windows(2).filter(move |pair| pair[0] == test).map(|pair| pair[1]);
            let has_type = |kind| values_of("-type").any(|it| it == kind);
            let reads_size = has("-size") || values_of("-printf").any(|it| it.contains("%s"));
            let only_names =
                !["!", "-not", "-prune", "-iname", "-path", "-regex"].into_iter().any(has);
            let names = values_of("-name").filter(|_| only_names);
            let names = names.map(|name| Pattern::new(if name.contains('$') { "*" } else { name }));
            // The text is split at the `&` of `>&2`. A list for the log is no part of a result.
            let is_for_log = matches!(rest.last(), Some(&(">" | "1>" | ">/dev/stderr")))
                && !rest.iter().any(|word| word.starts_with("-exec"));
            (first_flag != Some("-L") && !has("-follow") && !is_for_log).then(|| Walk {
                follows_operands: first_flag == Some("-H"),
                depth: values_of("-maxdepth").flat_map(str::parse).next().unwrap_or(usize::MAX),
                needs_files: (has_type("f") || reads_size) && !has_type("l"),
                names: names.collect(),
                ..walk(locate_all(&rest[..path_count]))
            })
        } else {
            let rest = ["grep", "egrep", "fgrep"]
                .into_iter()
                .find_map(|name| after(words, name))
                .filter(|rest| has_flag(rest, 'r') || has("--recursive"))?;
            let operands = rest.iter().copied().filter(|word| !word.starts_with('-')).skip(1);
            Some(Walk { follows_operands: true, ..walk(locate_all(&Vec::from_iter(operands))) })
        }
    }

    /// Returns true if the walk would miss the content of an input that is a link.
    fn misses(&self, name: &str, target: Target) -> bool {
        let last_part = name.rsplit('/').next().unwrap_or(name).as_bytes();
        let has_name = self.names.is_empty() || self.names.iter().any(|it| it.matches(last_part));
        let is_wanted = |distance: usize| match target {
            Target::File => self.needs_files && has_name && distance <= self.depth,
            Target::Folder => distance < self.depth,
            Target::Other => false,
        };
        let distance_from = |path: &String| {
            let pattern = Pattern::new(path.trim_end_matches('/'));
            let is_operand = |above: &Path| {
                if above == "" {
                    path.is_empty()
                } else {
                    pattern.matches(above.as_os_str().as_bytes())
                }
            };
            let distance = Path::new(name).ancestors().position(is_operand)?;
            // With a slash behind its name, a link is followed.
            let is_followed = self.follows_operands || path.ends_with('/');
            (distance > 0 || !is_followed).then_some(distance)
        };
        self.paths.iter().filter_map(distance_from).any(is_wanted)
    }
}

/// Returns true if these arguments make `readlink` work like `realpath`.
fn follows_all_links(arguments: &[&str]) -> bool {
    ['f', 'e', 'm'].into_iter().any(|letter| has_flag(arguments, letter))
        || arguments.iter().any(|word| word.starts_with("--canonicalize"))
}

/// Returns true if these arguments of `cp`, `rm`, `rsync` or `zip` take whole folders.
#[must_use]
pub fn is_recursive(arguments: &[&str]) -> bool {
    ['r', 'R', 'a'].into_iter().any(|letter| has_flag(arguments, letter))
        || arguments
            .iter()
            .any(|word| ["--recursive", "--archive", "--recurse-paths"].contains(word))
}

/// Returns the arguments of a program that would remove a link among them, or put a file in its place.
fn replaced_by<'a>(words: &'a [&'a str]) -> &'a [&'a str] {
    let edits = |rest: &&[&str]| {
        has_flag(rest, 'i') || rest.iter().any(|it| it.starts_with("-i") || it.starts_with("--in-"))
    };
    let compressed =
        ["gzip", "bzip2", "xz", "zstd"].into_iter().find_map(|name| after(words, name));
    let forced = compressed.filter(|rest| has_flag(rest, 'f') && !has_flag(rest, 'c'));
    let removed = after(words, "rm").or(after(words, "mv"));
    removed.or(after(words, "sed").filter(edits)).or(forced).unwrap_or_default()
}

fn makes_hard_link(words: &[&str]) -> bool {
    let has_option = |rest, letter, long| has_flag(rest, letter) || rest.contains(&long);
    after(words, "ln")
        .is_some_and(|rest| may_be_paths(rest) && !has_option(rest, 's', "--symbolic"))
        || words.first() == Some(&"link")
        || after(words, "cp").is_some_and(|rest| has_option(rest, 'l', "--link"))
        || words.last().is_some_and(|call| *call == "os.link" || call.ends_with(".hardlink_to"))
}

/// Returns false for what follows a variable in other languages, as in `for ln in lines`.
fn may_be_paths(words: &[&str]) -> bool {
    let Some(first) = words.first() else { return false };
    let is_operator = ["in", "=", "+"].contains(first);
    first.contains(['$', '/', '.', '*'])
        || first.starts_with('-')
        || words.len() == 2 && !is_operator
}

/// Returns the groups of short flags, without the values that may follow them in the same word.
fn flags_of_tar<'a>(words: &[&'a str]) -> impl Iterator<Item = &'a str> {
    // The first flags need no dash. Their values are then words of their own.
    let without_dash = words.first().copied().filter(|word| !word.starts_with('-'));
    let with_dash = words.iter().filter(|word| word.starts_with('-'));
    with_dash.filter_map(|word| word.split(TAR_VALUE_FLAGS).next()).chain(without_dash)
}

/// `-C` changes the folder for the words after it.
fn operands_of_tar(words: &[&str], locate: &dyn Fn(&str) -> Vec<String>) -> Vec<String> {
    let mut paths = Vec::new();
    let mut folder = None;
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if *word == "-C" || *word == "--directory" {
            folder = words.next().copied();
        } else if let Some(value) = word.strip_prefix("--directory=") {
            folder = Some(value);
        } else if let Some(folder) = folder.filter(|_| !word.starts_with(['$', '/', '-'])) {
            paths.extend(locate(&format!("{folder}/{word}")));
        } else {
            paths.extend(locate(word));
        }
    }
    paths
}
