//! Runs another program with a time limit, and collects its output.
//!
//! The streams are files, so a daemon that the program leaves behind cannot keep this process waiting.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use node::clock::Clock;
use node::display::span;
use node::stop::Stop;
use proto::time::Duration;
use rustix::process::{Pid, Signal, kill_process_group};

/// The most bytes that are read from the end of a stream.
const OUTPUT_BYTES: u64 = 16 << 20;

/// The longest delay in noticing the program's end or a stop.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The lines and characters of a program's output that an error repeats.
const ERROR_LINES: usize = 4;

const ERROR_CHARACTERS: usize = 800;

/// The output of a program that has ended by itself.
#[derive(Debug)]
pub(crate) struct Ended {
    /// The exit code, or `None` after a signal.
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Returns a file without a name that holds these bytes.
pub(crate) fn input(bytes: &[u8]) -> io::Result<File> {
    let mut file = File::from(rustix::fs::memfd_create("input", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(file)
}

/// Runs a program. At the timeout or a stop, kills it with its children and fails.
pub(crate) fn run(
    command: &mut Command,
    stdin: &[u8],
    timeout: Duration,
    stop: &Stop,
) -> io::Result<Ended> {
    run_on(command, input(stdin)?, timeout, stop)
}

/// Like [`run`], with a file as standard input.
pub(crate) fn run_on(
    command: &mut Command,
    stdin: File,
    timeout: Duration,
    stop: &Stop,
) -> io::Result<Ended> {
    let clock = Clock::start();
    let stdout = input(b"")?;
    let stderr = input(b"")?;
    command.stdin(stdin).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
    let mut child = command.process_group(0).spawn()?;
    while clock.now().0 < timeout.0 && !stop.is_requested() {
        if let Some(status) = child.try_wait()? {
            return Ok(Ended {
                code: status.code(),
                stdout: read(&stdout)?,
                stderr: read(&stderr)?,
            });
        }
        std::thread::sleep(CHECK_INTERVAL.to_std());
    }
    kill_process_group(Pid::from_child(&child), Signal::KILL)?;
    child.wait()?;
    Err(io::Error::other(match (stop.is_requested(), last_lines(&read(&stderr)?)) {
        (true, _) => "interrupted".to_owned(),
        (_, said) if said.is_empty() => format!("no answer within {}", span(timeout)),
        (_, said) => format!("no answer within {}, after: {said}", span(timeout)),
    }))
}

/// Joins the last lines of a program's output into one line.
pub(crate) fn last_lines(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|it| !it.is_empty()).collect();
    let joined = lines[lines.len().saturating_sub(ERROR_LINES)..].join("; ");
    let skipped = joined.chars().count().saturating_sub(ERROR_CHARACTERS);
    joined.chars().skip(skipped).map(|it| if it.is_control() { ' ' } else { it }).collect()
}

pub(crate) fn read(file: &File) -> io::Result<String> {
    let length = file.metadata()?.len();
    let mut bytes = vec![0; length.min(OUTPUT_BYTES) as usize];
    file.read_exact_at(&mut bytes, length.saturating_sub(OUTPUT_BYTES))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
