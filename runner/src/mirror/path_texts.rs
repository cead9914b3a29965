//! Finds the places at which a shell's text cuts a path apart or compares it.
//!
//! An absolute item has another spelling in a mirror. It leads to the same file, but `cut -d/ -f3` and
//! `${f%%.*}` give another text for it.

use template::shell::is_of_name;

use crate::mirror::code::words_from_program;

/// Their result may depend on how a line begins.
const TEXT_PROGRAMS: &str =
    "awk cut egrep fgrep gawk grep md5sum perl read sed sha1sum sha256sum tr";

/// They print a path that they are given.
const PRINTERS: [&str; 5] = ["dirname", "echo", "printf", "readlink", "realpath"];

/// What shows that such a program looks only at the end of a path.
const MARKS_OF_END: [&str; 6] = [".*/", ".*\\/", "$NF", "$'", "$\"", "$/"];

/// Returns true if the path between these texts is used in such a way, also by way of a variable.
pub(crate) fn is_used_as_text(before: &str, after: &str) -> bool {
    goes_to_text_program(before, after)
        || assigned_variable(before).is_some_and(|name| uses_variable_as_text(after, name))
}

/// Returns true if a script uses its first argument in such a way.
pub(crate) fn uses_argument_as_text(script: &str) -> bool {
    let text = Vec::from_iter(template::shell::lines_without_comments(script)).join("\n");
    ["1", "@"].into_iter().any(|name| uses_variable_as_text(&text, name))
}

fn uses_variable_as_text(text: &str, name: &str) -> bool {
    for (start, _) in text.match_indices(name) {
        let before = &text[..start];
        let after = &text[start + name.len()..];
        if after.starts_with('=') && !before.ends_with(is_name_letter) {
            // From here on it holds something else, such as the file's name.
            return false;
        }
        let before_read = before.strip_suffix("${").or(before.strip_suffix('$'));
        if after.starts_with(is_name_letter) {
            continue;
        }
        let Some(before_read) = before_read else {
            continue;
        };
        let has_braces = before.ends_with('{');
        // `${f##*/}` is the file's name alone.
        let keeps_start = !(has_braces && after.starts_with('#'));
        if has_braces && cuts_from_start(after)
            || keeps_start && is_used_as_text(before_read, after)
        {
            return true;
        }
    }
    false
}

/// Takes the rest of an expansion. Those that give the file's name, its folder or its stem are safe.
fn cuts_from_start(rest: &str) -> bool {
    let is_substring = rest.strip_prefix(':').is_some_and(|it| it.starts_with(char::is_numeric));
    let is_from_dot_or_slash = ["%%.*", "%%/*", "/.*"].iter().any(|it| rest.starts_with(it));
    let removes_folders = !rest.starts_with("##*")
        && rest.starts_with('#')
        && rest.trim_start_matches('#').starts_with(['/', '$', '"', '*']);
    is_substring || is_from_dot_or_slash || removes_folders
}

fn goes_to_text_program(before: &str, after: &str) -> bool {
    let words = command_at_end(before);
    let Some((&program, arguments)) = words.split_first() else { return false };
    let pipeline = after.split([';', '&', '\n', ')', '`']).next().unwrap_or_default();
    let pipeline = pipeline.split("||").next().unwrap_or_default();
    match program {
        _ if MARKS_OF_END.iter().any(|mark| pipeline.contains(mark)) => false,
        _ if PRINTERS.contains(&program) => {
            let reader = pipeline.split('|').nth(1).and_then(|it| it.split_whitespace().next());
            reader.is_some_and(is_text_program)
        }
        _ if arguments.last().is_some_and(|word| word.starts_with("<<<")) => {
            is_text_program(program)
        }
        "grep" | "egrep" | "fgrep" => is_before_pattern(arguments),
        _ => false,
    }
}

