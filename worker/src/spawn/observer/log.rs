//! Passes the paths that an interpreter's processes use on to that interpreter, which knows its calls.
//!
//! The reader is `python/remuda/_on_worker/_traced.py`. It names an open file by a look at
//! `/proc/self/fd/N/remuda-log`, and all later uses go there. The first byte of that file says if it has any.
//! Each is `ACCESS THREAD PROVIDED STAMP PATH` and a NUL.

use std::collections::HashSet;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::process::Pid;

use super::scope::{Access, Scope};

const MARKER: &str = "remuda-log";
const EMPTY: &[u8] = b"-";
const FILLED: &[u8] = b"+";
const ABSENT: &str = "absent";

/// The most uses that are remembered in order to write each once.
const KNOWN_USES: usize = 200_000;

pub(super) struct Log {
    scope: Scope,
    /// Until the interpreter names one, it only starts.
    file: Option<File>,
    length: u64,
    known: HashSet<Use>,
}

#[derive(PartialEq, Eq, Hash)]
struct Use {
    access: Access,
    thread: Pid,
    is_absent: bool,
    path: PathBuf,
}

/// Returns the number in a path by which the interpreter names its file.
fn descriptor_in(path: &Path) -> Option<u32> {
    let descriptor = path.strip_prefix("/proc/self/fd").ok()?.parent()?;
    if path.ends_with(MARKER) { descriptor.to_str()?.parse().ok() } else { None }
}

/// The reader compares it with the state at the end of the call.
fn stamp_of(path: &Path) -> String {
    match path.metadata() {
        Err(_) => ABSENT.to_owned(),
        Ok(found) if !found.is_file() => "other".to_owned(),
        Ok(found) => {
            let modified_ns = i128::from(found.mtime()) * 1_000_000_000;
            let modified_ns = modified_ns + i128::from(found.mtime_nsec());
            format!("{}:{}:{modified_ns}", found.ino(), found.len())
        }
    }
}

impl Log {
    pub(super) fn new(scope: Scope) -> Log {
        Log { scope, file: None, length: 0, known: HashSet::new() }
    }

    /// Enters a use of an absolute path, before it happens.
    pub(super) fn add(&mut self, thread: Pid, path: &Path, access: Access) -> io::Result<()> {
        if let Some(descriptor) = descriptor_in(path) {
            let mut options = OpenOptions::new();
            options.write(true).custom_flags(libc::O_NONBLOCK);
            let file = options.open(format!("/proc/{thread}/fd/{descriptor}"))?;
            file.write_all_at(EMPTY, 0)?;
            (self.file, self.length) = (Some(file), 1);
            self.known.clear();
            return Ok(());
        }
        if self.known.len() == KNOWN_USES {
            self.known.clear();
        }
        if self.file.is_none() || !self.scope.counts(path) {
            return Ok(());
        }
        let stamp = stamp_of(path);
        // A call that waits for a file uses the one that comes.
        let is_absent = stamp == ABSENT;
        if !self.known.insert(Use { access, thread, is_absent, path: path.to_owned() }) {
            return Ok(());
        }
        let word = match access {
            Access::Look => "look",
            Access::Read | Access::TakeWhole => "open",
            Access::List => "list",
            Access::Update | Access::Change | Access::Make => "update",
            Access::Write => "write",
        };
        let is_provided = u8::from(self.scope.is_provided(path));
        self.write(&format!("{word} {thread} {is_provided} {stamp}"), path)
    }

    /// Says that some uses cannot be seen.
    pub(super) fn add_gap(&mut self, words: &str) -> io::Result<()> {
        self.write("gap 0 0 other", Path::new(words))
    }

    fn write(&mut self, head: &str, path: &Path) -> io::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let record = [head.as_bytes(), b" ", path.as_os_str().as_bytes(), b"\0"].concat();
        file.write_all_at(&record, self.length)?;
        if self.length == 1 {
            file.write_all_at(FILLED, 0)?;
        }
        self.length += record.len() as u64;
        Ok(())
    }
}
