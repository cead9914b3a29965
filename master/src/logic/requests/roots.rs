//! Lists the roots for garbage collection: the files of listed jobs, the outputs of their tasks,
//! and the targets of names.
//!
//! Anything in storage that is not reachable from a root is garbage. The worker that builds the
//! live set reads the roots page by page, as of one log index.

use std::collections::BTreeMap;

use proto::access::OwnerId;
use proto::description::JobDescription;
use proto::ids::{FileId, LogIndex};
use proto::messages::job::JobSubmit;
use proto::messages::sweep::Root;
use proto::name;
use proto::name::Pointer;
use proto::record::Records;
use proto::status::RootKind;
use proto::wire::{WireUuid, items_of};

use crate::logic::replicated::cluster::Cluster;

/// The roots as of one log index.
#[derive(Debug)]
pub(crate) struct Roots {
    pub(crate) round: u64,
    pub(crate) owner: OwnerId,
    pub(crate) index: LogIndex,
    pub(crate) roots: Vec<Root>,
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
    /// Lists the roots of one owner, or all roots for [`OwnerId::NONE`].
    pub(crate) fn of(cluster: &Cluster, owner: OwnerId) -> Roots {
        let mut found = RootFiles::default();
        let wanted = cluster.access.people.keys().find(|name| OwnerId::of(name) == owner);
        let is_wanted =
            |name: Option<&String>| owner == OwnerId::NONE || wanted.is_some() && name == wanted;
        for job in cluster.jobs.values().filter(|job| is_wanted(Some(&job.owner))) {
            found.add_job(&job.record);
            for segment in job.segments.iter() {
                found.add(segment.file, RootKind::Segment, 0);
            }
        }
        let logs = cluster.attempt_logs.values().filter(|_| is_wanted(None));
        for log in logs.flat_map(|logs| logs.values()) {
            found.add(log.segment, RootKind::Segment, 0);
        }
        let names = cluster.keyspace.range(name::PREFIX, &[]);
        for (_, value) in names.filter(|(key, _)| is_wanted(cluster.access.name_owners.get(*key))) {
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
        Roots { round: cluster.collections.round(), owner, index: cluster.applied, roots }
    }
}
