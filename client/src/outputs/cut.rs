//! Collects the streams that have lost their middle, so that no copy of them passes for whole.

use proto::segment::Output;

use crate::output_paths::output_path;

/// The streams whose middle is missing, among the outputs that a call has read.
#[derive(Clone, Debug, Default)]
pub struct CutStreams(Vec<String>);

impl CutStreams {
    pub(super) fn add(&mut self, task: u64, outputs: &[Output]) {
        let name = |it| format!("{task}/{}", String::from_utf8_lossy(output_path(it)));
        self.0.extend(outputs.iter().filter(|it| it.is_cut).map(name));
    }

    /// Returns a remark for people, or `None` if all streams are whole.
    #[must_use]
    pub fn note(self) -> Option<String> {
        (!self.0.is_empty()).then(|| {
            format!(
                "a task printed more than is kept, so the middle of {} is missing; write large \
                 results to $REMUDA_OUTPUTS",
                node::text::first_few(self.0)
            )
        })
    }
}
