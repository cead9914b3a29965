//! Manages the folder of one task, which holds its scratch folder and its streams.
//!
//! While the task runs, the folder is below `tasks` in the data folder. Afterwards it is reused for
//! the next task if it can be put back as it was. Otherwise it is removed, or moved to `kept` next to `tasks`.

use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::{Code, write_notice};
use proto::description::Start;
use proto::segment::NOTICE_PREFIX;
use rustix::fs::{CWD, Mode, RenameFlags, mkfifoat, renameat_with};

use super::baseline::{FOR_INPUTS, FolderBaseline, FolderChange};
use super::folder_names::name_of;
use super::removal::{PRIVATE, remove_folder};
use crate::disk_space::{DiskUse, FoundCache, LastCensus};
use crate::logic::verdict::Disk;
use crate::runtime::inputs::copy::give;
use crate::runtime::inputs::shown_inputs::ShownInputs;
use crate::runtime::outputs::streams::{MASKED, Stream};
use crate::runtime::task::Task;
use crate::secrets::Secrets;
use crate::spawn::processes::PID_FILE;
use crate::spawn::{Spawner, TaskUser, named_pipe, restrict_to};

/// The names of the scratch folder, and of the copy of `--workdir`.
pub(crate) const SCRATCH: &str = "scratch";
pub(crate) const WORK: &str = "work";

/// The folder of outputs, relative to the scratch folder.
pub(crate) const OUTPUTS: &[u8] = b"outputs";

/// The folder of a running task.
#[derive(Debug)]
pub(crate) struct TaskFolder {
    path: PathBuf,
    /// The user that the task runs as; `None` for the worker's own user.
    user: Option<TaskUser>,
    temporary: PathBuf,
    /// Another path of that folder, short enough for the address of a Unix socket.
    short_temporary: PathBuf,
    /// The secrets of the task.
    pub(crate) secrets: Secrets,
    stdout_state: Stream,
    stderr_state: Stream,
    /// True if even a long standard error is kept whole.
    pub(crate) keeps_whole_stderr: bool,
    /// What the worker has to say of the task: its notices if it is done, and otherwise why it is not.
    pub(crate) remarks: Vec<String>,
    /// True if a stream is stored as a file. The next task must not write into that.
    pub(crate) has_given_stream: bool,
    /// True if the task may save checkpoints. The folder then serves no other task.
    pub(crate) has_checkpoints: bool,
    /// The inputs that the task of a flow has in its scratch folder.
    pub(crate) step_inputs: Arc<ShownInputs>,
    /// The entries in it that no checkpoint has.
    pub(crate) unsaved: Vec<PathBuf>,
    /// The state of the folder when it was created.
    untouched: FolderBaseline,
}

impl TaskFolder {
    /// Creates the folder of a task.
    ///
    /// A task that runs as another user owns the entries that it writes to, but not the folder that
    /// contains them. So it cannot replace with a link anything that the worker reads as root.
    pub(crate) fn make(spawner: &Spawner, task: &Task<'_>) -> io::Result<TaskFolder> {
        TaskFolder::make_at(spawner, path_of(spawner.folder(), task))
    }

    /// Like [`TaskFolder::make`], for a process that runs many tasks.
    pub(crate) fn make_at(spawner: &Spawner, path: PathBuf) -> io::Result<TaskFolder> {
        TaskFolder::make_for(spawner.user(), path, spawner.temporary())
    }

