//! Knows the trees of results that are mounted. Storage lacks some of their blocks.

use std::sync::{Arc, Weak};

use client::ResultTree;
use parking_lot::Mutex;
use proto::ids::BlockId;

/// The trees whose blocks a mount serves, for as long as somebody else keeps them.
#[derive(Debug, Default)]
pub struct ResultTrees(Mutex<Vec<Weak<ResultTree>>>);

impl ResultTrees {
    /// Adds a tree, and forgets those that are gone.
    pub fn add(&self, tree: &Arc<ResultTree>) {
        let mut all = self.0.lock();
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(tree));
    }

    /// Returns the trees that have a block, newest first.
    pub(crate) fn with(&self, block: BlockId) -> Vec<Arc<ResultTree>> {
        let all = self.0.lock();
        all.iter().rev().filter_map(Weak::upgrade).filter(|it| it.has(block)).collect()
    }
}
