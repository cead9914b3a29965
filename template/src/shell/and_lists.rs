//! Makes a failure inside `a && b` count for `set -e`, which by itself passes over all but that of `b`.

use super::{Place, Quoting, Scanner, Words, ends_word};

/// It has the status of the list before it. Wherever `set -e` does not hold, it thus changes nothing.
const CHECK: &[u8] = b"; (exit $?)";

/// The words that may stand before a list.
const OPENERS: [&str; 4] = ["then", "else", "do", "{"];

/// A list that begins with one of these asks a question, so its failure is no error.
const TESTS: [&str; 8] = ["[", "[[", "test", "!", "if", "elif", "while", "until"];

/// The commands that go on behind a semicolon.
const COMPOUNDS: [&str; 8] = ["{", "[[", "for", "select", "if", "while", "until", "case"];

/// The commands since the last semicolon or end of a line.
#[derive(Default)]
struct List {
    has_and: bool,
    stays_unchecked: bool,
}

/// Returns a script in which each such list is followed by a check of its status.
pub fn with_checked_lists(script: &str) -> String {
    let text = script.as_bytes();
    let mut rest_lengths = Vec::new();
    // The scan ends at the end of the text, or at a construct that it does not know.
    _ = Scanner::of(text).find_list_ends(&mut rest_lengths);
    let mut checked = Vec::new();
    let mut start = 0;
    for end in rest_lengths.into_iter().map(|length| text.len() - length) {
        checked.extend([&text[start..end], CHECK].concat());
        start = end;
    }
    checked.extend(&text[start..]);
    String::from_utf8_lossy(&checked).into_owned()
}

impl List {
    /// Ends a command of this list. Returns false if it has no word, as behind `&&` at the end of a line.
    fn end_command(&mut self, words: &mut Words) -> bool {
        words.end_word();
        let words = std::mem::take(words).whole;
        let is_one_of = |word: &[u8], all: &[&str]| all.iter().any(|it| it.as_bytes() == word);
        let first = words.iter().find(|word| self.has_and || !is_one_of(word, &OPENERS));
        let special: &[&str] = if self.has_and { &COMPOUNDS } else { &TESTS };
        self.stays_unchecked |= first.is_some_and(|word| is_one_of(word, special));
        !words.is_empty()
    }
}

impl Scanner<'_> {
    /// Collects the length of the text behind each list that needs a check.
    fn find_list_ends(&mut self, ends: &mut Vec<usize>) -> Result<(), Place> {
        let mut words = Words::default();
        let mut list = List::default();
        let mut delimiters = Vec::new();
        while let Some(byte) = self.next() {
            let rest_length = self.rest.len() + 1;
            match byte {
                b'#' if words.open.is_some() => words.push(b"#"),
                b'\n' | b';' | b'#' => {
                    if list.end_command(&mut words) {
                        let ended = std::mem::take(&mut list);
                        ends.extend(
                            (ended.has_and && !ended.stays_unchecked).then_some(rest_length),
                        );
                    }
                    match byte {
                        b'#' => _ = self.until(b'\n'),
                        b'\n' => {
                            delimiters.drain(..).for_each(|it: Vec<u8>| self.here_document(&it))
                        }
                        _ => {}
                    }
                }
                b'&' if self.rest.starts_with(b">") => {}
                b'&' | b'|' => {
                    list.end_command(&mut words);
                    match (byte, self.takes(byte)) {
                        (b'&', true) => list.has_and = true,
                        (b'|', true) => list.stays_unchecked = true,
                        (b'|', false) => _ = self.takes(b'&'),
                        _ => list = List::default(),
                    }
                }
                b'(' => {
                    // Arithmetic is a test.
                    list.stays_unchecked |= !list.has_and && self.rest.starts_with(b"(");
                    self.parentheses()?;
                    words.push(b"()");
                }
                // It ends a pattern of `case`.
                b')' => {
                    words = Words::default();
                    list = List::default();
                }
                b'<' if self.rest.starts_with(b"<") && !self.rest.starts_with(b"<<") => {
                    delimiters.push(self.delimiter());
                }
                b'<' | b'>' => {
                    words.end_word();
                    while self.takes(b'<') || self.takes(b'&') || self.takes(b'|') {}
                }
                b' ' | b'\t' => words.end_word(),
                b'\\' if self.takes(b'\n') => {}
                b'\\' => words.push(self.next().as_slice()),
                b'\'' => {
                    words.push(self.until(b'\''));
                    self.next();
                }
                b'"' => self.double_quotes(&mut words)?,
                b'$' if self.takes(b'\'') => {
                    words.push(b"x");
                    while let Some(byte) = self.next().filter(|byte| *byte != b'\'') {
                        if byte == b'\\' {
                            self.next();
                        }
                    }
                }
                _ => self.expansion(byte, Quoting::Backticks, &mut words)?,
            }
        }
        Ok(())
    }

    /// Reads the word that ends a here-document, from its second `<` on.
    fn delimiter(&mut self) -> Vec<u8> {
        self.next();
        self.takes(b'-');
        self.rest = self.rest.trim_ascii_start();
        let length = self.rest.iter().take_while(|byte| !ends_word(**byte)).count();
        let word = self.rest.split_off(..length).unwrap_or_default();
        word.iter().copied().filter(|byte| !b"'\"\\".contains(byte)).collect()
    }

    fn here_document(&mut self, delimiter: &[u8]) {
        while !self.rest.is_empty() {
            let line = self.until(b'\n');
            self.next();
            if line.trim_ascii_start() == delimiter {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lists_that_are_no_questions_get_a_check() {
        for marked in [
            "a && b@\nc && d",
            "a && b 2>&1 | c @# so\nd &>log && e@; f",
            "a &&\n  b@\nc",
            "for x in 1; do a && b@; done\ncase x in x) a && b@;; esac",
            "a && cat <<'END'@\nx && y\nit's\nEND\n(a; b) && c@\n",
            "[ -f x ] && a\nif a && b; then [[ x && y ]] && c; fi\n((x)) && a\n",
            "a && b || c\na && b &\na && for x in 1; do b; done\na && { b; }\n",
            "echo 'a && b' \"a && b\" $'\\' && b' $(a && b) a#\n",
        ] {
            assert_eq!(
                with_checked_lists(&marked.replace('@', "")),
                marked.replace('@', "; (exit $?)")
            );
        }
    }
}
