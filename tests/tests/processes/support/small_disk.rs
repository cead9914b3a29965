//! A small in-memory file system for tests with a full disk.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A mounted tmpfs that is unmounted on drop. Requires root.
pub(crate) struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Creates the folder `at` and mounts a tmpfs there. `size` uses the syntax of the tmpfs
    /// option.
    #[track_caller]
    pub(crate) fn mount(at: PathBuf, size: &str) -> SmallDisk {
        fs::create_dir(&at).expect("make a folder");
        let options = format!("size={size},mode=755");
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &options, "test"]).arg(&at));
        SmallDisk(at)
    }

    /// Replaces a folder with a tmpfs that has the same content.
    #[track_caller]
    pub(crate) fn under(folder: &Path, size: &str) -> SmallDisk {
        let was = folder.with_extension("was");
        fs::rename(folder, &was).expect("move the folder");
        let disk = SmallDisk::mount(folder.to_owned(), size);
        run(Command::new("cp").arg("-a").arg(was.join(".")).arg(folder));
        fs::remove_dir_all(was).expect("remove the copy");
        disk
    }

    /// Returns the mount point.
    pub(crate) fn folder(&self) -> &Path {
        &self.0
    }

    /// Changes the size. Returns false if the content does not fit.
    pub(crate) fn resize(&self, bytes: u64) -> bool {
        let mut command = Command::new("mount");
        command.args(["-o", &format!("remount,size={bytes}")]).arg(&self.0).stderr(Stdio::null());
        command.status().is_ok_and(|it| it.success())
    }

    /// Fills all free space with one file, and returns its path.
    #[track_caller]
    pub(crate) fn fill(&self) -> PathBuf {
        let filler = self.0.join("filler");
        let script = format!("cat /dev/zero > {}", filler.display());
        let filled = Command::new("sh").args(["-c", &script]).stderr(Stdio::null()).status();
        assert!(!filled.expect("run sh").success(), "it has no end");
        filler
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because a process of the cluster may still use the disk.
        let unmounted = Command::new("umount").arg("--lazy").arg(&self.0).status();
        assert!(unmounted.is_ok_and(|it| it.success()) || std::thread::panicking());
    }
}

#[track_caller]
fn run(command: &mut Command) {
    let done = command.status().expect("run a program");
    assert!(done.success(), "{command:?}");
}
