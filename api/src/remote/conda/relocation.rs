//! Rewrites the path at which a conda environment was built into the one that tasks see.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::{fs, io};

use memchr::{memchr, memmem};
use proto::description::CONDA_PREFIX;

/// Relocates one file or link. `built` is at least as long as [`CONDA_PREFIX`].
pub(super) fn relocate(path: &Path, built: &Path, is_from_conda: bool) -> io::Result<()> {
    if let Ok(target) = fs::read_link(path) {
        let Ok(inner) = target.strip_prefix(built) else { return Ok(()) };
        fs::remove_file(path)?;
        return std::os::unix::fs::symlink(Path::new(CONDA_PREFIX).join(inner), path);
    }
    // Python corrects the paths in its compiled files when it loads them.
    if path.extension().is_some_and(|it| it == "pyc") {
        return Ok(());
    }
    let bytes = fs::read(path)?;
    let old = built.as_os_str().as_bytes();
    if memmem::find(&bytes, old).is_none() {
        return Ok(());
    }
    // The file may be read-only.
    let permissions = fs::metadata(path)?.permissions();
    fs::remove_file(path)?;
    fs::write(path, relocated(bytes, old, is_from_conda))?;
    fs::set_permissions(path, permissions)
}

/// A binary file keeps its offsets. Those of conda have C strings. In others the length of a path may
/// be stored, so slashes fill it up.
fn relocated(mut bytes: Vec<u8>, old: &[u8], is_from_conda: bool) -> Vec<u8> {
    if memchr(0, &bytes).is_none() {
        return replaced(&bytes, old, CONDA_PREFIX);
    } else if !is_from_conda {
        return replaced(&bytes, old, &format!("{CONDA_PREFIX:/<0$}", old.len()));
    }
    for start in Vec::from_iter(memmem::find_iter(&bytes, old)) {
        let end = memchr(0, &bytes[start..]).map_or(bytes.len(), |it| start + it);
        let mut string = replaced(&bytes[start..end], old, CONDA_PREFIX);
        string.resize(end - start, 0);
        bytes[start..end].copy_from_slice(&string);
    }
    bytes
}

fn replaced(mut bytes: &[u8], old: &[u8], new: &str) -> Vec<u8> {
    let mut parts = Vec::new();
    while let Some(at) = memmem::find(bytes, old) {
        parts.push(&bytes[..at]);
        bytes = &bytes[at + old.len()..];
    }
    parts.push(bytes);
    parts.join(new.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_text_changes_its_length() {
        for (before, is_from_conda, after) in [
            ("#!@/a @\n", false, "#!@/a @\n"),
            ("\0@/a:@/b\0c@", true, "\0@/a:@/b\0\0\0c@\0"),
            ("\0@/a:c", false, "\0@//a:c"),
        ] {
            let found = relocated(
                before.replace('@', "/built/there").into(),
                b"/built/there",
                is_from_conda,
            );
            assert_eq!(found, after.replace('@', CONDA_PREFIX).as_bytes());
        }
    }
}
