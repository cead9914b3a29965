//! Gives a spawn helper another root folder, for all processes that it starts.
//!
//! The root is a small read-only tmpfs, into which the entries of the image and some folders of the
//! machine are bound. See `docs/internals/decisions/tasks/images.md` for the reasons.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Component, Path, PathBuf};
use std::process::Stdio;
use std::sync::LazyLock;

use node::descriptors::path_of;
use proto::description::CONDA_PREFIX;
use proto::mirror::RawPath;
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind_recursive, mount_change,
    mount_remount, unmount,
};
use rustix::process::{DumpableBehavior, getegid, geteuid, pivot_root, set_dumpable_behavior};
use serde::{Deserialize, Serialize};

use super::home;
use super::host_files::{HostFiles, PROGRAMS_FOLDER};
use super::user::TaskUser;

/// The machine's entries that every image gets, if they exist.
const SHARED: [&str; 5] = ["/proc", "/sys", "/dev", "/etc/resolv.conf", "/etc/hosts"];

/// The paths at which tasks see the helper's own temporary folder.
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];

/// These must stay writable. If a cover needs a new entry in one, that folder takes its place too.
pub(super) const OPEN_TO_ALL: [&str; 3] = ["/tmp", "/var/tmp", "/dev/shm"];

/// The most links in one path, as in Linux.
const LINKS: u32 = 40;

/// A root folder. Only processes with equal ones share a helper.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Root {
    /// `None` for the machine's own root.
    pub(crate) image: Option<PathBuf>,
    pub(crate) conda: Option<PathBuf>,
    /// The folder of the image that becomes writable.
    pub(crate) home: Option<PathBuf>,
    /// True if the image gets NVIDIA's driver.
    pub(crate) has_gpu: bool,
    /// The machine's folders that the image gets at the same paths.
    pub(crate) folders: Vec<PathBuf>,
    /// Further paths of the machine, each with the path at which processes see it.
    pub(crate) bound: Vec<(PathBuf, PathBuf)>,
    /// The paths at which processes see the entries of a mirror.
    pub(crate) covers: Vec<(RawPath, Covering)>,
    /// A helper sees only the mounts that are older than itself.
    pub(crate) newest_mount: PathBuf,
    /// These differ if another folder has taken one of the paths. A helper would keep the old one.
    pub(crate) identities: Vec<u64>,
    /// It rises when mounts are made again.
    pub(crate) failure_count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Covering {
    Folder(RawPath),
    Link(RawPath),
}

/// All that a helper needs to enter a root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entrance {
    pub(super) root: Root,
    /// An empty folder on which the root is built.
    pub(super) site: PathBuf,
    pub(super) temporary: PathBuf,
    /// An empty folder that takes the place of the home folder, if the root has one.
    pub(super) home: Option<PathBuf>,
    pub(super) host: HostFiles,
    /// The user to become, with all their groups.
    pub(super) user: Option<(TaskUser, Vec<u32>)>,
    pub(super) user_name: OsString,
}

/// The content of a path in the new root.
enum Content {
    Bound(PathBuf),
    Written {
        text: String,
        mode: u32,
    },
    Link(PathBuf),
    /// The place stays free for a cover.
    Nothing,
}

impl Entrance {
    /// Enters the root, and becomes the user. After an error the helper must start nothing.
    pub(super) fn enter(&self) -> io::Result<()> {
        let mut user = self.user.as_ref();
        if unshare(libc::CLONE_NEWNS).is_err() {
            user.take().map(|(it, groups)| it.assume(groups)).transpose()?;
            take_user_namespace()?;
        }
        mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
        // The worker's program may lie in a folder that is closed to the user.
        let open = |(from, to): &(PathBuf, PathBuf)| Some((File::open(from).ok()?, to.clone()));
        let host: Vec<_> = self.host.files.iter().filter_map(open).collect();
        // A job chooses the image and some folders, so all paths are walked with the user's rights.
        user.map(|(it, groups)| it.assume_for_files(groups)).transpose()?;
        self.build(&host)?;
        std::env::set_current_dir(&self.site)?;
        match pivot_root(".", ".") {
            Ok(()) => unmount(".", UnmountFlags::DETACH)?,
            // A machine that runs from its initial RAM disk cannot leave it.
            Err(_) => rustix::process::chroot(".")?,
        }
        // A setuid program of the machine would trust the libraries and the `/etc` that a job has chosen.
        if self.root.image.is_some() || !self.root.covers.is_empty() {
            rustix::thread::set_no_new_privs(true)?;
        }
        user.map_or(Ok(()), |(it, groups)| it.assume(groups))
    }

