//! Reads a job's command and scripts, to find the programs in them that follow no link.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use node::input_walks::inner_shells::line_of;
use node::input_walks::reading::Script;
use node::input_walks::{FOLDER, Walks, with_paths_of_shared};
use template::shell::is_shell;
use proto::description::{IN_START_FOLDER, Program, Runtime, Start, WORKDIR_INPUT};

use crate::logic::job::JobSpec;

/// The part of a job's program that is searched (estimated: more than any script).
const SCRIPT_BYTES: u64 = 1 << 20;

/// The most scripts that are read, of those that the command and its scripts name.
const NAMED_SCRIPTS: usize = 16;

/// What stands in a command for the program that its job supplies.
const SUPPLIED: &str = "supplied-program";

/// `program` is the one that the job supplies, and `inputs` the folder of its common inputs.
pub(super) fn walks_of(spec: &JobSpec, program: Option<&Path>, inputs: &Path) -> io::Result<Walks> {
    let Runtime::Command { program: called, arguments } = &spec.description.runtime else {
        return Ok(Walks::default());
    };
    // Only beside these inputs can there be links.
    if spec.per_task_inputs().next().is_none() && spec.options.results.is_empty() {
        return Ok(Walks::default());
    }
    let called = match called {
        Program::Path(path) => {
            String::from_utf8_lossy(path.strip_prefix(IN_START_FOLDER).unwrap_or(path))
        }
        Program::File(_) | Program::Inline => SUPPLIED.into(),
    };
    let shared = spec.data_inputs().filter(|input| input.entry.is_empty());
    let arguments = arguments.iter().map(|word| String::from_utf8_lossy(word));
    let words = Vec::from_iter([called].into_iter().chain(arguments));
    let command = with_paths_of_shared(&line_of(&words), shared.map(|input| input.name.as_str()));
    let supplied = program.map(text_of).transpose()?;
    let mut unread = vec![format!("./{command}")];
    unread.extend(supplied.clone());
    let mut scripts = Vec::new();
    let mut seen = BTreeSet::new();
    while let Some(naming) = unread.pop() {
        for named in files_named_in(&naming, spec, inputs) {
            if seen.len() < NAMED_SCRIPTS
                && !seen.contains(&named.path)
                && let Some(text) = named.shell_text()?
            {
                let name = named.path.file_name().unwrap_or_default().to_string_lossy().into();
                seen.insert(named.path);
                unread.push(text.clone());
                scripts.push(Script { name, text });
            }
        }
    }
    let supplied = supplied.map(|text| Script { name: SUPPLIED.to_owned(), text });
    Ok(Walks::with_scripts(&command, supplied, scripts))
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NamedFile {
    path: PathBuf,
    /// True if the text gives it to a shell, or its name ends like a shell's script.
    is_for_shell: bool,
}

/// Returns what the words of a text would mean as paths among the inputs, or in the task's first folder.
fn files_named_in(text: &str, spec: &JobSpec, inputs: &Path) -> BTreeSet<NamedFile> {
    let start = match &spec.options.start {
        Start::Scratch => None,
        Start::Workdir => Some(inputs.join(WORKDIR_INPUT)),
        Start::InPlace(folder) => Some(OsStr::from_bytes(folder).into()),
    };
    let text = text.replace(['"', '\'', '{', '}'], "").replace(")/", ") ./");
    let words = text.split(|letter: char| letter.is_whitespace() || ";|&()<>`".contains(letter));
    let mut files = BTreeSet::new();
    let mut follows_shell = false;
    for word in words.filter(|word| !word.is_empty() && !word.starts_with('-')) {
        let is_for_shell = follows_shell || word.ends_with(".sh");
        let among_inputs = word.strip_prefix('$').and_then(|word| word.strip_prefix(FOLDER));
        let path = match among_inputs {
            Some(inside) => Some(inputs.join(inside.trim_start_matches('/'))),
            None if is_for_shell || word.contains('/') => {
                // As in `$PWD/a.sh` and `$(dirname $0)/a.sh`, a computed folder is most often the first one.
                let behind_variable = word.strip_prefix('$').and_then(|word| word.split_once('/'));
                let relative = behind_variable.map_or(word, |(_, rest)| rest);
                start.as_ref().map(|start| start.join(relative))
            }
            None => None,
        };
        files.extend(path.map(|path| NamedFile { path, is_for_shell }));
        follows_shell = is_shell(word) || ["source", "."].contains(&word);
    }
    files
}

impl NamedFile {
    /// Returns `None` for another kind of file, and for one that only the task's user may read.
    fn shell_text(&self) -> io::Result<Option<String>> {
        let is_small_file =
            |found: &Metadata| found.is_file() && (1..=SCRIPT_BYTES).contains(&found.len());
        let found = self.path.metadata().ok().filter(is_small_file);
        if !found.is_some_and(|found| self.is_for_shell || found.mode() & 0o111 != 0) {
            return Ok(None);
        }
        let text = match text_of(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(None),
            text => text?,
        };
        let first_line = text.lines().next().unwrap_or_default();
        let is_of_shell =
            self.is_for_shell || first_line.starts_with("#!") && first_line.contains("sh");
        Ok(Some(text).filter(|_| is_of_shell))
    }
}

fn text_of(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    // The file may have become a pipe.
    let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
    file.take(SCRIPT_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
