//! Finds and fills the named placeholders of a flow, in paths, patterns and commands.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::pattern::{escape, expand_braces};
use crate::shell::{self, Place, Quoting, Reader};

const FOREIGN_HEADS: [&str; 7] = ["input", "output", "var", "param", "wildcard", "config", "env"];

/// The words that programs such as awk and R understand alone in braces.
const STATEMENTS: &str = "print printf next nextfile exit getline break continue return last redo die \
    say chomp chop shift undef defined length lc uc nil null true false True False None NULL TRUE FALSE NA";

/// Values by the names of their placeholders.
pub type Values = BTreeMap<String, String>;

/// Iterates over the texts in braces that may be names, each with its range. `${name}` belongs to the shell.
pub fn find(text: &str) -> impl Iterator<Item = (Range<usize>, &str)> {
    text.match_indices('{').filter_map(|(start, _)| {
        let (name, _) = text[start + 1..].split_once('}')?;
        let is_name =
            !name.is_empty() && !name.contains(['{', ',']) && !text[..start].ends_with('$');
        is_name.then(|| (start..start + name.len() + 2, name))
    })
}

pub fn names(text: &str) -> impl Iterator<Item = &str> {
    find(text).map(|(_, name)| name)
}

/// Replaces the placeholders that have a value.
pub fn fill(text: &str, mut value_of: impl FnMut(&str) -> Option<String>) -> String {
    let mut filled = String::new();
    let mut position = 0;
    for (range, name) in find(text) {
        if let Some(value) = value_of(name) {
            filled += &text[position..range.start];
            filled += &value;
            position = range.end;
        }
    }
    filled + &text[position..]
}

/// Fills a pattern, so that each value matches only itself. A name without a value matches any text.
#[must_use]
pub fn fill_pattern(pattern: &str, values: &Values) -> String {
    fill(pattern, |name| {
        Some(values.get(name).map_or("*".into(), |value| escape(value.as_bytes())))
    })
}

/// Adds the parts of a path that stand at the placeholders of its pattern. An earlier one takes as much as it
/// can. Returns `None` if one would be empty, or would differ from a value of its name.
#[must_use]
pub fn capture(pattern: &str, path: &str, known: &Values) -> Option<Values> {
    let mut values = known.clone();
    let alternatives = expand_braces(pattern)?;
    alternatives.iter().any(|pattern| capture_rest(pattern, path, &mut values)).then_some(values)
}

fn capture_rest(pattern: &str, path: &str, values: &mut Values) -> bool {
    let name_end = path.find('/').unwrap_or(path.len());
    let cuts = |end: usize| (0..=end).rev().filter(|cut| path.is_char_boundary(*cut));
    if let Some((range, name)) = find(pattern).next().filter(|(range, _)| range.start == 0) {
        let rest = &pattern[range.end..];
        if let Some(known) = values.get(name) {
            return path
                .strip_prefix(known.as_str())
                .is_some_and(|path| capture_rest(rest, path, values));
        }
        for cut in cuts(name_end).filter(|cut| *cut > 0) {
            values.insert(name.to_owned(), path[..cut].to_owned());
            if capture_rest(rest, &path[cut..], values) {
                return true;
            }
        }
        values.remove(name);
        return false;
    }
    if let Some(rest) = pattern.strip_prefix("**/") {
        let mut starts = cuts(path.len()).filter(|cut| *cut == 0 || path[..*cut].ends_with('/'));
        return starts.any(|cut| capture_rest(rest, &path[cut..], values));
    }
    if let Some(rest) = pattern.strip_prefix('*') {
        return cuts(name_end).any(|cut| capture_rest(rest, &path[cut..], values));
    }
    let (Some(wanted), Some(letter)) = (pattern.chars().next(), path.chars().next()) else {
        return pattern.is_empty() && path.is_empty();
    };
    let class_end = pattern.find(']').filter(|_| wanted == '[');
    let (first, rest) = pattern.split_at(class_end.map_or(wanted.len_utf8(), |end| end + 1));
    let fits = match class_end {
        Some(_) => crate::pattern::Pattern::new(first).matches(letter.to_string().as_bytes()),
        None => wanted == '?' || wanted == letter,
    };
    fits && capture_rest(rest, &path[letter.len_utf8()..], values)
}

