//! Builds the environment variables that describe the user of tasks.

use std::ffi::{CStr, OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use super::TaskUser;

/// Returns `USER`, `LOGNAME`, `SHELL` and `HOME`, with defaults for an unknown user.
pub(crate) fn variables(user: Option<TaskUser>) -> Vec<(&'static str, OsString)> {
    let uid = user.map_or(rustix::process::geteuid().as_raw(), |user| user.uid);
    let [name, shell, home] =
        look_up(uid).unwrap_or_else(|| [uid.to_string().into(), "".into(), "/".into()]);
    // Programs run commands through `$SHELL`, and the shell of a system user refuses to run any.
    let is_usable = !shell.is_empty()
        && ![&b"nologin"[..], b"false"].iter().any(|it| shell.as_bytes().ends_with(it));
    let shell = if is_usable { shell } else { "/bin/sh".into() };
    vec![("USER", name.clone()), ("LOGNAME", name), ("SHELL", shell), ("HOME", home)]
}

/// Returns a user's name, shell and home. Uses the C library, because HPC sites keep their users
/// outside `/etc/passwd`.
fn look_up(uid: u32) -> Option<[OsString; 3]> {
    // SAFETY: all zeros is a valid value of this struct of integers and pointers.
    let mut entry: libc::passwd = unsafe { std::mem::zeroed() };
    let (mut texts, mut found) = (vec![0; 16 << 10], std::ptr::null_mut());
    // SAFETY: the pointers are to locals that outlive the call, and the length is that of the
    // buffer.
    unsafe {
        libc::getpwuid_r(uid, &raw mut entry, texts.as_mut_ptr(), texts.len(), &raw mut found)
    };
    let fields = [entry.pw_name, entry.pw_shell, entry.pw_dir];
    if found.is_null() || fields.iter().any(|it| it.is_null()) {
        return None;
    }
    // SAFETY: after a success each field points to a string in `texts`.
    Some(fields.map(|it| OsStr::from_bytes(unsafe { CStr::from_ptr(it) }.to_bytes()).to_owned()))
}
