//! The four ways to use the library, and how each spells an option.

use proto::sentence::Sentence;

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
    /// Returns a sentence with this reader's names for its options.
    #[must_use]
    pub fn spell(self, sentence: &Sentence) -> String {
        sentence.spelled(|flag| Some(format!("`{}`", self.option(flag)?)))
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
        self.worded(|text| reader.spell(text))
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
    fn each_reader_has_its_own_names() {
        let sentence = proto::sentence!([mem, output, in_place], "{mem} {output} {in_place}");
        assert_eq!(FrontEnd::Flags.spell(&sentence), "--mem --output --in-place");
        assert_eq!(FrontEnd::Python.spell(&sentence), "`mem` `outputs` `in_place`");
        assert_eq!(FrontEnd::Rust.spell(&sentence), "`memory` `output` `in_place`");
    }
}
