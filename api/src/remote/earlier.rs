//! Finds the objects that earlier imports have fetched, so that only the changed ones are fetched again.

use std::collections::BTreeMap;

use client::StoredFile;
use proto::description::InputSource;
use proto::ids::{JobId, LogIndex};
use proto::segment::OutputContent;
use proto::status::JobState;
use proto::tree::Node;

use crate::remote::error::Result;
use crate::remote::jobs::{Remote, Step, Transfers};
use crate::remote::location::Location;
use crate::remote::order::{ANSWER, ORDER, Order, Piece};

/// The number of earlier imports of one address that are read. Each has only what had changed then.
const IMPORTS: u32 = 200;

/// The pieces that are still wanted, by their identities, with their positions.
type Wanted = BTreeMap<Vec<u8>, Vec<usize>>;

impl Transfers<'_> {
    /// Returns for each piece the file that an earlier import of the user has made of it.
    pub(super) fn earlier_pieces(
        &self,
        remote: &Remote,
        pieces: &[(&Location, Piece)],
    ) -> Result<Vec<Option<StoredFile>>> {
        let mut files = vec![None; pieces.len()];
        let mut wanted = Wanted::new();
        for (at, (from, piece)) in pieces.iter().enumerate() {
            if let Some(it) = identity(from, piece) {
                wanted.entry(it).or_default().push(at);
            }
        }
        if wanted.is_empty() {
            return Ok(files);
        }
        let Some(owner) = self.owner.as_deref() else {
            return Ok(files);
        };
        let name = Step::single(remote, "import").name();
        let states = [JobState::Done, JobState::Failed, JobState::Cancelled];
        let found = self.client.search_jobs(&states, owner, &name, LogIndex(0), IMPORTS)?.items;
        for job in found.iter().filter(|it| it.name == name && it.retry_of.is_none()) {
            if wanted.is_empty() {
                break;
            }
            // What cannot be read any more is fetched again.
            let _ = self.take_pieces(job.job, &mut wanted, &mut files);
        }
        Ok(files)
    }

    fn take_pieces(
        &self,
        job: JobId,
        wanted: &mut Wanted,
        files: &mut [Option<StoredFile>],
    ) -> Result<()> {
        let client = &self.client;
        let full = client.describe_fully(job)?.0;
        let is_import =
            full.options().is_transfer && full.description.replica_count == self.replica_count;
        let Some(&InputSource::Tree { tree, .. }) =
            full.description.inputs.first().map(|it| &it.source)
        else {
            return Ok(());
        };
        let whole = client.whole(job)?;
        if !is_import || client.check_results(&whole)?.defect().is_some() {
            return Ok(());
        }
        let orders = client.read_tree(tree)?;
        // The orders have the numbers of the first job, also for a retry.
        let mut tasks = client.outputs_in(&whole, client::WholeJob::ALL);
        while let Some(task) = tasks.next_task()? {
            let outputs = task.outputs.into_iter().filter_map(|it| match it.content {
                OutputContent::File { file, length } => Some((it.name, (file, length))),
                OutputContent::Packed(_) => None,
            });
            let outputs = BTreeMap::from_iter(outputs);
            // A task writes its answer last.
            if outputs.contains_key(ANSWER.as_bytes())
                && let Some(Node::Folder(own)) =
                    orders.entry(task.task_index.to_string().as_bytes()).map(|it| &it.node)
                && let Some(Node::File { file, .. }) =
                    own.entry(ORDER.as_bytes()).map(|it| &it.node)
                && let Order::Fetch(from, pieces) = postcard::from_bytes(&client.get_bytes(*file)?)?
            {
                for (at, piece) in pieces.iter().enumerate() {
                    let Some(file) = outputs.get(at.to_string().as_bytes()) else { continue };
                    let places = identity(&from, piece).and_then(|it| wanted.remove(&it));
                    places.into_iter().flatten().for_each(|place| files[place] = Some(*file));
                }
            }
        }
        Ok(())
    }
}

/// Returns what tells the content of a piece, if its server has named a version.
fn identity(from: &Location, piece: &Piece) -> Option<Vec<u8>> {
    let server = match from {
        Location::S3(at) => &at.bucket,
        Location::Web { url, .. } => url,
    };
    piece.object.tag.as_ref().and_then(|_| postcard::to_stdvec(&(server, piece)).ok())
}
