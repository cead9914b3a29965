//! Keeps the last lines of this process's log in memory, for `log_query`.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

const KEPT_LINES: usize = 200;
const LINE_BYTES: usize = 2 << 10;

static LINES: Mutex<VecDeque<Vec<u8>>> = Mutex::new(VecDeque::new());

/// A destination of the log. Each write is one line.
pub(super) struct Recent;

impl Write for Recent {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut lines = lines();
        let line = bytes.trim_ascii_end();
        if lines.len() == KEPT_LINES {
            lines.pop_front();
        }
        lines.push_back([&line[..line.len().min(LINE_BYTES)], b"\n"].concat());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn recent_lines() -> Vec<u8> {
    lines().iter().flatten().copied().collect()
}

fn lines() -> MutexGuard<'static, VecDeque<Vec<u8>>> {
    LINES.lock().unwrap_or_else(PoisonError::into_inner)
}
