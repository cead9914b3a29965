//! Lists the roots for `root_query`: the files of the keepers, without saying who keeps them.

use std::collections::BTreeMap;

use proto::access::OwnerId;
use proto::description::NamedFile;
use proto::ids::{FileId, LogIndex};
use proto::messages::sweep::Root;
use proto::status::RootKind;

use crate::logic::replicated::cluster::Cluster;

/// The roots as of one log index.
#[derive(Debug)]
pub(crate) struct Roots {
    pub(crate) round: u64,
    pub(crate) owner: OwnerId,
    pub(crate) index: LogIndex,
    pub(crate) roots: Vec<Root>,
}

impl Roots {
    /// Lists the roots of one owner, or all roots for [`OwnerId::NONE`].
    pub(crate) fn of(cluster: &Cluster, owner: OwnerId) -> Roots {
        let person = cluster.access.people.keys().find(|name| OwnerId::of(name) == owner);
        let mut lengths: BTreeMap<(FileId, u8), u64> = BTreeMap::new();
        let keepers = cluster.keepers().keepers.into_iter();
        for keeper in keepers.filter(|it| owner == OwnerId::NONE || Some(&it.owner) == person) {
            let segment = |(file, _)| NamedFile { file, kind: RootKind::Segment, length: 0 };
            for named in keeper.files.into_iter().chain(keeper.segments.into_iter().map(segment)) {
                let known = lengths.entry((named.file, named.kind.to_wire())).or_default();
                *known = named.length.max(*known);
            }
        }
        let root = |((file, kind), length): ((FileId, u8), u64)| Root {
            file_uuid: file.to_wire(),
            length,
            kind,
        };
        let roots = lengths.into_iter().map(root).collect();
        Roots { round: cluster.collections.round(), owner, index: cluster.applied, roots }
    }
}