/// Returns true if grep takes the word after these arguments as its pattern.
fn is_before_pattern(arguments: &[&str]) -> bool {
    let gives_pattern = |flag: &&str| {
        ["-f", "--file", "--regexp="].iter().any(|it| flag.starts_with(it))
            || !flag.starts_with("--") && flag.ends_with('f')
            || flag.starts_with("-e") && flag.len() > 2
    };
    let mut others =
        arguments.iter().filter(|word| !word.trim_matches(['"', '\'', '^']).is_empty());
    others.all(|word| word.starts_with('-') && !gives_pattern(word))
}

/// Returns the words of the last command so far, from its program on.
fn command_at_end(text: &str) -> Vec<&str> {
    let command = text.rsplit([';', '|', '&', '\n', '(', '`']).next().unwrap_or_default();
    let mut words = Vec::from_iter(words_from_program(command));
    words.pop_if(|word| word.trim_matches(['"', '\'']).is_empty());
    words
}

/// Returns `f` for a text that ends with `f=` or `for f in`.
fn assigned_variable(before: &str) -> Option<&str> {
    let before = before.trim_end_matches(['"', '\'']);
    let up_to_name = before.strip_suffix('=').or(before.strip_suffix(" in "))?;
    up_to_name.rsplit(|letter| !is_name_letter(letter)).next().filter(|name| !name.is_empty())
}

fn is_text_program(program: &str) -> bool {
    TEXT_PROGRAMS.split(' ').any(|known| known == program)
}

fn is_name_letter(letter: char) -> bool {
    u8::try_from(letter).is_ok_and(is_of_name)
}

#[test]
fn only_a_use_that_depends_on_the_start_of_a_path_counts() {
    for (text, is_text) in [
        ("s=$(echo {} | cut -d/ -f3)", true),
        ("if printf %s \"{}\" | grep -q ^/data; then work; fi", true),
        ("cut -d. -f1 <<< \"{}\"", true),
        ("IFS=/ read a b <<<{}", true),
        ("grep -F {} map", true),
        ("grep \"^{}\" map", true),
        ("f={}; work >${f%%.*}.out", true),
        ("for f in {}; do echo \"$f\" | awk -F/ '{print $2}'; done", true),
        ("f=\"{}\"; echo ${f#/data/}", true),
        ("f={}; echo ${f##*/} ${f%.txt} ${f%/*} ${f:-a} ${file#a}; cut -f1 $f", false),
        ("dirname {} | cut -d/ -f5", true),
        ("f={}; export g=$f; echo ${g%%.*}", true),
        ("f={}; f=$(basename $f); echo ${f%%.*}", false),
        ("f={}; n=${f##*/}; echo ${n%%.*}", false),
        ("echo {} | sed 's|.*/||'", false),
        ("echo {} | awk -F/ '{print $NF}'", false),
        ("echo {} | grep -q '\\.gz$'", false),
        ("cut -f1 {} | sed s/a/b/", false),
        ("echo {} || grep a b", false),
        ("echo {}; cat a | cut -f1", false),
        ("echo $(basename {}) | cut -d. -f1", false),
        ("echo {} | xargs basename | cut -d_ -f1", false),
        ("grep -c word {}", false),
        ("grep -Ff {} map", false),
        ("grep -eword {}", false),
    ] {
        let (before, after) = text.split_once("{}").unwrap();
        assert_eq!(is_used_as_text(before, after), is_text, "{text}");
    }
}

#[test]
fn a_script_may_pass_its_argument_to_a_variable() {
    assert!(
        uses_argument_as_text("echo ${1%%.*}")
            && uses_argument_as_text("f=\"$1\"\necho $f | cut -c1")
    );
    assert!(uses_argument_as_text("f=${1:?usage}\necho ${f%%.*}"));
    assert!(uses_argument_as_text("for f in \"$@\"; do grep -qxF \"$f\" done; done"));
    assert!(!uses_argument_as_text(
        "awk '{ print $1 }' $1 | cut -c1\nf=$(basename $1); echo ${f%%.*}"
    ));
}
