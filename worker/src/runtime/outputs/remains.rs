//! Stores the outputs of a cancelled attempt, while its slot runs the next task.

use std::sync::Arc;

use super::gathering;
use crate::inputs::Prepared;
use crate::runtime::context::RuntimeContext;
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::stage::Stage;
use crate::runtime::task::{Ending, Task};

/// All that must exist until the outputs of a cancelled attempt are stored.
pub(crate) struct Remains {
    pub(crate) stage: Stage,
    /// Outputs may be links to inputs.
    pub(crate) _inputs: Option<Arc<Prepared>>,
    pub(crate) folder: TaskFolder,
}

impl Remains {
    /// Returns at once. The worker reports the attempt when the ending's upload is over.
    pub(crate) fn store(self, ending: Ending, context: &RuntimeContext, task: &Task<'_>) -> Ending {
        let delivery = context.delivery(task);
        let keeps_folder = task.spec.description.keep_scratch;
        let upload = context.uploads.in_background(task.id(), move |cancel| {
            let Remains { stage, _inputs, mut folder } = self;
            let delivered = gathering::of_cancelled(&mut folder, &stage.sources, delivery, cancel);
            drop(stage);
            if let Err(error) = if keeps_folder { folder.keep() } else { folder.remove() } {
                tracing::warn!(%error, "the folder of a task cannot be cleared");
            }
            delivered
        });
        Ending { upload: Some(upload), ..ending }
    }
}
