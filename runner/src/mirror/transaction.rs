//! Changes files so that all of a task's changes stay, or none, even if the run is killed.
//!
//! Each step is logged before it is taken. A record in the run's journal commits them. The next run undoes or
//! completes what the log of a dead one has.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use node::files::{set_time, time_of};
use proto::mirror::{RawPath, decode, encode};
use proto::tree::ModificationTime;
use rustix::fs::{Access, CWD, RenameFlags, access, renameat_with};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::trash;
use crate::resume::journal::{Mark, has_mark};

/// The beginning of the name of a folder for arriving and leaving files.
const HOLDING: &str = ".remuda-holding-";

#[derive(Debug, Serialize, Deserialize)]
enum Step {
    /// The journal, and the record that commits the following steps.
    Begin(RawPath, u128),
    Holding(RawPath),
    /// The inode tells whether it has happened, and whether the entry is still the same.
    Move {
        from: RawPath,
        to: RawPath,
        inode: u64,
    },
    /// A held file that was at `path`.
    Trash {
        held: RawPath,
        path: RawPath,
    },
    Append {
        path: RawPath,
        length: u64,
        added: u64,
        modified: ModificationTime,
    },
    Attributes {
        path: RawPath,
        inode: u64,
        mode: u32,
        modified: ModificationTime,
    },
}

pub(super) struct Transactions {
    journal: PathBuf,
    folder_of_logs: PathBuf,
    /// Its lock shows that the run is alive. It is made for the first step.
    log: Option<(PathBuf, File)>,
    steps: Vec<Step>,
    /// The holding folders, by the folders in which they lie.
    holdings: HashMap<PathBuf, PathBuf>,
    held_count: u64,
    /// The read-only folders that are open for now, with their modes.
    opened: Vec<(File, Permissions)>,
}

/// Returns true for the names that runs make among the user's files.
pub(super) fn is_own_name(name: &OsStr) -> bool {
    [HOLDING, trash::FOREIGN].iter().any(|start| name.as_bytes().starts_with(start.as_bytes()))
}

/// Undoes or completes the changes that killed runs have left.
pub(crate) fn recover() {
    for path in fs::read_dir(folder_of_logs()).into_iter().flatten().flatten().map(|it| it.path()) {
        let Ok(file) = File::open(&path) else { continue };
        if file.try_lock().is_err() {
            continue;
        }
        let bytes = fs::read(&path).unwrap_or_default();
        let mut rest = &bytes[..];
        let steps = Vec::from_iter(std::iter::from_fn(|| {
            let (length, after) = rest.split_first_chunk()?;
            let (step, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            rest = after;
            decode::<Step>(step)
        }));
        let ended = match steps.first() {
            Some(Step::Begin(journal, mark)) if has_mark(journal, Mark(*mark)) => complete(&steps),
            _ => undo(&steps),
        };
        if ended.is_ok() {
            _ = fs::remove_file(path);
        }
    }
    trash::remove_old_of_runs();
}

impl Transactions {
    pub(super) fn new(journal: &Path, folder_of_logs: PathBuf) -> Transactions {
        Transactions {
            folder_of_logs,
            journal: journal.to_owned(),
            log: None,
            steps: Vec::new(),
            holdings: HashMap::new(),
            held_count: 0,
            opened: Vec::new(),
        }
    }

    pub(super) fn begin(&mut self, mark: Mark) -> io::Result<()> {
        self.add(Step::Begin(RawPath::of(&self.journal), mark.0))
    }

    /// Returns an unused path in a holding folder that lies in `folder`.
    pub(super) fn place_in(&mut self, folder: &Path) -> io::Result<PathBuf> {
        let holding = match self.holdings.get(folder) {
            Some(path) => path.clone(),
            None => {
                let path = folder.join(format!("{HOLDING}{:012x}", node::random::bits()? >> 80));
                self.open(folder)?;
                self.add(Step::Holding(RawPath::of(&path)))?;
                DirBuilder::new().mode(0o700).create(&path)?;
                self.close_folders()?;
                self.holdings.insert(folder.to_owned(), path.clone());
                path
            }
        };
        self.held_count += 1;
        Ok(holding.join(self.held_count.to_string()))
    }

    /// Fails if `to` exists.
    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let found = from.symlink_metadata()?;
        // A folder's entry for its parent changes too.
        for folder in
            [from.parent(), to.parent(), found.is_dir().then_some(from)].into_iter().flatten()
        {
            self.open(folder)?;
        }
        self.add(Step::Move { from: RawPath::of(from), to: RawPath::of(to), inode: found.ino() })?;
        rename_new(from, to)
    }

    pub(super) fn trash(&mut self, held: &Path, path: &Path) -> io::Result<()> {
        self.add(Step::Trash { held: RawPath::of(held), path: RawPath::of(path) })
    }

    pub(super) fn append(&mut self, added: &Path, path: &Path) -> io::Result<()> {
        let mut file = File::options().append(true).open(path)?;
        let mut added = File::open(added)?;
        let found = file.metadata()?;
        self.add(Step::Append {
            path: RawPath::of(path),
            length: found.len(),
            added: added.metadata()?.len(),
            modified: time_of(&found),
        })?;
        io::copy(&mut added, &mut file).map(drop)
    }

    /// Records the mode and the time of an entry, which may then be changed.
    pub(super) fn remember(&mut self, path: &Path) -> io::Result<()> {
        let found = path.symlink_metadata()?;
        self.add(Step::Attributes {
            path: RawPath::of(path),
            inode: found.ino(),
            mode: found.mode(),
            modified: time_of(&found),
        })
    }

    /// Gives the folders that were opened their modes again.
    pub(super) fn close_folders(&mut self) -> io::Result<()> {
        self.opened.drain(..).try_for_each(|(folder, mode)| folder.set_permissions(mode))
    }

    /// Clears up after the journal has got the mark, or else undoes all steps.
    pub(super) fn end(&mut self, is_committed: bool) -> io::Result<()> {
        let steps = std::mem::take(&mut self.steps);
        self.opened.clear();
        self.holdings.clear();
        if is_committed { complete(&steps) } else { undo(&steps) }?;
        self.log.iter().try_for_each(|(_, file)| file.set_len(0))
    }

    /// Lets this user write into a read-only folder of theirs until the end, as the task has done.
    fn open(&mut self, folder: &Path) -> io::Result<()> {
        if access(folder, Access::WRITE_OK) != Err(Errno::ACCESS) {
            return Ok(());
        }
        let found = folder.metadata()?;
        self.opened.push((File::open(folder)?, found.permissions()));
        self.remember(folder)?;
        fs::set_permissions(folder, Permissions::from_mode(found.mode() | 0o300))
    }

    fn add(&mut self, step: Step) -> io::Result<()> {
        if self.log.is_none() {
            let path = self.folder_of_logs.join(self.journal.file_name().unwrap_or_default());
            DirBuilder::new().recursive(true).mode(0o700).create(&self.folder_of_logs)?;
            // Another run would remove a log that is not locked yet.
            let unlocked = self.folder_of_logs.with_added_extension(std::process::id().to_string());
            let file = File::options().append(true).create(true).open(&unlocked)?;
            file.lock()?;
            fs::rename(unlocked, &path)?;
            self.log = Some((path, file));
        }
        let bytes = encode(&step);
        let record = [&(bytes.len() as u32).to_le_bytes()[..], &bytes].concat();
        self.log.iter_mut().try_for_each(|(_, file)| file.write_all(&record))?;
        self.steps.push(step);
        Ok(())
    }
}