/// A placeholder in one word of a command.
#[derive(Debug)]
pub struct Slot<'a> {
    pub name: &'a str,
    /// The whole word of the command.
    word: &'a str,
    range: Range<usize>,
    place: Place,
    /// True as in curl's `%{url}`, or in `\p{L}` and `\section{One}`.
    follows_sigil: bool,
}

impl Slot<'_> {
    /// Returns false if the braces may belong to a program, as in `awk '{print}'`.
    #[must_use]
    pub fn is_surely_meant(&self) -> bool {
        let is_in_code = self.place.interpreter.is_some() || self.place.is(Quoting::Unknown);
        let is_code = is_in_code
            && (self.follows_sigil
                || self.is_statement()
                || self.is_key()
                || self.is_in_f_string())
            || self.place.is(Quoting::Single) && self.follows_sigil;
        let is_word = self.name.starts_with(char::is_alphabetic)
            && !self.name.contains("..")
            && self.name.chars().all(|letter| letter.is_alphanumeric() || "_-.".contains(letter));
        // Other tools spell theirs as `{input[0]}` or `{output:x}`.
        let is_foreign = self.name.split_once([':', '[']).is_some_and(|(head, rest)| {
            FOREIGN_HEADS.contains(&head.trim_end_matches('s'))
                && !rest.starts_with([' ', '.', '"', '$'])
        });
        (is_word || is_foreign) && !is_code
            || ["input:", "inputs:", "var:"].iter().any(|start| self.name.starts_with(start))
    }

    /// Returns true if the code around it uses this name for something of its own.
    #[must_use]
    pub fn is_name_of_code(&self) -> bool {
        let rest = self.word.replace(&self.word[self.range.clone()], " ");
        let is_mentioned = rest.split(|letter| !is_of_name(letter)).any(|word| word == self.name);
        // As in R's `function(x) {x}`.
        let is_body =
            self.word[..self.range.start].trim_end().ends_with(&format!("({})", self.name));
        self.is_key() || is_body || self.is_in_f_string() && is_mentioned
    }

    fn is_statement(&self) -> bool {
        let after = &self.word[self.range.end..];
        let is_of_sed = self.place.interpreter.as_deref() == Some("sed")
            && self.name.len() == 1
            && after.chars().next().is_none_or(|letter| ";'\" \n".contains(letter));
        is_of_sed || STATEMENTS.split(' ').any(|word| word == self.name)
    }

    /// True as in `$count{total}`, `$row->{name}`, `qw{one}` and Ruby's `"#{name}"`.
    fn is_key(&self) -> bool {
        let before = &self.word[..self.range.start];
        let name_start = before.trim_end_matches(is_of_name).len();
        let (sigil, name) = before.split_at(name_start);
        match self.place.interpreter.as_deref() {
            Some("perl") => {
                let is_variable = !name.is_empty() && sigil.ends_with(['$', '@']);
                is_variable || before.ends_with("->") || ["q", "qq", "qw", "qr"].contains(&name)
            }
            Some("ruby") => before.ends_with('#'),
            _ => false,
        }
    }

    /// There Python itself fails on a name that it does not know.
    fn is_in_f_string(&self) -> bool {
        let before = &self.word[..self.range.start];
        ['"', '\''].into_iter().filter_map(|quote| before.rsplit_once(quote)).any(|(start, _)| {
            let start = start.trim_end_matches(['"', '\'', '\\']);
            let prefix = &start[start.trim_end_matches(is_of_name).len()..];
            ["f", "rf", "fr"].contains(&prefix) && !start.ends_with("-f")
        })
    }
}

fn is_of_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Returns the placeholders in the word at `position`.
#[must_use]
pub fn slots(words: &[String], position: usize) -> Vec<Slot<'_>> {
    let before = Vec::from_iter(words[..position].iter().map(|word| word.clone().into_bytes()));
    let reader = shell::reader_after(&before);
    let word = &words[position];
    let slots = find(word).map(|(range, name)| {
        let place = match &reader {
            Some(Reader::Shell) => Place::after(&word.as_bytes()[..range.start]),
            Some(Reader::Other(program)) => {
                Place::in_code_of(program.clone(), &before, &word.as_bytes()[..range.start])
            }
            None => Place::default(),
        };
        let before = &word[..range.start];
        let follows_sigil = before.ends_with(['%', '@', '{'])
            || before.trim_end_matches(char::is_alphabetic).ends_with('\\');
        Slot { name, word, range, place, follows_sigil }
    });
    slots.filter(|slot| !slot.place.is(Quoting::Inert)).collect()
}