    pub(crate) fn make_for(
        user: Option<TaskUser>,
        path: PathBuf,
        temporary: &super::temporary::TemporaryFolders,
    ) -> io::Result<TaskFolder> {
        let (temporary, short_temporary) = temporary.next();
        if path.exists() {
            remove_folder(&path)?;
        }
        fs::create_dir(&path)?;
        match user {
            Some(user) => restrict_to(&path, user)?,
            None => fs::set_permissions(&path, Permissions::from_mode(PRIVATE))?,
        }
        let inner = ["inputs", "scratch", "scratch/outputs", "reports"].map(|name| path.join(name));
        inner.iter().try_for_each(|folder| DirBuilder::new().mode(PRIVATE).create(folder))?;
        DirBuilder::new().mode(PRIVATE).create(&temporary)?;
        let files = ["stdout", "stderr", PID_FILE].map(|name| path.join(name));
        for file in &files {
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?;
        }
        if let Some(TaskUser { uid, gid }) = user {
            for path in inner.iter().chain(&files).chain([&temporary]) {
                std::os::unix::fs::chown(path, Some(uid), Some(gid))?;
            }
        }
        for name in FOR_INPUTS {
            fs::create_dir(path.join(name))?;
            fs::set_permissions(path.join(name), Permissions::from_mode(0o755))?;
        }
        let untouched = FolderBaseline::of(&path, &temporary)?;
        Ok(TaskFolder {
            path,
            user,
            temporary,
            short_temporary,
            secrets: Secrets::default(),
            stdout_state: Stream::default(),
            stderr_state: Stream::default(),
            keeps_whole_stderr: false,
            remarks: Vec::new(),
            has_given_stream: false,
            has_checkpoints: false,
            step_inputs: Arc::default(),
            unsaved: Vec::new(),
            untouched,
        })
    }

    /// Adds an empty file that the task may write, and returns its path.
    pub(crate) fn add_file(&self, name: &str) -> io::Result<PathBuf> {
        let path = self.path.join(name);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        if let Some(TaskUser { uid, gid }) = self.user {
            std::os::unix::fs::fchown(file, Some(uid), Some(gid))?;
        }
        Ok(path)
    }

    /// Prepares for a task that saves checkpoints.
    pub(crate) fn allow_checkpoints(&mut self) -> io::Result<()> {
        self.has_checkpoints = true;
        for pipe in [self.stdout(), self.stderr()].map(|stream| named_pipe(&stream)) {
            mkfifoat(CWD, &pipe, Mode::from_raw_mode(0o600))?;
            give(&pipe, self.user)?;
        }
        Ok(())
    }

    pub(crate) fn checkpoint_socket(&self) -> PathBuf {
        self.path.join("checkpoint")
    }

    /// Renames the folder for reuse by another task. Removes it if that fails.
    pub(crate) fn hand_on(mut self, tasks: &Path, task: &Task<'_>) -> io::Result<TaskFolder> {
        let path = path_of(tasks, task);
        match renameat_with(CWD, &self.path, CWD, &path, RenameFlags::NOREPLACE) {
            Ok(()) => {
                self.path = path;
                self.secrets = Secrets::default();
                self.step_inputs = Arc::default();
                Ok(self)
            }
            Err(error) => {
                self.remove()?;
                Err(error.into())
            }
        }
    }

