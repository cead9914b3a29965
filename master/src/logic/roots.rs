//! Lists the roots for garbage collection: the files of listed jobs, the outputs of their tasks,
//! and the targets of names.
//!
//! Anything in storage that is not reachable from a root is garbage. The worker that builds the
//! live set reads the roots page by page, as of one log index.

use std::collections::BTreeMap;

use node::logic::network::Peer;
use proto::description::JobDescription;
use proto::ids::{FileId, LogIndex, RequestId};
use proto::limits;
use proto::messages::job::JobSubmit;
use proto::messages::sweep::{Root, RootList, RootQuery};
use proto::name::{self, Pointer};
use proto::record::{Records, encode};
use proto::status::{ErrorCode, RootKind};
use proto::wire::{WireUuid, bytes_of, items_of};

use super::cluster::Cluster;
use super::commands::Output;
use super::replies::send;
use super::{Effect, Master};

/// The roots as of one log index.
#[derive(Debug)]
pub(super) struct Roots {
    round: u64,
    index: LogIndex,
    roots: Vec<Root>,
}

/// The lengths of the roots, by UUID and kind.
#[derive(Debug, Default)]
struct Found(BTreeMap<(FileId, u8), u64>);

impl Found {
    fn add(&mut self, file: FileId, kind: RootKind, length: u64) {
        if !file.is_nil() {
            let known = self.0.entry((file, kind.to_wire())).or_default();
            *known = length.max(*known);
        }
    }

    /// Adds the files that a `job_submit` record refers to.
    fn add_job(&mut self, record: &[u8]) {
        let Some(Ok(record)) = Records::of(record).next() else { return };
        let Ok((_, [_, files, description])) = record.open::<JobSubmit, 3>() else { return };
        if let Ok(description) = JobDescription::decode(description) {
            for named in description.files() {
                self.add(named.file, named.kind, named.length);
            }
        }
        for &file in items_of::<WireUuid>(files).unwrap_or_default() {
            let file = FileId::from(file);
            let kinds = [RootKind::File, RootKind::Tree];
            if !kinds.iter().any(|kind| self.0.contains_key(&(file, kind.to_wire()))) {
                self.add(file, RootKind::File, 0);
            }
        }
    }
}

impl Roots {
    fn of(cluster: &Cluster) -> Roots {
        let mut found = Found::default();
        for job in cluster.jobs.values() {
            found.add_job(&job.record);
            for segment in job.segments.iter() {
                found.add(segment.file, RootKind::Segment, 0);
            }
        }
        for log in cluster.attempt_logs.values().flat_map(|logs| logs.values()) {
            found.add(log.segment, RootKind::Segment, 0);
        }
        for (_, value) in cluster.keyspace.range(name::PREFIX, &[]) {
            if let Ok(Pointer { is_tree, file, length }) = Pointer::decode(&value.bytes) {
                found.add(file, if is_tree { RootKind::Tree } else { RootKind::File }, length);
            }
        }
        let root = |((file, kind), length): ((FileId, u8), u64)| Root {
            file_uuid: file.to_wire(),
            length,
            kind,
        };
        let roots = found.0.into_iter().map(root).collect();
        Roots { round: cluster.sweeps.round(), index: cluster.applied, roots }
    }
}

impl Master {
    /// Sends one page of the roots. The request for the first page fixes the log index of the list.
    pub(super) fn list_roots(
        &mut self,
        peer: Peer,
        request: RequestId,
        query: &RootQuery,
        effects: &mut Vec<Effect>,
    ) {
        let round = self.cluster().sweeps.round();
        if query.sweep_round > round {
            let text = format!("this master is behind: it knows sweep round {round}");
            let refusal = Output::refused(ErrorCode::Busy, text);
            return self.send_refusal(peer, request, 0, &refusal, effects);
        }
        if query.index == 0 {
            self.roots = Some(Roots::of(self.cluster()));
        }
        let is_asked = |roots: &&Roots| query.index == 0 || roots.index == LogIndex(query.index);
        let Some(roots) = self.roots.as_ref().filter(is_asked) else {
            let text = "the list that was begun is no longer kept: read it from its beginning";
            let refusal = Output::refused(ErrorCode::Lapsed, text);
            return self.send_refusal(peer, request, 0, &refusal, effects);
        };
        let after = usize::try_from(query.after).unwrap_or(usize::MAX).min(roots.roots.len());
        let end = (after + limits::ROOTS_PER_LIST).min(roots.roots.len());
        let list = RootList {
            index: roots.index.0,
            root_total: roots.roots.len() as u64,
            ..RootList::default()
        };
        send(peer, request, encode(&list, &[bytes_of(&roots.roots[after..end])]), effects);
    }

    /// Drops the list once its round has a live set or has ended.
    pub(super) fn drop_roots(&mut self) {
        let sweeps = &self.member.state().sweeps;
        let is_needed = |roots: &Roots| roots.round == sweeps.round() && sweeps.mark().is_empty();
        if self.roots.as_ref().is_some_and(|roots| !is_needed(roots)) {
            self.roots = None;
        }
    }
}
