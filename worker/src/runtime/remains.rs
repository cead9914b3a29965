//! Stores the outputs of a cancelled attempt, while its slot runs the next task.

use std::sync::Arc;

use super::context::RuntimeContext;
use super::folder::TaskFolder;
use super::outputs;
use super::stage::Stage;
use super::task::{Ending, Task};
use crate::inputs::Prepared;

/// All that must exist until the outputs of a cancelled attempt are stored.
pub(super) struct Remains {
    pub(super) stage: Stage,
    /// Outputs may be links to inputs.
    pub(super) _inputs: Option<Arc<Prepared>>,
    pub(super) folder: TaskFolder,
}

impl Remains {
    /// Returns at once. The worker reports the attempt when the ending's upload is over.
    pub(super) fn store(self, ending: Ending, context: &RuntimeContext, task: &Task<'_>) -> Ending {
        let delivery = context.delivery(task);
        let keeps_folder = task.spec.description.keep_scratch;
        let upload = context.uploads.in_background(task.id(), move |cancel| {
            let Remains { stage, _inputs, mut folder } = self;
            let delivered = outputs::of_cancelled(&mut folder, &stage.sources, delivery, cancel);
            drop(stage);
            if let Err(error) = if keeps_folder { folder.keep() } else { folder.remove() } {
                tracing::warn!(%error, "the folder of a task cannot be cleared");
            }
            delivered
        });
        Ending { upload: Some(upload), ..ending }
    }
}
