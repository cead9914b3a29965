//! Lists the owners with their settings and use, and counts their bytes.

use proto::access::OwnerId;
use proto::description::NamedFile;
use proto::messages::owner::{OwnerEntry, OwnerQuery};
use proto::messages::sweep::{Root, RootQuery};
use proto::status::RootKind;
use proto::wire::{WireUuid, items_of};

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::referred::ReferencedBlocks;

/// The settings of an owner and their use of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OwnerUsage {
    pub name: String,
    /// The user that runs the owner's tasks on workers with `user = "owner"`; may be empty.
    pub system_user: String,
    /// The numbers.
    pub entry: OwnerEntry,
}

impl Client {
    /// Lists the people of a closed cluster, and the other owners of unfinished jobs.
    pub fn owners(&self) -> Result<Vec<OwnerUsage>, ClientError> {
        let reply = self.ask(&OwnerQuery::default(), &[])?;
        let usage = |(entry, parts): (OwnerEntry, [&[u8]; 2])| {
            let [name, system_user] = parts.map(|it| String::from_utf8_lossy(it).into_owned());
            OwnerUsage { name, system_user, entry }
        };
        reply.open().map(|record| record.map(usage)).collect()
    }

    /// Counts the bytes of one replica of everything that a person's jobs and names refer to.
    /// Returns `None` as soon as `is_cancelled` returns true.
    pub fn count_bytes(
        &self,
        person: &str,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Option<u64>, ClientError> {
        let mut visit = |_| {};
        let mut referred = ReferencedBlocks::new(self, &mut visit);
        let owner_uuid = WireUuid::new(OwnerId::of(person).0);
        let mut query = RootQuery { owner_uuid, ..RootQuery::default() };
        loop {
            let reply = self.ask(&query, &[])?;
            let (list, [roots]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
            let roots = items_of::<Root>(roots).unwrap_or_default();
            for root in roots {
                if is_cancelled() {
                    return Ok(None);
                }
                let kind = RootKind::from_wire(root.kind).ok_or(ClientError::OtherAnswer)?;
                referred.walk(&NamedFile {
                    file: root.file_uuid.into(),
                    kind,
                    length: root.length,
                })?;
            }
            (query.index, query.after) = (list.index, query.after + roots.len() as u64);
            if roots.is_empty() || query.after >= list.root_total {
                return Ok(Some(referred.byte_count));
            }
        }
    }
}
