//! Checks that Linux can start a program. A faulty program is never modified; the error names the
//! cause.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use node::text;
use node::text::{BYTE_ORDER_MARK, quoted};
use proto::description::Invalid;

use super::job_plan::{ProgramFrom, Work};
use crate::error::{Error, Result};
use crate::local::files::open_file;
use crate::rows::not_text;

/// The number of bytes that are read from the start of a program.
const START_BYTES: u64 = 1 << 20;

/// Checks the program that a job carries, and returns notes about it.
pub(super) fn check_work(work: &Work, script_name: &str) -> Result<Vec<String>> {
    match work {
        Work::Command { program: ProgramFrom::Local(path), .. } => check_program(path),
        Work::Command { program: ProgramFrom::Script(script), .. } => {
            let notes =
                check_script(script, if script_name.is_empty() { "SCRIPT" } else { script_name })?;
            if !script.starts_with(b"#!") {
                return Err(Error::invalid("the script does not begin with #! and an interpreter")
                    .with_hint("begin it with a line such as #!/bin/sh"));
            }
            Ok(notes)
        }
        Work::Command { .. } | Work::Noop(_) => Ok(Vec::new()),
    }
}

/// Checks a local program and returns notes about it.
pub(super) fn check_program(path: &Path) -> Result<Vec<String>> {
    let hint = "for a program on the workers, give an absolute path or a bare name";
    let (file, metadata) =
        open_file("program", path).map_err(|error| error.with_hint_if_unreadable(hint))?;
    let mut start = Vec::new();
    let read = file.take(START_BYTES).read_to_end(&mut start);
    read.map_err(|error| Error::unreadable("program", path, &error))?;
    let is_binary = start.starts_with(b"\x7fELF");
    let notes =
        if is_binary { Vec::new() } else { check_script(&start, &path.display().to_string())? };
    if metadata.permissions().mode() & 0o111 == 0 {
        return Err(Error::invalid(format!("the program {} is not executable", path.display()))
            .with_hint(format!("chmod +x {}", quoted(&path.to_string_lossy()))));
    }
    if !is_binary && !start.starts_with(b"#!") {
        let text =
            format!("the program {} is neither an executable nor begins with #!", path.display());
        return Err(Error::invalid(text)
            .with_hint("begin a script with its interpreter, such as #!/bin/sh"));
    }
    Ok(notes)
}

/// Checks the encoding and the line ends of a script, and returns notes about it.
fn check_script(script: &[u8], name: &str) -> Result<Vec<String>> {
    text::check_start(script).map_err(|it| not_text(it, name))?;
    let file = quoted(name);
    if script.starts_with(BYTE_ORDER_MARK) {
        let text = format!("{name} begins with a byte order mark, so Linux does not see its #!");
        return Err(
            Invalid::new(text, format!(r"sed -i '1s/^\xEF\xBB\xBF//; s/\r$//' {file}")).into()
        );
    }
    let lines = || script.split(|it| *it == b'\n').map(String::from_utf8_lossy);
    let first = lines().next().unwrap_or_default();
    let repair = format!(r"sed -i 's/\r$//' {file}");
    match first.find('\r') {
        // Perl accepts a carriage return after a flag.
        _ if first.contains("perl -") => {}
        Some(at) if at + 1 == first.len() => {
            return Err(Invalid::new(
                format!("line 1 of {name} ends as on Windows (CR LF)"),
                repair,
            )
            .into());
        }
        Some(_) => {
            let text = format!("line 1 of {name} ends as on old Macs (CR)");
            return Err(Invalid::new(text, format!(r"sed -i 's/\r/\n/g' {file}")).into());
        }
        None => {}
    }
    if let Some(cause) = text::look_alike(&first)
        && first.starts_with("#!")
    {
        return Err(Invalid::new(
            format!("line 1 of {name} names no interpreter: {cause}"),
            "type the line again",
        )
        .into());
    }
    let mut notes = Vec::new();
    if first.split(['/', ' ']).any(|word| ["sh", "bash", "dash", "zsh", "ksh"].contains(&word)) {
        let windows = lines().position(|line| line.ends_with('\r'));
        notes.extend(
            windows.map(|at| {
                format!("line {} of {name} ends as on Windows (CR LF): {repair}", at + 1)
            }),
        );
        // Inside straight quotes such characters are plain text.
        let outside = |line: &str| text::look_alike(line.split(['"', '\'', '#']).next()?);
        let odd = (1..).zip(lines()).find_map(|(number, line)| Some((number, outside(&line)?)));
        notes.extend(odd.map(|(number, cause)| format!("line {number} of {name}: {cause}")));
    }
    Ok(notes)
}
