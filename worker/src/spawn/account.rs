//! Looks up system users, and builds the environment variables that describe the user of tasks.
//!
//! This uses the C library, because many sites keep their users outside `/etc/passwd`.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use parking_lot::Mutex;

/// The most groups of one user.
const GROUPS: i32 = 1_024;

/// An entry of the user database.
#[derive(Clone, Debug)]
pub(crate) struct Account {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    name: OsString,
    shell: OsString,
    home: OsString,
}

impl Account {
    /// Finds a user by name.
    pub(crate) fn named(name: &str) -> Option<Account> {
        let name = CString::new(name).ok()?;
        // SAFETY: `look_up` passes valid pointers, and the name is a string with a NUL.
        look_up(|entry, texts, found| unsafe {
            libc::getpwnam_r(name.as_ptr(), entry, texts.as_mut_ptr(), texts.len(), found)
        })
    }

    /// Finds a user by ID.
    pub(crate) fn numbered(uid: u32) -> Option<Account> {
        // SAFETY: `look_up` passes valid pointers.
        look_up(|entry, texts, found| unsafe {
            libc::getpwuid_r(uid, entry, texts.as_mut_ptr(), texts.len(), found)
        })
    }

    /// Returns all groups of the user.
    pub(crate) fn groups(&self) -> Vec<u32> {
        let name = CString::new(self.name.as_bytes()).unwrap_or_default();
        let mut groups = vec![self.gid; GROUPS as usize];
        let mut count = GROUPS;
        // SAFETY: the call writes at most `count` groups, which is the length of the vector.
        unsafe { libc::getgrouplist(name.as_ptr(), self.gid, groups.as_mut_ptr(), &raw mut count) };
        groups.truncate(count.clamp(1, GROUPS) as usize);
        groups
    }
}

/// The names that this process has given to user IDs, which the user database may lack.
pub(super) static GIVEN_NAMES: Mutex<BTreeMap<u32, String>> = Mutex::new(BTreeMap::new());

/// Returns `USER`, `LOGNAME`, `SHELL` and `HOME`, with defaults for an unknown user.
pub(crate) fn variables(uid: Option<u32>) -> Vec<(&'static str, OsString)> {
    let uid = uid.unwrap_or(rustix::process::geteuid().as_raw());
    let [name, shell, home] =
        Account::numbered(uid).map(|it| [it.name, it.shell, it.home]).unwrap_or_else(|| {
            let name = GIVEN_NAMES.lock().get(&uid).cloned().unwrap_or_else(|| uid.to_string());
            [name.into(), "".into(), "/".into()]
        });
    // Programs run commands through `$SHELL`, and the shell of a system user refuses to run any.
    let is_usable = !shell.is_empty()
        && ![&b"nologin"[..], b"false"].iter().any(|it| shell.as_bytes().ends_with(it));
    let shell = if is_usable { shell } else { "/bin/sh".into() };
    vec![("USER", name.clone()), ("LOGNAME", name), ("SHELL", shell), ("HOME", home)]
}

/// Runs a query of the user database with an entry, a buffer for its texts, and a result pointer.
fn look_up(
    query: impl FnOnce(*mut libc::passwd, &mut [libc::c_char], *mut *mut libc::passwd) -> i32,
) -> Option<Account> {
    // SAFETY: all zeros is a valid value of this struct of integers and pointers.
    let mut entry: libc::passwd = unsafe { std::mem::zeroed() };
    let mut texts = vec![0; 16 << 10];
    let mut found = std::ptr::null_mut();
    query(&raw mut entry, &mut texts, &raw mut found);
    let fields = [entry.pw_name, entry.pw_shell, entry.pw_dir];
    if found.is_null() || fields.iter().any(|it| it.is_null()) {
        return None;
    }
    // SAFETY: after a success each field points to a string in `texts`.
    let texts = fields.map(|it| unsafe { CStr::from_ptr(it) });
    let [name, shell, home] = texts.map(|it| OsStr::from_bytes(it.to_bytes()).to_owned());
    Some(Account { uid: entry.pw_uid, gid: entry.pw_gid, name, shell, home })
}
