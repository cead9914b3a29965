//! The system calls that mount and unmount FUSE connections and clean up dead ones.
//!
//! We do not let `fuser` do this, because its unmount fails on a busy mount and can hit a newer
//! mount at the same path. Unprivileged processes use `fusermount3`.

use std::ffi::CString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use rustix::mount::{MountFlags, UnmountFlags};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};

use crate::logic::mounts::{self, Mounted};
use crate::logic::tree::FileOwner;

/// The file system type of our mounts.
const KIND: &str = "fuse.remuda";

const DEVICE: &str = "/dev/fuse";

/// The maximum number of stacked dead mounts removed in one call.
const STALE: usize = 16;

/// An error in mounting or unmounting.
#[derive(Debug, thiserror::Error)]
pub enum MountingError {
    /// The FUSE device does not exist.
    #[error(
        "{DEVICE} is missing: load the kernel module (modprobe fuse); a container needs \
         --device {DEVICE} --cap-add SYS_ADMIN"
    )]
    NoDevice,
    /// The FUSE device cannot be opened.
    #[error("open {DEVICE}")]
    Device(#[source] io::Error),
    /// The kernel or `fusermount3` refused the mount.
    #[error("mount at {}: {why}", at.display())]
    Refused {
        /// The mount point.
        at: PathBuf,
        /// The reported reason.
        why: String,
    },
    /// The folder cannot be used.
    #[error("{operation} {}", path.display())]
    Folder {
        /// The operation that failed.
        operation: &'static str,
        /// The folder.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Another file system is mounted there.
    #[error("{} is a mount already ({kind})", at.display())]
    Taken {
        /// The mount point.
        at: PathBuf,
        /// The type of the existing mount.
        kind: String,
    },
    /// The folder has files, which a mount would hide.
    #[error("{} is not empty", at.display())]
    NotEmpty {
        /// The folder.
        at: PathBuf,
    },
    /// The path is not a folder.
    #[error("{} is not a folder", at.display())]
    NotAFolder { at: PathBuf },
}

fn folder_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> MountingError {
    move |source| MountingError::Folder { operation, path: path.to_owned(), source }
}

/// The users who may access a mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visible {
    /// Every user of the machine, as far as the modes of the files let them.
    ToAll,
    /// Only the user who mounted it.
    ToOwner,
}

impl Visible {
    /// Returns the visibility of a mount for tasks. Root allows all users, as tasks of other
    /// users require. Other users would need the machine's configuration to permit that, so they do
    /// not try.
    pub(crate) fn for_tasks() -> Visible {
        if rustix::process::geteuid().is_root() { Visible::ToAll } else { Visible::ToOwner }
    }

