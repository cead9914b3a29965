//! Messages for the access list of a closed cluster: invitations, keys and their copies on nodes.

use crate::macros::{item, message};
use crate::wire::WireUuid;

item! {
    /// A key and its rights.
    "permit" PermitItem {
        /// The public key.
        public_key: [u8; 32],
        /// See the list of key roles.
        role: u8,
        /// The node that has the key; zero for a person or an invitation.
        entry_uuid: WireUuid,
        /// A digest of the name of the only person whose data the key reads; zero if it reads all.
        owner_uuid: WireUuid,
    }
}

message! {
    /// Adds a key to the access list. The sender connects with the key of an invitation. A person
    /// may use their own key, to add another one or a personal worker.
    AccessJoin {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The new public key.
        public_key: [u8; 32],
        /// The tier of the node that joins, or *client* for a person.
        role: u8,
        /// The node that joins; zero for a person.
        entry_uuid: WireUuid,
        /// 1 if the key of a worker ends when the worker leaves.
        is_temporary: u8,
        /// Bytes of `name`.
        name_length: u64,
    }
    parts {
        /// The name of the person. It counts only if the invitation has none.
        name: [u8; "UTF-8"] by name_length,
    }
}

message! {
    /// Answers `access_join`.
    AccessJoined {
        /// Log index of the entry.
        index: u64,
        /// The role of the new key; see the list of key roles.
        role: u8,
        /// Bytes of `name`.
        name_length: u64,
    }
    parts {
        /// The name of the person; empty for a node that serves everybody.
        name: [u8; "UTF-8"] by name_length,
    }
}

message! {
    /// Adds an invitation. Only the sender knows its secret key. A person who is not an admin may
    /// invite only themselves.
    AccessInvite {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The public key of the invitation.
        public_key: [u8; 32],
        /// The role that it gives; see the list of key roles.
        role: u8,
        /// How often it can be used.
        use_count: u64,
        /// How long it lasts, in microseconds of log time.
        lifetime_us: u64,
        /// Bytes of `name`.
        name_length: u64,
    }
    parts {
        /// The name of the person. It is empty for nodes, and for an admin who chooses a name.
        name: [u8; "UTF-8"] by name_length,
    }
}

message! {
    /// Revokes a key, or a person with all their keys, invitations and personal workers. A person
    /// who is not an admin may revoke only their own keys.
    AccessRevoke {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The key, if `name` is empty.
        public_key: [u8; 32],
        /// Bytes of `name`.
        name_length: u64,
    }
    parts {
        /// The name of the person.
        name: [u8; "UTF-8"] by name_length,
    }
}

message! {
    /// Lists the keys. Answered by `access_entry` records, then `list_end`.
    AccessQuery {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        later {
            /// The only key to list; zero for all.
            public_key: [u8; 32],
        }
    }
}

message! {
    /// A key of the access list.
    AccessEntry {
        /// The public key.
        public_key: [u8; 32],
        /// The role that the key has or had, or that the invitation gives.
        role: u8,
        /// 1 for an invitation.
        is_invitation: u8,
        /// 1 if the key is revoked.
        is_revoked: u8,
        /// The node that has the key, or zero.
        entry_uuid: WireUuid,
        /// Microseconds of log time since the key was added or revoked.
        age_us: u64,
        /// Microseconds until an invitation or a token ends.
        left_us: u64,
        /// How often an invitation can still be used.
        use_count: u64,
        /// Bytes of `name`.
        name_length: u64,
        /// Bytes of `inviter`.
        inviter_length: u64,
        later {
            /// 1 if the masters keep each person's data from the other members.
            is_private: u8,
        }
    }
    parts {
        /// The name of the person, or of a personal worker's owner.
        name: [u8; "UTF-8"] by name_length,
        /// The name of the person who made the invitation.
        inviter: [u8; "UTF-8"] by inviter_length,
    }
}

message! {
    /// Requests the changes to the access list. Answered by `access_update` if there are any.
    AccessPull {
        /// `index` of the sender's copy; 0 if it has none.
        after_index: u64,
        /// Zero, or a key that has connected to a worker and is not in its copy. The answer is then
        /// `access_vouch`.
        public_key: [u8; 32],
    }
}

message! {
    /// Says whether one key is that of a worker.
    AccessVouch {
        /// Log index of the last change to the access list.
        index: u64,
        /// Number of `permits`.
        permit_count: u64,
    }
    parts {
        /// The key, with the role *unknown* unless it is a worker's.
        permits: [PermitItem; "permit"] by permit_count,
    }
}

message! {
    /// Changes to the access list. A master also sends this unasked to the nodes that are connected
    /// to it. Only masters get invitations, and workers get no keys of workers.
    AccessUpdate {
        /// The changes apply to the copy with this `index`; 0 if this is the whole list.
        after_index: u64,
        /// Log index of the last change.
        index: u64,
        /// Number of `permits`.
        permit_count: u64,
    }
    parts {
        /// The keys that changed. A key with the role *unknown* left the list.
        permits: [PermitItem; "permit"] by permit_count,
    }
}

message! {
    /// Asks a node of an open cluster for the public key that it would use in a closed one.
    /// Answered by `key_offer`.
    KeyRequest {
        /// Bytes of `masters`.
        masters_length: u64,
    }
    parts {
        /// Empty, or the comma-separated addresses of the masters with their keys. The node then
        /// stores them, and is closed from its next start without `insecure`.
        masters: [u8; "UTF-8"] by masters_length,
    }
}

message! {
    /// Answers `key_request`.
    KeyOffer {
        /// The node's public key.
        public_key: [u8; 32],
    }
}

message! {
    /// Enters the nodes of an open cluster into the access list. A closed cluster refuses it.
    ClusterSecure {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// 1 to empty the list first.
        is_first: u8,
        /// Number of `permits`.
        permit_count: u64,
    }
    parts {
        /// The keys of nodes.
        permits: [PermitItem; "permit"] by permit_count,
    }
}

message! {
    /// Adds a token: a key with the role *viewer* or *deputy*, whose secret only the sender knows. A
    /// person who is not an admin may name only themselves.
    AccessToken {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The public key of the token.
        public_key: [u8; 32],
        /// See the list of key roles.
        role: u8,
        /// How long it lasts, in microseconds of the leader's time of day.
        lifetime_us: u64,
        /// Bytes of `name`.
        name_length: u64,
    }
    parts {
        /// The holder; empty for the sender. The holder of a deputy becomes a person.
        name: [u8; "UTF-8"] by name_length,
    }
}

message! {
    /// Lists the tokens that are valid, always from the newest state. Answered by `access_entry`
    /// records, then `list_end`.
    TokenQuery {}
}