    fn build(&self, host: &[(File, PathBuf)]) -> io::Result<()> {
        let base = self.root.image.as_deref().unwrap_or(Path::new("/"));
        let mut added = Vec::from_iter(
            self.root.conda.clone().map(|it| (CONDA_PREFIX.into(), Content::Bound(it))),
        );
        let bound = self.root.bound.iter().cloned();
        added.extend(bound.map(|(from, to)| (to, Content::Bound(from))));
        if self.root.image.is_some() {
            added.extend(self.additions(base, host));
        }
        let resolved = |(path, content): (PathBuf, Content)| match resolve(base, &path) {
            Some(path) => Ok((path, content)),
            None => Err(io::Error::other(format!("{}: too many links", path.display()))),
        };
        let mut added = added.into_iter().map(resolved).collect::<io::Result<BTreeMap<_, _>>>()?;
        self.add_home(base, &mut added)?;
        let covers = self.covers(base, &mut added)?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        mount("remuda", &self.site, "tmpfs", flags, c"mode=755")?;
        // The site lies in a folder that is bound into it.
        mount_change(&self.site, MountPropagationFlags::UNBINDABLE)?;
        self.mirror(base, Path::new(""), &added)?;
        for (path, content) in added.iter().chain(&covers) {
            let to = self.site.join(path);
            fs::create_dir_all(to.parent().unwrap_or(&to))?;
            match content {
                Content::Bound(from) => bind(from, &to)?,
                Content::Link(target) => symlink(target, to)?,
                Content::Nothing => {}
                Content::Written { text, mode } => {
                    File::options()
                        .write(true)
                        .create_new(true)
                        .mode(*mode)
                        .open(to)?
                        .write_all(text.as_bytes())?;
                }
            }
        }
        mount_change(&self.site, MountPropagationFlags::PRIVATE)?;
        Ok(mount_remount(&self.site, flags | MountFlags::BIND | MountFlags::RDONLY, "")?)
    }

