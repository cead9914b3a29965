//! Remarks for people, each with a code for programs.

mod catalogue;
mod kind;
mod stored;

use std::ops::Range;

use proto::sentence::Sentence;

pub use self::catalogue::{CATALOGUE, CatalogueEntry, Code, RunReason};
pub use self::kind::NoteKind;
pub use self::stored::write_notice;
pub(crate) use self::stored::{last_notices, notices_among, read_notice};

/// Notes in the order in which they arose.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notes {
    kinds: Vec<NoteKind>,
    codes: Vec<Code>,
    texts: Vec<String>,
    /// The places of the options in each text.
    flags: Vec<Vec<Range<usize>>>,
}

impl Notes {
    /// Adds notes of one kind.
    pub fn add(&mut self, kind: NoteKind, texts: impl IntoIterator<Item = String>) {
        self.push_as(kind, Code::Other, texts);
    }

    /// Adds all notes of another list.
    pub fn append(&mut self, other: &Notes) {
        self.kinds.extend_from_slice(&other.kinds);
        self.codes.extend_from_slice(&other.codes);
        self.texts.extend_from_slice(&other.texts);
        self.flags.extend_from_slice(&other.flags);
    }

    /// Replaces each text.
    #[doc(hidden)]
    pub fn reword(&mut self, new: impl Fn(Sentence) -> Sentence) {
        let sentences = Vec::from_iter(self.sentences().map(new));
        (self.texts, self.flags) = sentences.into_iter().map(|it| (it.text, it.flags)).unzip();
    }

    #[doc(hidden)]
    pub fn sentences(&self) -> impl Iterator<Item = Sentence> {
        let pairs = self.texts.iter().cloned().zip(self.flags.iter().cloned());
        pairs.map(|(text, flags)| Sentence { text, flags })
    }

    /// Returns the texts alone.
    #[must_use]
    pub fn texts(&self) -> &[String] {
        &self.texts
    }

    /// Returns each text with its kind.
    pub fn iter(&self) -> impl Iterator<Item = (NoteKind, &str)> {
        self.kinds.iter().copied().zip(self.texts.iter().map(String::as_str))
    }
}

impl Notes {
    /// Adds notes of one code.
    pub fn push(&mut self, code: Code, texts: impl IntoIterator<Item: Into<Sentence>>) {
        self.push_as(code.kind(), code, texts);
    }

    /// Works like [`Notes::push`], where a release has given such notes another kind.
    pub fn push_as(
        &mut self,
        kind: NoteKind,
        code: Code,
        texts: impl IntoIterator<Item: Into<Sentence>>,
    ) {
        for Sentence { text, flags } in texts.into_iter().map(Into::into) {
            self.texts.push(text);
            self.flags.push(flags);
        }
        self.kinds.resize(self.texts.len(), kind);
        self.codes.resize(self.texts.len(), code);
    }

    /// Returns each text with its code.
    pub fn coded(&self) -> impl Iterator<Item = (Code, &str)> {
        self.codes.iter().copied().zip(self.texts.iter().map(String::as_str))
    }

    #[must_use]
    pub fn code_names(&self) -> Vec<&'static str> {
        self.codes.iter().map(|code| code.name()).collect()
    }
}
