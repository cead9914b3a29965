//! Lists the roots for garbage collection: the files of listed jobs, the outputs of their tasks,
//! and the targets of names.
//!
//! Anything in storage that is not reachable from a root is garbage. The worker that builds the
//! live set reads the roots page by page, as of one log index.

use std::collections::BTreeMap;

use proto::description::JobDescription;
use proto::ids::{FileId, LogIndex};
use proto::messages::job::JobSubmit;
use proto::messages::sweep::Root;
use proto::name;
use proto::name::Pointer;
use proto::record::Records;
use proto::status::RootKind;
use proto::wire::{WireUuid, items_of};

use super::cluster::Cluster;

/// The roots as of one log index.
#[derive(Debug)]
pub(super) struct Roots {
    pub(super) round: u64,
    pub(super) index: LogIndex,
    pub(super) roots: Vec<Root>,
}

/// The lengths of the roots, by UUID and kind.
#[derive(Debug, Default)]
struct RootFiles(BTreeMap<(FileId, u8), u64>);

impl RootFiles {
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
    pub(super) fn of(cluster: &Cluster) -> Roots {
        let mut found = RootFiles::default();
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
