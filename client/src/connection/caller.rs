//! Finds the person for whom a client acts. In a closed cluster, the key decides that.

use proto::messages::access::AccessQuery;
use proto::status::{KeyRole, Role};

use crate::connection::blocking::Client;
use crate::error::ClientError;

/// The person for whom a client acts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The owner of the jobs that the client submits.
    pub name: String,
    /// True for an admin of a closed cluster.
    pub is_admin: bool,
}

impl Client {
    /// Returns the owner of the client's key. An open cluster believes the `claimed` name.
    pub fn caller(&self, claimed: &str) -> Result<Caller, ClientError> {
        let Some(own) = self.credentials() else {
            return Ok(Caller { name: claimed.to_owned(), is_admin: false });
        };
        let keys = self.ask(&AccessQuery::default(), &[])?;
        let found =
            keys.open::<2>().flatten().find(|(key, _)| key.public_key == own.key.public().0);
        let Some((key, [name, _])) = found else { return Ok(Caller::default()) };
        if key.role == KeyRole::Master.to_wire() {
            // This key has no name in the list, and acts as an admin under the name of its tier.
            return Ok(Caller { name: Role::Master.name().to_owned(), is_admin: true });
        }
        Ok(Caller {
            name: String::from_utf8_lossy(name).into_owned(),
            is_admin: key.role == KeyRole::Admin.to_wire(),
        })
    }
}
