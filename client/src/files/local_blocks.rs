//! Reads blocks directly from the files of storage nodes on this machine.

use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::OFlags;

use crate::logic::transfer::BlockFile;

/// Returns the content of a block's file, or `None` if the read fails.
pub(crate) fn read_block(file: &BlockFile) -> Option<Vec<u8>> {
    let path = Path::new(OsStr::from_bytes(&file.path));
    let content = read(path, file.length).inspect_err(|error| {
        tracing::debug!(path = %path.display(), %error, "a block is not read from its file");
    });
    content.ok()
}

/// Reads a whole file, which must be a regular file of the given length. The path comes from a node
/// and is not trusted: reading a pipe would block until it has a writer.
fn read(path: &Path, length: u64) -> io::Result<Vec<u8>> {
    let flags = (OFlags::NONBLOCK | OFlags::NOFOLLOW).bits();
    let file = OpenOptions::new().read(true).custom_flags(flags.cast_signed()).open(path)?;
    let found = file.metadata()?;
    if !found.is_file() || found.len() != length {
        return Err(io::Error::other("it is not the file of this block"));
    }
    let mut content = Vec::with_capacity(usize::try_from(length).map_err(io::Error::other)?);
    file.take(length).read_to_end(&mut content)?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_regular_file_of_the_right_length_is_read() {
        let folder = tempfile::tempdir().unwrap();
        let [file, link, pipe] = ["file", "link", "pipe"].map(|name| folder.path().join(name));
        std::fs::write(&file, "block").unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
        rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, mode, 0).unwrap();
        assert_eq!(read(&file, 5).unwrap(), b"block");
        for (path, length) in [(&file, 4), (&file, 6), (&link, 5), (&pipe, 0)] {
            assert!(read(path, length).is_err(), "{}", path.display());
        }
        assert!(read(folder.path(), 0).is_err());
    }
}