    /// Removes the folder and the temporary folder.
    pub(crate) fn remove(self) -> io::Result<()> {
        let temporary = remove_folder(self.temporary());
        // A task that runs as the worker's user may have removed the temporary folder.
        remove_folder(&self.path).and(
            temporary.or_else(|error| {
                if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) }
            }),
        )
    }

    /// Records that no task runs here, so that a later crash of the worker is not blamed on the
    /// task.
    pub(crate) fn invalidate_pid_file(&self) -> io::Result<()> {
        self.untouched.invalidate_pid_file()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the paths under which the task knows its own folders.
    pub(crate) fn places(&self) -> [&Path; 3] {
        [&self.path, self.temporary(), self.short_temporary()]
    }

    pub(crate) fn user(&self) -> Option<TaskUser> {
        self.user
    }

    /// Returns the task's own folder for `$REMUDA_INPUTS`.
    pub(crate) fn inputs(&self) -> PathBuf {
        self.path.join("inputs")
    }

    /// Returns the scratch folder, in which the task runs.
    pub(crate) fn scratch(&self) -> PathBuf {
        self.path.join(SCRATCH)
    }

    /// Returns the place for the copy of `--workdir`.
    pub(crate) fn work(&self) -> PathBuf {
        self.path.join(WORK)
    }

    /// Returns the folder that the task sees as `$REMUDA_OUTPUTS`.
    pub(crate) fn outputs(&self) -> PathBuf {
        self.path.join("scratch/outputs")
    }

    /// Returns the folder for the task's progress file.
    pub(crate) fn reported(&self) -> PathBuf {
        self.path.join("reports")
    }

    pub(crate) fn stdout(&self) -> PathBuf {
        self.path.join("stdout")
    }

    pub(crate) fn stderr(&self) -> PathBuf {
        self.path.join("stderr")
    }

    /// Returns the task's folder for temporary files.
    pub(crate) fn temporary(&self) -> &Path {
        &self.temporary
    }

    /// Returns the short path of the temporary folder, for `$TMPDIR`.
    pub(crate) fn short_temporary(&self) -> &Path {
        &self.short_temporary
    }

    /// Remembers a remark on the task, until its streams are collected.
    pub(crate) fn explain(&mut self, remark: &str) {
        let mut masked = remark.as_bytes().to_vec();
        self.secrets.mask(&mut masked);
        self.remarks.push(String::from_utf8_lossy(&masked).into_owned());
    }

    pub(crate) fn append_to_stderr(&self, reason: &str) -> io::Result<()> {
        let mut options = OpenOptions::new();
        options.read(true).append(true).create(true);
        let mut file =
            options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(self.stderr())?;
        let mut last = [b'\n'];
        if let Some(at) = file.metadata()?.len().checked_sub(1) {
            file.read_at(&mut last, at)?;
        }
        let start = if last == [b'\n'] { "" } else { "\n" };
        file.write_all(format!("{start}{NOTICE_PREFIX}{reason}\n").as_bytes())
    }

    /// Frees the middle of a long standard error while the task runs.
    pub(crate) fn thin_stderr(&mut self) -> io::Result<()> {
        let stderr = self.stderr();
        if self.keeps_whole_stderr { Ok(()) } else { self.stderr_state.thin(&stderr) }
    }

    /// Drops the middle of a long standard output that is not a result.
    pub(crate) fn cut_stdout(&mut self) -> io::Result<()> {
        let stdout = self.stdout();
        self.stdout_state.join(&stdout).map(drop)
    }

    /// Cuts a long standard error after the task has ended, and hides its secrets in both streams.
    /// Returns for each stream whether bytes were dropped.
    pub(crate) fn join_streams(&mut self) -> io::Result<[bool; 2]> {
        let stdout = self.stdout();
        let stderr = self.stderr();
        let are_cut = [
            self.stdout_state.is_cut(),
            !self.keeps_whole_stderr && self.stderr_state.join(&stderr)?,
        ];
        self.stderr_state.mask(&stderr, &self.secrets)?;
        if self.stdout_state.mask(&stdout, &self.secrets)? {
            self.explain(&write_notice(Code::MaskedSecret, MASKED));
        }
        Ok(are_cut)
    }

    /// Finds out whether a full disk has made the task of this folder fail.
    pub(crate) fn examine_disk(
        &self,
        task: &Task<'_>,
        was_full: bool,
        cache: Option<&FoundCache>,
        census: &LastCensus,
        clock: node::clock::Clock,
    ) -> Disk {
        let used = DiskUse {
            own: [self.path(), self.temporary()],
            cache,
            was_full,
            writes_elsewhere: matches!(task.spec.options.start, Start::InPlace(_)),
        };
        used.examine(census, clock)
    }

    /// Prepares for the next call of an interpreter, which begins with empty streams.
    pub(crate) fn forget_cuts(&mut self) {
        self.stdout_state = Stream::default();
        self.stderr_state = Stream::default();
        self.remarks.clear();
    }

    /// Returns how the task changed the folder. Assumes a change if a process of the task may
    /// remain or if the check fails.
    pub(crate) fn look(&mut self, left_no_processes: bool) -> FolderChange {
        match left_no_processes && !self.has_checkpoints {
            true => self.untouched.look(&self.path).unwrap_or(FolderChange::Changed),
            false => FolderChange::Changed,
        }
    }

    /// Cleans up after the outputs were collected. Returns the folder if it is like a new one, and
    /// otherwise removes it. `change` is `None` if a process or an overlay of the task may remain.
    pub(crate) fn clear(mut self, change: Option<FolderChange>) -> io::Result<Option<TaskFolder>> {
        let change = if !self.has_given_stream && !self.has_checkpoints { change } else { None };
        let is_clean = match change {
            Some(FolderChange::Changed) => {
                self.untouched.restore(&self.path, &self.temporary).unwrap_or(false)
            }
            change => change.is_some(),
        };
        if is_clean && self.untouched.clear_streams().unwrap_or(false) {
            self.forget_cuts();
            return Ok(Some(self));
        }
        self.remove()?;
        Ok(None)
    }

    /// Finishes the streams and moves the folder of a finished task to `kept`.
    pub(crate) fn keep(mut self) -> io::Result<()> {
        fs::remove_file(self.path.join(PID_FILE))?;
        self.join_streams()?;
        remove_folder(self.temporary())?;
        let (Some(tasks), Some(name)) = (self.path.parent(), self.path.file_name()) else {
            return Ok(());
        };
        let kept = tasks.with_file_name("kept");
        fs::create_dir_all(&kept)?;
        let target = kept.join(name);
        if target.exists() {
            remove_folder(&target)?;
        }
        fs::rename(&self.path, target)
    }
}

