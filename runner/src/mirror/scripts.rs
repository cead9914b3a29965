//! Finds the scripts that a command names, and those that they name in turn.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use template::shell::{self, Reader};

use crate::command::functions;
use crate::mirror::code::Code;
use crate::mirror::paths::{is_of_kernel, program_in};

/// A larger file is not read as a script.
const SCRIPT_BYTES: u64 = 1 << 20;

/// The most scripts that are read for one command.
const SCRIPTS: usize = 256;

/// Those of scripts, and of the settings that may name their files.
const ENDINGS: &str = "R awk cfg ini jl js json lua php pl py rb sh toml yaml yml";

/// Returns the text of a file, if it may be a script in any language.
fn text_of(path: &Path) -> Option<String> {
    path.metadata().ok().filter(|it| it.is_file() && it.len() <= SCRIPT_BYTES)?;
    node::text::read(path).ok()
}

fn looks_like_shell(path: &Path, text: &str) -> bool {
    let has_shell_line = text.starts_with("#!") && text.lines().take(1).any(|it| it.contains("sh"));
    has_shell_line || path.extension().is_some_and(|it| it == "sh")
}

/// A command, and the code that it calls. That is read once.
pub(crate) struct CommandCode {
    typed: Vec<Code>,
    words: Vec<Vec<u8>>,
    called: OnceCell<Vec<Code>>,
}

impl CommandCode {
    pub(crate) fn of(words: &[Vec<u8>]) -> CommandCode {
        let typed = words.iter().enumerate().map(|(position, word)| {
            // Among several words, a dollar sign is mostly text.
            let is_of_shell = words.len() == 1
                || matches!(shell::reader_of(word, &words[..position]), Some(Reader::Shell));
            Code::typed(word, is_of_shell)
        });
        CommandCode { typed: typed.collect(), words: words.to_vec(), called: OnceCell::new() }
    }

    /// Returns the command's words as one text.
    pub(crate) fn line(&self) -> Code {
        line_of(&self.words)
    }

    pub(crate) fn called(&self) -> &[Code] {
        self.called.get_or_init(|| called_by(&self.words))
    }

    /// Returns the command's own code, and then that which it calls.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Code> {
        self.typed.iter().chain(self.called())
    }

    /// Returns true if a word occurs in that code, or in a script that it names by an absolute path or that the
    /// `PATH` leads to.
    pub(crate) fn has_anywhere(&self, word: &str) -> bool {
        let line = self.line();
        let path = std::env::var_os("PATH").unwrap_or_default();
        let calls_of = |code: &Code| {
            let absolute = code.words().filter(|it| it.starts_with('/')).map(PathBuf::from);
            let installed = code.programs().filter_map(|name| program_in(&path, name));
            let files =
                absolute.filter(|file| !is_of_kernel(file) && file.is_file()).chain(installed);
            Vec::from_iter(files.map(|file| code.call_of(file)))
        };
        let all = || self.all().chain([&line]);
        let mut elsewhere = all().flat_map(calls_of).filter_map(|call| call.code());
        all().any(|code| code.text.contains(word)) || elsewhere.any(|code| code.text.contains(word))
    }
}

fn line_of(words: &[Vec<u8>]) -> Code {
    Code::typed(&words.join(&b' '), true)
}

/// Returns the functions, scripts, modules and settings that a command names, and those that these name in turn.
/// A script that a shell sources comes before the others.
fn called_by(typed: &[Vec<u8>]) -> Vec<Code> {
    let functions = functions::named_in(typed.to_vec()).into_values();
    let functions = Vec::from_iter(functions.map(OsString::into_encoded_bytes));
    let mut all = Vec::from_iter(functions.iter().map(|text| Code::typed(text, true)));
    let words = [typed, &functions].concat();
    let command = line_of(&words);
    let whole = words.iter().map(|word| Path::new(OsStr::from_bytes(word)));
    let parts = command.words().flat_map(|word| word.split('=')).map(Path::new);
    let named = BTreeSet::from_iter(whole.chain(parts).filter(|path| path.is_relative()));
    let mut unread = Vec::from_iter(named.into_iter().map(|path| command.call_of(path.into())));
    unread.extend(command.calls());
    let mut seen = BTreeSet::new();
    while all.len() < SCRIPTS
        && let Some(call) = unread.pop()
    {
        if call.path.canonicalize().is_ok_and(|real| real.is_file() && seen.insert(real))
            && let Some(code) = call.code()
        {
            unread.extend(code.calls());
            all.insert(if call.is_sourced { 0 } else { all.len() }, code);
        }
    }
    all
}

