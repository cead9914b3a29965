//! Lists the files that a description refers to.

use super::{InputSource, JobDescription, Program, Runtime};
use crate::ids::FileId;
use crate::name::Pointer;
use crate::status::RootKind;

/// A file that a description refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct NamedFile {
    pub file: FileId,
    /// The kind of file, which determines the other files that it refers to.
    pub kind: RootKind,
    /// The length in bytes; 0 if the description does not include it.
    pub length: u64,
}

impl From<Pointer> for NamedFile {
    fn from(Pointer { is_tree, file, length }: Pointer) -> NamedFile {
        NamedFile { file, kind: if is_tree { RootKind::Tree } else { RootKind::File }, length }
    }
}

impl JobDescription {
    /// Returns the files of the program, the inputs, the lines and the stored part of the
    /// description. Inputs that are specified by name are omitted.
    #[must_use]
    pub fn files(&self) -> Vec<NamedFile> {
        let named = |file, kind, length| NamedFile { file, kind, length };
        let mut files = Vec::new();
        match self.runtime {
            Runtime::Command { program: Program::File(file), .. } => {
                files.push(named(file, RootKind::File, 0));
            }
            Runtime::Stored { file, length } => {
                files.push(named(file, RootKind::Description, length));
            }
            Runtime::Calls(ref calls) => {
                files.extend(calls.code.iter().chain(&calls.files).copied().map(NamedFile::from));
            }
            _ => {}
        }
        for input in &self.inputs {
            match input.source {
                InputSource::File { file, length, .. } => {
                    files.push(named(file, RootKind::File, length));
                }
                InputSource::Tree { tree, length } => {
                    files.push(named(tree, RootKind::Tree, length));
                }
                InputSource::Name(_) => {}
            }
        }
        if let Some(lines) = &self.lines {
            files.push(named(lines.text, RootKind::File, lines.text_length));
            files.push(named(lines.offsets, RootKind::File, 0));
        }
        files
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Input, Lines};
    use super::*;

    #[test]
    fn files_lists_the_program_inputs_and_lines() {
        let program = Program::File(FileId(1));
        let runtime = Runtime::Command { program, arguments: Vec::new() };
        let mut description = JobDescription::new(runtime);
        let input = |source| Input::whole("a", source);
        description.inputs = vec![
            input(InputSource::File { file: FileId(2), length: 7, is_executable: false }),
            input(InputSource::Tree { tree: FileId(3), length: 8 }),
            input(InputSource::Name("n".to_owned())),
        ];
        description.lines = Some(Lines { text: FileId(4), text_length: 9, offsets: FileId(5) });
        let found = description.files().into_iter().map(|it| (it.file.0, it.kind, it.length));
        let file = RootKind::File;
        let tree = RootKind::Tree;
        let wanted = [(1, file, 0), (2, file, 7), (3, tree, 8), (4, file, 9), (5, file, 0)];
        assert!(found.eq(wanted));
        let stored = JobDescription::new(Runtime::Stored { file: FileId(6), length: 5 });
        assert_eq!(stored.files()[0].kind, RootKind::Description);
    }
}
