//! Refuses code that reads variables which its tasks on a cluster lack. It could well end with 0.

use std::ffi::OsString;

use template::shell;
use terminal::failure::Failure;

use crate::flags::Run;
use crate::mirror::scripts::CommandCode;
use crate::mirror::unsent_variables::UnsentVariables;

pub(crate) struct CodeCheck(UnsentVariables);

impl CodeCheck {
    /// `sent` are the variables that tasks get.
    pub(crate) fn new(flags: &Run, sent: &[(String, OsString)]) -> CodeCheck {
        CodeCheck(UnsentVariables::beside(sent, &flags.secret))
    }

    pub(crate) fn of_command(&self, command: &CommandCode) -> Result<(), Failure> {
        self.0.refuse_in(&Vec::from_iter(command.all()))
    }
}

/// Returns true if the items of a command are commands or scripts themselves.
pub(crate) fn runs_its_items(typed: &[Vec<u8>]) -> bool {
    typed.iter().map(|word| String::from_utf8_lossy(word)).all(|word| {
        shell::is_shell(&word)
            || word.starts_with("python")
            || word.starts_with('-')
            || word.ends_with("{}") && !word.contains(' ')
    })
}
