//! The labels of a job. They are not part of its description, so they never make two jobs differ.

use serde::{Deserialize, Serialize};

use crate::ids::FileId;

/// Facts about a job that no worker needs. A later field is stored behind these.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Labels {
    /// The local name of a program or script that was uploaded, or the command of `remuda run`.
    pub program: String,
    /// The names of all columns of its table.
    pub header: Vec<String>,
    /// The content that a program of `--in-place` had at the submission.
    pub program_in_place: Option<FileId>,
    /// The full local path of `--workdir`, where a retry finds a repaired program.
    pub workdir: Option<Vec<u8>>,
    /// The version that a retry runs, or 0 if only a comparison of the descriptions tells.
    pub version: u32,
}

impl Labels {
    /// The maximum size of the encoding.
    pub const BYTES: usize = 32 << 10;

    /// Encodes the labels. It leaves out a header that is too long.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let bytes = postcard::to_stdvec(self).expect("labels have an encoding");
        if bytes.len() > Labels::BYTES && !self.header.is_empty() {
            return Labels { header: Vec::new(), ..self.clone() }.encode();
        }
        bytes
    }

    /// Decodes labels. A job of a release before 0.4.0 has none.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Labels {
        postcard::from_bytes(bytes).unwrap_or_default()
    }
}
