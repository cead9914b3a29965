//! The paths of `--allow-missing`. Where one would be refused, tasks get the worker's entry.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use template::pattern::{Pattern, escape};

use crate::mirror::paths::without_dots;

#[derive(Default)]
pub(crate) struct AllowedGaps {
    /// The patterns without a slash, which hold in every folder.
    names: Vec<Pattern>,
    /// The others, from the root.
    paths: Vec<Pattern>,
    /// The same, read as plain paths.
    pub(crate) plain: Vec<PathBuf>,
}

impl AllowedGaps {
    pub(crate) fn of(typed: &[PathBuf], current: &Path) -> AllowedGaps {
        let mut all = AllowedGaps::default();
        // A real name may have the signs of a pattern, so each counts both ways.
        let literal = |path: &Path| escape(path.as_os_str().as_bytes());
        for path in typed {
            if path.iter().count() == 1
                && let Some(name) = path.file_name()
            {
                let texts = [&*name.to_string_lossy(), &literal(name.as_ref())];
                all.names.extend(texts.map(Pattern::new));
            } else {
                let as_pattern = without_dots(&Path::new(&literal(current)).join(path));
                let as_path = literal(&without_dots(&current.join(path)));
                all.plain.push(without_dots(&current.join(path)));
                all.paths.extend([&*as_pattern.to_string_lossy(), &as_path].map(Pattern::new));
            }
        }
        all
    }

    /// Returns true for an absolute path that is allowed, or lies below one.
    pub(crate) fn has(&self, path: &Path) -> bool {
        path.ancestors().any(|path| {
            let name = path.file_name().unwrap_or_default().as_bytes();
            self.names.iter().any(|pattern| pattern.matches(name))
                || self.paths.iter().any(|pattern| pattern.matches(path.as_os_str().as_bytes()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_holds_in_every_folder_and_a_path_in_one() {
        let typed = [".git", "*.fai", "venv/", "./here", "../data/*.tmp", "/far", "a[1]"];
        let allowed = AllowedGaps::of(&typed.map(PathBuf::from), Path::new("/me/[p]"));
        for (path, is_allowed) in [
            ("/me/.git", true),
            ("/me/[p]/in/.git", true),
            ("/me/ref/a.fai", true),
            ("/me/[p]/in/venv", true),
            ("/me/[p]/here", true),
            ("/me/data/a.tmp", true),
            ("/far", true),
            ("/me/a[1]", true),
            ("/me/[p]/in/here", false),
            ("/me/[p]/.gitignore", false),
            ("/me/data", false),
            ("/far/a", true),
        ] {
            assert_eq!(allowed.has(Path::new(path)), is_allowed, "{path}");
        }
    }
}
