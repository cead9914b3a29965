//! Goes through the commands of a text, and follows its variables, its current folder and its calls.

use std::collections::BTreeMap;

use super::functions::{functions_in, outside_functions};
use super::inner_shells::{may_have_argument_zero, with_arguments_first};
use super::locks::Locks;
use super::text::{Step, after, commands_of, plain, program_of, starts_other_program};
use super::variables::Variables;
use super::{FOLDER, Walk, Walks, follows_all_links, is_recursive, makes_hard_link, replaced_by};

/// The most calls that are followed. A function may call itself.
const CALLS: usize = 64;

/// A shell's script that a command names.
#[derive(Clone, Debug)]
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
    locks: Locks,
    /// There, `$0` is an argument.
    has_inner_shell: bool,
    copies_input: bool,
    removes_folder: bool,
}

impl Walks {
    #[must_use]
    pub fn of(text: &str) -> Walks {
        Walks::read(text, &[])
    }

    /// `supplied` is the job's own script, and `named` are those that the others name.
    #[must_use]
    pub fn with_scripts(command: &str, supplied: Option<Script>, named: Vec<Script>) -> Walks {
        let mut scripts = Vec::from_iter(supplied);
        let without_named = Walks::read(command, &scripts);
        if named.is_empty() {
            return without_named;
        }
        scripts.extend(named);
        // A link somewhere in a named script is not worth a copy of a large input.
        Walks { makes_hard_links: without_named.makes_hard_links, ..Walks::read(command, &scripts) }
    }

    fn read(command: &str, scripts: &[Script]) -> Walks {
        let texts = scripts.iter().map(|script| script.text.as_str());
        let text = Vec::from_iter([command].into_iter().chain(texts)).join("\n");
        let mut bodies = functions_in(&text);
        bodies.extend(scripts.iter().map(|script| (script.name.as_str(), script.text.as_str())));
        let locks = Locks::in_text(&text);
        let text = plain(&with_arguments_first(&text));
        let has_inner_shell = may_have_argument_zero(&text);
        let mut reading = Reading { bodies, locks, has_inner_shell, ..Reading::default() };
        reading.read(&text, Variables::at_start());
        let mut all = reading.found;
        all.locked = reading.locks.into_paths();
        all.may_make_hard_links = all.makes_hard_links;
        all.starts_other_program =
            starts_other_program(&text, &Vec::from_iter(reading.bodies.into_keys()));
        // A walk of the copy would find nothing in a link.
        let may_walk_copy = all.walks.iter().any(|walk| walk.paths.is_empty());
        all.removes_copy = reading.copies_input && reading.removes_folder && !may_walk_copy;
        all
    }
}

impl Reading<'_> {
    fn read(&mut self, text: &str, mut variables: Variables) {
        // The variables outside the open subshells.
        let mut outer = Vec::new();
        let mut last_word = "";
        for (step, command) in commands_of(text) {
            let words = Vec::from_iter(command.split_whitespace());
            match step {
                Step::IntoSubshell => {
                    outer.push(variables.clone());
                    // After `NAME=`, the parenthesis begins an array.
                    if let Some(name) = last_word.strip_suffix('=') {
                        variables.set_array(name, &words);
                    }
                }
                Step::OutOfSubshell => match outer.pop() {
                    Some(outside) => variables.leave_subshell(outside),
                    // This parenthesis ends a pattern of `case`.
                    None => variables.enter_branch(last_word),
                },
                Step::Next | Step::Again => {}
            }
            last_word = words.last().copied().unwrap_or_default();
            variables.follow(&words);
            let locate = |word: &str| variables.locate(word);
            let is_input = |word: &&str| !locate(word).is_empty();
            // A script that looks for its own folder needs no input to be a link.
            let is_of_script = ["$0", "BASH_SOURCE"].iter().any(|it| command.contains(it))
                && !command.contains(FOLDER)
                && !self.has_inner_shell;
            self.found.reads_links |= !is_of_script
                && ["readlink", "realpath", "pwd -P", "cd -P"]
                    .iter()
                    .any(|it| command.contains(it));
            // That leads to the folder around a link's target.
            self.found.reads_links |=
                words.iter().any(|word| word.contains("/..") && is_input(word));
            let of_plain = after(&words, "readlink").filter(|rest| !follows_all_links(rest));
            self.found.needs_links |= of_plain.into_iter().flatten().any(is_input);
            self.locks.follow(&words, &locate);
            self.found.makes_hard_links |= makes_hard_link(&words);
            self.found.replaced.extend(replaced_by(&words).iter().flat_map(|word| locate(word)));
            self.found.walks.extend(Walk::of(&words, &locate));
            let of_copy = after(&words, "cp").or(after(&words, "rsync"));
            let of_copy = of_copy.filter(|rest| is_recursive(rest));
            self.copies_input |= of_copy.into_iter().flatten().any(is_input);
            self.removes_folder |= after(&words, "rm").is_some_and(is_recursive);
            if step != Step::Again {
                self.follow_call(&words, &variables);
                variables.change_folder(&words);
            }
        }
    }

    /// Reads a script or function once more, if it gets inputs as its arguments.
    fn follow_call(&mut self, words: &[&str], variables: &Variables) {
        let Some((program, arguments)) = program_of(words) else { return };
        let name = program.rsplit('/').next().unwrap_or(program);
        let Some(&body) = self.bodies.get(name).filter(|_| self.call_count < CALLS) else { return };
        let Some(inner) = variables.of_call(arguments) else { return };
        self.call_count += 1;
        self.read(&plain(&with_arguments_first(&outside_functions(body))), inner);
    }
}
