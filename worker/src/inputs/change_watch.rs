//! Notices that a task has changed fetched inputs which other tasks share.
//!
//! Modes do not stop a task of root, and one of the worker's own user can lift them. The kernel reports
//! what may be a change, and the files are looked at then. It reports no write through `mmap`, and cannot watch
//! any number of files. So a task's end also looks at the files that were opened meanwhile, and now and then at all.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::{self, Metadata};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use node::clock::Clock;
use parking_lot::Mutex;
use proto::time::{Duration, Instant};

use super::file_events::{FileEvents, Subscription};
use super::memory_files::MemoryFiles;

/// Python adds this folder beside each module that it imports, and checks its content before use.
const PYTHON_CACHE: &str = "__pycache__";

/// Without a report, the time between two looks, for each entry (estimated: 20 times what a look takes).
/// A look is not timed, because a busy machine would stretch the next interval.
const INTERVAL_US: u64 = 50;

#[derive(Debug)]
pub(super) struct ChangeWatch {
    clock: Clock,
    folders: Vec<PathBuf>,
    /// The fingerprint of the folders as they were fetched.
    original: u64,
    interval: Duration,
    events: Subscription,
    /// The files that have a watch, by its number.
    files: HashMap<i32, WatchedFile>,
    /// True if some have none. Only the watch of its folder then tells that such a file was open for writing.
    has_unwatched_files: bool,
    /// The folders that have a watch, by its number, and whether some have none.
    watched_folders: HashMap<i32, PathBuf>,
    has_unwatched_folders: bool,
    /// The [`mark_of`] each file as it was fetched.
    marks: HashSet<u64>,
    memory_files: MemoryFiles,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    is_changed: bool,
    /// The tasks that use the inputs, and those that did when they changed.
    user_count: usize,
    look_due: Instant,
    /// The number of uses that have begun.
    use_count: u64,
    /// The files that were opened during the present uses, each with the `use_count` of the last time.
    opened: HashMap<PathBuf, u64>,
    /// The numbers of the present uses.
    uses: BTreeSet<u64>,
}

/// One task's use of watched inputs.
#[derive(Debug)]
pub(super) struct SharedUse {
    watch: Arc<ChangeWatch>,
    number: u64,
}

impl ChangeWatch {
    pub(super) fn start(folders: Vec<PathBuf>, events: &FileEvents, clock: Clock) -> ChangeWatch {
        let mut events = events.subscribe();
        let mut files = HashMap::new();
        let mut entry_count = 0;
        let mut has_unwatched_files = false;
        let mut watched_folders = HashMap::new();
        let mut has_unwatched_folders = false;
        let mut marks = HashSet::new();
        let mut memory_files = MemoryFiles::for_folders(&folders);
        // Only a file's own watch sees a write through a hard link.
        let original = fingerprint(&folders, |Entry { path, metadata }| {
            entry_count += 1;
            let watch = events.watch(path, metadata.is_dir());
            if metadata.is_dir() {
                events.receive();
                has_unwatched_folders |= watch.is_none();
                watched_folders.extend(watch.map(|watch| (watch, path.clone())));
            } else {
                has_unwatched_files |= watch.is_none();
                let file = WatchedFile { path: path.clone(), metadata: metadata.clone() };
                files.extend(watch.map(|watch| (watch, file)));
                memory_files.add(path);
                marks.insert(mark_of(path, metadata));
            }
        });
        let state = Mutex::new(State { look_due: clock.now(), ..State::default() });
        let interval = Duration::from_micros(entry_count * INTERVAL_US);
        ChangeWatch {
            clock,
            folders,
            original,
            interval,
            events,
            files,
            has_unwatched_files,
            watched_folders,
            has_unwatched_folders,
            marks,
            memory_files,
            state,
        }
    }

