//! The text of a command, a function or a script.

use std::path::PathBuf;

use template::shell::ends_word;

pub(crate) struct Code {
    /// `None` for the command and its functions.
    pub(crate) path: Option<PathBuf>,
    pub(crate) text: String,
    pub(crate) is_of_shell: bool,
}

impl Code {
    pub(crate) fn typed(text: &[u8], is_of_shell: bool) -> Code {
        Code { path: None, text: String::from_utf8_lossy(text).into_owned(), is_of_shell }
    }

    /// Returns its name for a message.
    pub(crate) fn subject(&self) -> String {
        self.path.as_ref().map_or("the command".to_owned(), |path| format!("{path:?}"))
    }

    /// Leaves out the comments.
    pub(crate) fn lines(&self) -> impl Iterator<Item = &str> {
        template::shell::lines_without_comments(&self.text)
    }

    pub(crate) fn words(&self) -> impl Iterator<Item = &str> {
        let is_break =
            |letter: char| u8::try_from(letter).is_ok_and(ends_word) || "`'\"".contains(letter);
        self.lines().flat_map(move |line| line.split(is_break)).filter(|word| !word.is_empty())
    }

    /// Returns the programs that it starts, as they are written.
    pub(crate) fn programs(&self) -> impl Iterator<Item = &str> {
        let first_line = self.text.strip_prefix("#!/usr/bin/env ").and_then(|it| it.lines().next());
        let shell_lines = if self.is_of_shell { Vec::from_iter(self.lines()) } else { Vec::new() };
        let lines = first_line.into_iter().chain(shell_lines);
        let commands = lines.flat_map(|line| line.split([';', '|', '&', '(', '`']));
        commands.filter_map(|command| words_from_program(command).next())
    }
}

/// Returns the words of a shell's command, without those before its program.
fn words_from_program(command: &str) -> impl Iterator<Item = &str> {
    const BEFORE_PROGRAM: &str = "! { do elif else env exec if nice nohup then time while";
    command.split_whitespace().skip_while(|word| {
        word.contains('=')
            || word.starts_with('-')
            || BEFORE_PROGRAM.split(' ').any(|it| it == *word)
    })
}
