//! Provides per-task inputs: each task sees a different entry of a tree, such as the file named by
//! its line.
//!
//! If the tree is mounted, the entry already has a path and is fetched only when read. Otherwise
//! the entry is fetched for the task, because the whole tree may be far larger than what one
//! worker's tasks need.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use proto::description::Input;
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, openat, statat};
use rustix::io::Errno;

use super::error::{InputError, is_link, no_entry};
use super::fetch::Fetch;
use super::view::Trees;
use crate::runtime::Cancel;

impl Trees {
    /// Returns the local path of an entry of a tree. Unless the tree is mounted, fetches the entry
    /// to `at`.
    pub(super) fn entry(
        &self,
        input: &Input,
        path: &[u8],
        at: PathBuf,
        cancel: &Cancel,
    ) -> Result<PathBuf, InputError> {
        // The path contains arbitrary substituted text and must not escape the tree.
        let is_inside = |part: &[u8]| !matches!(part, b"" | b"." | b"..") && !part.contains(&0);
        if !path.split(|byte| *byte == b'/').all(is_inside) {
            return Err(no_entry(&input.name, path));
        }
        match self {
            Trees::Shown(trees) => shown(&trees.join(&input.name), &input.name, path),
            Trees::Stored(client) => {
                let fetch = Fetch {
                    client,
                    folder: at,
                    // Like all of a task's own files, the entry is limited only by the size of the
                    // disk.
                    reserve: &|_| Ok(()),
                    is_wanted: &|| !cancel.is_cancelled(),
                    show: None,
                };
                fetch.entry(input, path)?;
                Ok(fetch.folder)
            }
        }
    }
}

/// Returns the path of an entry of a mounted tree, after checking that the entry exists.
fn shown(tree: &Path, name: &str, path: &[u8]) -> Result<PathBuf, InputError> {
    let trouble = |error: Errno| {
        let path = String::from_utf8_lossy(path);
        InputError::of_path(
            &error.into(),
            format!("{path:?} of the input {name:?} cannot be looked at: {error}"),
        )
    };
    // Keep the root open: while a broken mount is recreated, its path is an empty folder.
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = openat(CWD, tree, flags, Mode::empty()).map_err(trouble)?;
    let ends = path.iter().enumerate().filter(|(_, byte)| **byte == b'/').map(|(at, _)| at);
    for end in ends.chain([path.len()]) {
        let above = OsStr::from_bytes(path.get(..end).unwrap_or(path));
        match statat(&root, above, AtFlags::SYMLINK_NOFOLLOW) {
            // Never follow a user's link: the worker may have more privileges than the task.
            Ok(found) if FileType::from_raw_mode(found.st_mode) == FileType::Symlink => {
                return Err(is_link(name, path));
            }
            Ok(_) => {}
            Err(Errno::NOENT | Errno::NOTDIR | Errno::NAMETOOLONG) => {
                return Err(no_entry(name, path));
            }
            Err(error) => return Err(trouble(error)),
        }
    }
    Ok(tree.join(OsStr::from_bytes(path)))
}

#[cfg(test)]
mod tests {
    use proto::description::InputSource;
    use proto::ids::FileId;

    use super::*;

    #[test]
    fn an_entry_must_exist_inside_its_tree() {
        let place = tempfile::tempdir().unwrap();
        let tree = place.path().join("part");
        std::fs::create_dir_all(tree.join("folder")).unwrap();
        std::fs::write(tree.join("folder/file"), "x").unwrap();
        std::fs::write(place.path().join("outside"), "x").unwrap();
        std::os::unix::fs::symlink("/", tree.join("link")).unwrap();
        let trees = Trees::Shown(place.path().to_owned());
        let cancel = Cancel::new(std::thread::current());
        let find = |name: &str, path: &[u8]| {
            let input = Input::whole(name, InputSource::Tree { tree: FileId(1), length: 1 });
            trees.entry(&input, path, PathBuf::new(), &cancel)
        };
        for path in ["folder", "folder/file"] {
            assert_eq!(find("part", path.as_bytes()), Ok(tree.join(path)));
        }
        let long = "x".repeat(300);
        for (path, says) in [
            ("absent", "there is no \"absent\" in the folder that is the input \"part\""),
            ("folder/file/x", "there is no"),
            ("../outside", "there is no"),
            ("folder/../folder", "there is no"),
            ("/etc", "there is no"),
            ("folder/", "there is no"),
            ("", "there is no"),
            (&long, "there is no"),
            ("link", "leads through a link"),
            ("link/etc", "leads through a link"),
        ] {
            let found = find("part", path.as_bytes());
            assert!(
                matches!(&found, Err(InputError::Job(_, text)) if text.contains(says)),
                "{found:?}"
            );
        }
        // A missing tree is not the fault of the task's line.
        assert!(matches!(find("gone", b"x"), Err(InputError::Trouble(_))));
    }
}