/// Returns the path of a task's folder below `tasks`.
fn path_of(tasks: &Path, task: &Task<'_>) -> PathBuf {
    tasks.join(name_of(&task.id()))
}

#[cfg(test)]
mod tests {
    use proto::ids::JobId;

    use super::*;
    use crate::logic::AttemptId;
    use crate::runtime::folders::folder_names::task_of;
    use crate::runtime::folders::removal::open_folder;
    use proto::ids::TaskIndex;
    use rustix::fs::{Mode, OFlags, openat};
    use std::ffi::OsStr;

    #[test]
    fn a_folder_name_identifies_its_task() {
        let job = JobId(u128::MAX / 3);
        let task = TaskIndex(70);
        let name = format!("{job}-{task}-4294967297");
        let wanted = AttemptId { job, task, attempt: 4_294_967_297 };
        assert_eq!(task_of(OsStr::new(&name)), Some(wanted));
        assert_eq!(name_of(&wanted), name);
        for other in ["", "process", "a-b-c", "1-2", &name[1..], &name[..40]] {
            assert_eq!(task_of(OsStr::new(other)), None, "{other}");
        }
    }

    #[test]
    fn deep_and_unreadable_folders_are_removed_without_following_links() {
        let place = tempfile::tempdir().unwrap();
        let outside = place.path().join("outside");
        let path = place.path().join("task");
        fs::create_dir_all(outside.join("kept")).unwrap();
        fs::set_permissions(outside.join("kept"), Permissions::from_mode(0o500)).unwrap();
        fs::create_dir_all(path.join("closed/inside")).unwrap();
        fs::write(path.join("closed/inside/file"), "x").unwrap();
        std::os::unix::fs::symlink(&outside, path.join("closed/link")).unwrap();
        std::os::unix::fs::symlink(&outside, path.join("closed/inside/link")).unwrap();
        fs::create_dir(path.join("1.moved")).unwrap();
        // The full path would be too long, so create each folder relative to its parent.
        let mut folder = open_folder(CWD, &path).unwrap();
        for depth in 0..20_000 {
            let file = openat(&folder, "file", OFlags::CREATE | OFlags::WRONLY, Mode::empty());
            match file.and_then(|_| rustix::fs::mkdirat(&folder, "a", Mode::RWXU)) {
                // A FUSE server that works with full paths cannot go deeper.
                Err(rustix::io::Errno::NAMETOOLONG) if depth > 1_000 => break,
                made => made.unwrap(),
            }
            folder = open_folder(&folder, "a").unwrap();
        }
        for closed in ["closed/inside", "closed"] {
            fs::set_permissions(path.join(closed), Permissions::from_mode(0o000)).unwrap();
        }
        remove_folder(&path).unwrap();
        assert!(!path.exists());
        assert_eq!(fs::metadata(outside.join("kept")).unwrap().permissions().mode() & 0o777, 0o500);
        assert_eq!(remove_folder(&path).unwrap_err().kind(), ErrorKind::NotFound);
    }
}
