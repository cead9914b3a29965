//! Draws lines on the whole terminal. ratatui would add 25 packages to the build, for one table.

use std::io::{self, Write, stdout};

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::style::Print;
use crossterm::terminal::{
    self, Clear, ClearType, DisableLineWrap, EnableLineWrap, EnterAlternateScreen,
    LeaveAlternateScreen,
};
use crossterm::{execute, queue};

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Size {
    pub(super) columns: usize,
    pub(super) rows: usize,
}

/// The terminal in raw mode. Dropping it restores the terminal, also during a panic.
#[derive(Default)]
pub(super) struct Terminal {
    shown: (Size, Vec<String>),
}

impl Terminal {
    pub(super) fn take() -> io::Result<Terminal> {
        crate::keyboard::enter_raw_mode(0)?;
        let terminal = Terminal::default();
        execute!(stdout(), EnterAlternateScreen, DisableLineWrap, Hide)?;
        Ok(terminal)
    }

    /// Draws the lines that have changed. The terminal cuts those that are too long.
    pub(super) fn draw(&mut self, lines: impl FnOnce(Size) -> Vec<String>) -> io::Result<()> {
        let (columns, rows) = terminal::size()?;
        let size = Size { columns: columns.into(), rows: rows.into() };
        let lines = lines(size);
        let mut bytes = Vec::new();
        for (row, line) in (0..).zip(&lines) {
            if size != self.shown.0 || self.shown.1.get(usize::from(row)) != Some(line) {
                queue!(bytes, MoveTo(0, row), Clear(ClearType::CurrentLine), Print(line))?;
            }
        }
        self.shown = (size, lines);
        stdout().write_all(&bytes).and_then(|()| stdout().flush())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = execute!(stdout(), Show, EnableLineWrap, LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}
