//! Refuses commands that are written for another tool, and would succeed here with another meaning.

use std::collections::BTreeSet;
use std::path::PathBuf;

use proto::description::SLOT_VARIABLE;
use template::shell;
use terminal::failure::Failure;

use crate::command::numbers::{INDEX_VARIABLE, SEQ_VARIABLE};
use crate::command::placeholder::Offer;

/// The words that are syntax in a shell, and so a mistake among arguments.
const OPERATORS: [&str; 14] =
    ["|", "||", "|&", "&", "&&", "<", ">", ">>", "2>", "2>>", "&>", "2>&1", ">&2", "1>&2"];

/// The placeholders of `--each-file`, and of `parallel --plus`.
const OF_FILES: [&str; 5] = ["file", "path", "name", "stem", "dir"];
const OF_PLUS: [&str; 9] = ["..", "...", "/..", "/...", "+/", "+.", "+..", "##", "0#"];

pub(crate) const CHANGE_IN_BASH: &str =
    "the item is {}; change it in bash, as in 'f={}; echo \"${f%.tar.gz}\"'";

pub(crate) fn refuse_perl(typed: &[Vec<u8>]) -> Result<(), Failure> {
    let text = typed.join(&b' ');
    match String::from_utf8_lossy(&text).split_once("{=") {
        Some((_, rest)) if rest.contains("=}") => {
            Err(Failure::usage("there are no placeholders of Perl code, {= =}")
                .hint(CHANGE_IN_BASH))
        }
        _ => Ok(()),
    }
}

/// Fails if a text in braces is surely meant as a placeholder.
pub(crate) fn refuse_look_alike(before: &[u8], inner: &str, after: &[u8]) -> Result<(), Failure> {
    // After other text, it may be the count of a regular expression.
    let is_number = inner.trim_end_matches(['.', '/']).parse::<u8>().is_ok()
        && (before.last().is_none_or(|last| b" />_=".contains(last))
            || is_in_file_name(before, after));
    let hint = match inner {
        // Formats of curl and rpm, and revisions of git, have such braces.
        _ if before.last().is_some_and(|last| b"%@^".contains(last)) => return Ok(()),
        "%" => "to give each task a GPU of its own, use --resource gpu=1".to_owned(),
        _ if OF_PLUS.contains(&inner) || changes_item(inner) => CHANGE_IN_BASH.to_owned(),
        _ if is_number => {
            "a task gets further values from another :::, from --colsep, or with -n".to_owned()
        }
        _ if OF_FILES.contains(&inner) => {
            format!(
                "items have {{}} {{.}} {{/}} {{//}} {{/.}}; for the braces as text, write \\{{{inner}}}"
            )
        }
        _ => return Ok(()),
    };
    Err(Failure::usage(format!("{{{inner}}} is not a placeholder of this run")).hint(hint))
}

/// Returns true for `%end`, `#start` and `/old/new` of `parallel --plus`, but not for the tags of templates.
fn changes_item(inner: &str) -> bool {
    // Formats such as `%s` and `%Y-%m` are text.
    let cut = inner.trim_start_matches(['%', '#']);
    let is_cut = cut.len() < inner.len() && cut.len() > 1 && !cut.contains(['%', '#']);
    let is_replacement = inner.starts_with('/') && inner.trim_matches(['/', '.']).contains('/');
    (is_cut || is_replacement) && !inner.contains([' ', ','])
}

/// Returns true for the texts around the braces of `chr{2}.txt`, but not of `\d{2}.txt`.
fn is_in_file_name(before: &[u8], after: &[u8]) -> bool {
    matches!(before, [.., first, last] if first.is_ascii_alphanumeric() && last.is_ascii_alphabetic())
        && matches!(after, [b'.' | b'_' | b'/', next, ..] if next.is_ascii_alphanumeric())
}

/// Fails if a command has `${lr}`, which is empty, in the place of a parameter's `{lr}`.
pub(crate) fn refuse_parameter_as_variable(
    typed: &[Vec<u8>],
    offer: &Offer,
) -> Result<(), Failure> {
    let text = String::from_utf8_lossy(&typed.join(&b' ')).into_owned();
    // A table may have very many columns.
    let words =
        BTreeSet::from_iter(text.split(|letter: char| !letter.is_alphanumeric() && letter != '_'));
    for name in offer.names.keys().filter(|name| words.contains(name.as_str())) {
        // As in `--lr $lr` and `lr=$lr`, the name of an option sets nothing.
        let text = text
            .replace(&format!("{name}=${name}"), &format!("${name}"))
            .replace(&format!("{name}=${{{name}}}"), &format!("${name}"))
            .replace(&format!("-{name}"), "");
        let is_whole = |(start, _): &(usize, &str)| {
            let next = text.as_bytes().get(start + name.len());
            let previous = text.as_bytes()[..*start].last();
            previous.into_iter().chain(next).all(|byte| !shell::is_of_name(*byte))
        };
        let places = text.match_indices(name.as_str()).filter(is_whole);
        let befores = Vec::from_iter(places.map(|(start, _)| &text[..start]));
        let is_variable = |before: &&str| before.ends_with('$') || before.ends_with("${");
        if !befores.is_empty()
            && befores.iter().all(is_variable)
            && std::env::var_os(name).is_none()
        {
            return Err(Failure::usage(format!(
                "${{{name}}} belongs to the shell, where it is empty"
            ))
            .hint(format!("the value of this run is {{{name}}}, without the dollar sign")));
        }
    }
    Ok(())
}

