//! The mount's access to the cluster: the client library behind a trait, so that tests need no
//! cluster.
//!
//! Every call blocks for a bounded time. A transfer gives up half a minute after its first failure,
//! and a request to the masters after the client's timeout.

use std::collections::{BTreeMap, VecDeque};
use std::iter::once_with;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use client::logic::jobs::JobSelector;
use client::logic::session::CallFailure;
use client::logic::transfer::TransferError;
use client::{Client, ClientError, Named};
use proto::description::{Input, InputSource};
use proto::ids::{BlockId, FileId, JobId};
use proto::status::ErrorCode;
use proto::time::Duration;

use crate::logic::disk::{BlockName, SHARED_BYTES};
use crate::logic::inputs::ResolvedInput;
use crate::result_trees::ResultTrees;

/// The number of names per request.
const PAGE: u32 = 1_000;

/// The time to wait for one block before checking the others of its batch.
const TURN: Duration = Duration::from_millis(20);

/// The same for the last block. Short turns of many waiting threads would load the machine.
const LAST_TURN: Duration = Duration::from_secs(10);

/// An error in fetching from the cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RemoteError {
    /// The item does not exist.
    #[error("it does not exist")]
    Absent,
    /// The item may exist, but fetching it failed.
    #[error("{0}")]
    Failed(String),
}

/// The lengths of some blocks. Without its length, a large block on a slow link looks like a dead node.
pub(crate) type Lengths = BTreeMap<BlockName, u64>;

/// A callback that receives blocks one by one.
pub(crate) type BlockCallback<'a> = &'a mut dyn FnMut(BlockName, Result<Bytes, RemoteError>);

/// The source of all data that is not cached locally.
pub(crate) trait RemoteStore: Send + Sync {
    /// Fetches whole, verified blocks concurrently. Passes each to `give` soon after it arrives,
    /// without waiting for the others.
    fn blocks(&self, names: &[BlockName], lengths: &Lengths, give: BlockCallback<'_>);

    /// Fetches and verifies a range of a block of content that has `length` bytes, or all of it. Returns `None` if the
    /// block can only be had whole.
    fn range(
        &self,
        _block: BlockId,
        _length: usize,
        _range: Range<usize>,
    ) -> Option<Result<Bytes, RemoteError>> {
        None
    }

    /// Returns true if fetching a block of this length again costs about as much as caching it.
    fn is_at_hand(&self, _name: BlockName, _length: usize) -> bool {
        false
    }

    fn length(&self, file: FileId) -> Result<u64, RemoteError>;

    /// Resolves a name.
    fn name(&self, name: &str) -> Result<Named, RemoteError>;

    /// Returns the names that follow `after` (empty to start), in order, and whether there are
    /// more.
    fn names(&self, after: &str) -> Result<(Vec<Named>, bool), RemoteError>;

    fn inputs(&self, job: JobId) -> Result<Vec<(String, ResolvedInput)>, RemoteError>;
}

/// A cluster, and the results in it that are mounted.
pub(crate) struct Cluster {
    pub(crate) client: Arc<Client>,
    pub(crate) results: Arc<ResultTrees>,
}

impl Cluster {
    /// Classifies the failure to fetch a block that a tree or a manifest names. `is_awaiting` is shared
    /// by the blocks of a batch, so that they need one question to the masters, and one pause.
    fn failure_of_block(&self, error: ClientError, is_awaiting: &mut bool) -> RemoteError {
        if *is_awaiting || self.client.awaits_missing_block(&error) {
            *is_awaiting = true;
            return RemoteError::Failed(format!(
                "{error}; a storage node that is away may have it"
            ));
        }
        error.into()
    }
}

impl RemoteStore for Cluster {
    fn blocks(&self, names: &[BlockName], lengths: &Lengths, give: BlockCallback<'_>) {
        let mut begun = VecDeque::new();
        let mut of_results = Vec::new();
        let mut is_awaiting = false;
        let begin = |name: BlockName| {
            self.client.begin_shared_block(name.block, name.kind(), lengths.get(&name).copied())
        };
        for &name in names {
            match self.results.with(name.block) {
                trees if trees.is_empty() => begun.push_back((name, begin(name))),
                trees => of_results.push((name, trees)),
            }
        }
        for (name, trees) in of_results {
            // Other results, or a stored file, may have the same content.
            let from_trees =
                trees.iter().map(|tree| tree.block(&self.client, name.block).map(Bytes::from));
            let mut tries = from_trees.chain(once_with(|| begin(name).wait()?));
            let Some(first) = tries.next() else { continue };
            let found = first.or_else(|error| tries.find(Result::is_ok).unwrap_or(Err(error)));
            give(name, found.map_err(|error| self.failure_of_block(error, &mut is_awaiting)));
        }
        while let Some((name, mut block)) = begun.pop_front() {
            let fetched = match block.wait_for(if begun.is_empty() { LAST_TURN } else { TURN }) {
                Ok(Some(fetched)) => fetched,
                Ok(None) => {
                    begun.push_back((name, block));
                    continue;
                }
                Err(closed) => Err(closed.into()),
            };
            give(name, fetched.map_err(|error| self.failure_of_block(error, &mut is_awaiting)));
        }
    }

