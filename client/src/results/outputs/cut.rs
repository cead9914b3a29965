//! Collects the streams that have lost their middle, so that no copy of them passes for whole.

use std::ops::Range;

use proto::segment::Output;
use proto::status::OutputKind;

use super::left_files::TaskFiles;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::WholeJob;
use crate::results::output_paths::output_path;

/// The streams whose middle is missing, among the outputs that a call has read.
#[derive(Clone, Debug, Default)]
pub struct CutStreams {
    names: Vec<String>,
    /// The first file that a job does not get, because its task has merely left it.
    withheld: Option<String>,
}

impl CutStreams {
    pub(super) fn add(&mut self, task: u64, outputs: &[Output]) {
        let name = |it| format!("{task}/{}", String::from_utf8_lossy(output_path(it)));
        self.names.extend(outputs.iter().filter(|it| it.is_cut).map(name));
    }

    pub(super) fn add_withheld(&mut self, task: u64, files: &TaskFiles) {
        let name = |it: &Output| format!("{task}/{}", String::from_utf8_lossy(&it.name));
        self.withheld = self.withheld.take().or_else(|| files.withheld().map(name));
    }

    /// Returns a remark for a job that has read whole tasks, and lacks all their files.
    #[must_use]
    pub fn note_of_withheld(&self) -> Option<String> {
        let example = self.withheld.as_ref()?;
        Some(format!(
            "the files that tasks have merely left, such as {example}, are missing: name them with \
             --output in their job, or by their path in this input"
        ))
    }

    /// Returns a remark for people, or `None` if all streams are whole.
    #[must_use]
    pub fn note(self) -> Option<String> {
        (!self.names.is_empty()).then(|| {
            format!(
                "a task printed more than is kept, so the middle of {} is missing; write large \
                 results to $REMUDA_OUTPUTS",
                node::text::first_few(self.names)
            )
        })
    }
}

impl Client {
    /// Returns true if the standard output of a task lacks its middle. Workers before 0.4.0 cut it.
    pub(crate) fn has_cut_stdout(
        &self,
        whole: &WholeJob,
        tasks: &[Range<u64>],
    ) -> Result<bool, ClientError> {
        let mut sections = self.sections_in(whole, tasks);
        while let Some(section) = sections.next_section()? {
            let mut outputs = section.outputs()?.into_iter().flat_map(|it| it.outputs);
            if outputs.any(|it| it.is_cut && it.kind == OutputKind::Stdout) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
