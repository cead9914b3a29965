//! Cuts a stream to its head and its tail, and hides secrets in it.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use client::{Code, write_notice};
use proto::gap::{self, END_BYTES};
use proto::limits::STREAM_BYTES;
use proto::segment::NOTICE_PREFIX;
use rustix::fs::{FallocateFlags, fallocate};

use crate::secrets::{MASK, Secrets};
use crate::spawn::await_copying;

/// The notice for a standard output, which may be the task's result, in which a secret was hidden.
pub(crate) const MASKED: &str =
    "standard output contained a secret, which is replaced by asterisks";

/// The state of one stream's file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stream {
    /// The bytes that were removed because the file system does not support holes.
    cut_bytes: u64,
    /// The start of the tail, once it is joined to the head.
    tail_offset: Option<u64>,
}

impl Stream {
    /// Frees the middle of a long file while the task runs, by punching a hole. If holes are not
    /// supported, moves the tail to right after the head.
    pub(crate) fn thin(&mut self, path: &Path) -> io::Result<()> {
        let Some((file, length)) = open_if_longer(path, STREAM_BYTES)? else { return Ok(()) };
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        if fallocate(&file, flags, END_BYTES, length - STREAM_BYTES).is_err() {
            // Bytes that the task writes during the move are lost, but the 8 MiB before them are
            // kept.
            self.cut_bytes += length - STREAM_BYTES;
            move_end(&file, length, b"")?;
        }
        Ok(())
    }

    /// Joins the head and the tail after the task has ended, with a notice between them. Returns
    /// true if bytes are missing.
    pub(crate) fn join(&mut self, path: &Path) -> io::Result<bool> {
        let longest = STREAM_BYTES - u64::from(self.cut_bytes > 0);
        if self.tail_offset.is_none()
            && let Some((file, length)) = open_if_longer(path, longest)?
        {
            let missing = self.cut_bytes + length - STREAM_BYTES;
            let notice = gap::line(missing);
            move_end(&file, length, notice.as_bytes())?;
            self.tail_offset = Some(END_BYTES + notice.len() as u64);
        }
        Ok(self.is_cut())
    }

    pub(crate) fn is_cut(self) -> bool {
        self.tail_offset.is_some()
    }

    /// Hides secrets after any [`Stream::join`]. Returns true if the stream had any.
    pub(crate) fn mask(self, path: &Path, secrets: &Secrets) -> io::Result<bool> {
        if secrets.margin() == 0 {
            return Ok(false);
        }
        let Some((file, length)) = open_if_longer(path, 0)? else { return Ok(false) };
        let has_values = secrets.mask_file(&file, length)?;
        if let Some(tail) = self.tail_offset {
            // The cut may go through a value.
            let edge = vec![MASK; secrets.margin()];
            file.write_all_at(&edge, END_BYTES - edge.len() as u64)?;
            file.write_all_at(&edge, tail)?;
        }
        Ok(has_values)
    }
}

/// The bytes of standard output and of standard error.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamLengths {
    stdout: u64,
    stderr: u64,
}

pub(crate) const WHOLE_STREAMS: StreamLengths =
    StreamLengths { stdout: u64::MAX, stderr: u64::MAX };

/// Measures all that the task in `folder` has printed so far.
pub(crate) fn stream_lengths(folder: &Path) -> io::Result<StreamLengths> {
    let length = |name: &str| {
        await_copying(&folder.join(name))?;
        io::Result::Ok(folder.join(name).symlink_metadata()?.len())
    };
    Ok(StreamLengths { stdout: length("stdout")?, stderr: length("stderr")? })
}

/// Returns nameless copies of the first bytes that the task in `folder` has printed, cut and masked as at its end.
pub(crate) fn copy_streams(
    folder: &Path,
    lengths: StreamLengths,
    secrets: &Secrets,
) -> io::Result<[File; 2]> {
    let path = folder.join("copied-stream");
    let copy = |name: &str, most: u64, is_whole: bool| -> io::Result<(File, bool)> {
        await_copying(&folder.join(name))?;
        let mut copy = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&path)?;
        let mut stream = Stream::default();
        match open_if_longer(&folder.join(name), 0)?.map(|(file, length)| (file, length.min(most)))
        {
            Some((file, length)) if is_whole || length <= STREAM_BYTES => {
                _ = io::copy(&mut file.take(length), &mut copy)?
            }
            Some((file, length)) => {
                let mut end = vec![0; END_BYTES as usize];
                for offset in [0, length - END_BYTES] {
                    file.read_exact_at(&mut end, offset)?;
                    copy.write_all_at(&end, offset)?;
                }
                stream.join(&path)?;
            }
            None => {}
        }
        let is_masked = stream.mask(&path, secrets)?;
        fs::remove_file(&path).map(|()| (copy, is_masked))
    };
    // A part of a copy must not keep the disk full.
    let copy = |name, most, is_whole| {
        copy(name, most, is_whole).inspect_err(|_| _ = fs::remove_file(&path))
    };
    let (stdout, is_masked) = copy("stdout", lengths.stdout, true)?;
    let (stderr, _) = copy("stderr", lengths.stderr, false)?;
    if is_masked {
        stderr.write_all_at(
            format!("{NOTICE_PREFIX}{}\n", write_notice(Code::MaskedSecret, MASKED)).as_bytes(),
            stderr.metadata()?.len(),
        )?;
    }
    Ok([stdout, stderr])
}

/// Moves the tail of a file to right after its head and `between`.
fn move_end(file: &File, length: u64, between: &[u8]) -> io::Result<()> {
    let mut bytes = [between, &vec![0; END_BYTES as usize]].concat();
    file.read_exact_at(&mut bytes[between.len()..], length - END_BYTES)?;
    file.write_all_at(&bytes, END_BYTES)?;
    file.set_len(END_BYTES + bytes.len() as u64)
}

fn open_if_longer(path: &Path, longest: u64) -> io::Result<Option<(File, u64)>> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_file() && found.len() > longest => {
            let mut options = File::options();
            options.read(true).write(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
            Ok(Some((options.open(path)?, found.len())))
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_secret_stays_at_a_cut() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut stream = Stream::default();
        let end = ".".repeat(END_BYTES as usize - 5);
        fs::write(&file, format!("{end}HUNTER HUNTER{end}")).unwrap();
        assert!(stream.join(file.path()).unwrap());
        stream.mask(file.path(), &Secrets::new(vec![("A".into(), "HUNTER".into())])).unwrap();
        let kept = fs::read_to_string(&file).unwrap();
        assert_eq!(
            &kept[end.len() - 2..][..50],
            ".******\n[remuda: 3 bytes are missing here]\n******."
        );
    }
}