/// Returns true for a range such as `>=1.0`.
fn is_comparison(word: &str) -> bool {
    word.trim_start_matches('>')
        .starts_with(|letter: char| letter == '=' || letter.is_ascii_digit())
}

fn has_placeholder(word: &str, offer: &Offer) -> bool {
    let mut inners = word.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    inners.any(|inner| offer.find(inner).is_some())
}

/// Returns true for `$NAME` or `${NAME}`, also before a slash, if tasks have that variable.
fn is_set_variable(word: &str) -> bool {
    let first = word.split('/').next().unwrap_or_default();
    let Some(name) = first.strip_prefix('$') else { return false };
    let name = name.strip_prefix('{').and_then(|it| it.strip_suffix('}')).unwrap_or(name);
    let is_of_task = [INDEX_VARIABLE, SEQ_VARIABLE, SLOT_VARIABLE].contains(&name);
    is_of_task || name.bytes().all(shell::is_of_name) && std::env::var_os(name).is_some()
}

/// Returns true if bash would find a command of this name.
fn is_command(name: &str) -> bool {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let is_in = |folder: PathBuf| folder.join(name).is_file();
    name == "cd" || !name.contains('/') && std::env::split_paths(&folders).any(is_in)
}

/// Fails if a word would be syntax for GNU parallel, which joins all words into a text for a shell.
pub(crate) fn refuse_syntax(typed: &[Vec<u8>], offer: &Offer) -> Result<(), Failure> {
    let words = Vec::from_iter(typed.iter().map(|word| String::from_utf8_lossy(word).into_owned()));
    // Before the item, or behind a flag, a word such as `>chr1` is a pattern or a value.
    let follows_operands = |position: usize| {
        let before = &words[..position];
        before.iter().any(|word| word.contains('{'))
            && before.last().is_some_and(|word| !word.starts_with('-'))
    };
    // Parallel joins several words into one text.
    let is_open_text = words[0].trim_end().ends_with([';', '|', '&']);
    let is_syntax = |position: usize| match words[position].as_str() {
        // It ends the command of `find -exec`, and is the separator of `cut -d`.
        ";" => {
            !words[..position].iter().any(|word| word.starts_with("-exec") || word == "tr")
                && !words[..position].last().is_some_and(|word| word.starts_with('-'))
        }
        word => {
            let is_last = position + 1 == words.len();
            let begins_as_syntax =
                ["2>/", ">/dev/", "&>/"].iter().any(|start| word.starts_with(start))
                    || word.starts_with('>') && word.contains('{')
                    || word.starts_with(['>', '|'])
                        && !is_comparison(word)
                        && follows_operands(position);
            let ends_command = word.ends_with(';')
                && !word.contains(char::is_whitespace)
                && (has_placeholder(word, offer)
                    || !word.starts_with('-')
                        && words.get(position + 1).is_some_and(|next| is_command(next)));
            let is_code = shell::reader_of(&typed[position], &typed[..position]).is_some();
            OPERATORS.contains(&word)
                || ends_command
                || word.starts_with("| ")
                || is_set_variable(word) && !is_code
                || is_last && begins_as_syntax
                || position == 0 && is_open_text
        }
    };
    let Some(operator) = (0..words.len()).find(|position| is_syntax(*position)) else {
        return Ok(());
    };
    let spell = |(position, word): (usize, &String)| {
        let is_command_text = position == 0 && !std::path::Path::new(word).exists();
        let needs_no_quotes = is_syntax(position)
            || is_command_text
            || is_open_text
            || word == "["
            || word == "]"
            || shell::is_plain(word.replace(['{', '}', '#'], "x").as_bytes());
        if needs_no_quotes { word.clone() } else { node::text::quoted(word) }
    };
    let text = Vec::from_iter(words.iter().enumerate().map(spell)).join(" ");
    Err(Failure::usage(format!(
        "several words are a program and its arguments, so no shell would read the {}",
        words[operator]
    ))
    .hint(format!(
        "if it is an argument, add -q; else write the command as one word: remuda run {}",
        node::text::quoted(&text)
    )))
}
