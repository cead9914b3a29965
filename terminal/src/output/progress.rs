//! Draws progress bars for long operations, only on a terminal.

use std::fmt::Write;
use std::sync::atomic::Ordering;

use client::Code;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle};
use node::clock::Clock;
use proto::sentence::Sentence;
use proto::time::{Duration, Instant};
use remuda::Transferred;

/// The redraw rate. This is a rough choice that looks smooth.
const DRAWN_PER_S: u8 = 10;

const FILES: &str = "{spinner} {msg} files, {bytes} ({bytes_per_sec})";
const WALK: &str = "{spinner} {msg} blocks, {bytes} ({bytes_per_sec})";
const BYTES: &str = "[{bar:25}] {percent:>3} %  {bytes} of {total_bytes} ({bytes_per_sec})";
const BLOCKS: &str = "[{bar:40}] {percent:>3} %  {pos} of {len} blocks{msg}";
const TASKS: &str = "[{bar:40}] {percent:>3} %  {pos} of {len} tasks ({rate}){msg}";

/// A progress bar on the last line of a terminal. It is cleared on drop.
#[derive(Debug)]
pub struct Progress {
    bar: ProgressBar,
}

impl Progress {
    /// Creates a bar for the tasks of a job.
    pub fn tasks(whole: u64) -> Progress {
        Progress::new(ProgressBar::new(whole), TASKS)
    }

    /// Creates a bar for the blocks of storage nodes. The total is set later.
    pub fn blocks() -> Progress {
        Progress::new(ProgressBar::new(0), BLOCKS)
    }

    /// Creates a line for a walk over blocks, whose total is known only at its end.
    pub fn walk() -> Progress {
        Progress::new(ProgressBar::no_length(), WALK)
    }

    /// Creates a place for lines that change.
    pub fn text() -> Progress {
        Progress::new(ProgressBar::no_length(), "{msg}")
    }

    pub fn show_text(&self, text: String) {
        self.bar.set_message(text);
    }

    /// Creates a line for an upload of files.
    pub fn files() -> Progress {
        Progress::new(ProgressBar::no_length(), FILES)
    }

    pub fn show_walk(&self, block_count: u64, byte_count: u64) {
        if self.is_visible() {
            self.bar.set_message(block_count.to_string());
            self.bar.set_position(byte_count);
        }
    }

    fn new(bar: ProgressBar, template: &str) -> Progress {
        // This target draws nothing if standard error is not a terminal.
        bar.set_draw_target(ProgressDrawTarget::stderr_with_hz(DRAWN_PER_S));
        // An invalid template would only affect the appearance, and a test parses all templates.
        if let Ok(style) = ProgressStyle::with_template(template) {
            // The built-in rate has four decimal places.
            let style = style.with_key("rate", |state: &ProgressState, text: &mut dyn Write| {
                // Writing to an in-memory buffer never fails.
                let _ = write!(text, "{:.1}/s", state.per_sec());
            });
            bar.set_style(style.progress_chars("## "));
        }
        Progress { bar }
    }

    /// Returns true if the bar is visible. Otherwise callers need not query the progress.
    pub fn is_visible(&self) -> bool {
        !self.bar.is_hidden()
    }

    /// Shows the number of finished blocks, their total, and the bytes moved.
    pub fn show_blocks(&mut self, done: u64, whole: u64, moved: &str) {
        self.bar.set_message(format!(", {moved} moved"));
        self.bar.set_length(whole);
        self.bar.set_position(done);
    }

    /// Shows the numbers of finished, failed and running tasks.
    pub fn show_tasks(&mut self, ended: u64, failed: u64, running: u64) {
        let failed = if failed > 0 { format!(", {failed} failed") } else { String::new() };
        self.bar.set_message(format!("{failed}, {running} running"));
        self.bar.set_position(ended);
    }
}

/// The bar of an upload or download. It appears for a folder or a large file.
#[derive(Debug, Default)]
pub struct TransferBar(Option<Progress>);

impl TransferBar {
    /// A rough estimate of one second of transfer.
    const LARGE_BYTES: u64 = 64 << 20;

    pub fn show(&mut self, so_far: Transferred) {
        let progress = match so_far.total_bytes {
            Some(..=TransferBar::LARGE_BYTES) => return,
            Some(whole) => {
                self.0.get_or_insert_with(|| Progress::new(ProgressBar::new(whole), BYTES))
            }
            None => self.0.get_or_insert_with(|| Progress::new(ProgressBar::no_length(), FILES)),
        };
        if progress.is_visible() {
            progress.bar.set_message(so_far.files.to_string());
            progress.bar.set_position(so_far.bytes);
        }
    }
}

/// The bar of a transfer that workers carry out, or of the uploads of a job.
#[derive(Debug, Default)]
pub struct RemoteBar(Option<Progress>, TransferBar);

impl remuda::remote::Watcher for RemoteBar {
    fn advance(&mut self, job: &str, bytes: &dyn Fn() -> u64, total_bytes: u64) {
        self.0.take_if(|it| it.bar.length() != Some(total_bytes));
        let template = if total_bytes == 0 { "{spinner}" } else { BYTES };
        let new =
            || Progress::new(ProgressBar::new(total_bytes), &format!("{{wide_msg}}\n{template}"));
        let progress = self.0.get_or_insert_with(new);
        if progress.is_visible() {
            progress.bar.set_message(job.to_owned());
            // A task that stores its outputs no longer reports.
            progress.bar.set_position(bytes().max(progress.bar.position()));
        }
    }

    fn stored(&mut self, so_far: Transferred) {
        self.1.show(so_far);
    }

    fn note(&mut self, code: Code, text: Sentence) {
        self.0 = None;
        super::notes::note(code, &text);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// The bar of a run, between whose updates tasks print.
#[derive(Debug)]
pub struct RunBar {
    clock: Clock,
    shown: Option<Progress>,
    hidden_until: Instant,
    pub task_count: u64,
}

impl RunBar {
    /// The bar stays away so long after each output, or it would flicker.
    const QUIET: Duration = Duration::from_millis(300);

    pub fn new(clock: Clock) -> RunBar {
        RunBar { clock, shown: None, hidden_until: clock.now() + RunBar::QUIET, task_count: 0 }
    }

    pub fn hide(&mut self) {
        self.shown = None;
        self.hidden_until = self.clock.now() + RunBar::QUIET;
    }

    pub fn show(&mut self, ended: u64, failed: u64) {
        // A bar would overwrite the unfinished line of a task.
        if self.task_count <= ended
            || self.clock.now() < self.hidden_until
            || super::notes::IS_LINE_OPEN.load(Ordering::Relaxed)
        {
            return;
        }
        let progress = self.shown.get_or_insert_with(|| {
            Progress::new(
                ProgressBar::new(self.task_count).with_position(ended),
                &TASKS.replace(" ({rate})", ""),
            )
        });
        if progress.is_visible() {
            progress.bar.set_length(self.task_count);
            progress.bar.set_message(if failed > 0 {
                format!(", {failed} failed")
            } else {
                String::new()
            });
            progress.bar.set_position(ended);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_templates_are_valid() {
        for template in [FILES, WALK, BYTES, BLOCKS, TASKS] {
            assert!(ProgressStyle::with_template(template).is_ok(), "{template}");
        }
        assert!(ProgressStyle::with_template("{bar:x").is_err(), "it refuses what is wrong");
    }
}
