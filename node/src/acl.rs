//! Reads and writes POSIX access lists, which Linux keeps in extended attributes. See acl(5).

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, setxattr};

const ACCESS: &str = "system.posix_acl_access";
const DEFAULT: &str = "system.posix_acl_default";

/// The attribute is this version, and then entries of a tag, rights and an ID, all little-endian.
const VERSION: u32 = 2;
const ENTRY_BYTES: usize = 8;

const OWNER: u16 = 0x01;
const USER: u16 = 0x02;
const GROUP: u16 = 0x04;
const MASK: u16 = 0x10;
const OTHERS: u16 = 0x20;
const NO_ID: u32 = u32::MAX;

/// Room for 1,000 entries. ext4 stores about half as many.
const LIST_BYTES: usize = 8 << 10;

/// Lets the owner use a folder, these users pass through it, and nobody else do either.
///
/// # Errors
/// [`io::ErrorKind::Unsupported`] if the file system has no access lists.
pub fn admit_only(folder: &Path, users: &BTreeSet<u32>) -> io::Result<()> {
    let named = users.iter().map(|user| (USER, 1u16, *user));
    let rest = [(GROUP, 0, NO_ID), (MASK, 1, NO_ID), (OTHERS, 0, NO_ID)];
    let mut list = VERSION.to_le_bytes().to_vec();
    for (tag, rights, id) in [(OWNER, 7, NO_ID)].into_iter().chain(named).chain(rest) {
        list.extend(tag.to_le_bytes());
        list.extend(rights.to_le_bytes());
        list.extend(id.to_le_bytes());
    }
    Ok(setxattr(folder, ACCESS, &list, XattrFlags::empty())?)
}

/// Returns the permission bits that a folder's default list leaves to new entries. Such a list takes
/// the place of the umask.
#[must_use]
pub fn default_bits(folder: &Path) -> Option<u16> {
    let mut list = [0; LIST_BYTES];
    let length = getxattr(folder, DEFAULT, &mut list[..]).ok()?;
    let (entries, _) = list.get(size_of_val(&VERSION)..length)?.as_chunks::<ENTRY_BYTES>();
    let rights = |tag: u16| {
        let entry = entries.iter().find(|entry| entry[..2] == tag.to_le_bytes())?;
        Some(u16::from(entry[2] & 7))
    };
    let of_group = rights(MASK).or(rights(GROUP))?;
    Some(rights(OWNER)? << 6 | of_group << 3 | rights(OTHERS)?)
}
