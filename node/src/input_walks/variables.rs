//! Follows which variables, arguments and current folder of a shell lead among the inputs.

use std::collections::{BTreeMap, BTreeSet};

use super::FOLDER;
use super::text::after;

/// The most paths that a word stands for. Loops in loops would multiply them without bound.
const PATHS: usize = 256;

/// All paths in it start at the folder of inputs.
#[derive(Clone, Default)]
pub(super) struct Variables {
    /// Those that lead among the inputs. An array has an entry `NAME[N]` for each element, and `NAME[@]`.
    paths: BTreeMap<String, Vec<String>>,
    /// Those of `for` and `read`, which may name any input.
    of_loops: BTreeSet<String>,
    /// The flags among the arguments of this call whose values are inputs.
    of_flags: BTreeMap<String, Vec<String>>,
    /// The current folder, if it lies among the inputs. In a loop it is several.
    current: Vec<String>,
}

impl Variables {
    pub(super) fn at_start() -> Variables {
        let mut variables = Variables::default();
        variables.set(FOLDER, vec![String::new()]);
        variables
    }

    /// Returns the paths among the inputs that a word may stand for.
    pub(super) fn locate(&self, word: &str) -> Vec<String> {
        let (starts, rest) = match word.strip_prefix('$') {
            Some(word) => {
                let (name, rest) = word.split_once('/').unwrap_or((word, ""));
                (self.value_of(name), rest)
            }
            None if word.starts_with(['/', '-', '>', '<']) => return Vec::new(),
            None => (self.current.as_slice(), word),
        };
        // An element of an array may name any input too.
        let is_of_loop = |part: &str| {
            part.strip_prefix('$')
                .is_some_and(|name| self.of_loops.contains(name) || name.contains('['))
        };
        let path_from = |start: &String| {
            let parts = start.split('/').chain(rest.split('/'));
            let parts = parts.filter(|part| !["", "."].contains(part));
            let parts = parts.map(|part| if is_of_loop(part) { "*" } else { part });
            let path = Vec::from_iter(parts).join("/");
            // These words follow a link at their end.
            let is_followed = word.ends_with(['/', '.']) || start.ends_with('/') && rest.is_empty();
            if is_followed && !path.is_empty() { path + "/" } else { path }
        };
        starts.iter().map(path_from).collect()
    }

    /// Takes in the assignments of a command, and its `for`, `set` or `shift`.
    pub(super) fn follow(&mut self, words: &[&str]) {
        if let ["shift", rest @ ..] = words {
            self.shift(rest.first().and_then(|count| count.parse().ok()).unwrap_or(1));
        } else if let Some(["--", arguments @ ..]) = after(words, "set") {
            self.set_arguments(arguments);
        }
        let of_loop = match after(words, "for") {
            Some([name, "in", values @ ..]) => Some((name, values)),
            Some([name] | [name, "do", ..]) => Some((name, &["$@"][..])),
            _ => None,
        };
        let read = after(words, "read").into_iter().flatten().filter(|word| !word.starts_with('-'));
        self.of_loops.extend(read.map(|name| (*name).to_owned()));
        if let Some((name, values)) = of_loop {
            self.of_loops.insert((*name).to_owned());
            self.set(name, self.locate_all(values));
        }
        for (name, value) in words.iter().filter_map(|word| word.split_once('=')) {
            // Other values are rarely paths.
            if value.starts_with('$') {
                self.set(name, self.locate(value));
            }
        }
    }

    /// Takes in a command's `cd`, `pushd` or `popd`.
    pub(super) fn change_folder(&mut self, words: &[&str]) {
        if let Some(rest) = after(words, "cd").or(after(words, "pushd")) {
            let folder = rest.iter().find(|word| !word.starts_with('-'));
            self.current = folder.map(|folder| self.locate(folder)).unwrap_or_default();
        } else if after(words, "popd").is_some() {
            self.current.clear();
        }
    }

