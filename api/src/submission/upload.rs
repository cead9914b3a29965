//! Measures and stores the local files of a job.

use client::logic::jobs::Submission;
use client::{Client, Extent, InputFrom, StoredInputs, TreeEdit, TreeProgress, of_pointer};
use proto::description::{Input, InputSource, JobDescription, Program, Runtime, WORKDIR_INPUT};
use proto::ids::JobId;
use proto::name::Pointer;
use proto::sentence::Sentence;

use super::inputs::{JobInput, Origin};
use super::job_plan::{JobPlan, ProgramFrom, Work};
use crate::error::Result;
use crate::rows::list::PlannedLines;

/// The sizes of the local parts of a job. The cluster may have some of their blocks already.
#[derive(Debug)]
pub(crate) struct Sizes {
    /// `None` for what needs no upload.
    pub(crate) program: Option<Extent>,
    pub(crate) lines: Option<Extent>,
    pub(crate) inputs: Vec<Option<Extent>>,
}

impl Sizes {
    pub(crate) fn total(&self) -> Extent {
        self.inputs.iter().chain([&self.program, &self.lines]).flatten().copied().sum()
    }
}

impl Work {
    /// Stores a local program. Returns the runtime, and the script if it is to be sent inline.
    pub(super) fn store(&self, client: &Client) -> Result<(Runtime, Vec<u8>)> {
        Ok(match self {
            Work::Command { program: ProgramFrom::Local(path), arguments } => {
                let program = Program::File(client.put_file_with(path, &mut |_| {})?.pointer.file);
                (Runtime::Command { program, arguments: arguments.clone() }, Vec::new())
            }
            Work::Command { program: ProgramFrom::Script(script), .. } => {
                (self.runtime(), script.clone())
            }
            Work::Command { .. } | Work::Noop(_) => (self.runtime(), Vec::new()),
        })
    }
}

impl JobPlan {
    /// Measures what an upload would store, and fails in the same cases. Also returns the notes on its folders.
    pub(crate) fn sizes(&self) -> Result<(Sizes, Vec<Sentence>)> {
        let program = match &self.work {
            Work::Command { program: ProgramFrom::Local(path), .. } => Some(Extent::of_path(path)?),
            Work::Command { program: ProgramFrom::Script(script), .. } => {
                Some(Extent { files: 1, bytes: script.len() as u64 })
            }
            Work::Command { .. } | Work::Noop(_) => None,
        };
        let index = self.lines.as_ref().map(PlannedLines::index);
        let lines =
            index.map(|it| Extent { files: 2, bytes: it.text_length + it.offsets.len() as u64 });
        let mut notes = Vec::new();
        let mut inputs = Vec::new();
        for input in &self.inputs {
            inputs.push(match &input.origin {
                Origin::Files(InputFrom::Local(path)) => {
                    Some(Extent::with_options(path, &self.folder_options(input), &mut notes)?)
                }
                Origin::Rows(rows) => Some(rows.extent),
                Origin::Files(_) | Origin::Import(_) => None,
            });
        }
        Ok((Sizes { program, lines, inputs }, notes))
    }

    /// Stores the program, the inputs and the lines, and returns when all is durable. Also returns the notes on
    /// the folders. The imports and the files of rows must be stored already.
    pub(super) fn upload(
        &self,
        client: &Client,
        job: JobId,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<(Submission, Vec<Sentence>)> {
        let has_files = matches!(self.work, Work::Command { program: ProgramFrom::Local(_), .. })
            || !self.inputs.is_empty()
            || self.lines.is_some();
        // Read the round before storing anything. A job without files skips the request.
        let stored_round = if has_files { client.sweep_round()? } else { 0 };
        let (runtime, script) = self.work.store(client)?;
        let lines = match &self.lines {
            None => None,
            Some(PlannedLines::Memory(list)) => Some(client.put_list(list)?),
            Some(PlannedLines::Local { path, index }) => Some(client.put_list_file(path, index)?),
        };
        let mut so_far = StoredInputs::default();
        let mut inputs = Vec::new();
        for input @ JobInput { name, entry, origin } in &self.inputs {
            let Origin::Files(from) = origin else { unreachable!("`store_pending` comes first") };
            let mut source =
                client.put_input(from, &self.folder_options(input), &mut so_far, progress)?;
            if let (InputSource::Tree { tree: file, length }, Some(path)) =
                (&source, &self.left_out)
                && name == WORKDIR_INPUT
            {
                let tree = Pointer { is_tree: true, file: *file, length: *length };
                source =
                    of_pointer(client.edit_tree(Some(tree), &[(path.clone(), TreeEdit::Remove)])?);
            }
            inputs.push(Input { name: name.clone(), source, entry: entry.clone() });
        }
        let description = JobDescription { runtime, inputs, lines, ..self.settings.clone() };
        let mut options = self.options.clone();
        if let Some(folder) = self.inputs.iter().find_map(JobInput::local_workdir) {
            options.left_out = super::left_out::names_of(folder, so_far.left_out);
        }
        let submission =
            client.submission_with(job, self.task_count, (description, &options), script)?;
        let mut submission = submission.with_files_of(stored_round);
        submission.stored_round = client.renewed(submission.stored_round);
        Ok((submission, so_far.notes))
    }
}