impl Drop for Transactions {
    fn drop(&mut self) {
        if let Some((path, file)) = &self.log
            && file.metadata().is_ok_and(|found| found.len() == 0)
        {
            _ = fs::remove_file(path);
        }
    }
}

/// Machines that share a home folder may have other files at one path.
pub(super) fn folder_of_logs() -> PathBuf {
    client::private_folder::of_runs().join("undo").join(node::machine::host_name())
}

fn complete(steps: &[Step]) -> io::Result<()> {
    let Some(Step::Begin(journal, _)) = steps.first() else { return Ok(()) };
    let run = journal.file_name().unwrap_or_default().to_string_lossy();
    for step in steps {
        if let Step::Trash { held, path } = step
            && held.symlink_metadata().is_ok()
        {
            trash::keep(held, path, &run)?;
        }
    }
    for step in steps {
        if let Step::Holding(path) = step {
            remove_holding(path)?;
        }
    }
    Ok(())
}

/// It leaves alone what others have changed since.
fn undo(steps: &[Step]) -> io::Result<()> {
    let has = |path: &Path, inode: &u64| path.symlink_metadata().is_ok_and(|it| it.ino() == *inode);
    for step in steps.iter().rev() {
        match step {
            Step::Holding(path) => remove_holding(path)?,
            Step::Move { from, to, inode } if has(to, inode) && !has(from, inode) => {
                // Somebody may have put a file into a new folder. It must not go with the holding folder.
                let is_arrival = from.parent().and_then(Path::file_name).is_some_and(is_own_name);
                let is_used = is_arrival
                    && !to.is_symlink()
                    && fs::read_dir(to).is_ok_and(|mut it| it.next().is_some())
                    && is_new_folder(steps, from);
                if !is_used {
                    rename_new(to, from)?;
                }
            }
            Step::Append { path, length, added, modified } => {
                let now = path.symlink_metadata().map_or(0, |found| found.len());
                if (length + 1..=length + added).contains(&now) {
                    File::options().write(true).open(path)?.set_len(*length)?;
                    set_time(path, Some(*modified))?;
                }
            }
            Step::Attributes { path, inode, mode, modified } if has(path, inode) => {
                if !path.is_symlink() {
                    // The step itself may have been refused.
                    _ = fs::set_permissions(path, Permissions::from_mode(*mode));
                }
                _ = set_time(path, Some(*modified));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns true if no step has moved an entry of the user to this place.
fn is_new_folder(steps: &[Step], held: &RawPath) -> bool {
    !steps.iter().any(|step| matches!(step, Step::Move { to, .. } if to == held))
}

/// Its folder keeps the mode and the time that the task has left.
fn remove_holding(path: &Path) -> io::Result<()> {
    let Some((folder, found)) = path.parent().and_then(|it| Some((it, it.metadata().ok()?))) else {
        return Ok(());
    };
    let is_closed = access(folder, Access::WRITE_OK) == Err(Errno::ACCESS);
    if is_closed {
        fs::set_permissions(folder, Permissions::from_mode(found.mode() | 0o300))?;
    }
    let removed = match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    };
    if is_closed {
        fs::set_permissions(folder, found.permissions())?;
    }
    // Only its owner may set a folder's time.
    _ = set_time(folder, Some(time_of(&found)));
    removed
}

fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // NFS lacks that flag.
        Err(Errno::INVAL | Errno::NOSYS) if to.symlink_metadata().is_err() => fs::rename(from, to),
        renamed => Ok(renamed?),
    }
}
