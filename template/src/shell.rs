//! Finds out how a shell reads a place in its text, and quotes a value for that place.
//!
//! It knows quotes, comments, command substitution and `sh -c`. Any other construct makes the place
//! unknown, which takes only values that need no quotes.

mod and_lists;
mod readers;

pub use self::and_lists::with_checked_lists;
pub use self::readers::{Reader, reader_after, reader_of};

/// The most constructs inside each other. The scanner takes stack for each.
const DEPTH: usize = 200;

const SHELLS: [&str; 8] = ["$SHELL", "$BASH", "sh", "bash", "dash", "ash", "ksh", "zsh"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quoting {
    Bare,
    Single,
    Double,
    Backticks,
    BackticksInDouble,
    /// A comment, or the place after a backslash. Braces there are no placeholder.
    Inert,
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// One for each time that a shell reads the place, the last first.
    pub layers: Vec<Quoting>,
    /// Another program that then reads it as code.
    pub interpreter: Option<String>,
    /// True if that program splits a value at its blanks, and expands its wildcards.
    pub is_split: bool,
    /// True at the very start of the code of the last shell, or of that program.
    begins_code: bool,
}

impl Place {
    /// Returns the place at the end of a shell's text.
    pub fn after(text: &[u8]) -> Place {
        Scanner::of(text).commands(false).err().unwrap_or_default()
    }

    /// Works like [`Place::after`], for the start of a word that a shell takes as its script.
    pub(crate) fn in_script(open: &[u8]) -> Place {
        let mut place = Place::after(open);
        place.begins_code |= open.is_empty();
        place
    }

    /// Returns the place of a value that this text follows. A value that is a whole script is meant as code.
    pub(crate) fn unless_whole_script(mut self, after: &[u8]) -> Place {
        let quote_count = after.iter().take_while(|byte| b"'\"".contains(byte)).count();
        let outer_layers =
            &self.layers[usize::from(self.interpreter.is_none()).min(self.layers.len())..];
        let is_whole = match outer_layers.first() {
            None => after.is_empty(),
            Some(quoting) => {
                (quote_count > 0 || *quoting == Quoting::Bare)
                    && after.get(quote_count).is_none_or(|next| ends_word(*next))
            }
        };
        if self.begins_code && is_whole {
            self = Place { layers: outer_layers.to_vec(), ..Place::default() };
        }
        self
    }

    pub fn is(&self, quoting: Quoting) -> bool {
        self.layers.first() == Some(&quoting)
    }

    /// Returns the text that gives these values, with blanks between them, or `None` if none is known.
    /// `must_part` keeps even a plain value from joining the syntax around it.
    pub fn spell(&self, values: &[&[u8]], must_part: bool) -> Option<Vec<u8>> {
        let Some((last, earlier)) = self.layers.split_first() else {
            return Some(values.join(&b' '));
        };
        let spelled = values.iter().map(|value| last.spell(value, must_part));
        let spelled = spelled.collect::<Option<Vec<_>>>()?;
        earlier.iter().try_fold(spelled.join(&b' '), |text, layer| layer.spell(&text, false))
    }

    fn inside(mut self, quoting: Quoting) -> Place {
        self.layers.push(quoting);
        self
    }

    fn of(quoting: Quoting) -> Place {
        Place::default().inside(quoting)
    }
}

impl Quoting {
    fn spell(self, value: &[u8], must_part: bool) -> Option<Vec<u8>> {
        let escaped = |special: &[u8]| {
            value
                .iter()
                .flat_map(|byte| special.contains(byte).then_some(b'\\').into_iter().chain([*byte]))
                .collect()
        };
        match self {
            Quoting::Inert | Quoting::Unknown => is_plain(value).then(|| value.to_vec()),
            _ if is_plain(value) && !must_part => Some(value.to_vec()),
            Quoting::Bare => Some([b"'", &*in_single_quotes(value), b"'"].concat()),
            Quoting::Single => Some(in_single_quotes(value)),
            Quoting::Double => Some([b"\"'", &*in_single_quotes(value), b"'\""].concat()),
            Quoting::Backticks => Some(escaped(b"\\`$")),
            Quoting::BackticksInDouble => Some(escaped(b"\\`$\"")),
        }
    }
}

/// Fails if a text is nested too deeply to be read. The error is a message for the user.
pub fn check_depth(text: &[u8]) -> Result<(), String> {
    let mut depth = 0_usize;
    for byte in text {
        match byte {
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > DEPTH {
            return Err(format!("the command has more than {DEPTH} parentheses inside each other"));
        }
    }
    Ok(())
}

/// Returns true if even a plain value would join the text around it, as a variable's name or a descriptor.
pub fn must_part(before: &[u8], after: &[u8]) -> bool {
    before.iter().rfind(|byte| !is_of_name(**byte)) == Some(&b'$')
        || after.first().is_some_and(|next| b"<>".contains(next))
}

/// Returns true if a value needs no quotes.
pub fn is_plain(value: &[u8]) -> bool {
    !value.is_empty()
        && value.iter().all(|byte| byte.is_ascii_alphanumeric() || b"_-./:+@%".contains(byte))
}

/// Returns true if a text may give what it prints to a shell.
pub fn pipes_into_shell(text: &[u8]) -> bool {
    String::from_utf8_lossy(text).split('|').skip(1).any(ends_with_shell)
}

/// Returns true if a text ends in code that a shell reads from a here-string, or from what a command prints.
pub fn feeds_shell(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text);
    let is_open = |rest: &str| rest.matches('(').count() > rest.matches(')').count();
    let substitutions =
        text.match_indices("<(").filter(|(position, _)| is_open(&text[*position..]));
    let mut starts = text.match_indices("<<<").chain(substitutions);
    starts.any(|(position, _)| {
        let command = text[..position].rsplit([';', '&', '|', '\n']).next().unwrap_or_default();
        ends_with_shell(command) || [".", "source"].contains(&command.trim())
    })
}

/// Returns true if a text puts a variable into the code of `eval` or of another shell. It may hold any earlier value.
pub fn evaluates_variable(text: &[u8]) -> bool {
    String::from_utf8_lossy(text).split([';', '&', '|', '\n']).any(|command| {
        let mut words = command.split_whitespace();
        let program = words.find(|word| !["do", "then", "else", "{", "("].contains(word));
        let code = match program {
            Some("eval") => Vec::from_iter(words).join(" "),
            Some(shell) if is_shell(shell) || shell == "script" => {
                let quoted = command.split_once("c \"").map_or("", |(_, rest)| rest);
                quoted.replace("\\\"", "").split('"').next().unwrap_or_default().replace("\\$", "")
            }
            _ => return false,
        };
        // What a program prints, such as the hook of conda, is no value.
        code.split("$(").next().is_some_and(|before| before.contains('$'))
    })
}

/// Returns true for a shell without a script, also behind a program such as `env`.
fn ends_with_shell(command: &str) -> bool {
    let mut words = command.split_whitespace().filter(|word| !word.starts_with('-'));
    let starts_other = |first: &str| ["env", "nice", "sudo", "timeout"].contains(&first);
    let program = match words.next() {
        Some(first) if starts_other(first) => words.next_back(),
        first if words.next().is_none() => first,
        _ => None,
    };
    program.is_some_and(is_shell)
}

/// Returns true for the name or path of a shell of the family of `sh`.
pub fn is_shell(program: &str) -> bool {
    SHELLS.contains(&program.rsplit('/').next().unwrap_or(program))
}

/// This also suits Python and the like.
pub fn lines_without_comments(text: &str) -> impl Iterator<Item = &str> {
    // Behind an open quote, the sign begins no comment.
    let is_closed = |code: &&str| ['"', '\''].iter().all(|it| code.matches(*it).count() % 2 == 0);
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.map(move |line| line.split(" # ").next().filter(is_closed).unwrap_or(line))
}

/// Returns true if a text may compute with a value.
pub fn has_arithmetic(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text);
    ["((", "[[", "]=", "]}", "let ", "declare ", "local ", "typeset "]
        .iter()
        .any(|mark| text.contains(mark))
}

