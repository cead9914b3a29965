//! Goes through the commands of a text, and follows its variables, its current folder and its calls.

use std::collections::BTreeMap;

use super::functions::{functions_in, outside_functions};
use super::text::{Step, after, commands_of, plain, program_of, starts_other_program};
use super::{
    FOLDER, Variables, Walk, Walks, among_inputs, follows_all_links, is_recursive, makes_hard_link,
    replaced_by,
};

/// The most calls that are followed. A function may call itself.
const CALLS: usize = 64;

/// A shell's script that a command names.
#[derive(Debug)]
pub struct Script {
    /// The last part of its path.
    pub name: String,
    pub text: String,
}

#[derive(Default)]
struct Reading<'a> {
    found: Walks,
    /// The texts of the scripts and functions, by their names.
    bodies: BTreeMap<&'a str, &'a str>,
    call_count: usize,
    /// There, `$0` is an argument.
    has_inner_shell: bool,
    copies_input: bool,
    removes_folder: bool,
}

impl Walks {
    #[must_use]
    pub fn of(text: &str) -> Walks {
        Walks::with_scripts(text, &[])
    }

    #[must_use]
    pub fn with_scripts(command: &str, scripts: &[Script]) -> Walks {
        let texts = scripts.iter().map(|script| script.text.as_str());
        let text = Vec::from_iter([command].into_iter().chain(texts)).join("\n");
        let mut bodies = functions_in(&text);
        bodies.extend(scripts.iter().map(|script| (script.name.as_str(), script.text.as_str())));
        let text = plain(&text);
        let has_inner_shell = text.contains("sh -c");
        let mut reading = Reading { bodies, has_inner_shell, ..Reading::default() };
        let mut variables = Variables::default();
        variables.paths.insert(FOLDER.to_owned(), String::new());
        reading.read(&text, variables, None);
        let mut all = reading.found;
        all.starts_other_program =
            starts_other_program(&text, &Vec::from_iter(reading.bodies.into_keys()));
        // A walk of the copy would find nothing in a link.
        let may_walk_copy = all.walks.iter().any(|walk| walk.paths.is_empty());
        all.removes_copy = reading.copies_input && reading.removes_folder && !may_walk_copy;
        all
    }
}

impl Reading<'_> {
    /// `current` is the path of the current folder from that of the inputs, if it lies there.
    fn read(&mut self, text: &str, mut variables: Variables, mut current: Option<String>) {
        // The current folders outside the open subshells.
        let mut outer = Vec::new();
        let mut last_word = "";
        for (step, command) in commands_of(text) {
            match step {
                Step::IntoSubshell => outer.push(current.clone()),
                Step::OutOfSubshell => match outer.pop() {
                    Some(folder) => current = folder,
                    // This parenthesis ends a pattern of `case`.
                    None => variables.enter_branch(last_word),
                },
                Step::Next | Step::Again => {}
            }
            let words = Vec::from_iter(command.split_whitespace());
            last_word = words.last().copied().unwrap_or_default();
            if words.first() == Some(&"shift") {
                variables.forget_positions();
            }
            let of_loop = match after(&words, "for") {
                Some([name, "in", value, more @ ..]) => {
                    let has_several_names = !more.is_empty() && !value.contains(['$', '/']);
                    Some((*name, if has_several_names { "*" } else { value }))
                }
                _ => None,
            };
            variables.of_loops.extend(of_loop.map(|(name, _)| name.to_owned()));
            for (name, value) in words.iter().filter_map(|word| word.split_once('=')).chain(of_loop)
            {
                let path = among_inputs(value, &variables, of_loop.and(current.as_deref()));
                variables.paths.extend(path.map(|path| (name.into(), path)));
            }
            let locate = |word: &str| among_inputs(word, &variables, current.as_deref());
            // A script that looks for its own folder needs no input to be a link.
            let is_of_script = ["$0", "BASH_SOURCE"].iter().any(|it| command.contains(it))
                && !command.contains(FOLDER)
                && !self.has_inner_shell;
            self.found.reads_links |= !is_of_script
                && ["readlink", "realpath", "pwd -P"].iter().any(|it| command.contains(it));
            let of_plain = after(&words, "readlink").filter(|rest| !follows_all_links(rest));
            self.found.needs_links |=
                of_plain.into_iter().flatten().any(|word| locate(word).is_some());
            self.found.makes_hard_links |= makes_hard_link(&words);
            self.found.replaced.extend(replaced_by(&words).iter().filter_map(|word| locate(word)));
            self.found.walks.extend(Walk::of(&words, &locate));
            let of_copy = after(&words, "cp").or(after(&words, "rsync"));
            let of_copy = of_copy.filter(|rest| is_recursive(rest));
            self.copies_input |= of_copy.into_iter().flatten().any(|word| locate(word).is_some());
            self.removes_folder |= after(&words, "rm").is_some_and(is_recursive);
            if step != Step::Again {
                self.follow_call(&words, &variables, current.as_deref());
            }
            if let Some(rest) = after(&words, "cd").or(after(&words, "pushd"))
                && step != Step::Again
            {
                let folder = rest.iter().find(|word| !word.starts_with('-'));
                current = folder.and_then(|folder| locate(folder));
            } else if after(&words, "popd").is_some() {
                current = None;
            }
        }
    }

    /// Reads a script or function once more, if it gets inputs as its arguments.
    fn follow_call(&mut self, words: &[&str], variables: &Variables, current: Option<&str>) {
        let Some((program, arguments)) = program_of(words) else { return };
        let name = program.rsplit('/').next().unwrap_or(program);
        let Some(&body) = self.bodies.get(name).filter(|_| self.call_count < CALLS) else { return };
        let Some(inner) = variables.of_call(arguments, current) else { return };
        self.call_count += 1;
        let first = self.found.walks.len();
        self.read(&plain(&outside_functions(body)), inner, current.map(str::to_owned));
        self.found.walks[first..].iter_mut().for_each(|walk| walk.is_called = true);
    }
}

impl Variables {
    /// Returns those inside a script or function, unless none of its arguments is an input.
    fn of_call(&self, arguments: &[&str], current: Option<&str>) -> Option<Variables> {
        let mut inner = self.clone();
        inner.forget_positions();
        inner.of_flags.clear();
        let mut all = None;
        for (position, word) in arguments.iter().enumerate() {
            let Some(path) = among_inputs(word, self, current) else { continue };
            if let Some(flag) = arguments[..position].last().filter(|it| it.starts_with('-')) {
                inner.of_flags.insert(flag.trim_start_matches('-').to_owned(), path.clone());
            }
            inner.paths.insert((position + 1).to_string(), path.clone());
            all = Some(if all.is_none() { path } else { "*".to_owned() });
        }
        inner.paths.insert("@".to_owned(), all?);
        Some(inner)
    }

    fn forget_positions(&mut self) {
        self.paths.retain(|name, _| name.parse::<u32>().is_err());
    }

    /// In the branch for a flag, its value is `$OPTARG`, or `$2` in a loop with `shift`.
    fn enter_branch(&mut self, pattern: &str) {
        let value = self.of_flags.get(pattern.trim_start_matches('-'));
        let names = if pattern.starts_with('-') { &["OPTARG", "2"][..] } else { &["OPTARG"] };
        for name in names {
            self.paths.remove(*name);
            self.paths.extend(value.map(|path| (name.to_string(), path.clone())));
        }
    }
}
