//! Undoes the settings for signals that a parent may leave behind, and under which no command can work.

use std::mem::MaybeUninit;

/// With SIGCHLD ignored, the kernel discards the exit codes of children. With SIGTERM blocked, nothing could
/// stop a server or a task. Call this before any thread starts.
pub(crate) fn undo_inherited_settings() {
    let mut none = MaybeUninit::<libc::sigset_t>::uninit();
    // SAFETY: No handler is installed, and `sigemptyset` fills the set before it is read.
    unsafe {
        libc::signal(libc::SIGCHLD, libc::SIG_DFL);
        libc::sigemptyset(none.as_mut_ptr());
        libc::sigprocmask(libc::SIG_SETMASK, none.as_ptr(), std::ptr::null_mut());
    }
}
