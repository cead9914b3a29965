//! Splits a script roughly into commands and words. It drops the quotes, so that it also sees the code of inner shells.

use template::shell::lines_without_comments;

/// The variable that names the folder of inputs.
pub const FOLDER: &str = "REMUDA_INPUTS";

/// The programs that never ask for the name behind a link unless the text shows it, and the words of the shell's own.
const PLAIN_PROGRAMS: &str = "\
    : [ [[ awk base64 basename break bzcat bzip2 cat cd chmod cksum cmp comm continue cp cut \
    date diff dirname done du echo egrep exit export expr false fgrep fi find for grep gunzip \
    gzip head hostname join jq local ls mapfile md5sum mkdir mktemp nl nproc od paste pigz popd \
    printf pushd read readarray readlink realpath return rev rm sed seq set sha1sum sha256sum \
    sha512sum shift sleep sort split stat tac tail tar tee test touch tr true uniq wait wc xz \
    xzcat zcat zgrep zstd";

/// The words behind which a command begins.
const BEFORE_PROGRAM: &str = "! bash do elif else function if sh then while xargs";

/// The words behind which `find` is a part of a message. They have lost their apostrophes.
const BEFORE_VERB: &str = "cannot cant couldnt not to";

/// Returns a text without comments, quotes, braces, continued lines and the parentheses of `find`.
pub(super) fn plain(text: &str) -> String {
    let text = text.replace("\\\n", " ").replace("\\(", " ").replace("\\)", " ");
    let text = text.replace("$(pwd)", ".").replace("$PWD", ".");
    let text = text.replace(&format!("${{{FOLDER}}}"), &format!("${FOLDER}"));
    let lines = lines_without_comments(&text);
    let lines = lines
        .map(|line| Vec::from_iter(without_patterns(line).split(' ').map(plain_word)).join(" "));
    let text =
        with_arrays_in_one_line(&Vec::from_iter(lines).join("\n")).replace(['"', '\'', '}'], "");
    with_whole_paths(&text)
}

/// Turns the `-C $(dirname $d) $(basename $d)` of tar into `-C . $d`.
fn with_whole_paths(text: &str) -> String {
    let paths = text.split("$(dirname ").skip(1).filter_map(|rest| rest.split(')').next());
    paths.fold(text.to_owned(), |text, path| {
        text.replace(&format!("$(dirname {path}) $(basename {path})"), &format!(". {path}"))
    })
}

fn with_arrays_in_one_line(text: &str) -> String {
    let mut pieces = text.split_inclusive("=(");
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (values, rest) = piece.split_at(piece.find(')').unwrap_or(0));
        text.extend([&values.replace('\n', " "), rest]);
    }
    text
}

/// Makes one plain word of each quoted pattern of grep, which may be empty, or look like several words or commands.
fn without_patterns(line: &str) -> String {
    let mut pieces = line.split_inclusive("grep ");
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for mut rest in pieces {
        while let Some(start) = rest.find(['"', '\'', ';', '|', '&'])
            && let quote @ ("\"" | "'") = &rest[start..=start]
            && let Some((inner, after)) = rest[start + 1..].split_once(quote)
        {
            let is_pattern = rest[..start].ends_with(' ') && !inner.starts_with('$');
            text.extend([&rest[..start], if is_pattern { "pattern" } else { inner }]);
            rest = after;
        }
        text.push_str(rest);
    }
    text
}

fn plain_word(word: &str) -> String {
    let word =
        word.strip_prefix("-C").map_or_else(|| word.to_owned(), |folder| format!("-C {folder}"));
    let mut pieces = word.split('{');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (inner, rest) = piece.split_once('}').unwrap_or((piece, ""));
        let inner = match inner.split_once(':') {
            // A default among the inputs may be the value.
            Some((_, default)) if text.ends_with('$') && default.contains(FOLDER) => {
                default.trim_start_matches(['-', '=', '"', '$'])
            }
            // A variable with a default.
            Some((name, _)) if text.ends_with('$') => name,
            _ if inner.contains(',') && piece.contains('}') => "*",
            _ => inner.trim_end_matches("%/"),
        };
        text.extend([inner, rest]);
    }
    text
}

/// How a command follows the one before it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Next,
    IntoSubshell,
    OutOfSubshell,
    /// A command with a substitution comes twice: in its parts, and then as a whole.
    Again,
}

pub(super) fn commands_of(text: &str) -> impl Iterator<Item = (Step, &str)> {
    text.split([';', '|', '&', '\n']).flat_map(|command| {
        let steps = command.matches(['(', ')', '`']).map(|sign| match sign {
            "(" => Step::IntoSubshell,
            ")" => Step::OutOfSubshell,
            _ => Step::Next,
        });
        let whole = command.contains(['(', '`']).then_some((Step::Again, command));
        [Step::Next].into_iter().chain(steps).zip(command.split(['(', ')', '`'])).chain(whole)
    })
}

/// Returns false if all programs of a text are among [`PLAIN_PROGRAMS`] or these scripts and functions.
pub(super) fn starts_other_program(text: &str, known: &[&str]) -> bool {
    let text = text.replace(" -execdir ", ";").replace(" -exec ", ";");
    let text = text.replace(">&", ">").replace("$(", "(");
    text.split([';', '|', '&', '\n', '(', ')', '`']).any(|command| {
        let words = Vec::from_iter(command.split_whitespace());
        let is_known = |path: &str| path.rsplit('/').next().is_some_and(|it| known.contains(&it));
        program_of(&words)
            .is_some_and(|(program, _)| !is_among(PLAIN_PROGRAMS, program) && !is_known(program))
    })
}

/// Returns the program of a command, and its arguments.
pub(super) fn program_of<'a>(words: &'a [&'a str]) -> Option<(&'a str, &'a [&'a str])> {
    let end = words.iter().position(|word| word.starts_with(['<', '>'])).unwrap_or(words.len());
    let position = words[..end].iter().position(|word| {
        !word.starts_with('-') && !word.contains('=') && !is_among(BEFORE_PROGRAM, word)
    })?;
    Some((words[position], &words[position + 1..end]))
}

fn is_among(list: &str, word: &str) -> bool {
    let name = word.trim_start_matches("/usr").trim_start_matches("/bin/");
    list.split(' ').any(|known| known == name)
}

/// Returns the arguments of a program, if it is among these words.
pub(super) fn after<'a>(words: &'a [&'a str], program: &str) -> Option<&'a [&'a str]> {
    let position = words.iter().position(|word| word.rsplit('/').next() == Some(program))?;
    let (before, rest) = words.split_at(position);
    let is_verb = |word: &&str| BEFORE_VERB.split(' ').any(|it| word.eq_ignore_ascii_case(it));
    let is_in_message = is_printed(before) || before.last().is_some_and(is_verb);
    (!is_in_message).then(|| &rest[1..])
}

/// Returns true if the word after these goes to a program that only prints it.
pub(super) fn is_printed(before: &[&str]) -> bool {
    before.iter().any(|word| ["die", "echo", "log", "printf"].contains(word))
}

pub(super) fn has_flag(words: &[&str], letter: char) -> bool {
    words.iter().any(|word| word.starts_with('-') && has_letter(word, letter))
}

pub(super) fn has_letter(word: &str, letter: char) -> bool {
    let letters = word.strip_prefix('-').unwrap_or(word);
    letters.chars().all(char::is_alphanumeric) && letters.contains(letter)
}