/// Returns true for a value such as `a[$(command)]`. Bash runs that in arithmetic, in spite of any quotes.
pub fn has_command_in_subscript(value: &[u8]) -> bool {
    let value = String::from_utf8_lossy(value);
    value
        .split_once('[')
        .and_then(|(_, rest)| rest.rsplit_once(']'))
        .is_some_and(|(subscript, _)| subscript.contains(['$', '`']))
}

/// Splits `NAME=VALUE` after the sign.
pub fn split_assignment(word: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = word.iter().take_while(|byte| is_of_name(**byte)).count();
    (length > 0 && word.get(length) == Some(&b'=')).then(|| word.split_at(length + 1))
}

pub fn is_of_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

pub fn ends_word(byte: u8) -> bool {
    b" \t\n;|&<>()".contains(&byte)
}

/// Returns the text of a command with these words.
pub fn line_of(words: &[Vec<u8>]) -> Vec<u8> {
    Place::of(Quoting::Bare)
        .spell(&Vec::from_iter(words.iter().map(Vec::as_slice)), false)
        .unwrap_or_default()
}

fn in_single_quotes(value: &[u8]) -> Vec<u8> {
    Vec::from_iter(value.split(|byte| *byte == b'\'')).join(&b"'\\''"[..])
}

/// Reads shell text. Each method consumes one construct, or fails with the place at which the text ends.
struct Scanner<'a> {
    rest: &'a [u8],
    /// The number of open parentheses.
    depth: usize,
}

