//! Finds the software that belongs to a folder of `PATH`.

use std::fs;
use std::path::{Path, PathBuf};

/// The folders beside a `bin` that its programs need.
const BESIDE_BIN: [&str; 5] = ["include", "lib", "lib64", "libexec", "share"];

#[derive(Default)]
pub(super) struct Software {
    /// The folders that count with all that they hold.
    pub(super) whole: Vec<PathBuf>,
    /// A venv's Python, and the links to further programs.
    pub(super) further: Vec<PathBuf>,
}

/// The folder must lead through no link.
pub(super) fn software_of(folder: &Path, home: Option<&Path>) -> Software {
    let mut software = Software::default();
    let Some(prefix) = folder.parent() else { return software };
    let settings = node::text::read(&prefix.join("pyvenv.cfg")).ok();
    let has_home = home.is_some_and(|home| home.starts_with(prefix));
    // Version managers such as pyenv keep their versions beside the shims.
    let is_prefix =
        settings.is_some() || prefix.join("conda-meta").is_dir() || folder.ends_with("shims");
    if is_prefix && !has_home {
        software.whole.push(prefix.to_owned());
    } else if folder.ends_with("bin") {
        // There, programs keep the user's own data.
        let is_personal = has_home || prefix.ends_with(".local");
        let names = BESIDE_BIN.into_iter().filter(|name| *name != "share" || !is_personal);
        software.whole.extend(names.map(|name| prefix.join(name)).filter(|path| path.is_dir()));
    }
    let pairs =
        settings.iter().flat_map(|text| text.lines()).filter_map(|line| line.split_once('='));
    let base = pairs.filter(|(name, _)| name.trim() == "home");
    // A task may have written the settings, so they open only a Python.
    software.further.extend(base.map(|(_, folder)| Path::new(folder.trim()).join("python3")));
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_symlink())
            && super::paths::is_program(&entry.path())
        {
            software.further.push(entry.path());
        }
    }
    software
}
