//! Asks git about the user's repository. Without git, nothing is known.

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub(super) fn ignored_among(project: &Path, paths: &[&PathBuf]) -> Option<Vec<PathBuf>> {
    if paths.is_empty() || !project.join(".git").exists() {
        return None;
    }
    let mut command = git_in(project);
    let mut git =
        command.args(["check-ignore", "-z", "--stdin"]).stdin(Stdio::piped()).spawn().ok()?;
    let mut input = git.stdin.take()?;
    let list =
        Vec::from_iter(paths.iter().flat_map(|it| [it.as_os_str().as_bytes(), b"\0"].concat()));
    std::thread::spawn(move || input.write_all(&list));
    let printed = git.wait_with_output().ok()?.stdout;
    let ignored = printed.split(|byte| *byte == 0).filter(|path| !path.is_empty());
    Some(ignored.map(|path| OsStr::from_bytes(path).into()).collect())
}

/// Returns the entries of an index of a repository, without their times.
pub(super) fn staged_in(repository: &Path, index: &Path) -> Option<Vec<u8>> {
    let mut command = git_in(repository.parent()?);
    command.env("GIT_DIR", repository).env("GIT_INDEX_FILE", index);
    let listed = command.args(["ls-files", "--stage", "-v", "-z"]).output().ok()?;
    listed.status.success().then_some(listed.stdout)
}

fn git_in(folder: &Path) -> Command {
    let mut command = Command::new("git");
    // A task may have written the repository's settings, and this one names a program.
    command.args(["-c", "core.fsmonitor=false"]).current_dir(folder);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    command
}
