//! The broad subjects of notes, which programs have had since release 0.4.0.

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
