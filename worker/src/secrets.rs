//! The secrets of one job, and the hiding of their values in what its tasks print.
//!
//! A mask has the length of the value, so the offsets of live output stay valid.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::{fmt, io};

use memchr::memmem;
use proto::secret::MASKED_BYTES;

pub(crate) const MASK: u8 = b'*';

/// The shortest part of a value that is hidden by itself. Shorter ones are mostly syntax.
const PART_BYTES: usize = 12;

/// The bytes of a file that are masked at once.
const PIECE_BYTES: usize = 1 << 20;

/// Names and values. Clones share them.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Secrets {
    values: Arc<[(String, Vec<u8>)]>,
    hidden: Arc<[Vec<u8>]>,
}

impl fmt::Debug for Secrets {
    /// Leaves the values out.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.values.iter().map(|it| &it.0)).finish()
    }
}

impl Secrets {
    pub(crate) fn new(values: Vec<(String, Vec<u8>)>) -> Secrets {
        let hidden = values.iter().flat_map(|it| forms_of(it.1.trim_ascii())).collect();
        Secrets { values: values.into(), hidden }
    }

    pub(crate) fn variables(&self) -> impl Iterator<Item = (OsString, OsString)> {
        self.values.iter().map(|(name, value)| (name.into(), OsString::from_vec(value.clone())))
    }

    /// Returns the texts to hide.
    pub(crate) fn hidden(&self) -> impl Iterator<Item = &[u8]> {
        self.hidden.iter().map(Vec::as_slice)
    }

    /// Returns how many bytes before and after a part of a stream [`Secrets::mask`] must see.
    pub(crate) fn margin(&self) -> usize {
        self.hidden().map(<[u8]>::len).max().unwrap_or(0)
    }

    /// Hides the values. Returns true if there were any.
    pub(crate) fn mask(&self, bytes: &mut [u8]) -> bool {
        // Values may overlap, so all are found before one is hidden.
        let mut is_hidden = Vec::new();
        for text in self.hidden() {
            for at in memmem::find_iter(bytes, text) {
                is_hidden.resize(bytes.len(), false);
                is_hidden[at..at + text.len()].fill(true);
            }
        }
        bytes.iter_mut().zip(&is_hidden).filter(|it| *it.1).for_each(|(byte, _)| *byte = MASK);
        !is_hidden.is_empty()
    }

    /// Returns the length of the longest end of a growing stream that may become a value.
    pub(crate) fn undecided(&self, bytes: &[u8]) -> usize {
        let begun = |text: &[u8]| (1..text.len()).rfind(|it| bytes.ends_with(&text[..*it]));
        self.hidden().filter_map(begun).max().unwrap_or(0)
    }

    /// Hides the values in a stream that has ended. Returns true if there were any.
    pub(crate) fn mask_file(&self, file: &File, length: u64) -> io::Result<bool> {
        // `before` has the end of the previous piece as it was without masks.
        let margin = self.margin();
        let mut before = Vec::new();
        let mut has_values = false;
        for offset in (0..length).step_by(PIECE_BYTES) {
            let mut bytes = before;
            let left = (length - offset) as usize;
            let piece = bytes.len()..bytes.len() + left.min(PIECE_BYTES);
            bytes.resize(piece.start + left.min(PIECE_BYTES + margin), 0);
            file.read_exact_at(&mut bytes[piece.start..], offset)?;
            before = bytes[piece.end.saturating_sub(margin)..piece.end].to_vec();
            if self.mask(&mut bytes) {
                file.write_all_at(&bytes[piece], offset)?;
                has_values = true;
            }
        }
        Ok(has_values)
    }
}

/// Returns a value, its form in the trace of a shell, and its long parts. A program may print it with
/// other line ends, indentation or quotes.
fn forms_of(value: &[u8]) -> BTreeSet<Vec<u8>> {
    let traced = value.split(|it| *it == b'\'').collect::<Vec<_>>().join(&br"'\''"[..]);
    let parts = value.split(|it| *it == b'\n').chain(value.split(|it| b"\n\"".contains(it)));
    let parts = parts.map(<[u8]>::trim_ascii).filter(|it| it.len() >= PART_BYTES);
    parts.chain([value, &traced]).filter(|it| it.len() >= MASKED_BYTES).map(Vec::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masked(values: &[&str], text: &str) -> String {
        let secrets = Secrets::new(values.iter().map(|it| ("A".into(), (*it).into())).collect());
        let mut bytes = text.as_bytes().to_vec();
        assert_eq!(secrets.mask(&mut bytes), bytes != text.as_bytes());
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn values_across_two_pieces_of_a_file_are_hidden() {
        let secrets = Secrets::new(["abcde", "defg"].map(|it| ("A".into(), it.into())).into());
        for length in PIECE_BYTES - 8..=PIECE_BYTES {
            let file = tempfile::NamedTempFile::new().unwrap();
            let start = ".".repeat(length);
            std::fs::write(&file, format!("{start}abcdefg.")).unwrap();
            assert!(secrets.mask_file(file.as_file(), length as u64 + 8).unwrap());
            let kept = std::fs::read_to_string(&file).unwrap();
            assert_eq!(kept.strip_prefix(&start), Some("*******."));
        }
    }

    #[test]
    fn whole_values_and_their_long_lines_are_hidden() {
        assert_eq!(masked(&["a.*b\n"], "axxb a.*b."), "axxb ****.");
        assert_eq!(masked(&["abcd", "abcdef", "efgh"], "-abcdefgh-"), "-********-");
        assert_eq!(masked(&["1"], "1 2 1"), "1 2 1");
        assert_eq!(masked(&["ab'c"], r"+ echo 'ab'\''c'"), "+ echo '*******'");
        assert_eq!(masked(&[r#"{"a": "twelve bytes"}"#], "{a: twelve bytes}"), "{a: ************}");
        let json = "{\r\n  \"key\": \"hunter2\"\r\n}";
        assert_eq!(masked(&[json], "{ \"key\": \"hunter2\" }"), "{ **************** }");
    }
}
