//! Runs a program of the user's machine, with a time limit.

use std::process::{Command, Stdio};

use node::clock::Clock;
use node::display::span;
use proto::time::Duration;
use tempfile::NamedTempFile;

use crate::remote::error::{Result, fail};

/// Runs a command that builds or unpacks software.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    output(command, Duration::from_secs(2 * 3_600)).map(drop)
}

/// Runs a command to its end, and returns its standard output. The error has its last lines.
pub(crate) fn output(command: &mut Command, timeout: Duration) -> Result<String> {
    let name = command.get_program().display().to_string();
    let clock = Clock::start();
    let stdout = NamedTempFile::new()?;
    let stderr = NamedTempFile::new()?;
    let mut child = match command
        .stdin(Stdio::null())
        .stdout(stdout.reopen()?)
        .stderr(stderr.reopen()?)
        .spawn()
    {
        Ok(child) => child,
        Err(error) => fail!("cannot start {name}: {error}; install it on this machine"),
    };
    let how = loop {
        match child.try_wait()? {
            Some(status) if status.success() => {
                return Ok(String::from_utf8_lossy(&std::fs::read(stdout)?).into());
            }
            Some(_) => break "failed".to_owned(),
            None if clock.now().0 < timeout.0 => {
                std::thread::sleep(Duration::from_millis(10).to_std())
            }
            None => {
                child.kill().and_then(|()| child.wait())?;
                break format!("has not ended within {}", span(timeout));
            }
        }
    };
    let said = [std::fs::read(stdout)?, std::fs::read(stderr)?].concat();
    fail!(
        "{name} {how}:\n{}",
        String::from_utf8_lossy(&said[said.len().saturating_sub(2_000)..]).trim()
    )
}
