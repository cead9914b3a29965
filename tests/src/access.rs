//! The keys of a simulated closed cluster. Only the masters check them.
//!
//! The simulated network encrypts nothing. It proves a sender's key by deriving it from the routing
//! ID.

use master::logic::replicated::applying::commands::{ClientChange, Command, RequestKey};
use master::logic::replicated::applying::output::Output;
use master::logic::replicated::cluster::Cluster;
use proto::access::{Permit, PublicKey};
use proto::ids::{LogIndex, NodeId, RequestId};
use proto::messages::access::{AccessInvite, AccessJoin, ClusterSecure};
use proto::messages::secret::SecretSet;
use proto::record::encode;
use proto::status::KeyRole;
use proto::wire::bytes_of;

use crate::process::id::node_id;

/// The most processes of one kind.
const PLACES: usize = 5;

/// The place of the worker that only closed clusters have, and whose key is revoked.
pub(crate) const REVOKED_PLACE: usize = PLACES - 1;

pub(crate) fn revoked_worker() -> NodeId {
    node_id(b'w', REVOKED_PLACE, 0)
}

/// Returns the key of a process. It stays the same when the process restarts.
pub(crate) fn key_of(node: NodeId) -> PublicKey {
    let mut key = [0; 32];
    key[..16].copy_from_slice(&(node.0 >> 32).to_be_bytes());
    PublicKey(key)
}

/// Returns the first state of a closed cluster, with a key for every process. The client `p1` is
/// an admin. Every other client but `k1` is an ordinary person of its own.
pub(crate) fn founded() -> Cluster {
    let mut cluster = Cluster::founded();
    let mut request = RequestId(0);
    let mut apply = |key: Option<PublicKey>, record: Vec<u8>| {
        request = request.next();
        let requester = RequestKey { client: NodeId(1), request, session_index: LogIndex(0) };
        let change = ClientChange::Message { record };
        let command = match key {
            Some(key) => Command::Keyed(key, requester, change),
            None => Command::Client(requester, change),
        };
        let output = cluster.apply(LogIndex(1), 0, command);
        assert!(matches!(output, Output::Reply { .. }), "{output:?}");
    };
    for place in 0..PLACES {
        let tiers = [(b'm', KeyRole::Master), (b'b', KeyRole::Balancer), (b'w', KeyRole::Worker)];
        let permits = tiers.map(|(kind, role)| {
            let node = node_id(kind, place, 0);
            Permit { node, ..Permit::new(key_of(node), role) }.to_wire()
        });
        apply(None, encode(&ClusterSecure::default(), &[bytes_of(&permits)]));
        for kind in *b"cklp" {
            let key = key_of(node_id(kind, place, 0));
            let name = format!("{}{}", kind as char, place + 1);
            let role =
                if ["k1", "p1"].contains(&&*name) { KeyRole::Admin } else { KeyRole::Person };
            let invitation = PublicKey(key.0.map(|byte| !byte));
            let invite = AccessInvite {
                public_key: invitation.0,
                role: role.to_wire(),
                use_count: 1,
                lifetime_us: 1,
                ..AccessInvite::default()
            };
            apply(None, encode(&invite, &[name.as_bytes()]));
            apply(
                Some(invitation),
                encode(&AccessJoin { public_key: key.0, ..Default::default() }, &[b""]),
            );
            apply(Some(key), encode(&SecretSet::default(), &[name.as_bytes(), b"hunter2"]));
        }
    }
    cluster
}