    fn options(self, writing: Writing) -> &'static str {
        match (self, writing) {
            (Visible::ToAll, _) => ",allow_other,default_permissions",
            (Visible::ToOwner, Writing::Allowed) => ",default_permissions",
            (Visible::ToOwner, Writing::Refused) => "",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writing {
    Allowed,
    Refused,
}

/// Returns all mounts that this process sees.
fn list() -> io::Result<Vec<Mounted>> {
    Ok(mounts::read(&fs::read("/proc/self/mountinfo")?))
}

/// Returns the mount points of a file system type, oldest first.
pub(crate) fn list_of_kind(kind: &str) -> Vec<PathBuf> {
    let mounts = list().unwrap_or_default().into_iter();
    mounts.filter(|mounted| mounted.kind == kind).map(|mounted| mounted.at).collect()
}

/// Returns the mount points below a canonical path, the newest first.
pub(crate) fn list_below(folder: &Path) -> Vec<PathBuf> {
    let points = list().unwrap_or_default().into_iter().rev().map(|mounted| mounted.at);
    points.filter(|at| at.starts_with(folder) && at != folder).collect()
}

/// Returns the mount at a canonical path.
pub(crate) fn mounted_at(at: &Path) -> Option<Mounted> {
    mounts::at(&list().ok()?, at).cloned()
}

/// Tells one mount from others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    device: (u32, u32),
    /// It is 0 before Linux 5.8.
    mount_id: u64,
}

impl Identity {
    /// Asks no FUSE process, and is much quicker than the table of mounts, which each task would read thrice.
    pub(crate) fn of(folder: impl AsFd, path: &Path) -> io::Result<Identity> {
        let flags = AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW | AtFlags::STATX_DONT_SYNC;
        let found = statx(folder, path, flags, StatxFlags::MNT_ID)?;
        Ok(Identity {
            device: (found.stx_dev_major, found.stx_dev_minor),
            mount_id: found.stx_mnt_id,
        })
    }
}

/// Returns true if each path has the mount with its device.
pub(crate) fn are_mounted(all: impl IntoIterator<Item = (PathBuf, (u32, u32))>) -> bool {
    all.into_iter().all(|(at, device)| Identity::of(CWD, &at).is_ok_and(|it| it.device == device))
}

/// Returns true if `path` is a FUSE mount whose process is gone.
fn is_dead(path: &Path) -> bool {
    // The kernel answers the first question from its cache, if somebody has asked it before.
    let asked = fs::metadata(path).and_then(|_| Ok(rustix::fs::statfs(path)?));
    let reported = asked.err().and_then(|error| error.raw_os_error());
    matches!(reported, Some(libc::ENOTCONN | libc::ECONNABORTED))
}

/// Checks that `at` is an empty folder without a mount, and returns its canonical path. Dead Remuda
/// mounts are removed first.
pub(crate) fn prepare(at: &Path) -> Result<PathBuf, MountingError> {
    let at = absolute(at)?;
    for _ in 0..STALE {
        if !is_dead(&at) {
            break;
        }
        match mounted_at(&at) {
            Some(Mounted { kind, .. }) if kind != KIND => {
                return Err(MountingError::Taken { at, kind: format!("{kind}, and it is dead") });
            }
            _ => {
                tracing::info!(at = %at.display(), "a dead mount is cleaned away");
                unmount(&at)?;
            }
        }
    }
    let metadata = fs::metadata(&at).map_err(folder_error("look at", &at))?;
    if !metadata.is_dir() {
        return Err(MountingError::NotAFolder { at });
    }
    if let Some(Mounted { kind, .. }) = mounted_at(&at) {
        return Err(MountingError::Taken { at, kind });
    }
    let mut entries = fs::read_dir(&at).map_err(folder_error("list", &at))?;
    if entries.next().is_some() {
        return Err(MountingError::NotEmpty { at });
    }
    Ok(at)
}

/// Unmounts a Remuda mount whose process died, so that its folder can be removed. A live mount
/// stays.
///
/// # Errors
/// [`MountingError`] if it cannot be unmounted.
pub fn clean(at: &Path) -> Result<(), MountingError> {
    if is_dead(at) { prepare(at).map(|_| ()) } else { Ok(()) }
}

/// Canonicalizes `at`. A dead mount cannot be inspected, so only its parent is resolved.
fn absolute(at: &Path) -> Result<PathBuf, MountingError> {
    match at.canonicalize() {
        Ok(path) => Ok(path),
        Err(_) if is_dead(at) => {
            let name = at.file_name().unwrap_or_default();
            let folder = match at.parent() {
                Some(folder) if !folder.as_os_str().is_empty() => folder,
                _ => Path::new("."),
            };
            let folder = folder.canonicalize().map_err(folder_error("look at", folder))?;
            Ok(folder.join(name))
        }
        Err(error) => Err(folder_error("look at", at)(error)),
    }
}

/// Mounts a FUSE connection and returns its descriptor. The caller must serve it.
pub(crate) fn mount(
    at: &Path,
    visible: Visible,
    writing: Writing,
) -> Result<OwnedFd, MountingError> {
    let device = match OpenOptions::new().read(true).write(true).open(DEVICE) {
        Ok(device) => device,
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(MountingError::NoDevice),
        // If we may not open the device, `fusermount3` opens it.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            return mount_by_helper(at, visible, writing);
        }
        Err(error) => return Err(MountingError::Device(error)),
    };
    match mount_ourselves(&device, at, visible, writing) {
        Ok(()) => Ok(device.into()),
        Err(rustix::io::Errno::PERM) => mount_by_helper(at, visible, writing),
        Err(error) => Err(MountingError::Refused { at: at.to_owned(), why: error.to_string() }),
    }
}

fn mount_ourselves(
    device: &File,
    at: &Path,
    visible: Visible,
    writing: Writing,
) -> rustix::io::Result<()> {
    let all = visible.options(writing);
    let options = format!(
        "fd={},rootmode=40000,user_id={},group_id={},subtype=remuda{all}",
        device.as_raw_fd(),
        rustix::process::getuid().as_raw(),
        rustix::process::getgid().as_raw(),
    );
    let options = CString::new(options).map_err(|_| rustix::io::Errno::INVAL)?;
    let mut flags = MountFlags::NOSUID | MountFlags::NODEV;
    flags.set(MountFlags::RDONLY, writing == Writing::Refused);
    rustix::mount::mount("remuda", at, "fuse", flags, options.as_c_str())
}