    fn range(
        &self,
        block: BlockId,
        length: usize,
        range: Range<usize>,
    ) -> Option<Result<Bytes, RemoteError>> {
        // A block that lies within a job's results is not stored under its own UUID.
        if !self.results.with(block).is_empty() {
            return None;
        }
        match self.client.begin_block_range(block, length, range).wait() {
            // The block has another length, which is reported when it is read whole.
            Ok(Err(ClientError::Transfer(TransferError::NotAFile { .. }))) => None,
            Ok(fetched) => Some(fetched.map_err(|error| self.failure_of_block(error, &mut false))),
            Err(closed) => Some(Err(ClientError::from(closed).into())),
        }
    }

    fn is_at_hand(&self, name: BlockName, length: usize) -> bool {
        !self.results.with(name.block).is_empty()
            || length > SHARED_BYTES && self.client.is_beside(name.block)
    }

    fn length(&self, file: FileId) -> Result<u64, RemoteError> {
        // An empty range fetches only the block that describes the file.
        let mut pieces = self.client.stream(file, 0..0);
        while pieces.next_piece()?.is_some() {}
        let unknown = || RemoteError::Failed("its length is unknown".to_owned());
        pieces.length().ok_or_else(unknown)
    }

    fn name(&self, name: &str) -> Result<Named, RemoteError> {
        Ok(self.client.name(name)?)
    }

    fn names(&self, after: &str) -> Result<(Vec<Named>, bool), RemoteError> {
        let page = self.client.names("", after, PAGE)?;
        Ok((page.items, page.next.is_some()))
    }

    fn inputs(&self, job: JobId) -> Result<Vec<(String, ResolvedInput)>, RemoteError> {
        let described = self.client.describe(JobSelector::Id(job))?.description;
        let described = self.client.whole_description(described)?;
        described.validate().map_err(|error| RemoteError::Failed(error.to_string()))?;
        shown(described.inputs)
    }
}

fn shown(inputs: Vec<Input>) -> Result<Vec<(String, ResolvedInput)>, RemoteError> {
    let shown = |input: Input| match input.source {
        InputSource::File { file, length, is_executable } => {
            Ok((input.name, ResolvedInput::File { file, length, is_executable }))
        }
        InputSource::Tree { tree, length } => {
            Ok((input.name, ResolvedInput::Tree { tree, length }))
        }
        InputSource::Name(name) => {
            Err(RemoteError::Failed(format!("the name {name:?} of an input was not resolved")))
        }
    };
    inputs.into_iter().map(shown).collect()
}

impl From<ClientError> for RemoteError {
    fn from(error: ClientError) -> RemoteError {
        match error {
            ClientError::NoName { .. }
            | ClientError::Name(_)
            | ClientError::Transfer(TransferError::NotFound { .. })
            | ClientError::Call(CallFailure::Refused { code: ErrorCode::NotFound, .. }) => {
                RemoteError::Absent
            }
            private if private.is_private() => RemoteError::Absent,
            other => RemoteError::Failed(node::log::chain(&other)),
        }
    }
}
