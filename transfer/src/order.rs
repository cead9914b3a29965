//! The orders that a client gives to the tasks of a transfer, and their answers.
//!
//! A task's input is a folder with the file [`ORDER`] and numbered files. Its outputs are the file
//! [`ANSWER`] and numbered files. Clients and workers of different releases exchange these, so a
//! change is a new variant at the end of [`Order`].

use std::ops::Range;

use proto::ids::JobId;
use proto::limits::BLOCK_BYTES;
use serde::{Deserialize, Serialize};

use crate::hashing::Sha256;
use crate::location::{Location, S3Location};

pub(crate) const INPUT: &str = "work";
pub(crate) const ORDER: &str = "order";
pub(crate) const ANSWER: &str = "answer";

/// An output with a remark for the user, if there is one.
pub(crate) const NOTE: &str = "note";

/// The exit code of a task whose failure has nothing to do with credentials.
pub(crate) const EXIT_NOT_REFUSED: u8 = 3;

/// The size of one request. It is a multiple of a block, and an export's task holds eight in memory.
pub(crate) const PIECE_BYTES: u64 = 16 << 20;

/// The most objects of one transfer, which is the most that a worker fetches of one tree.
pub(crate) const OBJECTS: usize = 4_000_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Order {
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
}

/// The digest of a tag if the registry tells it, and the worker's processor.
pub(crate) type Identity = Result<(Option<Sha256>, String), String>;

impl Order {
    /// Returns true if the task moves no data, and so needs no slot.
    pub(crate) fn is_question(&self) -> bool {
        matches!(
            self,
            Order::List(_) | Order::NameProcessor | Order::Resolve(_) | Order::Identify(_)
        )
    }

    /// Returns true if the task acts in the name of its owner.
    pub(crate) fn needs_access(&self) -> bool {
        matches!(self, Order::Gather(..))
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(crate) objects: Vec<Object>,
    /// The part of the keys that is not a path in the folder. `None` for a single file.
    pub(crate) prefix: Option<String>,
    pub(crate) has_ranges: bool,
    pub(crate) note: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Object {
    pub(crate) key: String,
    pub(crate) length: Option<u64>,
    /// A strong ETag.
    pub(crate) tag: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) object: Object,
    /// `None` for the whole object.
    pub(crate) range: Option<Range<u64>>,
}

impl Piece {
    pub(crate) fn length(&self) -> Option<u64> {
        self.range.as_ref().map(|it| it.end - it.start).or(self.object.length)
    }
}

/// A multipart upload.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Upload {
    pub(crate) key: String,
    /// The UUID of the stored file. By it, a second attempt recognises the first one's object.
    pub(crate) file: String,
    pub(crate) id: String,
    pub(crate) part_tags: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) key: String,
    /// The ID of the multipart upload, and the position in it. `None` for a whole object.
    pub(crate) of: Option<(String, usize)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Image {
    /// Each is `NAME=VALUE`.
    pub(crate) variables: Vec<String>,
    pub(crate) layers: Vec<Layer>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Layer {
    /// The digest in a registry, or the path in an archive.
    pub(crate) blob: String,
    pub(crate) length: u64,
    /// The digest of the layer without its compression.
    pub(crate) content: Sha256,
}

/// An entry of a layer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) path: Vec<u8>,
    pub(crate) mode: u16,
    pub(crate) modified_s: i64,
    pub(crate) kind: Kind,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Kind {
    File,
    Folder,
    Link(Vec<u8>),
    HardLink(Vec<u8>),
    /// A device or a pipe.
    Special,
}

/// Groups requests into tasks of about 256 MiB or 1,000 requests, whichever is less.
pub(crate) fn batches<T>(mut rest: &[T], bytes: impl Fn(&T) -> u64) -> Vec<&[T]> {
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
pub(crate) fn cut(object: &Object, may_cut: bool) -> impl Iterator<Item = Piece> {
    let length = object.length.filter(|_| may_cut && object.tag.is_some()).unwrap_or(0);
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
