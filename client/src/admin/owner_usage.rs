//! Lists the owners with their settings and use.

use proto::messages::owner::{OwnerEntry, OwnerQuery};

use crate::connection::blocking::Client;
use crate::error::ClientError;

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
}
