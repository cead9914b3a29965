//! Public keys, their roles, and the rules for who may send which message and read whose data.
//!
//! The `from` and `audience` columns of the [catalogue](crate::catalogue) are the table of rights. See
//! `docs/concepts/security.md`.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::catalogue::MESSAGES;
use crate::ids::NodeId;
use crate::layout::Message;
use crate::messages::access::PermitItem;
use crate::messages::{
    access, checkpoint, file, history, job, keyspace, loss, node, owner, part, register, session,
    summary, task, telemetry,
};
use crate::status::{KeyRole, Role};
use crate::wire::WireUuid;

/// The public half of a Curve25519 key pair. Its text is 64 hexadecimal digits.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublicKey(pub [u8; 32]);

impl fmt::Display for PublicKey {
    /// A precision selects the first digits.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:.12}")
    }
}

/// The error for a text that is not a key. It does not repeat the text, which may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotAKey;

impl fmt::Display for NotAKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key has 64 hexadecimal digits")
    }
}

impl std::error::Error for NotAKey {}

impl FromStr for PublicKey {
    type Err = NotAKey;

    fn from_str(text: &str) -> Result<PublicKey, NotAKey> {
        let (pairs, rest) = text.as_bytes().as_chunks::<2>();
        let mut key = [0; 32];
        if pairs.len() != key.len() || !rest.is_empty() {
            return Err(NotAKey);
        }
        let digit = |letter: u8| char::from(letter).to_digit(16).ok_or(NotAKey);
        for (byte, [high, low]) in key.iter_mut().zip(pairs) {
            *byte = (digit(*high)? << 4 | digit(*low)?) as u8;
        }
        Ok(PublicKey(key))
    }
}

/// Returns the key of the node at `tcp://HOST:PORT#KEY`, or `None` if the address names none.
#[must_use]
pub fn key_of(address: &str) -> Option<PublicKey> {
    address.rsplit_once('#')?.1.parse().ok()
}

#[must_use]
pub fn without_key(address: &str) -> &str {
    match address.rsplit_once('#') {
        Some((plain, _)) if key_of(address).is_some() => plain,
        _ => address,
    }
}

/// Returns an address that names `key`.
#[must_use]
pub fn with_key(address: &str, key: PublicKey) -> String {
    format!("{}#{key}", without_key(address))
}

/// A digest of an owner's name, or 0 for no owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct OwnerId(pub u128);

impl OwnerId {
    /// The ID of the empty name, which the masters' own jobs have.
    pub const NONE: OwnerId = OwnerId(0);

    /// Stands for the owner of a worker that runs only the masters' own jobs.
    pub const UPKEEP: OwnerId = OwnerId(u128::MAX);

    /// Returns true if a worker of this owner may run a job of `owner`.
    #[must_use]
    pub fn serves(self, owner: OwnerId) -> bool {
        [OwnerId::NONE, owner].contains(&self) || (self, owner) == (OwnerId::UPKEEP, OwnerId::NONE)
    }

    /// Computes the ID of a name.
    #[must_use]
    pub fn of(name: &str) -> OwnerId {
        let digest = blake3::derive_key("remuda owner", name.as_bytes());
        let [id, _]: [u128; 2] = bytemuck::cast(digest);
        if name.is_empty() { OwnerId::NONE } else { OwnerId(id) }
    }

    /// Returns the user and group ID under which a shared worker runs this person's tasks.
    #[must_use]
    pub fn user_id(self) -> u32 {
        TASK_USERS.start + (self.0 % TASK_USERS.len() as u128) as u32
    }
}

/// The user IDs of people's tasks. Neither distributions nor systemd give out IDs of this range.
pub const TASK_USERS: Range<u32> = 0x7000_0000..0x7800_0000;

/// The key of the setting with which all members of a closed cluster read everything.
pub const MEMBERS_READ_ALL_KEY: &[u8] = b"setting/members_read_all";

/// What an admin can do about shared workers that cannot keep people apart.
pub const MIXING_REMEDIES: &str = "run shared workers as root, or let each person start their own; if \
    all members may read everything, `remuda cluster setting members_read_all 1`";

/// Whose jobs, files and results a key reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reader {
    /// An admin or an invited node, and everybody in a cluster that is open or has `members_read_all`.
    All,
    /// A person, or a token or a personal worker of theirs.
    Person(OwnerId),
}

impl Reader {
    /// Returns the reader that a sender is. It has no permit in an open cluster.
    #[must_use]
    pub fn of(permit: Option<Permit>) -> Reader {
        match permit.map_or(OwnerId::NONE, |permit| permit.owner) {
            OwnerId::NONE => Reader::All,
            person => Reader::Person(person),
        }
    }

