//! Finds out whether a task of `remuda run` has looked for a file that its user's machine has, but has not sent.
//!
//! Linux remembers each name that a program has looked for in vain, and `RESOLVE_CACHED` asks for no more than
//! that memory. So the task is neither traced nor slowed. Linux before 5.12 and tmpfs never tell of a name.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use proto::mirror::{UNSENT_LIST, UNSENT_LIST_BYTES};
use proto::time::{Duration, Instant};
use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, openat, openat2, unlinkat};
use rustix::io::Errno;

use crate::runtime::outputs::inside::{open_inside, open_root};

/// The time between two looks at a running task, for each byte of the list (estimated: 100 times what a look takes).
const INTERVAL_US: u64 = 3;

/// A name that no mirror has in its root.
const ABSENT: &[u8] = b".remuda-absent";

#[derive(Debug)]
pub(crate) struct LookupWatch {
    /// The task's view of the mirror.
    root: PathBuf,
    /// The content of [`UNSENT_LIST`].
    list: Vec<u8>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    looked_for: BTreeSet<Vec<u8>>,
    /// `None` before the first call of [`LookupWatch::attend`].
    look_due: Option<Instant>,
}

/// A path of the list.
struct Unsent<'a> {
    path: &'a [u8],
    /// The open folder in which it would be.
    folder: &'a OwnedFd,
    name: &'a [u8],
}

impl LookupWatch {
    /// Takes the list from the mirror's `original`, if that has one.
    pub(crate) fn start(root: &Path, original: &Path) -> io::Result<LookupWatch> {
        let original = open_root(&original.join("."))?;
        let mut list = Vec::new();
        match open_inside(original.as_fd(), UNSENT_LIST.as_bytes(), OFlags::empty()) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            opened => _ = File::from(opened?).take(UNSENT_LIST_BYTES).read_to_end(&mut list)?,
        }
        let state = Mutex::new(State { looked_for: BTreeSet::new(), look_due: None });
        Ok(LookupWatch { root: root.to_owned(), list, state })
    }

    /// Makes Linux forget what the task has looked for, so that its copy can serve another. What it has
    /// made must be gone.
    pub(crate) fn forget(&self) -> io::Result<()> {
        let looked_for = &self.state.lock().looked_for;
        let mut forgotten = Ok(());
        self.visit(|unsent| {
            if looked_for.contains(unsent.path) {
                forgotten = forgotten.and_then(|()| unsent.forget());
            }
        })?;
        Ok(forgotten?)
    }

    /// Looks now and then while the task runs, because Linux forgets names when memory is short.
    pub(crate) fn attend(&self, now: Instant) {
        let mut state = self.state.lock();
        let next = now + Duration::from_micros(self.list.len() as u64 * INTERVAL_US);
        // A short task needs only the look at its end.
        if *state.look_due.get_or_insert(next) <= now {
            // The last look reports an error that lasts.
            _ = self.look(&mut state, &BTreeSet::new());
            state.look_due = Some(next);
        }
    }

    /// Returns the paths that the ended task has looked for. To make one is to look for it too.
    pub(crate) fn looked_for(&self, written: &[PathBuf]) -> io::Result<BTreeSet<Vec<u8>>> {
        let mut state = self.state.lock();
        self.look(&mut state, &written.iter().map(|path| path.as_os_str().as_bytes()).collect())?;
        Ok(state.looked_for.clone())
    }

    /// Returns false if Linux forgets a missed name at once here, or cannot be asked for it.
    pub(crate) fn can_see(&self) -> io::Result<bool> {
        let absent = Unsent { path: ABSENT, folder: &open_root(&self.root)?, name: ABSENT };
        _ = open(absent.folder, absent.name, ResolveFlags::empty());
        Ok(self.list.is_empty() || matches!(absent.open_cached(), Err(Errno::NOENT)))
    }

    fn look(&self, state: &mut State, written: &BTreeSet<&[u8]>) -> io::Result<()> {
        self.visit(|unsent| {
            // Without `written`, a mount at the same moment could hide a name that the task has made.
            let is_known = matches!(unsent.open_cached(), Ok(_) | Err(Errno::NOENT));
            if is_known || written.contains(unsent.path) {
                state.looked_for.insert(unsent.path.to_vec());
            }
        })
    }

    /// Shows each path of the list, unless the task has removed its folder.
    fn visit(&self, mut show: impl FnMut(Unsent<'_>)) -> io::Result<()> {
        let root = open_root(&self.root)?;
        let mut last: Option<(&[u8], Option<OwnedFd>)> = None;
        for path in self.list.split(|byte| *byte == 0).filter(|path| !path.is_empty()) {
            let name_start = memchr::memrchr(b'/', path).map_or(0, |slash| slash + 1);
            let (way, name) = path.split_at(name_start);
            if last.as_ref().is_none_or(|(last_way, _)| *last_way != way) {
                last = Some((way, open(&root, &[way, b"."].concat(), ResolveFlags::empty()).ok()));
            }
            if let Some((_, Some(folder))) = &last {
                show(Unsent { path, folder, name });
            }
        }
        Ok(())
    }
}

impl Unsent<'_> {
    /// Fails with `ENOENT` if Linux remembers the name as missing, and with `EAGAIN` if it knows nothing of it.
    fn open_cached(&self) -> Result<OwnedFd, Errno> {
        open(self.folder, self.name, ResolveFlags::CACHED)
    }

    /// A file that is removed while it is open leaves no memory of its name.
    fn forget(&self) -> Result<(), Errno> {
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let _held = openat(self.folder, self.name, flags, Mode::empty())?;
        unlinkat(self.folder, self.name, AtFlags::empty())
    }
}

/// Both the paths and the folders come from users, so no way leads out of the given folder.
fn open(folder: &OwnedFd, path: &[u8], flags: ResolveFlags) -> Result<OwnedFd, Errno> {
    let inside = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    let as_place = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat2(folder, path, as_place, Mode::empty(), flags | inside)
}
