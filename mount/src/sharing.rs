//! Reads cached blocks for other workers.

use std::sync::Arc;

use proto::ids::BlockId;

use crate::blocks::Blocks;
use crate::logic::disk::BlockName;
use crate::thread_pool::ThreadPool;

pub struct Sharing {
    pub(crate) blocks: Arc<Blocks>,
    /// A thread of its own, because those that fetch may all wait for other workers.
    pub(crate) thread: ThreadPool,
}

impl Sharing {
    /// Passes a block of content to `then` on another thread, if the cache has it or is fetching it.
    pub fn share(&self, block: BlockId, then: impl FnOnce(Option<&[u8]>) + Clone + Send + 'static) {
        let blocks = Arc::clone(&self.blocks);
        let later = then.clone();
        if !self.thread.submit(move |_| blocks.share(BlockName::content(block), later)) {
            then(None);
        }
    }
}