/// A path that may be that of a script.
struct Call {
    path: PathBuf,
    is_given_to_shell: bool,
    is_sourced: bool,
}

impl Call {
    /// Returns `None` for data, without reading it.
    fn code(&self) -> Option<Code> {
        let path = &self.path;
        let has_ending =
            path.extension().is_some_and(|ending| ENDINGS.split(' ').any(|it| ending == it));
        let is_script = self.is_given_to_shell || has_ending || magic_of(path) == Some(*b"#!");
        let text = is_script.then(|| text_of(path)).flatten()?;
        let is_of_shell = self.is_given_to_shell || looks_like_shell(path, &text);
        Some(Code { path: Some(path.clone()), text, is_of_shell })
    }
}

/// Returns the two bytes by which Linux tells how to start a file.
pub(crate) fn magic_of(path: &Path) -> Option<[u8; 2]> {
    let mut magic = [0; 2];
    // To open a pipe would wait for its writer.
    let file = path.is_file().then(|| File::open(path))?;
    file.and_then(|mut file| file.read_exact(&mut magic)).ok().map(|()| magic)
}

impl Code {
    /// Returns what it may call, from the current folder or from its own.
    fn calls(&self) -> Vec<Call> {
        let is_python =
            self.path.as_ref().is_some_and(|path| path.extension().is_some_and(|it| it == "py"));
        let words = Vec::from_iter(self.words());
        let mut paths = BTreeSet::new();
        for pair in words.windows(2) {
            if pair[0] == "-m" || is_python && ["from", "import"].contains(&pair[0]) {
                let module = pair[1].trim_matches([',', '.']).replace('.', "/");
                paths.extend([".py", "/__init__.py", "/__main__.py"].map(|it| module.clone() + it));
            }
        }
        if self.is_of_shell && self.path.is_some() {
            paths.extend(words.iter().map(|word| without_computed_folder(word).to_owned()));
        }
        let own_folder = self.path.as_deref().and_then(Path::parent).unwrap_or(Path::new(""));
        let paths = paths.iter().flat_map(|path| [PathBuf::from(path), own_folder.join(path)]);
        paths.filter(|path| path.is_file()).map(|path| self.call_of(path)).collect()
    }

    fn call_of(&self, path: PathBuf) -> Call {
        let mut call = Call { path, is_given_to_shell: false, is_sourced: false };
        for command in self.lines().flat_map(|line| line.split([';', '|', '&'])) {
            let mut words = command.split_whitespace().filter(|word| !word.starts_with('-'));
            let is_reader = |word: &&str| shell::is_shell(word) || [".", "source"].contains(word);
            if let Some(reader) = words.find(is_reader)
                && let Some(script) =
                    words.find(|word| !word.contains("$(") && !word.ends_with(')'))
                && Path::new(script.trim_matches(['"', '\''])).file_name() == call.path.file_name()
            {
                call.is_given_to_shell = true;
                call.is_sourced |= !shell::is_shell(reader);
            }
        }
        call
    }
}

/// In `$here/a.sh` and `$(dirname $0)/a.sh`, the folder is most often the script's own.
fn without_computed_folder(word: &str) -> &str {
    match word.split_once('/') {
        Some((_, rest)) if word.starts_with(['$', '/']) => rest,
        _ => word,
    }
}