/// Mounts through `fusermount3`, which passes the connection's descriptor back over a socket.
fn mount_by_helper(
    at: &Path,
    visible: Visible,
    writing: Writing,
) -> Result<OwnedFd, MountingError> {
    let refused = |why: String| MountingError::Refused { at: at.to_owned(), why };
    let all = visible.options(writing);
    let mode = if writing == Writing::Allowed { "rw" } else { "ro" };
    let options = format!("{mode},nosuid,nodev,fsname=remuda,subtype=remuda{all}");
    let (ours, its) = UnixStream::pair().map_err(|error| refused(error.to_string()))?;
    let child = Command::new("fusermount3")
        .args(["-o", &options, "--"])
        .arg(at)
        // Pass the socket as standard input, so that its number in the child is known.
        .stdin(OwnedFd::from(its))
        .env("_FUSE_COMMFD", "0")
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn();
    let child = child.map_err(|error| match error.kind() {
        ErrorKind::NotFound => {
            refused("only root may mount without fusermount3 (Debian package fuse3)".to_owned())
        }
        _ => refused(format!("start fusermount3: {error}")),
    })?;
    let device = receive(&ours);
    let output = child.wait_with_output();
    let output = output.map_err(|error| refused(format!("wait for fusermount3: {error}")))?;
    match device {
        Some(device) if output.status.success() => Ok(device),
        _ => Err(refused(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
    }
}

fn receive(socket: &UnixStream) -> Option<OwnedFd> {
    let mut byte = [0];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let mut vectors = [IoSliceMut::new(&mut byte)];
    recvmsg(socket, &mut vectors, &mut ancillary, RecvFlags::CMSG_CLOEXEC).ok()?;
    ancillary.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut devices) => devices.next(),
        _ => None,
    })
}

/// Lazily unmounts the newest mount at a path. Processes inside keep their access until they leave.
pub(crate) fn unmount(at: &Path) -> Result<(), MountingError> {
    match rustix::mount::unmount(at, UnmountFlags::DETACH) {
        Ok(()) => Ok(()),
        Err(rustix::io::Errno::PERM) => {
            let output = Command::new("fusermount3").args(["-u", "-z", "--"]).arg(at).output();
            let output = output.map_err(folder_error("unmount", at))?;
            if output.status.success() {
                return Ok(());
            }
            let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            Err(folder_error("unmount", at)(io::Error::other(said)))
        }
        Err(error) => Err(folder_error("unmount", at)(error.into())),
    }
}

/// Unmounts `at` if the mount there still has the number `device`.
pub(crate) fn unmount_own(at: &Path, device: (u32, u32)) {
    if mounted_at(at).is_some_and(|mounted| mounted.device == device) {
        unmount_or_warn(at);
    }
}

pub(crate) fn unmount_or_warn(at: &Path) {
    if let Err(error) = unmount(at) {
        tracing::warn!(at = %at.display(), error = %error, "a mount stays behind");
    }
}

/// Unmounts `at` if it was unused since the previous call. Returns true if the mount is gone.
pub(crate) fn unmount_if_expired(at: &Path, device: (u32, u32)) -> bool {
    let stands = mounted_at(at).is_some_and(|mounted| mounted.device == device);
    // The first call only marks the mount as expired, and any use clears the mark.
    !stands || rustix::mount::unmount(at, UnmountFlags::EXPIRE).is_ok()
}

/// Aborts the connection mounted at `at`, even if requests are pending. The serving process need
/// not respond.
pub(crate) fn break_off(at: &Path) {
    let Some(mounted) = mounted_at(at).filter(|mounted| mounted.kind == KIND) else {
        return;
    };
    // If the mount is in use it stays, but the connection is still aborted.
    if rustix::mount::unmount(at, UnmountFlags::FORCE) == Err(rustix::io::Errno::PERM) {
        // A user can abort their own connection through the kernel's FUSE control file system. If
        // that is not mounted, only root can abort it.
        let path = format!("/sys/fs/fuse/connections/{}/abort", mounted.device.1);
        let _ = fs::write(path, "1");
    }
}

/// Returns false if the connection at `at` certainly has no request that waits for a reply.
pub(crate) fn may_have_readers(at: &Path) -> bool {
    use rustix::fs::{Mode, OFlags, openat};
    use rustix::mount::{
        FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsmount, fsopen,
    };

    let Some(mounted) = mounted_at(at).filter(|mounted| mounted.kind == KIND) else { return false };
    let name = format!("{}/waiting", mounted.device.1);
    // Containers often lack the control file system. Root can open one without a mount point.
    let from_own_mount = |_| {
        let context = fsopen("fusectl", FsOpenFlags::FSOPEN_CLOEXEC)?;
        fsconfig_create(&context)?;
        let top = fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?;
        io::read_to_string(fs::File::from(openat(&top, &name, OFlags::CLOEXEC, Mode::empty())?))
    };
    let count =
        fs::read_to_string(format!("/sys/fs/fuse/connections/{name}")).or_else(from_own_mount);
    !count.is_ok_and(|count| count.trim() == "0")
}

/// Sets the kernel's read-ahead for the backing device `name`. A failure is harmless.
pub(crate) fn set_read_ahead(name: &str, kib: u32) {
    let path = format!("/sys/class/bdi/{name}/read_ahead_kb");
    if let Err(error) = fs::write(&path, kib.to_string()) {
        tracing::debug!(path, %error, "the kernel's read-ahead stays as it is");
    }
}

impl FileOwner {
    /// Returns the user and the group of this process.
    #[must_use]
    pub fn of_process() -> FileOwner {
        let uid = rustix::process::geteuid().as_raw();
        FileOwner { uid, gid: rustix::process::getegid().as_raw() }
    }
}
