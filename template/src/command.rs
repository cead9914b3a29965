//! Checks the placeholders of a command, and fills them for one task.

use crate::part::Part;
use crate::shell::{self, Place, Quoting};
use crate::slot::{Slot, Slots};

/// The most bytes of filled arguments. A long value at many places must not use up the memory.
const FILLED_BYTES: usize = 256 << 20;

/// A value that any quoting and any part change.
const PROBE: &[u8] = b"a b'/c.d";

/// Gives the values of a name as it is spelled.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<Vec<&'a [u8]>>;

/// A mistake in a command, with the advice for it.
#[derive(Debug, PartialEq, Eq)]
pub struct Mistake {
    pub text: String,
    pub hint: String,
}

/// Returns the values of a placeholder, which may take a part of each.
pub fn values_of<'a>(text: &str, lookup: Lookup<'a>) -> Option<Vec<&'a [u8]>> {
    Part::readings(text)
        .find_map(|(name, part)| Some(lookup(name)?.into_iter().map(|it| part.of(it)).collect()))
}

/// Returns the slots in the arguments of a command, whose first word is its program.
pub fn slots(words: &[Vec<u8>], is_known: &dyn Fn(&str) -> bool) -> Vec<Slot> {
    (1..words.len()).flat_map(|position| Slots::of_word(words, position, is_known).all).collect()
}

/// Fails if a known name may as well be one of the code around it.
pub fn refuse_ambiguous(slot: &Slot) -> Result<(), Mistake> {
    if !slot.is_known || !slot.is_name_of_code() {
        return Ok(());
    }
    let name = &slot.name;
    Err(Mistake {
        text: format!("{{{name}}} may mean the task's value, or a name of the code around it"),
        hint: format!("write {{ {name} }} for the code's own; pass the value as an argument"),
    })
}

/// Returns the error for a slot that is surely meant, and has no value.
#[must_use]
pub fn unknown(name: &str, known: impl Iterator<Item: AsRef<str>>) -> Mistake {
    let known = String::from_iter(known.take(30).map(|name| format!(" {{{}}}", name.as_ref())));
    Mistake {
        text: format!("{{{name}}} is no placeholder of these tasks, which have{known}"),
        hint: format!(
            "for the braces as text, write \\{{{name}}}; in quotes and in a program's code, {{ {name} }}"
        ),
    }
}

/// Returns the arguments of a command, with each value quoted for its place.
///
/// Several values are as many arguments if their placeholder is the whole word. `{inputs:NAME}` repeats any word.
///
/// # Errors
/// A message for the user, if a value could run as code.
pub fn fill_arguments(words: &[Vec<u8>], lookup: Lookup<'_>) -> Result<Vec<Vec<u8>>, String> {
    let find = |name: &str| values_of(name, lookup);
    let mut arguments = Vec::new();
    let mut byte_count = 0;
    for (position, word) in words.iter().enumerate().skip(1) {
        let mut filled = vec![Vec::new()];
        let mut end = 0;
        for slot in Slots::of_word(words, position, &|name| find(name).is_some()).all {
            if slot.is_escaped() {
                filled.iter_mut().for_each(|start| start.extend(&word[end..slot.range.start - 1]));
                end = slot.range.start;
            }
            let Some(values) = find(&slot.name) else { continue };
            let texts = texts_of(&slot, word, &values)?;
            byte_count += filled.len() * texts.iter().map(|text| text.len() + 1).sum::<usize>();
            if byte_count > FILLED_BYTES {
                return Err(
                    "with their values, the arguments are longer than Linux takes".to_owned()
                );
            }
            let between = &word[end..slot.range.start];
            if let [text] = &texts[..] {
                filled.iter_mut().for_each(|start| start.extend(between.iter().chain(text)));
            } else {
                let longer = filled.iter().flat_map(|start| {
                    texts.iter().map(move |text| [start, between, text].concat())
                });
                filled = longer.collect();
            }
            end = slot.range.end;
        }
        arguments.extend(filled.iter().map(|start| [start, &word[end..]].concat()));
    }
    Ok(arguments)
}

/// Returns what takes the place of a slot in each copy of its word.
fn texts_of(slot: &Slot, word: &[u8], values: &[&[u8]]) -> Result<Vec<Vec<u8>>, String> {
    let repeats_word = slot.range.len() == word.len() || slot.name.starts_with("inputs:");
    if repeats_word && slot.place_as_value == Place::default() {
        return Ok(values.iter().map(|value| value.to_vec()).collect());
    }
    Ok(vec![slot.spell(values)?])
}

