//! Mounts a FUSE connection, serves it on its own threads and unmounts it on drop.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use fuser::{Config, Filesystem, Notifier, Session, SessionACL};
use node::stop::Stop;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::error::MountError;
use crate::mounting;
use crate::mounting::{MountingError, Visible, Writing};

/// A mounted FUSE connection. Dropping it unmounts it.
pub(crate) struct FuseSession {
    at: PathBuf,
    device: (u32, u32),
    kernel: OwnedFd,
    notifier: Notifier,
    ended: Stop,
    /// True once unmounted. The device number cannot show this, because the kernel reuses it as
    /// soon as the mount is unused.
    is_unmounted: AtomicBool,
}

impl std::fmt::Debug for FuseSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Serving").field("at", &self.at).field("device", &self.device).finish()
    }
}

/// Returns true if each thread can have a descriptor of its own. Emulators such as QEMU lack that call,
/// and a session that tries it ends at once.
fn can_clone(kernel: &OwnedFd) -> bool {
    /// `_IOR(229, 0, uint32_t)`.
    const FUSE_DEV_IOC_CLONE: u32 = 0x8004_E500;
    let Ok(new) = std::fs::File::options().read(true).write(true).open("/dev/fuse") else {
        return false;
    };
    let old = kernel.as_raw_fd();
    // SAFETY: the kernel only reads the four bytes of `old`.
    unsafe { libc::ioctl(new.as_raw_fd(), FUSE_DEV_IOC_CLONE as _, &old) == 0 }
}

impl FuseSession {
    /// Mounts at a folder returned by [`mounting::prepare`] and starts serving `filesystem`. The
    /// kernel reads at most `read_ahead_kib` ahead.
    pub(crate) fn start(
        filesystem: impl Filesystem,
        at: PathBuf,
        threads: usize,
        read_ahead_kib: u32,
        (visible, writing): (Visible, Writing),
    ) -> Result<FuseSession, MountError> {
        let kernel = mounting::mount(&at, visible, writing)?;
        let Some(mounted) = mounting::mounted_at(&at) else {
            let why = "it is gone again".to_owned();
            return Err(MountingError::Refused { at, why }.into());
        };
        let device = mounted.device;
        let mut config = Config::default();
        config.n_threads = Some(threads.clamp(1, 16));
        config.clone_fd = can_clone(&kernel);
        let acl = match visible {
            Visible::ToAll => SessionACL::All,
            Visible::ToOwner => SessionACL::Owner,
        };
        config.acl = acl;
        let ended = Stop::new();
        let started = kernel
            .try_clone()
            .and_then(|it| Session::from_fd(filesystem, it, acl, config))
            .map_err(MountError::Session)
            .and_then(|session| {
                let notifier = session.notifier();
                run(session, ended.clone()).map_err(MountError::Thread)?;
                Ok(notifier)
            });
        let notifier = started.inspect_err(|_| mounting::unmount_own(&at, device))?;
        let (major, minor) = device;
        mounting::set_read_ahead(&format!("{major}:{minor}"), read_ahead_kib);
        Ok(FuseSession {
            at,
            device,
            kernel,
            notifier,
            ended,
            is_unmounted: AtomicBool::new(false),
        })
    }

    /// Returns the mount point.
    pub(crate) fn at(&self) -> &Path {
        &self.at
    }

    /// Returns the handle for invalidating the kernel's caches.
    pub(crate) fn notifier(&self) -> &Notifier {
        &self.notifier
    }

    /// Returns false once the connection is no longer served or was unmounted.
    pub(crate) fn is_alive(&self) -> bool {
        self.is_alive_with([])
    }

    /// Also requires further mounts, each with its device.
    pub(crate) fn is_alive_with(
        &self,
        further: impl IntoIterator<Item = (PathBuf, (u32, u32))>,
    ) -> bool {
        let all = further.into_iter().chain([(self.at.clone(), self.device)]);
        !self.is_closed() && mounting::are_mounted(all)
    }

    /// Returns the device number that the files of this mount have.
    pub(crate) fn device(&self) -> u64 {
        let (major, minor) = self.device;
        rustix::fs::makedev(major, minor)
    }

    pub(crate) fn is_closed(&self) -> bool {
        // A reader may get its error, and exit, before the threads of the session have ended.
        let mut errors = [PollFd::new(&self.kernel, PollFlags::ERR)];
        self.ended.is_requested()
            || self.is_unmounted.load(Ordering::SeqCst)
            || poll(&mut errors, Some(&Timespec::default())) == Ok(1)
    }

    /// Unmounts the connection; later calls do nothing. Processes inside keep their access.
    pub(crate) fn end(&self) {
        if !self.is_unmounted.swap(true, Ordering::SeqCst) {
            mounting::unmount_own(&self.at, self.device);
        }
    }

    /// Calls `run` when the kernel closes the connection.
    pub(crate) fn on_end(&self, run: impl FnOnce() + Send + 'static) {
        self.ended.on_request(run);
    }
}

impl Drop for FuseSession {
    fn drop(&mut self) {
        self.end();
    }
}

fn run(session: Session<impl Filesystem>, ended: Stop) -> io::Result<()> {
    let thread = std::thread::Builder::new().name("mount-session".to_owned());
    thread.spawn(move || {
        // An aborted connection also counts as ended.
        if let Err(error) = session.run() {
            tracing::debug!(%error, "the kernel ended the connection");
        }
        ended.request();
    })?;
    Ok(())
}
