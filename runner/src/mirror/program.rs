//! Finds out whether a worker would start the same program as the user's shell.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use client::Code;
use terminal::output;

use crate::command::functions;
use crate::command::template::BUILT_IN;
use crate::flags::Run;
use crate::items::sources;
use crate::mirror::paths::program_in;
use crate::mirror::scripts;
use crate::mirror::scripts::CommandCode;

/// The commands of bash that differ from the programs with their names.
const ALSO_BUILT_IN: [&str; 6] = ["[", "echo", "kill", "printf", "pwd", "test"];

/// Returns true if only bash starts the first word of a command as the user's shell would.
pub(crate) fn needs_shell(program: &[u8], flags: &Run) -> bool {
    // An image has its own programs, and may lack bash.
    let may_differ = || {
        ALSO_BUILT_IN.iter().any(|name| name.as_bytes() == program)
            || std::env::var_os("BASH_ENV").is_some_and(|file| !file.is_empty())
            || is_beyond_workers(Path::new(OsStr::from_bytes(program)), flags)
    };
    functions::find(program).is_some() || flags.image.is_none() && may_differ()
}

/// Workers pass over the relative folders of the `PATH`, such as `node_modules/.bin`, and start no script
/// without `#!`.
fn is_beyond_workers(program: &Path, flags: &Run) -> bool {
    let given = flags.environment.iter().find_map(|text| text.as_bytes().strip_prefix(b"PATH="));
    let path = given.map(|path| OsStr::from_bytes(path).into()).or(std::env::var_os("PATH"));
    let folders = Vec::from_iter(std::env::split_paths(&path.unwrap_or_default()));
    // Bash takes a first `~` for the home folder.
    let is_at_home = |file: &Path| {
        let inside = file.strip_prefix("~").ok().zip(std::env::home_dir());
        inside.is_some_and(|(inside, home)| home.join(inside).is_file())
    };
    folders.iter().map(|folder| folder.join(program)).any(|file| {
        file.is_relative() && (file.is_file() || is_at_home(&file)) || is_bare_script(&file)
    })
}

/// Returns a hint if the first word of the command may be no program of this machine.
pub(crate) fn hint_for_unknown(flags: &Run) -> Option<String> {
    let word = sources::command_of(flags).into_iter().next()?;
    if word == b"{}" || word.ends_with(b"sh -c {}") {
        return Some(
            "each item is one word; if they are command lines, give no command".to_owned(),
        );
    }
    let name = String::from_utf8(word.strip_suffix(b" {}").unwrap_or(&word).to_vec())
        .ok()
        .filter(|name| name.bytes().all(template::shell::is_of_name))?;
    let path = std::env::var_os("PATH")?;
    let is_known = flags.image.is_some()
        || flags.conda.is_some()
        || BUILT_IN.contains(&name.as_str())
        || functions::find(name.as_bytes()).is_some()
        || std::env::split_paths(&path).any(|folder| folder.join(&name).is_file());
    (!is_known)
        .then(|| format!("if {name} is a function of your shell, `export -f {name}` comes first"))
}

/// Says so if this shell finds a program of the command in its venv or in the current folder. With
/// `--in-place`, a worker has another one with that name.
pub(crate) fn note_own(
    flags: &Run,
    folder: &Path,
    command: &CommandCode,
    variables: &[(String, OsString)],
) {
    let has_own_path = flags.image.is_some()
        || flags.conda.is_some()
        || variables.iter().any(|(name, _)| name == "PATH");
    if has_own_path {
        return;
    }
    let Some(path) = std::env::var_os("PATH") else { return };
    let environments = ["VIRTUAL_ENV", "CONDA_PREFIX"].into_iter().filter_map(std::env::var_os);
    let mut own = Vec::from_iter(environments.filter(|it| !it.is_empty()).map(PathBuf::from));
    own.push(folder.to_owned());
    let line = command.line();
    let mut names = BTreeSet::from_iter(command.all().chain([&line]).flat_map(|it| it.programs()));
    names.retain(|name| *name != "remuda" && !name.contains('/'));
    let note = names.into_iter().find_map(|name| {
        let file = program_in(&path, name)?;
        let is_own = file.is_relative() || own.iter().any(|folder| file.starts_with(folder));
        is_own.then(|| {
            format!(
                "{name} is {} in this shell, but tasks get that of their worker: name the program by its \
                 path",
                file.display()
            )
        })
    });
    output::notes(Code::OtherProgram, note);
}

fn is_bare_script(file: &Path) -> bool {
    scripts::magic_of(file).is_some_and(|magic| !matches!(&magic, b"#!" | b"\x7fE"))
}