/// Returns a row with this many fields, each of which shows any quoting and any part.
#[must_use]
pub fn probe_row(width: usize) -> Vec<u8> {
    vec![PROBE; width].join(&0)
}

/// Returns a command of `:::` that has no placeholder, with `{}` at its end.
pub fn with_item(typed: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, Mistake> {
    let mistake = |text: &str, hint: &str| Err(Mistake { text: text.into(), hint: hint.into() });
    let mut words = typed.iter().flat_map(|text| text.split(u8::is_ascii_whitespace));
    if !typed.is_empty()
        && words.all(|word| word.is_empty() || shell::split_assignment(word).is_some())
    {
        return mistake(
            "the command has no program, so each item would run as one",
            "if that is meant, write {} at its end",
        );
    }
    // The mere name of a program needs no shell.
    let text = match typed {
        [text] if !shell::is_plain(text) => text.trim_ascii_end(),
        _ => return Ok([typed, &[b"{}".to_vec()]].concat()),
    };
    let begins_command = text.last().is_none_or(|last| {
        b";|&".contains(last) && Place::after(&text[..text.len() - 1]).is(Quoting::Bare)
    });
    if begins_command || Place::after(text).is(Quoting::Inert) {
        return mistake(
            "the command has no placeholder, and no item can follow its end",
            "write {} where the item belongs",
        );
    }
    Ok(vec![[text, b" {}"].concat()])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(command: &[&str]) -> Vec<Vec<u8>> {
        command.iter().map(|word| word.as_bytes().to_vec()).collect()
    }

    fn filled(command: &[&str]) -> Option<String> {
        let lookup = |name: &str| {
            let values: &[&str] = match name {
                "inputs:a" | "" => &["x y", "{a}"],
                "inputs:none" => &[],
                "f" => &["in/it's.txt"],
                "n" => &["7"],
                _ => return None,
            };
            Some(values.iter().map(|value| value.as_bytes()).collect())
        };
        let arguments = fill_arguments(&words(command), &lookup).ok()?;
        String::from_utf8(arguments.join(&b'|')).ok()
    }

    #[test]
    fn a_value_is_code_only_as_a_whole_script() {
        let table: &[(&[&str], Option<&str>)] = &[
            (&["p", "-I={inputs:a}", "{inputs:none}", "{b}"], Some("-I=x y|-I={a}|{b}")),
            (&["p", "{}", "<{}>"], Some("x y|{a}|<x y {a}>")),
            (
                &["p", "{f/.}", "{f//}", r"\{word}", r"\{n}", r"a\{2\}"],
                Some(r"it's|in|{word}|\7|a\{2\}"),
            ),
            (&["sh", "-c", "cat {} ${f} # {f}"], Some("-c|cat 'x y' '{a}' ${f} # {f}")),
            (&["sh", "-c", "cat \"{f/}\""], Some(r#"-c|cat ""'it'\''s.txt'"""#)),
            (&["sh", "-c", "{f}"], Some("-c|in/it's.txt")),
            (&["sh", "-c", "{f} x"], Some(r"-c|'in/it'\''s.txt' x")),
            (&["sh", "-c", "bash -c {f}; ls"], Some(r"-c|bash -c 'in/it'\''s.txt'; ls")),
            (&["sh", "-c", "echo {f} | sh"], Some(r"-c|echo 'in/it'\''s.txt' | sh")),
            (&["python3", "-c", "{f}"], Some("-c|in/it's.txt")),
            (&["python3", "-c", "print({n})"], Some("-c|print(7)")),
            (&["python3", "-c", "open('{f}')"], None),
            (&["ssh", "host", "cat", "{f}"], None),
            (&["sh", "-c", "echo cat {f} | sh"], None),
            (&["sh", "-c", "echo echo {f} | sh"], None),
            (&["sh", "-c", "echo \"true; echo {f}\" | sh"], None),
            (&["sh", "-c", "bash <<<\"echo {f}\""], None),
            (&["sh", "-c", "cat <<E\n{f}\nE"], None),
        ];
        for (command, wanted) in table {
            assert_eq!(filled(command).as_deref(), *wanted, "{command:?}");
        }
    }
}
