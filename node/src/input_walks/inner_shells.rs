//! Moves the arguments of `sh -c CODE ARGUMENTS` before the code, where a reader needs them.

use std::borrow::Borrow;

use super::text::has_letter;
use template::shell::{Reader, reader_after};

/// The assignment that stands for the first argument.
const ZERO: &str = "0=";

/// Returns the text of a command that no shell splits into words.
#[must_use]
pub fn line_of(words: &[impl Borrow<str>]) -> String {
    let words = Vec::from_iter(words.iter().map(Borrow::borrow));
    let code = (1..words.len()).find(|position| expects_code(&words[..*position]));
    let Some(code) = code.filter(|code| code + 1 < words.len()) else { return words.join(" ") };
    // One with spaces would count as several. It may be code too, so it gets a line of its own.
    let has_spaces = |word: &&str| word.contains(char::is_whitespace);
    let arguments = words[code + 1..].iter().copied();
    let single = arguments.clone().map(|word| if has_spaces(&word) { "-" } else { word });
    let shell = in_subshell(&words[..code].join(" "), words[code], &Vec::from_iter(single));
    Vec::from_iter([shell.as_str()].into_iter().chain(arguments.filter(has_spaces))).join("\n")
}

/// Rewrites each shell in a text that gets code in quotes, and arguments.
pub(super) fn with_arguments_first(mut text: &str) -> String {
    let mut rewritten = String::new();
    while let Some(start) = text.find(['"', '\'']) {
        let (before, quoted) = text.split_at(start);
        let (quote, rest) = quoted.split_at(1);
        let command = before.rsplit([';', '|', '&', '\n', '(', '`']).next().unwrap_or_default();
        if expects_code(&Vec::from_iter(command.split_whitespace()))
            && let Some((code, rest)) = rest.split_once(quote)
            && rest.starts_with(' ')
            && let end = rest.find([';', '|', '&', '\n', ')', '<', '>']).unwrap_or(rest.len())
            && let arguments @ [_, ..] = Vec::from_iter(rest[..end].split_whitespace()).as_slice()
        {
            rewritten.extend([before, &in_subshell("", code, arguments)]);
            text = &rest[end..];
        } else {
            rewritten.extend([before, quote]);
            text = rest;
        }
    }
    rewritten + text
}

/// Returns false if `$0` is surely a script's own path in this rewritten text.
pub(super) fn may_have_argument_zero(text: &str) -> bool {
    let gets_items = |command: &str| {
        let words = Vec::from_iter(command.split_whitespace());
        words.iter().any(|word| ["xargs", "-exec", "-execdir"].contains(word))
            && (1..words.len()).any(|position| expects_code(&words[..position]))
    };
    text.contains("sh -c")
        || text.contains(&format!("; {ZERO}"))
        || text.split([';', '|', '&', '\n']).any(gets_items)
}

/// Returns true if these words end in a shell and its flags, of which the last has `-c`.
fn expects_code(words: &[&str]) -> bool {
    words.last().is_some_and(|flag| flag.starts_with('-') && has_letter(flag, 'c'))
        && matches!(reader_after(words), Some(Reader::Shell))
}

/// The subshell gives the arguments of the outer shell back at its end.
fn in_subshell(shell: &str, code: &str, arguments: &[&str]) -> String {
    let (zero, others) = arguments.split_first().unwrap_or((&"", &[]));
    // They also stay together as words, because they may name a script, or be a command.
    let all = arguments.join(" ");
    format!("{shell} (: {all}; set -- {}; {ZERO}{zero}\n{code}\n)", others.join(" "))
}
