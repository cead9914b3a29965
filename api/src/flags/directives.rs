//! Reads the `#REMUDA` lines of a script.

use std::borrow::Cow;
use std::ffi::OsString;

use client::{Code, Notes};
use node::text;
use proto::sentence;
use proto::sentence::Sentence;

use super::reading::start_of;
use super::submit::Submit;
use crate::command::{Command, Program};
use crate::error::{Error, Result};
use crate::front_end::FrontEnd;

const DIRECTIVE: &str = "#REMUDA";

impl Command {
    /// Returns the flags of each `#REMUDA` line of the script or program, the last line first.
    pub(super) fn read_directives(&mut self) -> Result<Vec<Submit>> {
        let Some((name, script)) = self.readable_program() else { return Ok(Vec::new()) };
        let mut notes = Notes::default();
        let all = directives(&script, &name, self.front_end, &mut notes)?;
        self.notes.append(&notes);
        Ok(all.into_iter().rev().collect())
    }

    /// Returns a note if the script has `#REMUDA` lines, for a command that does not read them.
    pub(super) fn note_of_unread_directives(&self) -> Option<Sentence> {
        let (name, script) = self.readable_program()?;
        has_directives(&script).then(|| {
            sentence!([directives], "the {DIRECTIVE} lines of {name} count only with {directives}")
        })
    }

    /// Returns the name and the start of a script or a local program. If that is unreadable, a later
    /// check reports why.
    fn readable_program(&self) -> Option<(String, Cow<'_, [u8]>)> {
        if let Program::Script(script) = &self.program {
            let name = if self.script_name.is_empty() { "the script" } else { &self.script_name };
            return Some((name.to_owned(), script.into()));
        }
        let path = self.local_program().filter(|it| it.is_file())?;
        let start = start_of(&path, 1 << 20).ok().filter(|it| !it.starts_with(b"\x7fELF"))?;
        Some((path.display().to_string(), start.into()))
    }
}

pub(crate) fn has_directives(script: &[u8]) -> bool {
    let mut rests = text::lines(script)
        .filter_map(|it| it.trim_ascii_start().strip_prefix(DIRECTIVE.as_bytes()));
    rests.any(|it| it.trim_ascii_start().starts_with(b"-"))
}

/// Parses the `#REMUDA` lines before a script's first command.
fn directives(
    script: &[u8],
    name: &str,
    reader: FrontEnd,
    notes: &mut Notes,
) -> Result<Vec<Submit>> {
    let mut note = |text| notes.push(Code::Directives, [text]);
    let mut all = Vec::new();
    let mut is_head = true;
    let mut has_slurm = false;
    for (number, line) in (1..).zip(text::lines(script)) {
        let line = line.trim_ascii_start();
        is_head &= line.is_empty() || line.starts_with(b"#");
        has_slurm |= is_head && line.starts_with(b"#SBATCH");
        let Some(rest) = line.strip_prefix(DIRECTIVE.as_bytes()) else {
            if is_head && line.to_ascii_uppercase().starts_with(b"# REMUDA -") {
                note(format!(
                    "line {number} of {name} is a plain comment: write {DIRECTIVE} without a space"
                ));
            }
            continue;
        };
        if rest.first().is_some_and(|it| it.is_ascii_alphanumeric() || *it == b'_') {
            continue;
        }
        if !is_head {
            note(format!(
                "line {number} of {name} is ignored: {DIRECTIVE} lines must come before the first command"
            ));
            break;
        }
        let flags = parse(rest, reader);
        all.push(
            flags.map_err(|why| {
                Error::invalid(format!("line {number} of {name}: {why}")).verbatim()
            })?,
        );
    }
    if script.windows(7).any(|it| it == b"$SLURM_" || it == b"{SLURM_") {
        note(format!(
            "{name} reads variables of Slurm, which Remuda does not set; the task's number is $REMUDA_INDEX"
        ));
    }
    if has_slurm && all.is_empty() {
        note(format!(
            "Remuda ignores the #SBATCH lines of {name}: write `{DIRECTIVE} --cpus 4 --mem 8G` and the like"
        ));
    }
    Ok(all)
}

fn parse(line: &[u8], reader: FrontEnd) -> Result<Submit, String> {
    let line = str::from_utf8(line).map_err(|_| "it is not UTF-8; save the script as UTF-8")?;
    let words = shlex::split(line).ok_or("a quote is not closed")?;
    // A typographic quote would silently become part of the value.
    let starts = words.iter().flat_map(|word| word.split('=')).filter_map(|it| it.chars().next());
    if let Some(cause) = text::look_alike(&starts.collect::<String>()) {
        return Err(cause);
    }
    let flags = Submit::parse(words.into_iter().map(OsString::from).collect());
    let flags = flags.map_err(|why| text::look_alike(line).unwrap_or(why))?;
    if flags.script.is_some() || flags.file.is_some() || !flags.command.is_empty() {
        Err("a script cannot name another script, a file of jobs or a command".into())
    } else if reader != FrontEnd::Flags
        && (flags.dry_run || flags.listing.cluster_args.cluster.is_some())
    {
        Err("only the command line takes --dry-run and --cluster".into())
    } else if reader == FrontEnd::Http
        && let Some(flag) = local_flag(&flags)
    {
        Err(format!("--{flag} needs your machine, which the server does not see"))
    } else {
        Ok(flags)
    }
}

/// Returns a flag whose value is read on this machine while it is parsed. [`Command::refuse_local`]
/// finds all other local files.
fn local_flag(flags: &Submit) -> Option<&'static str> {
    let lacks_value = |it: &OsString| !it.as_encoded_bytes().contains(&b'=');
    let all = [
        ("each-line", flags.each_line.is_some()),
        ("table", flags.table.is_some()),
        ("input", flags.inputs.iter().any(|it| super::inputs::is_local(it))),
        ("env", flags.environment.iter().any(lacks_value)),
        ("stdin", flags.stdin.as_ref().is_some_and(|it| it == "-")),
    ];
    all.into_iter().find_map(|(flag, is_local)| is_local.then_some(flag))
}
