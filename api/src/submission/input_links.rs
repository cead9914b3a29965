//! Warns of a command that walks an input which is a link. `tar` would pack the link, and `find` miss the file.
//!
//! See `docs/internals/decisions/tasks/links-and-streams.md` for why such inputs stay links.

use client::{CheckedDraft, InputFrom};

use super::dependencies::ReadResults;

const FOLDER: &str = "REMUDA_INPUTS";

/// `text` has the command, and the script that the job carries.
pub(super) fn about_walk(
    text: &str,
    draft: &CheckedDraft,
    results: &[ReadResults],
) -> Option<String> {
    let name = linked_inputs(draft, results).into_iter().find(|name| walks(text, name))?;
    Some(format!(
        "${FOLDER}/{name} is a link to its file: give tar -h, find -L or grep -R, or add --writable-inputs"
    ))
}

/// Returns the inputs that are single files, if the job's tasks have folders of inputs of their own.
fn linked_inputs<'a>(draft: &'a CheckedDraft, results: &'a [ReadResults]) -> Vec<&'a str> {
    let options = draft.options();
    let inputs = &draft.draft().inputs;
    let has_own_folders = !results.is_empty() || inputs.iter().any(|input| !input.entry.is_empty());
    if !has_own_folders || draft.settings().writable_inputs {
        return Vec::new();
    }
    let names_file = |path: &str| {
        let last = path.rsplit('/').next().unwrap_or_default();
        !last.contains('*') && (last.contains('.') || last == "stdout" || last == "stderr")
    };
    let files = inputs.iter().filter(|input| {
        matches!(&input.from, InputFrom::Local(path) if path.is_file())
            || options.row_inputs.contains(&input.name)
            || names_file(&input.entry)
    });
    let results = results.iter().filter(|input| names_file(&input.path));
    files.map(|input| &*input.name).chain(results.map(|input| &*input.name)).collect()
}

/// Returns true if a program that follows no link gets this input, or the folder of all.
fn walks(text: &str, name: &str) -> bool {
    let text = text.replace(['"', '\'', '{', '}'], "");
    let is_reached = |word: &str| {
        let rest = word.split_once(FOLDER).map(|(_, rest)| rest.trim_matches('/'));
        rest.is_some_and(|rest| ["", ".", "*", name].contains(&rest))
    };
    let mut is_inside = false;
    simple_commands(&text).any(|words| {
        let reaches = words.iter().any(|word| is_reached(word));
        if words.contains(&"cd") {
            is_inside = reaches;
        }
        let is_here = is_inside && words.iter().any(|word| [".", "*", name].contains(word));
        (reaches || is_here) && follows_no_link(&words)
    })
}

/// Splits a shell's text roughly into the words of each program.
fn simple_commands(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.split([';', '|', '&', '\n', '(', ')', '`'])
        .map(|command| command.split_whitespace().collect())
}

/// Returns true if these words walk folders, and would stop at a link.
fn follows_no_link(words: &[&str]) -> bool {
    let has_letter = |word: &str, letter| {
        word.trim_start_matches('-').chars().all(char::is_alphabetic)
            && !word.starts_with("--")
            && word.contains(letter)
    };
    let has_flag =
        |letter| words.iter().any(|word| word.starts_with('-') && has_letter(word, letter));
    let after = |program| Some(*words.get(words.iter().position(|word| *word == program)? + 1)?);
    if let Some(first) = after("tar") {
        // Its first flags need no dash.
        let creates = has_letter(first, 'c') || words.contains(&"--create");
        creates && !has_letter(first, 'h') && !has_flag('h') && !words.contains(&"--dereference")
    } else if let Some(first) = after("find") {
        first != "-L"
            && !words.contains(&"-follow")
            && words.windows(2).any(|pair| pair == ["-type", "f"])
    } else {
        after("grep").is_some()
            && has_flag('r')
            && words.iter().any(|word| word.trim_end_matches('/').ends_with(FOLDER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_walk_that_would_miss_the_file_counts() {
        for (text, wanted) in [
            ("sh -c tar czf out.tgz -C $REMUDA_INPUTS .", true),
            ("cd \"${REMUDA_INPUTS}\" && tar -cf - ref", true),
            ("n=$(find $REMUDA_INPUTS/ref -type f)", true),
            ("grep -rc x $REMUDA_INPUTS/", true),
            ("tar chf out.tar $REMUDA_INPUTS/ref", false),
            ("tar xf $REMUDA_INPUTS/ref", false),
            ("find -L $REMUDA_INPUTS -type f; find $REMUDA_INPUTS/other -type f", false),
            ("cat $REMUDA_INPUTS/ref >copy; tar cf out.tar .", false),
            ("grep -r x $REMUDA_INPUTS/ref", false),
        ] {
            assert_eq!(walks(text, "ref"), wanted, "{text}");
        }
    }
}