/// The simple command that is being read, without its quotes.
#[derive(Default)]
struct Words {
    whole: Vec<Vec<u8>>,
    open: Option<Vec<u8>>,
    /// True if the next word is the target of a redirection, and so no argument.
    is_redirected: bool,
}

impl Words {
    fn push(&mut self, bytes: &[u8]) {
        self.open.get_or_insert_default().extend(bytes);
    }

    fn end_word(&mut self) {
        if let Some(word) = self.open.take()
            && !std::mem::take(&mut self.is_redirected)
        {
            self.whole.push(word);
        }
    }

    fn place(&self, quoting: Quoting) -> Place {
        let open = self.open.as_deref().unwrap_or_default();
        let reader = if self.is_redirected { None } else { reader_of(open, &self.whole) };
        match reader {
            Some(Reader::Shell) => Place::in_script(open).inside(quoting),
            Some(Reader::Other(name)) => Place::in_code_of(name, &self.whole, open).inside(quoting),
            None => Place::of(quoting),
        }
    }
}

impl<'a> Scanner<'a> {
    fn of(text: &'a [u8]) -> Scanner<'a> {
        Scanner { rest: text, depth: 0 }
    }

    fn commands(&mut self, is_in_parentheses: bool) -> Result<(), Place> {
        let mut words = Words::default();
        let mut has_here_document = false;
        loop {
            let byte = self.next().ok_or_else(|| words.place(Quoting::Bare))?;
            if b"<>".contains(&byte) {
                // The number of a descriptor is no argument.
                words.open.take_if(|word| word.iter().all(u8::is_ascii_digit));
            }
            if ends_word(byte) {
                words.end_word();
            }
            // The patterns of `case` end with a parenthesis too.
            if byte == b'\n' && has_here_document
                || is_in_parentheses && words.whole.last().is_some_and(|word| word == b"case")
            {
                return Err(Place::of(Quoting::Unknown));
            }
            match byte {
                b' ' | b'\t' => {}
                b')' if is_in_parentheses => return Ok(()),
                b'\n' | b';' | b'|' | b'&' | b')' => words = Words::default(),
                b'(' => self.parentheses()?,
                b'<' | b'>' => {
                    has_here_document |= byte == b'<' && self.takes(b'<') && !self.takes(b'<');
                    words.is_redirected = self.takes(b'&') || !self.rest.starts_with(b"(");
                }
                b'#' if words.open.is_none() => {
                    self.until(b'\n');
                    self.rest.first().ok_or(Place::of(Quoting::Inert))?;
                }
                b'\\' if self.takes(b'\n') => {}
                b'\\' => words.push(&[self.next().ok_or(Place::of(Quoting::Inert))?]),
                b'\'' => {
                    words.push(self.until(b'\''));
                    self.next().ok_or_else(|| words.place(Quoting::Single))?;
                }
                b'"' => self.double_quotes(&mut words)?,
                // Its escapes could give another shell any text.
                b'$' if self.takes(b'\'') => {
                    let content = self.until(b'\'');
                    if content.ends_with(b"\\")
                        || self.next().is_none()
                        || matches!(reader_after(&words.whole), Some(Reader::Shell))
                    {
                        return Err(Place::of(Quoting::Unknown));
                    }
                    words.push(content);
                }
                _ => self.expansion(byte, Quoting::Backticks, &mut words)?,
            }
        }
    }

    fn double_quotes(&mut self, words: &mut Words) -> Result<(), Place> {
        words.push(b"");
        loop {
            match self.next().ok_or_else(|| words.place(Quoting::Double))? {
                b'"' => return Ok(()),
                b'\\' => words.push(&self.escape(b"\\`$\"")?),
                byte => self.expansion(byte, Quoting::BackticksInDouble, words)?,
            }
        }
    }

    /// Adds a byte to the open word, or a variable for the result of the expansion that it begins.
    fn expansion(&mut self, byte: u8, backticks: Quoting, words: &mut Words) -> Result<(), Place> {
        let mut result: &[u8] =
            if self.rest.starts_with(b"{SHELL") || self.rest.starts_with(b"{BASH}") {
                b"sh"
            } else {
                b"$x"
            };
        match byte {
            b'`' => self.backticks(backticks)?,
            b'$' if self.takes(b'(') => self.parentheses()?,
            b'$' if self.takes(b'{') => self.brackets(b'{', b'}', 1)?,
            b'$' if self.takes(b'[') => self.brackets(b'[', b']', 1)?,
            b'$' if b"$*?".iter().any(|name| self.takes(*name)) => {}
            _ => result = std::slice::from_ref(&byte),
        }
        words.push(result);
        Ok(())
    }

    fn parentheses(&mut self) -> Result<(), Place> {
        if self.takes(b'(') {
            return self.brackets(b'(', b')', 2);
        }
        if self.depth >= DEPTH {
            return Err(Place::of(Quoting::Unknown));
        }
        self.depth += 1;
        self.commands(true)?;
        self.depth -= 1;
        Ok(())
    }

    /// Skips arithmetic, or the expansion of a variable. Quotes there have rules of their own.
    fn brackets(&mut self, opening: u8, closing: u8, mut depth: usize) -> Result<(), Place> {
        while depth > 0 {
            let byte = self
                .next()
                .filter(|byte| !b"'\"`\\".contains(byte))
                .ok_or(Place::of(Quoting::Unknown))?;
            depth = depth + usize::from(byte == opening) - usize::from(byte == closing);
        }
        Ok(())
    }

    fn backticks(&mut self, quoting: Quoting) -> Result<(), Place> {
        let mut inner = Vec::new();
        loop {
            match self.next().ok_or_else(|| Place::after(&inner).inside(quoting))? {
                b'`' => return Ok(()),
                b'\\' if quoting == Quoting::Backticks => inner.extend(self.escape(b"\\`$")?),
                b'\\' => inner.extend(self.escape(b"\\`$\"")?),
                byte => inner.push(byte),
            }
        }
    }

    /// Returns what a backslash and the next byte give, if it escapes only the `special` ones.
    fn escape(&mut self, special: &[u8]) -> Result<Vec<u8>, Place> {
        Ok(match self.next().ok_or(Place::of(Quoting::Inert))? {
            b'\n' => Vec::new(),
            byte if special.contains(&byte) => vec![byte],
            byte => vec![b'\\', byte],
        })
    }

    fn next(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    fn takes(&mut self, byte: u8) -> bool {
        self.rest.first() == Some(&byte) && self.next().is_some()
    }

    fn until(&mut self, end: u8) -> &'a [u8] {
        let length = self.rest.iter().take_while(|byte| **byte != end).count();
        self.rest.split_off(..length).unwrap_or_default()
    }
}

#[test]
fn no_nesting_overflows_the_stack() {
    for (opening, closing) in [("$(", ")"), ("\"$(", ")\""), ("${a:-$(", ")}"), ("( ", ")")] {
        let nested = |depth| [opening.repeat(depth), "a*".into(), closing.repeat(depth)].concat();
        assert!(check_depth(nested(20).as_bytes()).is_ok());
        assert!(check_depth(nested(10_000).as_bytes()).is_err());
        assert!(Place::after(opening.repeat(10_000).as_bytes()).is(Quoting::Unknown));
    }
}