    /// Returns `None` if the inputs have changed.
    pub(super) fn begin_use(self: &Arc<Self>) -> Option<SharedUse> {
        let mut state = self.state.lock();
        (!self.has_changed(&mut state)).then(|| {
            state.user_count += 1;
            state.use_count += 1;
            let number = state.use_count;
            state.uses.insert(number);
            SharedUse { watch: self.clone(), number }
        })
    }

    fn has_changed(&self, state: &mut State) -> bool {
        let seen = self.events.take();
        let mut closed = seen.closed.iter().filter_map(|watch| self.files.get(watch));
        let differs = |file: &WatchedFile| file.differs() || self.memory_files.differs(&file.path);
        let has_unknown_writer = self.has_unwatched_files && !seen.closed.is_empty();
        state.is_changed = state.is_changed
            || seen.has_write
            || closed.any(differs)
            || has_unknown_writer
                && self.memory_files.paths().any(|path| self.memory_files.differs(path));
        let has_doubt = seen.has_doubt || has_unknown_writer;
        for (watch, name) in seen.opened {
            let path = self.watched_folders.get(&watch).map(|folder| folder.join(name));
            state.opened.extend(path.map(|path| (path, state.use_count)));
        }
        let began = self.clock.now();
        if (has_doubt || state.look_due <= began) && !state.is_changed {
            state.is_changed = self.differs();
            state.look_due = began + self.interval;
        }
        state.is_changed
    }

    /// Looks at all files.
    fn differs(&self) -> bool {
        let visit = |entry: &Entry| {
            if entry.metadata.is_dir() {
                self.events.receive();
            }
        };
        fingerprint(&self.folders, visit) != self.original
    }

    /// Returns true if a file differs that was opened since a use began.
    fn has_changed_opened(&self, state: &State, since: u64) -> bool {
        let is_being_changed = |path| self.memory_files.is_being_changed(path);
        if self.has_unwatched_folders {
            return self.differs() || self.memory_files.paths().any(is_being_changed);
        }
        let mut opened = state.opened.iter().filter(|(_, last_use)| **last_use >= since);
        opened.any(|(path, _)| {
            !path.symlink_metadata().is_ok_and(|found| self.marks.contains(&mark_of(path, &found)))
                || is_being_changed(path)
        })
    }
}

impl SharedUse {
    pub(super) fn has_changed(&self) -> bool {
        self.watch.has_changed(&mut self.watch.state.lock())
    }

    /// Returns true if the task may have seen another one's change.
    pub(super) fn is_disturbed(&self) -> bool {
        let mut state = self.watch.state.lock();
        if state.user_count > 1 && !self.watch.has_changed(&mut state) {
            // A mapping that is closed during the first check shows in the second.
            state.is_changed = self.watch.has_changed_opened(&state, self.number)
                || self.watch.has_changed(&mut state);
        }
        state.user_count > 1 && state.is_changed
    }
}

impl Drop for SharedUse {
    fn drop(&mut self) {
        let mut state = self.watch.state.lock();
        if !self.watch.has_changed(&mut state) {
            state.user_count -= 1;
        }
        state.uses.remove(&self.number);
        let oldest = state.uses.first().copied().unwrap_or(u64::MAX);
        state.opened.retain(|_, last_use| *last_use >= oldest);
    }
}

/// A file as it was fetched.
#[derive(Debug)]
struct WatchedFile {
    path: PathBuf,
    metadata: Metadata,
}

impl WatchedFile {
    /// Judges it after it was open for writing.
    fn differs(&self) -> bool {
        let Ok(now) = self.path.symlink_metadata() else { return true };
        let old = &self.metadata;
        // A program may set the time of its write back, but not that of the inode.
        let has_hidden_write = (now.ctime(), now.ctime_nsec()) != (old.ctime(), old.ctime_nsec())
            && (now.mode(), now.nlink()) == (old.mode(), old.nlink());
        version(&now) != version(old) || has_hidden_write
    }
}

/// The length of an entry, and the time of its last write.
type Version = (u64, i64, i64);

