//! `remuda dev --detach`: starts the supervisor in the background and returns when its cluster is
//! ready.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use client::Code;
use terminal::failure::{Context, Failure};
use terminal::output;

use crate::flags::DevStart;

const LOG: &str = "dev.log";

/// Starts the supervisor in its own session, waits for the cluster's addresses and prints them.
/// Until then, the supervisor reports its errors on the same standard error.
pub(crate) fn detach(flags: &DevStart) -> Result<(), Failure> {
    let executable = std::env::current_exe().context(|| "find this program".into())?;
    let mut child = Command::new(executable)
        .args(arguments(flags))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context(|| "start the supervisor".into())?;
    let mut addresses = String::new();
    if let Some(mut stdout) = child.stdout.take() {
        stdout.read_to_string(&mut addresses).context(|| "hear from the supervisor".into())?;
    }
    if addresses.is_empty() {
        let status = child.wait().context(|| "wait for the supervisor".into())?;
        return Err(Failure::said(status.code()));
    }
    suggest_dashboard();
    output::print(&addresses)
}

/// Only a person at a terminal has a use for this.
pub(super) fn suggest_dashboard() {
    if std::io::IsTerminal::is_terminal(&std::io::stderr()) {
        output::note(Code::NextStep, "to see the cluster in a browser: remuda dashboard");
    }
}

fn arguments(flags: &DevStart) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = vec!["dev".into(), "--detached".into()];
    let counts = [
        ("--masters", flags.masters),
        ("--balancers", flags.balancers),
        ("--storage", flags.storage),
        ("--workers", flags.workers),
        ("--slots", flags.slots),
        ("--tcp", flags.tcp.map(u32::from)),
    ];
    for (flag, count) in counts {
        if let Some(count) = count {
            arguments.extend([flag.into(), count.to_string().into()]);
        }
    }
    for (flag, way) in [("--inputs", &flags.inputs), ("--machines", &flags.machines)] {
        arguments.extend(way.iter().flat_map(|way| [flag.into(), way.into()]));
    }
    let switches = [
        ("--no-restart", flags.no_restart),
        ("--closed", flags.closed),
        ("--inherit-env", flags.inherit_env),
        ("--no-inherit-env", flags.no_inherit_env),
    ];
    arguments.extend(switches.into_iter().filter(|(_, is_set)| *is_set).map(|it| it.0.into()));
    arguments.extend(["--dir".into(), flags.folder.dir.clone().into()]);
    arguments
}

/// Leaves the caller's session, so that this process outlives the caller and its terminal.
pub(crate) fn leave_session() -> Result<(), Failure> {
    rustix::process::setsid().context(|| "leave the terminal's session".into())?;
    Ok(())
}

/// Sends the addresses to the waiting caller and releases its standard streams. All later output
/// goes to a log file in the folder.
pub(crate) fn release_caller(folder: &Path, addresses: &str) -> Result<(), Failure> {
    let path = folder.join(LOG);
    let failed = || format!("open {}", path.display());
    let log = OpenOptions::new().create(true).append(true).open(&path).context(failed)?;
    let mut stdout = std::io::stdout();
    stdout
        .write_all(addresses.as_bytes())
        .and_then(|()| stdout.flush())
        .context(|| "answer the command that started this cluster".into())?;
    rustix::stdio::dup2_stderr(&log).context(failed)?;
    rustix::stdio::dup2_stdout(&log).context(failed)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::flags::Dev;

    #[derive(Parser)]
    enum Flags {
        Dev(Dev),
    }

    #[test]
    fn the_supervisor_gets_the_flags_of_the_caller() {
        let line = "remuda dev --detach --masters 1 --storage 2 --slots 4 --inputs mount \
                    --no-restart --closed --inherit-env --dir a/b";
        let parse = |arguments: Vec<OsString>| {
            let Flags::Dev(flags) = Flags::try_parse_from(arguments).unwrap();
            flags.start
        };
        let asked = parse(line.split(' ').map(OsString::from).collect());
        let mut passed = vec![OsString::from("remuda")];
        passed.extend(arguments(&asked));
        let expected = DevStart { detach: false, detached: true, ..asked };
        assert_eq!(parse(passed), expected);
    }
}
