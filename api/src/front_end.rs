//! The four ways to use the library, and how each spells an option.

use crate::error::Error;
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
const OTHERS: [[&str; 3]; 21] = [
    ["after-each", "after_each", "after_each"],
    ["array", "array", "array"],
    ["conda", "conda", "import_conda"],
    ["directives", "directives", "directives"],
    ["each-file", "each_file", "each_file"],
    ["each-line", "each_line", "each_line"],
    ["env", "env", "env"],
    ["fresh", "fresh", "fresh"],
    ["image", "image", "import_image"],
    ["in-place", "in_place", "in_place"],
    ["include", "include", "include"],
    ["input", "inputs", "input"],
    ["keep-links", "keep_links", "keep_links"],
    ["overwrite", "overwrite", "overwrites"],
    ["param", "params", "param"],
    ["reuse", "reuse", "reuse"],
    ["script", "script", "script"],
    ["stdin", "stdin", "stdin"],
    ["table", "table", "table"],
    ["upload", "upload", "upload_program"],
    ["workdir", "workdir", "workdir"],
];

impl FrontEnd {
    /// Returns a message for this reader. Messages name options as flags, because masters and tasks
    /// write some of them. Quoted text and whole commands stay as they are.
    #[must_use]
    pub fn spell(self, message: &str) -> String {
        let mut is_quoted = false;
        let mut is_command = false;
        let mut spelled = String::new();
        for word in message.split_inclusive([' ', '(', '\n']) {
            let rest = if !is_quoted && !is_command { word.strip_prefix("--") } else { None };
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
        let other = || OTHERS.iter().find(|it| it[0] == flag).map(|it| (it[1], it[2]));
        let (key, method) = declared.map(|it| (it.key, it.method)).or_else(other)?;
        match self {
            FrontEnd::Flags => None,
            FrontEnd::Rust => Some(method.to_owned()),
            FrontEnd::Http | FrontEnd::Python => Some(key.to_owned()),
        }
    }
}

impl Error {
    /// Names the options in the message as its reader writes them.
    #[doc(hidden)]
    #[must_use]
    pub fn spelled(self, reader: FrontEnd) -> Error {
        self.reworded(|text| reader.spell(text))
    }
}

/// Returns the error for an option over HTTP that needs a file of this machine.
pub(crate) fn local_file(option: &'static str) -> Error {
    let hint = match option {
        "command" => "send its text as `script`, or upload it and name it in `inputs`",
        "image" => "write docker://NAME for a registry, or name:NAME for a stored image",
        "workdir" | "in_place" => "leave it out, and give the files as `inputs`",
        _ => "upload it first with PUT /api/v1/names/NAME, and write name:NAME",
    };
    Error::invalid(format!("`{option}` names a file of your machine")).with_hint(hint).about(option)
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
        assert_eq!(FrontEnd::Rust.spell("raise --mem"), "raise `memory`");
    }
}
