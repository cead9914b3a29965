//! Remarks for people, each with a kind for programs.

/// The subject of a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NoteKind {
    /// The program, its arguments or its `#REMUDA` lines.
    Program,
    /// The array, the lines or the table.
    Tasks,
    /// The inputs, the outputs or the folder in which tasks start.
    Files,
    /// A limit that is probably not meant.
    Limits,
    /// An earlier job that was taken instead of a new one, or could not be taken.
    Reuse,
    /// A job that this one waits for or reads.
    Dependency,
    /// The job cannot start, because one that it needs has not succeeded.
    Stuck,
    /// The cluster is too small for the job.
    Cluster,
    /// An import or an export.
    Transfer,
    /// The version, the name or the tasks of a retry.
    Retry,
}

impl NoteKind {
    /// Returns the name that JSON and Python use.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            NoteKind::Program => "program",
            NoteKind::Tasks => "tasks",
            NoteKind::Files => "files",
            NoteKind::Limits => "limits",
            NoteKind::Reuse => "reuse",
            NoteKind::Dependency => "dependency",
            NoteKind::Stuck => "stuck",
            NoteKind::Cluster => "cluster",
            NoteKind::Transfer => "transfer",
            NoteKind::Retry => "retry",
        }
    }
}

/// Notes in the order in which they arose.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notes {
    kinds: Vec<NoteKind>,
    texts: Vec<String>,
}

impl Notes {
    /// Adds notes of one kind.
    pub fn add(&mut self, kind: NoteKind, texts: impl IntoIterator<Item = String>) {
        self.texts.extend(texts);
        self.kinds.resize(self.texts.len(), kind);
    }

    /// Adds all notes of another list.
    pub fn append(&mut self, other: &Notes) {
        self.kinds.extend_from_slice(&other.kinds);
        self.texts.extend_from_slice(&other.texts);
    }

    /// Replaces each text.
    pub fn reword(&mut self, new: impl Fn(&str) -> String) {
        for text in &mut self.texts {
            *text = new(text);
        }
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
