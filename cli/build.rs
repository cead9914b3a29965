//! Embeds the commit that the program is built from.
//!
//! Outside the repository, for example in a source archive, `REMUDA_COMMIT` can supply the commit.
//! Without it, the program reports no commit. Uncommitted changes are not detected, because the
//! script would have to run on every build.

use std::path::{Path, PathBuf};
use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-env-changed=REMUDA_COMMIT");
    let given = std::env::var("REMUDA_COMMIT").ok().filter(|it| !it.trim().is_empty());
    let text = match given.or_else(commit) {
        Some(commit) => format!("commit {}", commit.trim()),
        None => "built outside of its repository".to_owned(),
    };
    println!("cargo:rustc-env=REMUDA_BUILT_FROM={text}");
}

/// Returns the checked-out commit, or `None` if the workspace is not the root of a Git repository.
fn commit() -> Option<String> {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR")?);
    let root = package.parent()?.canonicalize().ok()?;
    let top = PathBuf::from(git(&root, &["rev-parse", "--show-toplevel"])?);
    if top.canonicalize().ok()? != root {
        return None;
    }
    // Every change of the checked-out commit writes one of these files.
    for name in ["HEAD", "logs/HEAD"] {
        let path = root.join(git(&root, &["rev-parse", "--git-path", name])?);
        // A missing file would make Cargo rerun this script on every build.
        if path.exists() {
            println!("cargo:rerun-if-changed={}", path.display());
        }
    }
    git(&root, &["rev-parse", "--short=12", "HEAD"])
}

/// Runs git and returns its output, or `None` if git is missing or fails.
fn git(folder: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).current_dir(folder).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