/// Returns the arguments of a command, with each value quoted for its place. An argument with a list is repeated
/// for each of its values. The error is a message for the user.
pub fn fill_arguments(
    words: &[String],
    lists: &BTreeMap<String, Vec<Vec<u8>>>,
) -> Result<Vec<Vec<u8>>, String> {
    let mut arguments = Vec::new();
    for (position, word) in words.iter().map(String::as_bytes).enumerate().skip(1) {
        let mut filled = vec![Vec::new()];
        let mut end = 0;
        for Slot { name, range, place, .. } in slots(words, position) {
            let Some(values) = lists.get(name) else { continue };
            let mut values = Vec::from_iter(values.iter().map(Vec::as_slice));
            let spelled;
            if place != Place::default() {
                let could_run = shell::has_arithmetic(word)
                    && values.iter().any(|value| shell::has_command_in_subscript(value));
                let must_part = shell::must_part(&word[..range.start], &word[range.end..]);
                spelled = place.spell(&values, must_part).filter(|_| !could_run).ok_or_else(|| {
                    format!("no quotes are safe for {{{name}}} at its place; begin with `v={{{name}}};` and use \"$v\"")
                })?;
                values = vec![&spelled];
            }
            let text = &word[end..range.start];
            let longer = filled
                .iter()
                .flat_map(|start| values.iter().map(move |value| [start, text, value].concat()));
            filled = longer.collect();
            end = range.end;
        }
        arguments.extend(filled.iter().map(|start| [start, &word[end..]].concat()));
    }
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_makes_columns() {
        let found = |pattern, path| {
            capture(pattern, path, &Values::new())
                .map(|all| Vec::from_iter(all.into_values()).join(" "))
        };
        assert_eq!(found("in/{a}_R1.{fq,fastq}", "in/x_y_R1.fastq").unwrap(), "x_y");
        assert_eq!(found("**/{a}_L[0-9]_{b}.*", "p/q/é_L1_z.gz").unwrap(), "é z");
        assert_eq!(found("{a}/{a}.txt", "x/x.txt").unwrap(), "x");
        assert_eq!(found("{a}/{a}.txt", "x/y.txt"), None);
        assert_eq!(found("{a}.txt", ".txt"), None);
    }

    #[test]
    fn a_name_in_code_is_a_placeholder_unless_the_syntax_there_has_braces() {
        let is_meant = |text: &str| {
            let words = ["bash", "-c", text].map(String::from);
            slots(&words, 2).iter().any(Slot::is_surely_meant)
        };
        for text in [
            r#"awk '$1 == "{sampel}"' sample"#,
            r#"python3 -c 'open("out{sampel}.txt"); print("{sampel}")'"#,
            r#"python3 -c 'print(f"a"); lane = "{lane}"'"#,
            r#"perl -pe 's/^/chr{lane}/'"#,
            "sed 's/1/{n}/'",
            r#"Rscript -e 'read.csv("{input[0]}")'"#,
            "python3 <<END\nprint({threads})\nEND",
        ] {
            assert!(is_meant(text), "{text}");
        }
        for text in [
            "awk '/^#/{next} {print}'",
            r#"python3 -c 'import sys; size = 1; print(f"{size} {sys.argv}")'"#,
            "perl -e 'print map {lc} $ENV{HOME}, $row->{name}'",
            "sed -n '/x/{p}'",
            "cat <<END\n\\begin{document}\nEND",
        ] {
            assert!(!is_meant(text), "{text}");
        }
    }

    #[test]
    fn values_stay_text_and_lists_become_arguments() {
        let lists = BTreeMap::from([
            ("a".into(), vec![b"x y".into(), b"{a}".into()]),
            ("none".into(), vec![]),
        ]);
        let filled = |words: &[&str]| {
            let words = Vec::from_iter(words.iter().map(ToString::to_string));
            String::from_utf8(fill_arguments(&words, &lists).unwrap().join(&b'|')).unwrap()
        };
        assert_eq!(filled(&["p", "-I={a}", "{none}", "{b}"]), "-I=x y|-I={a}|{b}");
        assert_eq!(filled(&["sh", "-c", "cat {a} ${a} # {a}"]), "-c|cat 'x y' '{a}' ${a} # {a}");
    }
}