fn version(metadata: &Metadata) -> Version {
    (metadata.len(), metadata.mtime(), metadata.mtime_nsec())
}

fn mark_of(path: &Path, metadata: &Metadata) -> u64 {
    let mut hasher = DefaultHasher::new();
    (path, version(metadata)).hash(&mut hasher);
    hasher.finish()
}

struct Entry {
    path: PathBuf,
    metadata: Metadata,
}

/// Returns a number that differs after a change of what the folders hold, and shows each entry to
/// `visit`. Modes and the times of inodes do not count: `chmod +x` and hard links leave the content as it is.
fn fingerprint(folders: &[PathBuf], mut visit: impl FnMut(&Entry)) -> u64 {
    let mut sum = 0_u64;
    let mut open = folders.to_vec();
    while let Some(path) = open.pop() {
        let Ok(metadata) = path.symlink_metadata() else { continue };
        let entry = Entry { path, metadata };
        let mut has_modules = false;
        if entry.metadata.is_dir() {
            for inner in fs::read_dir(&entry.path).into_iter().flatten().flatten() {
                let path = inner.path();
                has_modules |= path.extension().is_some_and(|extension| extension == "py");
                open.extend(Some(path).filter(|path| !path.ends_with(PYTHON_CACHE)));
            }
        }
        if !entry.metadata.is_symlink() {
            visit(&entry);
        }
        let Entry { path, metadata } = entry;
        // The time of a folder tells of files that came and went, but also of Python's cache.
        let mut hasher = DefaultHasher::new();
        (path, metadata.ino(), (!has_modules).then_some(version(&metadata))).hash(&mut hasher);
        sum = sum.wrapping_add(hasher.finish());
    }
    sum
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Returns true if a script in the folder of the inputs disturbs a task that runs beside it.
    fn disturbs(script: &str, events: &FileEvents) -> bool {
        let place = tempfile::tempdir().unwrap();
        let run = |script: &str| {
            let status = Command::new("sh").args(["-ec", script]).current_dir(&place).status();
            assert!(status.unwrap().success(), "{script}");
        };
        run("mkdir -p in/deep/deeper in/code; echo old >in/deep/deeper/file; : >in/code/a.py
             find in -exec touch -d 2020-01-01 {} +");
        let watch = ChangeWatch::start(vec![place.path().join("in")], events, Clock::start());
        let watch = Arc::new(watch);
        let uses = [watch.begin_use().unwrap(), watch.begin_use().unwrap()];
        run(&format!("cd in; {script}"));
        // A complete watch needs no further look.
        watch.state.lock().look_due = Instant(if watch.files.is_empty() { 0 } else { u64::MAX });
        assert_eq!(uses[0].is_disturbed(), watch.begin_use().is_none(), "{script}");
        uses[1].is_disturbed()
    }

    #[test]
    fn changes_are_noticed_with_and_without_the_kernels_help() {
        for events in [FileEvents::open(), FileEvents::with_limit(0), FileEvents::default()] {
            for script in [
                "echo new >deep/deeper/file",
                "ln deep/deeper/file ../link; echo more >>../link; rm ../link",
                "touch deep/deeper/file",
                "touch deep/index",
                "touch code/index",
                "touch deep/lock; rm deep/lock",
                "mv deep/deeper/file deep/deeper/other",
                "rm -r deep",
            ] {
                assert!(disturbs(script, &events), "{script}");
            }
            for script in [
                "chmod +x deep/deeper/file; ln deep/deeper/file ../link; cat ../link >../copy",
                "exec 3<>deep/deeper/file",
                "mkdir code/__pycache__; echo compiled >code/__pycache__/a.pyc",
            ] {
                assert!(!disturbs(script, &events), "{script}");
            }
        }
    }

    #[test]
    fn a_write_through_a_closed_mapping_is_noticed_at_once_in_a_file_without_a_watch() {
        let place = tempfile::tempdir().unwrap();
        let file = place.path().join("file");
        fs::write(&file, "old").unwrap();
        fs::File::open(&file).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let events = FileEvents::with_limit(0);
        let watch = ChangeWatch::start(vec![place.path().into()], &events, Clock::start());
        watch.state.lock().look_due = Instant(u64::MAX);
        let shared = Arc::new(watch).begin_use().unwrap();
        let write = |code: &str| {
            let code = format!("import mmap, sys; file = open(sys.argv[1], 'r+b'); {code}");
            let status = Command::new("python3").args(["-c", &code]).arg(&file).status();
            assert!(status.unwrap().success());
        };
        write("mmap.mmap(file.fileno(), 0)[:]");
        assert!(!shared.has_changed());
        write("mmap.mmap(file.fileno(), 0)[:] = b'new'");
        assert!(shared.has_changed());
    }

    #[test]
    fn a_write_through_a_mapping_that_leaves_the_time_is_noticed() {
        let script = r#"python3 -c 'import mmap; file = open("deep/deeper/file", "r+b"); mmap.mmap(file.fileno(), 0)[0] = 1'
            touch -h -d 2020-01-01 deep/deeper/file"#;
        assert!(disturbs(script, &FileEvents::open()));
    }

    #[test]
    fn a_write_that_the_kernel_does_not_report_disturbs_the_reader_of_the_file() {
        for script in [
            "ln in/file link; echo more >>link; cat in/file >copy",
            r#"python3 -c 'import mmap, subprocess; file = open("in/file", "r+b"); mmap.mmap(file.fileno(), 0)[:] = b"new"
subprocess.Popen(["sleep", "2"], stdin=file, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)'"#,
        ] {
            let place = tempfile::tempdir().unwrap();
            let run = |script: &str| {
                let status = Command::new("sh").args(["-ec", script]).current_dir(&place).status();
                assert!(status.unwrap().success(), "{script}");
            };
            run("mkdir in; printf old >in/file; touch -d 2020-01-01 in/file");
            let events = FileEvents::with_limit(0);
            let watch = ChangeWatch::start(vec![place.path().join("in")], &events, Clock::start());
            watch.state.lock().look_due = Instant(u64::MAX);
            let watch = Arc::new(watch);
            let uses = [watch.begin_use().unwrap(), watch.begin_use().unwrap()];
            run("cat in/file >copy");
            assert!(!uses[0].is_disturbed());
            run(script);
            assert!(uses[0].is_disturbed(), "{script}");
        }
    }

    #[test]
    fn a_write_through_a_mapping_on_tmpfs_is_noticed_while_that_is_open_and_without_a_watch() {
        // A page that was read first takes the write without a new time.
        let write = "import mmap, subprocess; file = open('file', 'r+b'); mapping = mmap.mmap(file.fileno(), 0)
mapping[:] = mapping[:].upper()";
        let keep_open = "subprocess.Popen(['sleep', '2'], stdin=file, stdout=-3, stderr=-3)";
        for (events, ending) in [(FileEvents::open(), keep_open), (FileEvents::with_limit(0), "")] {
            for (text, is_changed) in [("NEW", false), ("old", true)] {
                let place = tempfile::tempdir_in("/dev/shm").unwrap();
                fs::write(place.path().join("file"), text).unwrap();
                let watch = ChangeWatch::start(vec![place.path().into()], &events, Clock::start());
                let watch = Arc::new(watch);
                let uses = [watch.begin_use().unwrap(), watch.begin_use().unwrap()];
                let mut python = Command::new("python3");
                python.args(["-c", &format!("{write}; {ending}")]).current_dir(&place);
                assert!(python.status().unwrap().success());
                assert_eq!(uses[0].is_disturbed(), is_changed, "{text} {ending}");
            }
        }
    }

    #[test]
    fn a_write_that_keeps_the_size_and_the_time_is_noticed() {
        let script = "echo new >deep/deeper/file; touch -d 2020-01-01 deep/deeper/file";
        assert!(disturbs(script, &FileEvents::open()));
    }
}
