//! Finds the texts in braces in a word of a command, tells placeholders from a program's own braces, and quotes values.

use std::ops::Range;

use crate::placeholders::looks_like_name;
use crate::shell::{self, Place, Quoting, Reader};

/// With these, other tools begin their placeholders, as in `{input[0]}` or `{output:x}`.
const FOREIGN_HEADS: [&str; 7] = ["input", "output", "var", "param", "wildcard", "config", "env"];

/// The words that programs such as awk and R understand alone in braces.
const STATEMENTS: &str = "print printf next nextfile exit getline break continue return last redo die \
    say chomp chop shift undef defined length lc uc nil null true false True False None NULL TRUE FALSE NA";

/// A text in braces. `${name}`, and braces in a shell's comment or behind its backslash, are none.
#[derive(Clone, Debug)]
pub struct Slot {
    /// The text between the braces.
    pub name: String,
    /// True if the name has a value.
    pub is_known: bool,
    /// Its place in the word, with the braces.
    pub range: Range<usize>,
    pub place: Place,
    /// Its place if it were not the whole script of a program, and so meant as code.
    pub(crate) place_as_value: Place,
    before: String,
    after: String,
    must_part: bool,
    /// True if the shell may compute with the value.
    meets_arithmetic: bool,
}

/// The slots of one word.
#[derive(Debug)]
pub struct Slots {
    pub all: Vec<Slot>,
    /// The word with letters in place of the known ones.
    pub masked: Vec<u8>,
}

impl Slots {
    /// Reads the word at a position of a command.
    pub fn of_word(words: &[Vec<u8>], position: usize, is_known: &dyn Fn(&str) -> bool) -> Slots {
        let word = &words[position];
        let before = &words[..position];
        if !word.contains(&b'{') {
            return Slots { all: Vec::new(), masked: word.clone() };
        }
        match shell::reader_of(word, before) {
            Some(Reader::Shell) => Slots::of_script(word, is_known),
            Some(Reader::Other(program)) => {
                let place_after = |open: &[u8]| Place::in_code_of(program.clone(), before, open);
                Slots::find(word, &place_after, is_known)
            }
            None => Slots::of_argument(word, is_known),
        }
    }

    /// Reads a text that no program takes for code.
    pub fn of_argument(text: &[u8], is_known: &dyn Fn(&str) -> bool) -> Slots {
        Slots::find(text, &|_| Place::default(), is_known)
    }

    /// Reads a text for a shell.
    pub fn of_script(text: &[u8], is_known: &dyn Fn(&str) -> bool) -> Slots {
        let mut slots = Slots::find(text, &Place::in_script, is_known);
        let meets_arithmetic = shell::has_arithmetic(text);
        for slot in &mut slots.all {
            slot.meets_arithmetic = meets_arithmetic;
            if slot.is_known {
                slot.find_further_shell();
            }
        }
        slots
    }

    fn find(
        word: &[u8],
        place_after: &dyn Fn(&[u8]) -> Place,
        is_known: &dyn Fn(&str) -> bool,
    ) -> Slots {
        let mut masked = word.to_vec();
        let mut all = Vec::new();
        for start in 0..word.len() {
            let before = &masked[..start];
            let Some(name) = name_at(&word[start..]) else { continue };
            if before.ends_with(b"$") {
                continue;
            }
            let place = place_after(before);
            if place.is(Quoting::Inert) {
                continue;
            }
            let range = start..start + name.len() + 2;
            let after = &word[range.end..];
            let is_known = is_known(name);
            let slot = Slot {
                name: name.to_owned(),
                is_known,
                range: range.clone(),
                place: if is_known {
                    place.clone().unless_whole_script(after)
                } else {
                    place.clone()
                },
                place_as_value: place,
                must_part: shell::must_part(before, after),
                before: String::from_utf8_lossy(&word[..start]).into_owned(),
                after: String::from_utf8_lossy(after).into_owned(),
                meets_arithmetic: false,
            };
            if slot.is_known {
                masked[range].fill(b'x');
            }
            all.push(slot);
        }
        Slots { all, masked }
    }
}

