//! Refuses code that needs more of this machine than its tasks on a cluster get. It could well end with 0.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use template::shell;
use terminal::failure::Failure;

use crate::flags::Run;
use crate::mirror::paths::typed_path_of;
use crate::mirror::scripts::CommandCode;
use crate::mirror::unsent_variables::UnsentVariables;

pub(crate) struct CodeCheck {
    variables: UnsentVariables,
    /// The absolute paths of the current folder, if tasks have that elsewhere.
    own_paths: Vec<PathBuf>,
}

impl CodeCheck {
    /// `sent` are the variables that tasks get.
    pub(crate) fn new(flags: &Run, folder: &Path, sent: &[(String, OsString)]) -> CodeCheck {
        let is_allowed =
            flags.in_place || flags.allow_missing.iter().any(|path| path == Path::new("."));
        let own_paths = [folder.to_owned()].into_iter().chain(typed_path_of(folder));
        let own_paths =
            own_paths.flat_map(|path| spellings_from_home(&path).into_iter().chain([path]));
        CodeCheck {
            variables: UnsentVariables::beside(sent, &flags.secret),
            own_paths: if is_allowed { Default::default() } else { own_paths.collect() },
        }
    }

    pub(crate) fn of_command(&self, command: &CommandCode) -> Result<(), Failure> {
        let all = Vec::from_iter(command.all());
        self.variables.refuse_in(&all)?;
        all.iter().try_for_each(|code| {
            self.refuse_own_path(&code.subject(), &Vec::from_iter(code.lines()).join("\n"))
        })
    }

    pub(crate) fn of_variables(&self, sent: &[(String, OsString)]) -> Result<(), Failure> {
        // A worker moves `PWD` into the mirror.
        let mut others = sent.iter().filter(|(name, _)| name != "PWD");
        others.try_for_each(|(name, value)| self.refuse_own_path(name, &value.to_string_lossy()))
    }

    fn refuse_own_path(&self, subject: &str, text: &str) -> Result<(), Failure> {
        let mut paths = self.own_paths.iter().map(|path| path.to_string_lossy());
        let Some(path) = paths.find(|path| has_path(text, path)) else { return Ok(()) };
        let text = format!(
            "{subject} has the absolute path {path}, but workers have this folder elsewhere"
        );
        Err(Failure::usage(text).hint(
            "write a relative path; on a shared disk, --in-place works; if tasks mean their worker's own \
             files there, `--allow-missing .` says so",
        ))
    }
}

fn spellings_from_home(path: &Path) -> Vec<PathBuf> {
    let inside = std::env::home_dir().and_then(|home| path.strip_prefix(home).ok());
    let Some(inside) = inside.filter(|inside| *inside != "") else { return Vec::new() };
    ["~", "$HOME", "${HOME}", "\"$HOME\""].map(|home| Path::new(home).join(inside)).into()
}

/// Returns true if a path in a text begins with this folder. Behind a colon it is that of a named machine.
fn has_path(text: &str, folder: &str) -> bool {
    let is_of_name = |letter: char| letter.is_alphanumeric() || "._-".contains(letter);
    text.match_indices(folder).any(|(start, _)| {
        let before = &text[..start];
        let follows_flag = matches!(before.as_bytes(), [.., b' ', b'-', _] | [b'-', _]);
        (follows_flag || !before.ends_with(|letter| is_of_name(letter) || "/:})".contains(letter)))
            && !text[start + folder.len()..].starts_with(is_of_name)
    })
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

#[test]
fn only_a_path_that_begins_with_the_folder_counts() {
    for text in [
        "cd /me/work",
        "--out=/me/work/a",
        "open('/me/work/a')",
        ">/me/work/a",
        "sort -o/me/work/a",
    ] {
        assert!(has_path(text, "/me/work"), "{text}");
    }
    for text in
        ["/me/work2/a", "../../me/work/a", "out//me/work", "host:/me/work", "${ROOT}/me/work"]
    {
        assert!(!has_path(text, "/me/work"), "{text}");
    }
}