    /// Returns true if this reader may read what belongs to `owner`. What has no owner is the admins'.
    #[must_use]
    pub fn may_read(self, owner: impl Into<OwnerId>) -> bool {
        match self {
            Reader::All => true,
            Reader::Person(person) => person == owner.into(),
        }
    }
}

impl From<&str> for OwnerId {
    fn from(name: &str) -> OwnerId {
        OwnerId::of(name)
    }
}

/// The facts about a key that every node needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permit {
    pub key: PublicKey,
    /// The rights of the key.
    pub role: KeyRole,
    /// The node that has the key, or nil for a person or an invitation.
    pub node: NodeId,
    /// The only person whose data the key reads, and whose tasks it runs. See [`Reader`].
    pub owner: OwnerId,
}

impl Permit {
    /// Creates a permit without a node and an owner.
    #[must_use]
    pub fn new(key: PublicKey, role: KeyRole) -> Permit {
        Permit { key, role, node: NodeId(0), owner: OwnerId::NONE }
    }

    /// Returns the wire form.
    #[must_use]
    pub fn to_wire(&self) -> PermitItem {
        PermitItem {
            public_key: self.key.0,
            role: self.role.to_wire(),
            entry_uuid: self.node.to_wire(),
            owner_uuid: WireUuid::new(self.owner.0),
        }
    }
}

impl From<&PermitItem> for Permit {
    /// A role of a later version has no rights.
    fn from(item: &PermitItem) -> Permit {
        Permit {
            key: PublicKey(item.public_key),
            role: KeyRole::from_wire(item.role).unwrap_or(KeyRole::Revoked),
            node: item.entry_uuid.into(),
            owner: OwnerId(item.owner_uuid.value()),
        }
    }
}

impl KeyRole {
    /// Returns the role of the key of a node in this tier, or of a person.
    #[must_use]
    pub const fn of(tier: Role) -> KeyRole {
        match tier {
            Role::Client => KeyRole::Person,
            Role::Gateway => KeyRole::Viewer,
            Role::Master => KeyRole::Master,
            Role::Balancer => KeyRole::Balancer,
            Role::Worker => KeyRole::Worker,
            Role::Storage => KeyRole::Storage,
        }
    }

    /// Returns the tier in which the key may say `hello`. Every key may also say it as a client.
    #[must_use]
    pub const fn tier(self) -> Role {
        match self {
            KeyRole::Master => Role::Master,
            KeyRole::Balancer => Role::Balancer,
            KeyRole::Worker | KeyRole::PersonalWorker => Role::Worker,
            KeyRole::Storage => Role::Storage,
            KeyRole::Viewer => Role::Gateway,
            _ => Role::Client,
        }
    }

    /// Returns true for the key of a person who is no admin, of a token, or of a gateway.
    #[must_use]
    pub const fn is_of_person(self) -> bool {
        matches!(self, KeyRole::Person | KeyRole::Deputy | KeyRole::Viewer)
    }

    /// Returns true if the key may connect.
    #[must_use]
    pub const fn is_valid(self) -> bool {
        !matches!(self, KeyRole::Unknown | KeyRole::Revoked)
    }
}

/// The senders of a message: a bit for each [`KeyRole`], and the tier that `hello` must name.
type Senders = (u16, Option<Role>);

const fn bit(role: KeyRole) -> u16 {
    1 << role.to_wire()
}

/// Interprets a word of the catalogue's `from` column.
const fn senders(word: &str) -> Senders {
    let admins = bit(KeyRole::Admin) | bit(KeyRole::Master);
    let key_holders = admins | bit(KeyRole::Person);
    let people = key_holders | bit(KeyRole::Deputy);
    let workers = bit(KeyRole::Worker) | bit(KeyRole::PersonalWorker);
    let members = people | workers | bit(KeyRole::Balancer) | bit(KeyRole::Storage);
    match word.as_bytes() {
        b"master" => (bit(KeyRole::Master), Some(Role::Master)),
        b"balancer" => (bit(KeyRole::Balancer), Some(Role::Balancer)),
        b"worker" => (workers, Some(Role::Worker)),
        b"storage" => (bit(KeyRole::Storage), Some(Role::Storage)),
        b"holder" => (workers | bit(KeyRole::Storage), None),
        b"admin" => (admins, None),
        b"person" => (key_holders, None),
        b"client" => (people, None),
        b"reader" => (people | workers, None),
        b"runner" => (workers, None),
        b"upkeep" => (bit(KeyRole::Worker), None),
        b"checker" => (admins | bit(KeyRole::Worker), None),
        b"leaver" => (admins | workers, None),
        b"joiner" => (bit(KeyRole::Admin) | bit(KeyRole::Person) | bit(KeyRole::Invitation), None),
        b"any" => (members, None),
        b"guest" => (members | bit(KeyRole::Invitation), None),
        _ => panic!("the catalogue names an unknown sender"),
    }
}

