//! The four ways to use the library, and how each spells an option.

use crate::options::DECLARATIONS;

/// The way in which a user speaks to the library.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FrontEnd {
    /// The command line.
    Flags,
    /// This crate.
    #[default]
    Rust,
    /// The user is on another machine, and must not name or run anything on this one.
    Http,
    /// The Python package.
    Python,
}

/// The options that are not declared, and that messages name: the flag, the key and the method.
const OTHERS: [[&str; 3]; 15] = [
    ["array", "array", "Command::array"],
    ["conda", "conda", "Command::import_conda"],
    ["directives", "directives", "Command::directives"],
    ["each-line", "each_line", "Command::each_line"],
    ["env", "env", "Command::env"],
    ["image", "image", "Command::import_image"],
    ["in-place", "in_place", "Command::in_place"],
    ["input", "inputs", "Command::input"],
    ["keep-links", "keep_links", "Command::keep_links"],
    ["overwrite", "overwrite", "overwrites"],
    ["reuse", "reuse", "Command::reuse"],
    ["stdin", "stdin", "Command::stdin"],
    ["table", "table", "Command::table"],
    ["upload", "upload", "Command::upload_program"],
    ["workdir", "workdir", "Command::workdir"],
];

impl FrontEnd {
    /// Returns a message for this reader. Messages name options as flags, because masters and tasks
    /// write some of them. Quoted text and whole commands stay as they are.
    #[must_use]
    pub fn spell(self, message: &str) -> String {
        let (mut is_quoted, mut is_command, mut spelled) = (false, false, String::new());
        for word in message.split_inclusive([' ', '(', '\n']) {
            let rest = word.strip_prefix("--").filter(|_| !is_quoted && !is_command);
            let own = rest.and_then(|rest| {
                let after =
                    rest.trim_start_matches(|it: char| it.is_ascii_lowercase() || it == '-');
                Some(format!("`{}`{after}", self.option(rest.strip_suffix(after)?)?))
            });
            spelled += own.as_deref().unwrap_or(word);
            is_quoted ^= word.matches(['"', '`']).count() % 2 == 1;
            is_command = word == "remuda " || is_command && !word.contains([';', '\n']);
        }
        spelled
    }

    fn option(self, flag: &str) -> Option<String> {
        let declared = DECLARATIONS.iter().find(|it| it.flag() == flag);
        let declared = declared.map(|it| (it.key, format!("Command::{}", it.method)));
        let other = OTHERS.iter().find(|it| it[0] == flag).map(|it| (it[1], it[2].to_owned()));
        let (key, method) = declared.or(other)?;
        match self {
            FrontEnd::Flags => None,
            FrontEnd::Rust => Some(method),
            FrontEnd::Http | FrontEnd::Python => Some(key.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_options_are_respelled() {
        let rest = r#"; "a --mem" x--mem --sparse; remuda retry j --mem 4G; "#;
        let message = format!("raise --mem (--output, or --in-place){rest}--hold");
        assert_eq!(FrontEnd::Flags.spell(&message), message);
        let python = format!("raise `mem` (`outputs`, or `in_place`){rest}`hold`");
        assert_eq!(FrontEnd::Python.spell(&message), python);
        assert_eq!(FrontEnd::Rust.spell("raise --mem"), "raise `Command::memory`");
    }
}
