//! Names: mutable pointers to files and trees, stored in the masters' keyspace.
//!
//! This module defines the valid names and the encoding of their keys and values. See the `client`
//! crate for setting, listing and resolving names.

use std::fmt;

use crate::ids::FileId;
use crate::limits::{FILE_BYTES, NAME_BYTES};
use crate::wire::WireUuid;

/// The prefix of the keys of all names.
pub const PREFIX: &[u8] = b"name/";

const MODE_PREFIX: &[u8] = b"mode/";

/// The prefix of [`shared_key`].
pub const SHARED_PREFIX: &[u8] = b"shared/";

/// The key that pauses garbage collection while it exists. A restore sets it.
pub const PAUSED_KEY: &[u8] = b"setting/deletion_paused";

/// The key with the round of garbage collection in which the last upload without a name has ended, as a
/// decimal number. A shortage of space does not shorten that round or the next.
pub const UNNAMED_ROUND_KEY: &[u8] = b"upload/unnamed_round";

const VERSION: u8 = 1;
const FILE: u8 = 1;
const TREE: u8 = 2;

/// The file or tree that a name points to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Pointer {
    /// True if the target is a tree.
    pub is_tree: bool,
    /// The file, or the tree file.
    pub file: FileId,
    /// The length of `file` in bytes.
    pub length: u64,
}

/// The error for an invalid name or pointer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameError {
    /// The text is not a valid name.
    Name {
        /// The text, truncated.
        text: String,
    },
    /// The value is not a pointer that this version can decode.
    Value,
}

impl fmt::Display for NameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NameError::Name { text } => write!(
                f,
                "{text:?} is no name: it takes 1 to {NAME_BYTES} bytes without slash and control \
                 characters, and neither . nor .."
            ),
            NameError::Value => f.write_str("the name points to what this version does not know"),
        }
    }
}

impl std::error::Error for NameError {}

/// Returns the keyspace key of a name.
///
/// # Errors
/// [`NameError::Name`] if the name is empty or too long, contains a slash or control characters, or
/// is `.` or `..`. Names must be valid file names, because the mount shows them in one folder.
pub fn key(name: &str) -> Result<Vec<u8>, NameError> {
    let is_name = (1..=NAME_BYTES).contains(&name.len())
        && !name.contains(|it: char| it == '/' || it.is_control())
        && !matches!(name, "." | "..");
    if is_name {
        Ok([PREFIX, name.as_bytes()].concat())
    } else {
        Err(NameError::Name { text: name.chars().take(80).collect() })
    }
}

/// Returns the name in a key, or `None` if the key does not belong to a name.
#[must_use]
pub fn of_key(found: &[u8]) -> Option<&str> {
    let name = std::str::from_utf8(found.strip_prefix(PREFIX)?).ok()?;
    key(name).is_ok().then_some(name)
}

impl Pointer {
    /// Encodes the pointer, little-endian: a version, the kind, the UUID (upper, lower) and the
    /// length.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let kind = if self.is_tree { TREE } else { FILE };
        let mut bytes = vec![VERSION, kind];
        bytes.extend_from_slice(bytemuck::bytes_of(&self.file.to_wire()));
        bytes.extend_from_slice(&self.length.to_le_bytes());
        bytes
    }

    /// Decodes a pointer.
    ///
    /// # Errors
    /// [`NameError::Value`] for any bytes that [`Pointer::encode`] does not produce.
    pub fn decode(bytes: &[u8]) -> Result<Pointer, NameError> {
        let Some(([VERSION, kind], rest)) = bytes.split_first_chunk::<2>() else {
            return Err(NameError::Value);
        };
        let Some((uuid, length)) = rest.split_first_chunk::<16>() else {
            return Err(NameError::Value);
        };
        let Ok(length) = <[u8; 8]>::try_from(length) else {
            return Err(NameError::Value);
        };
        let is_tree = match *kind {
            FILE => false,
            TREE => true,
            _ => return Err(NameError::Value),
        };
        let length = u64::from_le_bytes(length);
        if length > FILE_BYTES {
            return Err(NameError::Value);
        }
        let uuid: WireUuid = bytemuck::pod_read_unaligned(uuid);
        Ok(Pointer { is_tree, file: FileId(uuid.value()), length })
    }
}

/// Returns the key of a name's permissions. The value under that key is the name's value followed
/// by the mode (16 bits, little-endian).
#[must_use]
pub fn mode_key(name: &str) -> Vec<u8> {
    [MODE_PREFIX, name.as_bytes()].concat()
}

/// Returns the key that exists while all members may read a name. It goes with the name.
#[must_use]
pub fn shared_key(name: &[u8]) -> Vec<u8> {
    [SHARED_PREFIX, name].concat()
}

/// Returns the name that a key is about: as its target, its permissions, or its being shared.
#[must_use]
pub fn subject_of(key: &[u8]) -> Option<&[u8]> {
    [PREFIX, MODE_PREFIX, SHARED_PREFIX].into_iter().find_map(|prefix| key.strip_prefix(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_file_names_are_names() {
        let longest = "n".repeat(NAME_BYTES);
        for good in ["a", "data set", "...", "ü", &longest] {
            let key = key(good).unwrap();
            assert_eq!(of_key(&key), Some(good));
        }
        for bad in ["", ".", "..", "a/b", "../a", "a\0", "a\n", &format!("{longest}n")] {
            assert!(key(bad).is_err(), "{bad:?}");
        }
        for other in [&b"names/a"[..], b"name/", b"name/\xff", b"name/a/b", b""] {
            assert_eq!(of_key(other), None);
        }
    }

    #[test]
    fn a_pointer_has_one_encoding_and_other_bytes_are_refused() {
        let pointer = Pointer { is_tree: true, file: FileId(0x0102 << 64 | 0x03), length: 0x0405 };
        let bytes = pointer.encode();
        assert_eq!(
            bytes,
            [1, 2, 2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 5, 4, 0, 0, 0, 0, 0, 0]
        );
        assert_eq!(Pointer::decode(&bytes), Ok(pointer));
        let file = Pointer { is_tree: false, ..pointer };
        assert_eq!(Pointer::decode(&file.encode()), Ok(file));
        for length in 0..bytes.len() {
            assert_eq!(Pointer::decode(&bytes[..length]), Err(NameError::Value));
        }
        for (at, value) in [(0, 2), (1, 0), (1, 3), (25, 0xff)] {
            let mut bytes = bytes.clone();
            bytes[at] = value;
            assert_eq!(Pointer::decode(&bytes), Err(NameError::Value), "{at}");
        }
        assert!(Pointer::decode(&[&bytes[..], &[0]].concat()).is_err());
    }
}
