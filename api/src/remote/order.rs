//! The orders that a client gives to the tasks of a transfer, and their answers.
//!
//! A task's input is a folder with the file [`ORDER`] and numbered files. Its outputs are the file
//! [`ANSWER`] and numbered files. Clients and workers of different releases exchange these, so a
//! change is a new variant at the end of [`Order`].

use std::ops::Range;

use proto::ids::JobId;
use proto::limits::BLOCK_BYTES;
use serde::{Deserialize, Serialize};

use crate::remote::hashing::Sha256;
use crate::remote::location::{Location, S3Location};

pub const INPUT: &str = "work";
pub const ORDER: &str = "order";
pub const ANSWER: &str = "answer";

/// An output with a remark for the user, if there is one.
pub const NOTE: &str = "note";

pub const CHANGED: &str = "it changed during the transfer: run the command again";

/// The variable that tells a task that its server has answered an earlier one.
pub const KNOWN_VARIABLE: &str = "_REMUDA_SERVER_IS_KNOWN";

/// The exit code of a task whose server has refused the address or the keys.
pub const EXIT_REFUSED: u8 = 1;

/// The exit code of a task whose failure has nothing to do with credentials.
pub const EXIT_NOT_REFUSED: u8 = 3;

/// The exit code of a task whose server no longer has an upload, or will never take it.
pub const EXIT_STALE: u8 = 4;

/// The size of one request. It is a multiple of a block, and an export's task holds eight in memory.
pub const PIECE_BYTES: u64 = 16 << 20;

/// The most objects of one transfer, which is the most that a worker fetches of one tree.
pub const OBJECTS: usize = 4_000_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Order {
    /// Answers with a [`Listing`].
    List(Location),
    /// Leaves a file for each piece, except for the marker of a folder.
    Fetch(Location, Vec<Piece>),
    /// Checks the destination, and begins multipart uploads. Answers with their IDs.
    Begin {
        to: S3Location,
        overwrites: bool,
        uploads: Vec<Upload>,
    },
    /// Sends each input file. Answers with the ETags.
    Send(S3Location, Vec<Part>),
    /// Completes multipart uploads. Answers with the ETags.
    Complete(S3Location, Vec<Upload>),
    Abort(S3Location, Vec<Upload>),
    /// Answers with the worker's processor, as images name it.
    NameProcessor,
    /// Answers with the [`Image`] of a reference, for the worker's processor.
    Resolve(String),
    /// Unpacks a layer from a registry, or else the input file. Answers with its [`Member`]s, and
    /// leaves each file under its position.
    Unpack(Option<String>, Layer),
    /// Stores the outputs of a job, or those at a path, as files. Answers with their pointer and a
    /// remark.
    Gather(JobId, Vec<u8>),
    /// Answers with the [`Identity`] of a reference. It does not fail.
    Identify(String),
    /// Answers with a [`Listing`] for each. An error begins with its location.
    ListEach(Vec<Location>),
}

/// The digest of a tag if the registry tells it, and the worker's processor.
pub type Identity = Result<(Option<Sha256>, String), String>;

impl Order {
    /// Returns true if the task moves no data, and so needs no slot.
    pub fn is_question(&self) -> bool {
        matches!(
            self,
            Order::List(_)
                | Order::ListEach(_)
                | Order::NameProcessor
                | Order::Resolve(_)
                | Order::Identify(_)
        )
    }

    /// Returns true if the task acts in the name of its owner.
    pub fn needs_access(&self) -> bool {
        matches!(self, Order::Gather(..))
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Listing {
    pub objects: Vec<Object>,
    /// The part of the keys that is not a path in the folder. `None` for a single file.
    pub prefix: Option<String>,
    pub has_ranges: bool,
    pub note: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Object {
    pub key: String,
    pub length: Option<u64>,
    /// A strong ETag.
    pub tag: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Piece {
    pub object: Object,
    /// `None` for the whole object.
    pub range: Option<Range<u64>>,
}

impl Piece {
    pub fn length(&self) -> Option<u64> {
        self.range.as_ref().map(|it| it.end - it.start).or(self.object.length)
    }
}

/// A multipart upload.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Upload {
    pub key: String,
    /// The UUID of the stored file. By it, a second attempt recognises the first one's object.
    pub file: String,
    pub id: String,
    pub part_tags: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Part {
    pub key: String,
    /// The ID of the multipart upload, and the position in it. `None` for a whole object.
    pub of: Option<(String, usize)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Image {
    /// Each is `NAME=VALUE`.
    pub variables: Vec<String>,
    pub layers: Vec<Layer>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Layer {
    /// The digest in a registry, or the path in an archive.
    pub blob: String,
    pub length: u64,
    /// The digest of the layer without its compression.
    pub content: Sha256,
}

/// An entry of a layer.
#[derive(Debug, Serialize, Deserialize)]
pub struct Member {
    pub path: Vec<u8>,
    pub mode: u16,
    pub modified_s: i64,
    pub kind: Kind,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Kind {
    File,
    Folder,
    Link(Vec<u8>),
    HardLink(Vec<u8>),
    /// A device or a pipe.
    Special,
}

/// Returns an ETag in quotes. Some servers leave them out in listings.
pub fn quoted(tag: &str) -> String {
    format!("\"{}\"", tag.trim_matches('"'))
}

/// Groups requests into tasks of about 256 MiB or 1,000 requests, whichever is less.
pub fn batches<T>(mut rest: &[T], bytes: impl Fn(&T) -> u64) -> Vec<&[T]> {
    let mut all = Vec::new();
    while !rest.is_empty() {
        let mut sum = 0u64;
        let fits = |it: &&T| {
            let before = sum;
            sum = sum.saturating_add(bytes(it));
            before < 16 * PIECE_BYTES
        };
        let count = rest.iter().take(1_000).take_while(fits).count();
        all.extend(rest.split_off(..count));
    }
    all
}

/// Cuts a large object. Each piece has more than one block, so its manifest has its digests.
pub fn cut(object: &Object, may_cut: bool) -> impl Iterator<Item = Piece> {
    let length = if may_cut && object.tag.is_some() { object.length.unwrap_or(0) } else { 0 };
    let count = length.saturating_sub(BLOCK_BYTES as u64).div_ceil(PIECE_BYTES).max(1);
    let edge = move |at| if at == count { length } else { at * PIECE_BYTES };
    (0..count).map(move |at| Piece {
        object: object.clone(),
        range: (count > 1).then(|| edge(at)..edge(at + 1)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_end_stays_with_the_piece_before_it() {
        let lengths = |length| {
            let object =
                Object { length: Some(length), tag: Some("a".into()), ..Object::default() };
            cut(&object, true).filter_map(|it| it.length()).collect::<Vec<_>>()
        };
        assert_eq!((lengths(0), lengths(20 << 20)), (vec![0], vec![20 << 20]));
        assert_eq!(lengths((20 << 20) + 1), [16 << 20, (4 << 20) + 1]);
        assert_eq!(lengths((32 << 20) + 1), [16 << 20, (16 << 20) + 1]);
    }
}
