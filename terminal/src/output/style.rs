//! Colours output on a terminal, unless `NO_COLOR` is set. A colour only repeats information that
//! the text already has.

use std::ffi::OsStr;
use std::io::{IsTerminal, stderr, stdout};

use clap::builder::styling::{AnsiColor, Style, Styles};

/// An output stream that may support colours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// Standard output.
    Output,
    /// Standard error.
    Error,
}

impl Stream {
    fn has_colour(self) -> bool {
        let is_terminal = match self {
            Stream::Output => stdout().is_terminal(),
            Stream::Error => stderr().is_terminal(),
        };
        let variable = |name| std::env::var_os(name);
        wants_colour(is_terminal, variable("NO_COLOR").as_deref(), variable("TERM").as_deref())
    }

    /// Applies a style to the text if the stream supports colours.
    pub fn paint(self, style: Style, text: &str) -> String {
        if self.has_colour() { format!("{style}{text}{style:#}") } else { text.to_owned() }
    }
}

fn wants_colour(is_terminal: bool, no_color: Option<&OsStr>, term: Option<&OsStr>) -> bool {
    let is_refused = no_color.is_some_and(|it| !it.is_empty());
    is_terminal && !is_refused && term.is_none_or(|it| it != "dumb")
}

/// Returns the styles for help and usage errors.
pub fn help() -> Styles {
    Styles::styled()
        .header(AnsiColor::Green.on_default().bold())
        .usage(AnsiColor::Green.on_default().bold())
        .literal(AnsiColor::Cyan.on_default().bold())
        .placeholder(AnsiColor::Cyan.on_default())
        .error(error())
        .valid(hint())
        .invalid(AnsiColor::Yellow.on_default())
}

/// Returns the style of the `error:` label.
pub fn error() -> Style {
    AnsiColor::Red.on_default().bold()
}

/// Returns the style of the `hint:` label.
pub fn hint() -> Style {
    AnsiColor::Cyan.on_default().bold()
}

/// Returns the style of the `note:` label.
pub fn note() -> Style {
    AnsiColor::Yellow.on_default().bold()
}

/// Returns the style for the state of a job, task or tier. Other words get no style.
pub fn state(word: &str) -> Style {
    match word {
        "done" | "ok" => AnsiColor::Green.on_default(),
        "running" => AnsiColor::Blue.on_default(),
        "failed" | "down" | "fault" => AnsiColor::Red.on_default().bold(),
        "cancelled" | "held" | "degraded" | "warning" | "draining" | "removed" => {
            AnsiColor::Yellow.on_default()
        }
        _ => Style::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_are_used_on_terminals_unless_disabled() {
        let text = |it: &'static str| Some(OsStr::new(it));
        assert!(wants_colour(true, None, text("xterm")));
        assert!(wants_colour(true, text(""), None), "an empty NO_COLOR asks for nothing");
        assert!(!wants_colour(false, None, text("xterm")));
        assert!(!wants_colour(true, text("1"), text("xterm")));
        assert!(!wants_colour(true, None, text("dumb")));
    }
}
