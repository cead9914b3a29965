//! Adds keys to the access list of a closed cluster, and revokes them.

use std::path::Path;

use client::{Client, ClientError};
use node::keys::{Credentials, KeyFile, KeyPair};
use proto::access::PublicKey;
use proto::ids::MachineId;
use proto::messages::access::{AccessInvite, AccessJoin, AccessRevoke};
use proto::status::KeyRole;
use proto::time::Duration;

use crate::error::{Error, Result};

/// The timeout of commands for requests to the masters. It covers several elections.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// The lifetime of a person's invitation.
pub const DAY: Duration = Duration::from_secs(86_400);

/// Draws the key of an invitation and enters it into the access list.
pub fn invite(
    client: &Client,
    role: KeyRole,
    name: &str,
    use_count: u64,
    lifetime: Duration,
) -> Result<KeyPair> {
    if role == KeyRole::Person {
        super::privacy::refuse_idling_by_newcomer(client, name)?;
    }
    let key = KeyPair::generate().map_err(|error| Error::cannot("draw a key", &error))?;
    let invite = AccessInvite {
        public_key: key.public().0,
        role: role.to_wire(),
        use_count,
        lifetime_us: lifetime.as_micros(),
        ..AccessInvite::default()
    };
    client.ask(&invite, &[name.as_bytes()])?;
    Ok(key)
}

/// Connects with the key of an invitation or of a node.
pub fn connect_as(credentials: &Credentials) -> Result<Client> {
    let masters = credentials.masters.clone();
    let own = Some(credentials.clone());
    let mut client = Client::connect_as(masters, own, MachineId(0))?;
    client.set_timeout(TIMEOUT);
    Ok(client)
}

/// Enters a new key into the access list and stores it at `path`. Returns its role and the name of
/// its person.
///
/// The key is on disk before the masters hear of it, so that an attempt that was cut off can be
/// repeated with an invitation that works only once.
pub fn accept(
    invitation: &Credentials,
    path: &Path,
    join: AccessJoin,
    name: &str,
) -> Result<(KeyRole, String)> {
    let pending = path.with_extension("pending.toml");
    let failed = |error: &dyn std::error::Error| {
        Error::cannot(format!("store the key in {}", path.display()), error)
    };
    let key = KeyFile::key_or_new(&pending).map_err(|it| failed(&it))?;
    let join = AccessJoin { public_key: key.public().0, ..join };
    let reply = connect_as(invitation)?.ask(&join, &[name.as_bytes()])?;
    let (joined, [name]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
    let file = KeyFile { addresses: invitation.masters.clone(), key: Some(key) };
    file.write(path).and_then(|()| std::fs::remove_file(&pending)).map_err(|it| failed(&it))?;
    let role = KeyRole::from_wire(joined.role).unwrap_or(KeyRole::Unknown);
    Ok((role, String::from_utf8_lossy(name).into_owned()))
}

/// Revokes one key.
pub fn revoke(client: &Client, PublicKey(public_key): PublicKey) -> Result<()> {
    client.ask(&AccessRevoke { public_key, ..AccessRevoke::default() }, &[b""])?;
    Ok(())
}

/// Revokes all keys of a person.
pub fn revoke_person(client: &Client, name: &str) -> Result<()> {
    client.ask(&AccessRevoke::default(), &[name.as_bytes()])?;
    Ok(())
}
