//! Reads the scripts that a command names.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use node::shell::{self, Reader};

use crate::functions;
use crate::named::named_in;

/// A larger file is not read as a script.
const SCRIPT_BYTES: u64 = 1 << 20;

/// The most scripts that are read for one command.
const SCRIPTS: usize = 32;

const ENDINGS: [&str; 10] = ["R", "awk", "jl", "js", "lua", "php", "pl", "py", "rb", "sh"];

pub(crate) struct Code {
    pub(crate) text: String,
    pub(crate) is_of_shell: bool,
}

/// Returns the text of a file, if it may be a script in any language.
pub(crate) fn text_of(path: &Path) -> Option<String> {
    path.metadata().ok().filter(|it| it.is_file() && it.len() <= SCRIPT_BYTES)?;
    node::text::read(path).ok()
}

/// Returns the text of a file, if it is a shell's script.
pub(crate) fn shell_text_of(path: &Path) -> Option<String> {
    text_of(path).filter(|text| looks_like_shell(path, text))
}

fn looks_like_shell(path: &Path, text: &str) -> bool {
    let has_shell_line = text.starts_with("#!") && text.lines().take(1).any(|it| it.contains("sh"));
    has_shell_line || path.extension().is_some_and(|it| it == "sh")
}

/// Returns the words of a command, and the texts of the functions and shell scripts that it names.
pub(crate) fn texts_of(typed: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let of_shell = called_by(typed).into_iter().filter(|code| code.is_of_shell);
    typed.iter().cloned().chain(of_shell.map(|code| code.text.into_bytes())).collect()
}

/// Returns a command's own code, and then that which it calls.
pub(crate) fn code_of(typed: &[Vec<u8>]) -> Vec<Code> {
    let own = typed.iter().enumerate().map(|(position, word)| Code {
        text: String::from_utf8_lossy(word).into_owned(),
        // Among several words, a dollar sign is mostly text.
        is_of_shell: typed.len() == 1
            || matches!(shell::reader_of(word, &typed[..position]), Some(Reader::Shell)),
    });
    own.chain(called_by(typed)).collect()
}

/// Returns the functions and scripts that a command names, and those that the shell's code among them names.
pub(crate) fn called_by(typed: &[Vec<u8>]) -> Vec<Code> {
    let functions = functions::named_in(typed.to_vec()).into_values();
    let functions = Vec::from_iter(functions.map(OsString::into_encoded_bytes));
    let of_shell =
        |text: &Vec<u8>| Code { text: String::from_utf8_lossy(text).into(), is_of_shell: true };
    let mut all = Vec::from_iter(functions.iter().map(of_shell));
    let mut unread = vec![[typed, &functions].concat()];
    let mut seen = BTreeSet::new();
    while let Some(words) = unread.pop() {
        let line = String::from_utf8_lossy(&words.join(&b' ')).into_owned();
        for named in named_in(&words) {
            if all.len() < SCRIPTS
                && seen.insert(named.path.clone())
                && let Some(code) = script_at(&named.path, &line)
            {
                unread.extend(code.is_of_shell.then(|| vec![code.text.clone().into_bytes()]));
                all.push(code);
            }
        }
    }
    all
}

/// `line` is the text that names it.
fn script_at(path: &Path, line: &str) -> Option<Code> {
    if !path.is_file() {
        return None;
    }
    let words = Vec::from_iter(line.split_whitespace().filter(|word| !word.starts_with('-')));
    let is_given_to_shell = words.windows(2).any(|pair| {
        (shell::is_shell(pair[0]) || [".", "source"].contains(&pair[0]))
            && Path::new(pair[1].trim_end_matches(';')) == path
    });
    let has_ending = path.extension().is_some_and(|ending| ENDINGS.iter().any(|it| ending == *it));
    // Data is not read.
    let is_script = is_given_to_shell || has_ending || has_shebang(path);
    let text = is_script.then(|| text_of(path)).flatten()?;
    Some(Code { is_of_shell: is_given_to_shell || looks_like_shell(path, &text), text })
}

fn has_shebang(path: &Path) -> bool {
    let mut start = [0; 2];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == *b"#!"
}

impl Code {
    /// Leaves out the comments.
    pub(crate) fn lines(&self) -> impl Iterator<Item = &str> {
        self.text.lines().filter(|line| !line.trim_start().starts_with('#'))
    }

    /// Returns true if it may copy or pack a folder as a whole.
    pub(crate) fn copies_folders(&self) -> bool {
        let copies = |line: &str| {
            let words = Vec::from_iter(
                line.split(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter)),
            );
            let has = |word: &str| words.contains(&word);
            let is_recursive =
                |word: &&str| word.starts_with('-') && word.contains(['r', 'R', 'a']);
            ["copytree", "make_archive", "rsync", "tar", "tarfile"].into_iter().any(has)
                || (has("cp") || has("zip")) && words.iter().any(is_recursive)
        };
        self.lines().any(copies)
    }
}