/// Returns what stands between the braces with which a text begins.
fn name_at(text: &[u8]) -> Option<&str> {
    let rest = text.strip_prefix(b"{")?;
    let end = rest.iter().position(|byte| b"{}".contains(byte)).filter(|end| rest[*end] == b'}')?;
    str::from_utf8(&rest[..end]).ok()
}

/// # Values
impl Slot {
    /// Returns the text that gives a program these values, with blanks between them.
    ///
    /// # Errors
    /// A message for the user, if a value could run as code.
    pub fn spell(&self, values: &[&[u8]]) -> Result<Vec<u8>, String> {
        if let Some(program) = &self.place.interpreter
            && let Some(value) = values.iter().find(|value| could_run(value, &self.place))
        {
            let value = String::from_utf8_lossy(value);
            return Err(format!(
                "{program} would read {value:?} as a part of its code: pass {{{}}} as an argument of its own",
                self.name
            ));
        }
        self.quote(&self.place, values)
    }

    pub(crate) fn quote(&self, place: &Place, values: &[&[u8]]) -> Result<Vec<u8>, String> {
        let computes = self.meets_arithmetic && !place.layers.is_empty();
        if computes && values.iter().any(|value| shell::has_command_in_subscript(value)) {
            return Err(format!(
                "bash could run a part of {{{}}} as a command, in arithmetic",
                self.name
            ));
        }
        place.spell(values, self.must_part).ok_or_else(|| {
            let name = &self.name;
            format!("no quotes are safe for {{{name}}} at its place; begin with `v={{{name}}};` and use \"$v\"")
        })
    }

    /// Notices a shell that gets the value as text at run time, for which nobody can quote it.
    fn find_further_shell(&mut self) {
        let before = &self.before;
        let after = &self.after;
        let further_shell = if self.place.layers.is_empty() {
            return;
        } else if shell::pipes_into_shell(after.as_bytes()) {
            "the shell after the pipe"
        } else if shell::feeds_shell(before.as_bytes()) {
            "the shell that reads this text"
        } else if shell::evaluates_variable(after.as_bytes()) && self.place.interpreter.is_none() {
            "the later eval or shell"
        } else {
            return;
        };
        let start = before.trim_end_matches(['\'', '"']);
        let rest = after.trim_start_matches(['\'', '"', ' ']);
        let begins_command = |text: &str| {
            text.trim_end_matches(' ')
                .chars()
                .next_back()
                .is_none_or(|last| ";&|(\n".contains(last))
        };
        let is_first_word = start.strip_suffix("echo ").is_some_and(begins_command)
            || start.trim_end().ends_with("<<<");
        let is_whole_script = is_first_word
            && Place::after(start.as_bytes()).is(Quoting::Bare)
            && (rest.is_empty() || rest.starts_with(['|', ')']));
        if !is_whole_script {
            self.place.interpreter = Some(further_shell.to_owned());
            // Behind a quote, the value has quotes for that shell.
            self.place.is_split = start.len() == before.len();
        }
    }
}

fn could_run(value: &[u8], place: &Place) -> bool {
    let has_any = |signs: &[u8]| value.iter().any(|byte| signs.contains(byte));
    has_any(b"'\"`\\$;|&<>(){}#\r\n") || place.is_split && has_any(b" \t*?[")
}

/// # Names
impl Slot {
    /// Returns false if the braces may belong to a program, as in `awk '{print}'`.
    #[must_use]
    pub fn is_surely_meant(&self) -> bool {
        let is_in_code = self.place.interpreter.is_some() || self.place.is(Quoting::Unknown);
        let is_code = is_in_code && (self.is_statement() || self.is_key() || self.is_in_f_string())
            || (is_in_code || self.place.is(Quoting::Single)) && self.follows_sigil()
            || self.place == Place::default() && self.before.ends_with('%');
        let is_foreign = self.name.split_once([':', '[']).is_some_and(|(head, rest)| {
            FOREIGN_HEADS.contains(&head.trim_end_matches('s'))
                && !rest.starts_with([' ', '.', '"', '$'])
        });
        (looks_like_name(&self.name) || is_foreign) && !is_code && !self.is_escaped()
            || ["input:", "inputs:", "var:"].iter().any(|start| self.name.starts_with(start))
    }

