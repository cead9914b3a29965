//! `remuda completion` and `remuda man`: generate shell completions and manual pages.
//!
//! Both come from the same command-line definition as the parser and the help.

use std::path::Path;

use clap_complete::Shell;
use terminal::failure::{Context, Failure};
use terminal::output;

use crate::flags;

/// Prints a script that completes commands and flags in a shell.
pub(crate) fn print(shell: Shell) -> Result<(), Failure> {
    let mut command = flags::command();
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    output::print_bytes(&script)
}

/// Writes the manual pages into a folder: one for the program and one per command.
pub(crate) fn write_pages(folder: &Path) -> Result<(), Failure> {
    std::fs::create_dir_all(folder).context(|| format!("make {}", folder.display()))?;
    clap_mangen::generate_to(flags::command(), folder)
        .context(|| format!("write into {}", folder.display()))
}