    /// With a `+` behind its name, the array grows.
    pub(super) fn set_array(&mut self, name: &str, values: &[&str]) {
        let mut all = self.locate_all(values);
        if let Some(name) = name.strip_suffix('+') {
            let whole = format!("{name}[@]");
            all.extend_from_slice(self.value_of(&whole));
            return self.set(&whole, all);
        }
        let elements = Vec::from_iter(values.iter().map(|value| self.locate(value)));
        self.set(name, elements.first().cloned().unwrap_or_default());
        self.set(&format!("{name}[@]"), all);
        for (index, paths) in elements.into_iter().enumerate() {
            self.set(&format!("{name}[{index}]"), paths);
        }
    }

    /// Returns those inside a script or function, unless none of its arguments is an input.
    pub(super) fn of_call(&self, arguments: &[&str]) -> Option<Variables> {
        let mut inner = self.clone();
        inner.set_arguments(arguments);
        inner.paths.contains_key("@").then_some(inner)
    }

    /// Other variables stay, because the parentheses may be those of an array.
    pub(super) fn leave_subshell(&mut self, outside: Variables) {
        self.current = outside.current;
        self.of_flags = outside.of_flags;
        self.paths.retain(|name, _| !is_argument(name));
        self.paths.extend(outside.paths.into_iter().filter(|(name, _)| is_argument(name)));
    }

    /// In the branch for a flag, its value is `$OPTARG`, or `$2` in a loop with `shift`.
    pub(super) fn enter_branch(&mut self, pattern: &str) {
        let value = self.of_flags.get(pattern.trim_start_matches('-')).cloned().unwrap_or_default();
        let names = if pattern.starts_with('-') { &["OPTARG", "2"][..] } else { &["OPTARG"] };
        for name in names {
            self.paths.remove(*name);
            self.set(name, value.clone());
        }
    }

    /// A loop may repeat it, so an argument may then be any that was further back.
    fn shift(&mut self, count: u32) {
        let is_numbered = |name: &String, _: &mut _| name.parse::<u32>().is_ok_and(|it| it > 0);
        let old = BTreeMap::from_iter(self.paths.extract_if(.., is_numbered));
        let last = old.keys().flat_map(|name| name.parse::<u32>()).max().unwrap_or(0);
        for position in (1..=last.saturating_sub(count)).rev() {
            let shifted = old.get(&(position + count).to_string()).map_or(&[][..], Vec::as_slice);
            let further_back = self.value_of(&(position + 1).to_string());
            self.set(&position.to_string(), [shifted, further_back].concat());
        }
    }

    fn set_arguments(&mut self, arguments: &[&str]) {
        let values = Vec::from_iter(arguments.iter().map(|word| self.locate(word)));
        self.paths.retain(|name, _| !is_argument(name));
        self.of_flags.clear();
        self.set("@", values.concat());
        for (position, paths) in values.into_iter().enumerate() {
            if let Some(flag) = arguments[..position].last().filter(|it| it.starts_with('-')) {
                self.of_flags.insert(flag.trim_start_matches('-').to_owned(), paths.clone());
            }
            self.set(&(position + 1).to_string(), paths);
        }
    }

    /// A value outside the inputs changes nothing, because its branch may not run.
    fn set(&mut self, name: &str, paths: Vec<String>) {
        if !paths.is_empty() {
            let paths = if paths.len() > PATHS { vec!["*".to_owned()] } else { paths };
            self.paths.insert(name.to_owned(), paths);
        }
    }

    fn value_of(&self, name: &str) -> &[String] {
        let found = match name.split_once('[') {
            // A computed index may be any.
            Some((array, index)) if !index.starts_with(|it: char| it.is_ascii_digit()) => {
                self.paths.get(&format!("{array}[@]"))
            }
            _ => self.paths.get(if name == "*" { "@" } else { name }),
        };
        found.map_or(&[], Vec::as_slice)
    }

    fn locate_all(&self, words: &[&str]) -> Vec<String> {
        words.iter().flat_map(|word| self.locate(word)).collect()
    }
}

fn is_argument(name: &str) -> bool {
    name == "@" || name.parse::<u32>().is_ok()
}