    /// Returns true for `\{word}` in a plain argument, which gives the braces as text. A shell does that by itself.
    #[must_use]
    pub fn is_escaped(&self) -> bool {
        !self.is_known
            && self.place == Place::default()
            && self.before.ends_with('\\')
            && looks_like_name(&self.name)
    }

    /// Returns true if the code around it uses this name for something of its own.
    #[must_use]
    pub fn is_name_of_code(&self) -> bool {
        let name = &self.name;
        let rest = format!("{} {}", self.before, self.after).replace(&format!("{{{name}}}"), " ");
        let is_mentioned = rest.split(|letter| !is_of_name(letter)).any(|word| word == name);
        // As in R's `function(x) {x}`.
        let is_body = self.before.trim_end().ends_with(&format!("({name})"));
        looks_like_name(name) && (self.is_key() || is_body || self.is_in_f_string() && is_mentioned)
    }

    /// True as in curl's `%{url}`, or in `\p{L}` and `\section{One}`.
    fn follows_sigil(&self) -> bool {
        self.before.ends_with(['%', '@', '{'])
            || self.before.trim_end_matches(char::is_alphabetic).ends_with('\\')
    }

    fn is_statement(&self) -> bool {
        let is_of_sed = self.place.interpreter.as_deref() == Some("sed")
            && self.name.len() == 1
            && self.after.chars().next().is_none_or(|letter| ";'\" \n".contains(letter));
        is_of_sed || is_statement(&self.name)
    }

    /// True as in `$count{total}`, `$row->{name}`, `qw{one}` and Ruby's `"#{name}"`.
    fn is_key(&self) -> bool {
        let before = &self.before;
        let (sigil, name) = before.split_at(before.trim_end_matches(is_of_name).len());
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
        let starts = ['"', '\''].into_iter().filter_map(|quote| self.before.rsplit_once(quote));
        starts.into_iter().any(|(start, _)| {
            let start = start.trim_end_matches(['"', '\'', '\\']);
            let prefix = &start[start.trim_end_matches(is_of_name).len()..];
            ["f", "rf", "fr"].contains(&prefix) && !start.ends_with("-f")
        })
    }
}

fn is_statement(name: &str) -> bool {
    STATEMENTS.split(' ').any(|word| word == name)
}

fn is_of_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_code_is_a_placeholder_unless_the_syntax_there_has_braces() {
        let is_meant = |text: &str| {
            Slots::of_script(text.as_bytes(), &|_| false).all.iter().any(Slot::is_surely_meant)
        };
        for text in [
            r#"awk '$1 == "{sampel}"' sample"#,
            r#"python3 -c 'open("out{sampel}.txt"); print("{sampel}")'"#,
            r#"python3 -c 'print(f"a"); lane = "{lane}"'"#,
            r#"perl -pe 's/^/chr{lane}/'"#,
            "sed 's/1/{n}/'",
            "echo {sampel/.}",
            r#"Rscript -e 'read.csv("{input[0]}")'"#,
            "python3 <<END\nprint({threads})\nEND",
        ] {
            assert!(is_meant(text), "{text}");
        }
        for text in [
            "awk '/^#/{next} {print}'",
            "awk '{print}'",
            r#"python3 -c 'import sys; size = 1; print(f"{size} {sys.argv}")'"#,
            "perl -e 'print map {lc} $ENV{HOME}, $row->{name}'",
            "sed -n '/x/{p}'",
            "cat <<END\n\\begin{document}\nEND",
            "echo ${HOME} \\{text} {a,b} # {note}",
        ] {
            assert!(!is_meant(text), "{text}");
        }
        assert!(!Slots::of_argument(b"%{http_code}", &|_| false).all[0].is_surely_meant());
    }
}