/// The only messages that a viewer may send. No word of the catalogue fits, because `any` includes
/// writes to storage.
pub const VIEWED: &[u8] = &[
    session::Hello::TYPE,
    session::ErrorReply::TYPE,
    session::Ping::TYPE,
    session::Pong::TYPE,
    job::JobQuery::TYPE,
    job::JobList::TYPE,
    job::JobDescribe::TYPE,
    job::JobWatch::TYPE,
    job::TaskQuery::TYPE,
    job::SegmentQuery::TYPE,
    job::ExplainQuery::TYPE,
    job::AwaitedQuery::TYPE,
    job::AttemptQuery::TYPE,
    part::PartQuery::TYPE,
    part::DetailQuery::TYPE,
    checkpoint::CheckpointQuery::TYPE,
    crate::messages::open::PageQuery::TYPE,
    summary::JobSearch::TYPE,
    summary::TaskMapQuery::TYPE,
    summary::FailureQuery::TYPE,
    keyspace::KeyRange::TYPE,
    node::NodeList::TYPE,
    node::RingQuery::TYPE,
    node::RingStatusQuery::TYPE,
    node::HeardQuery::TYPE,
    task::ActivityQuery::TYPE,
    task::OutputPull::TYPE,
    file::BlockGet::TYPE,
    file::BlockReceipt::TYPE,
    file::StorageQuery::TYPE,
    file::LackingQuery::TYPE,
    register::RegisterRead::TYPE,
    telemetry::TelemetrySnapshotRequest::TYPE,
    access::AccessQuery::TYPE,
    access::TokenQuery::TYPE,
    owner::OwnerQuery::TYPE,
    history::EventQuery::TYPE,
    history::TotalsQuery::TYPE,
    history::LogQuery::TYPE,
    loss::LossQuery::TYPE,
];

/// The senders of each message number.
static SENDERS: [Senders; 256] = {
    let mut table = [(0, None); 256];
    let mut at = 0;
    while at < MESSAGES.len() {
        table[MESSAGES[at].message_type as usize] = senders(MESSAGES[at].from);
        at += 1;
    }
    at = 0;
    while at < VIEWED.len() {
        table[VIEWED[at] as usize].0 |= bit(KeyRole::Viewer);
        at += 1;
    }
    table
};

/// Returns the tier in which the sender of a message must have said `hello`, if there is one.
#[must_use]
pub fn required_tier(message_type: u8) -> Option<Role> {
    SENDERS[usize::from(message_type)].1
}

/// Returns true if a key may send a message after it said `hello` in `tier`.
#[must_use]
pub fn may_send(role: KeyRole, tier: Role, message_type: u8) -> bool {
    let (roles, required) = SENDERS[usize::from(message_type)];
    roles & bit(role) != 0 && required.is_none_or(|required| required == tier)
}

/// Checks the name of a person or of a system user.
///
/// # Errors
/// The rule for names.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-@".contains(letter);
    let begins_well = name.starts_with(|it: char| it.is_ascii_alphanumeric() || it == '_');
    if name.len() > 64 || !begins_well || !name.chars().all(is_allowed) {
        return Err("a name has 1 to 64 letters, digits and . _ - @, and begins with no . - @");
    }
    if Role::ALL.iter().any(|(_, tier, _)| tier.eq_ignore_ascii_case(name)) {
        return Err("this word names a kind of node");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_names_at_most_one_whole_key() {
        let key = PublicKey([0xa7; 32]);
        let address = with_key(&with_key("tcp://a:1", PublicKey([1; 32])), key);
        assert_eq!(address, format!("tcp://a:1#{}", "a7".repeat(32)));
        assert_eq!((without_key(&address), key_of(&address)), ("tcp://a:1", Some(key)));
        let short = &address[..address.len() - 1];
        let signed = address.replace("a7", "+7");
        for plain in ["tcp://a:1", "ipc:///a#b", short, &signed] {
            assert_eq!((without_key(plain), key_of(plain)), (plain, None));
        }
    }
}