    /// Returns what is laid over all else, and keeps a place for each cover that finds no folder.
    fn covers(
        &self,
        base: &Path,
        added: &mut BTreeMap<PathBuf, Content>,
    ) -> io::Result<BTreeMap<PathBuf, Content>> {
        let mut covers = BTreeMap::new();
        for (wanted, covering) in &self.root.covers {
            let (above, name) =
                wanted.parent().zip(wanted.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
            let folder = resolve(base, above).ok_or(io::ErrorKind::InvalidInput)?;
            let path = folder.join(name);
            let (content, fits) = match covering {
                Covering::Link(target) => (Content::Link(target.0.clone()), false),
                Covering::Folder(from) => {
                    let has_folder =
                        base.join(&path).symlink_metadata().is_ok_and(|it| it.is_dir());
                    (Content::Bound(from.0.clone()), has_folder)
                }
            };
            if !fits && OPEN_TO_ALL.iter().any(|it| above == Path::new(it)) {
                covers.entry(folder).or_insert_with(|| Content::Bound(self.temporary.clone()));
            } else if !fits {
                added.insert(path.clone(), Content::Nothing);
            }
            covers.insert(path, content);
        }
        Ok(covers)
    }

    fn add_home(&self, image: &Path, added: &mut BTreeMap<PathBuf, Content>) -> io::Result<()> {
        let (Some(path), Some(copy)) = (&self.root.home, &self.home) else { return Ok(()) };
        let Some(path) = resolve(image, path) else { return Ok(()) };
        if path.parent().is_none() || added.keys().any(|it| path.starts_with(it)) {
            return Ok(());
        }
        let mounts = Vec::from_iter(added.keys().filter_map(|it| it.strip_prefix(&path).ok()));
        let original = Some(image.join(&path)).filter(|it| it.is_dir());
        let rest = home::fill(copy, original.as_deref(), &mounts)?;
        added.extend(
            rest.iter().map(|it| (path.join(it), Content::Bound(image.join(&path).join(it)))),
        );
        added.insert(path, Content::Bound(copy.clone()));
        Ok(())
    }

    fn additions(&self, image: &Path, host: &[(File, PathBuf)]) -> Vec<(PathBuf, Content)> {
        let mut all =
            Vec::from(TEMPORARY.map(|it| (it.into(), Content::Bound(self.temporary.clone()))));
        let shared = SHARED.iter().map(PathBuf::from).chain(self.root.folders.iter().cloned());
        all.extend(shared.filter(|it| it.exists()).map(|it| (it.clone(), Content::Bound(it))));
        let opened = |file: &File| Content::Bound(path_of(file));
        // Of two libraries with one name, the first counts.
        all.extend(host.iter().rev().map(|(file, to)| (to.clone(), opened(file))));
        let script = Content::Written { text: self.host.script.clone(), mode: 0o555 };
        all.push((Path::new(PROGRAMS_FOLDER).join("remuda"), script));
        let name = self.user_name.display();
        let gid = getegid().as_raw();
        let uid = self.user.as_ref().map_or(geteuid().as_raw(), |it| it.0.uid);
        for (path, id, rest) in [
            ("/etc/passwd", uid, format!("{gid}::/tmp:/bin/sh")),
            ("/etc/group", gid, String::new()),
        ] {
            let file = resolve(image, Path::new(path)).map(|it| image.join(it));
            let known = file.and_then(|it| node::text::read(&it).ok()).unwrap_or_default();
            if !known.lines().any(|it| it.split(':').nth(2) == Some(&id.to_string())) {
                all.push((
                    path.into(),
                    Content::Written {
                        text: format!("{name}:x:{id}:{rest}\n{known}"),
                        mode: 0o444,
                    },
                ));
            }
        }
        all
    }

    /// Binds the entries of a folder of `base`. Descends only into those that get additions.
    fn mirror(
        &self,
        base: &Path,
        folder: &Path,
        added: &BTreeMap<PathBuf, Content>,
    ) -> io::Result<()> {
        let entries = match fs::read_dir(base.join(folder)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let path = folder.join(entry.file_name());
            let kind = entry.file_type()?;
            let to = self.site.join(&path);
            match added.keys().find(|it| it.starts_with(&path)) {
                Some(below) if *below != path && kind.is_dir() => {
                    fs::create_dir(to)?;
                    self.mirror(base, &path, added)?;
                }
                Some(_) => {}
                None if kind.is_symlink() => symlink(fs::read_link(entry.path())?, to)?,
                None => bind(&entry.path(), &to)?,
            }
        }
        Ok(())
    }
}

/// Returns true if this machine lets a helper enter a root. Only a trial shows that.
pub(crate) fn has_mount_namespaces() -> bool {
    static ANSWER: LazyLock<bool> = LazyLock::new(|| {
        let trial = || {
            unshare(libc::CLONE_NEWNS)
                .or_else(|_| unshare(libc::CLONE_NEWUSER | libc::CLONE_NEWNS))?;
            Ok(mount_change(c"/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?)
        };
        let mut command = std::process::Command::new("/proc/self/exe");
        command.arg("--help").stdout(Stdio::null()).stderr(Stdio::null());
        // SAFETY: between fork and exec, the closure makes only system calls.
        unsafe { command.pre_exec(trial) };
        command.status().is_ok()
    });
    *ANSWER
}

fn unshare(flags: libc::c_int) -> io::Result<()> {
    // SAFETY: the call takes no pointer, and the helper has one thread.
    if unsafe { libc::unshare(flags) } == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Enters a user namespace in which this process keeps its IDs, and may mount.
fn take_user_namespace() -> io::Result<()> {
    let uid = geteuid().as_raw();
    let gid = getegid().as_raw();
    // After a change of user, the files below would belong to root.
    set_dumpable_behavior(DumpableBehavior::Dumpable)?;
    unshare(libc::CLONE_NEWUSER | libc::CLONE_NEWNS)?;
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("{uid} {uid} 1"))?;
    fs::write("/proc/self/gid_map", format!("{gid} {gid} 1"))
}

fn bind(from: &Path, to: &Path) -> io::Result<()> {
    let made = if from.is_dir() { fs::create_dir(to) } else { File::create_new(to).map(drop) };
    let bound = made
        .or_else(|it| if to.exists() { Ok(()) } else { Err(it) })
        .and_then(|()| Ok(mount_bind_recursive(from, to)?));
    bound.map_err(|error| io::Error::other(format!("{}: {error}", from.display())))
}

/// Follows the links of a path as a process with `root` would. The result is relative to `root`, and
/// has no link in it. Returns `None` for too many links, because the rest could lead out of `root`.
pub(crate) fn resolve(root: &Path, path: &Path) -> Option<PathBuf> {
    fn walk(root: &Path, found: &mut PathBuf, path: &Path, links_left: &mut u32) -> Option<()> {
        for part in path.components() {
            match part {
                Component::RootDir => found.clear(),
                Component::ParentDir => _ = found.pop(),
                Component::Normal(name) => match fs::read_link(root.join(&*found).join(name)) {
                    Ok(target) => {
                        *links_left = links_left.checked_sub(1)?;
                        walk(root, found, &target, links_left)?;
                    }
                    Err(_) => found.push(name),
                },
                Component::CurDir | Component::Prefix(_) => {}
            }
        }
        Some(())
    }
    let mut found = PathBuf::new();
    let mut links_left = LINKS;
    walk(root, &mut found, path, &mut links_left).map(|()| found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_chain_of_links_leads_out_of_the_root() {
        let root = tempfile::tempdir().unwrap();
        symlink("/etc", root.path().join("0")).unwrap();
        for at in 1..=LINKS {
            symlink((at - 1).to_string(), root.path().join(at.to_string())).unwrap();
        }
        let found = |at: u32| resolve(root.path(), format!("/../{at}/passwd").as_ref());
        assert_eq!(found(LINKS - 1), Some("etc/passwd".into()));
        assert_eq!(found(LINKS), None);
    }
}
