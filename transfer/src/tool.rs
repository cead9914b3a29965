//! Runs a program of the user's machine.

use std::process::{Command, Stdio};

use crate::error::{Result, fail};

/// Runs a command to its end. The error has its last lines.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let name = command.get_program().display().to_string();
    let output = match command.stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => output,
        Err(error) => fail!("cannot start {name}: {error}; install it on this machine"),
    };
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said[said.len().saturating_sub(2_000)..]);
    fail!("{name} failed:\n{}", said.trim())
}
