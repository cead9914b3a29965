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
    /// True if the masters keep each person's data from the other members.
    pub is_private: bool,
}

impl Client {
    /// Returns the owner of the client's key. An open cluster believes the `claimed` name.
    pub fn caller(&self, claimed: &str) -> Result<Caller, ClientError> {
        let Some(own) = self.credentials() else {
            return Ok(Caller { name: claimed.to_owned(), ..Caller::default() });
        };
        let public_key = own.key.public().0;
        let keys = self.ask(&AccessQuery { public_key, ..AccessQuery::default() }, &[])?;
        // Masters of the previous release list all keys.
        let found = keys.open::<2>().flatten().find(|(key, _)| key.public_key == public_key);
        let Some((key, [name, _])) = found else { return Ok(Caller::default()) };
        // A master's key has no name in the list, and acts as an admin under the name of its tier.
        let is_master = key.role == KeyRole::Master.to_wire();
        let name = if is_master { Role::Master.name().as_bytes() } else { name };
        Ok(Caller {
            name: String::from_utf8_lossy(name).into_owned(),
            is_admin: is_master || key.role == KeyRole::Admin.to_wire(),
            is_private: key.is_private == 1,
        })
    }

    /// Returns true if the masters keep each person's data from the other members.
    pub fn is_private(&self) -> Result<bool, ClientError> {
        Ok(self.caller("")?.is_private)
    }
}
