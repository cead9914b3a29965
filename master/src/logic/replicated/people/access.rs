//! The access list of a closed cluster: keys, invitations and people.
//!
//! Part of the replicated state and of `apply`. The sessions have already checked the sender's role.
//! This module checks the rest: whose key, job or name a request concerns.

use std::collections::BTreeSet;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use proto::access::{OwnerId, Permit, PublicKey, check_name};
use proto::ids::{JobId, LogIndex, NodeId};
use proto::status::{ErrorCode, KeyRole};
use serde::{Deserialize, Serialize};

use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::machines::nodes::Nodes;

const HOUR_US: u64 = 3_600_000_000;

/// How long the list keeps a revoked key of a person or a worker. Keys of other nodes stay, because
/// nodes must refuse to connect to them.
const REVOKED_US: u64 = 30 * 24 * HOUR_US;

/// The most keys. It bounds the copy that every node keeps.
const KEYS: usize = 50_000;

/// The name under which a master's key acts as an admin. No person can have it.
const MASTER: &str = "master";

/// The name as which the key of a gateway reads. No person can have it.
const GATEWAY: &str = "gateway";

/// The person whose key the pools of the Helm chart have.
pub(crate) const POOLS: &str = "pools";

/// A key of the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Key {
    /// The role of the key, or the one that the invitation gives. A person's key has the role
    /// `Person`; [`Person::is_admin`] raises it.
    pub(crate) role: KeyRole,
    /// The person, or the owner of a personal worker.
    pub(crate) name: String,
    pub(crate) node: NodeId,
    pub(crate) inviter: String,
    /// The log time at which the key was added or revoked.
    pub(crate) since_us: u64,
    pub(crate) is_revoked: bool,
    /// True if the key ends when its worker has left the roster.
    pub(crate) is_temporary: bool,
    /// For an invitation: the uses that are left, and the log time at which it ends.
    pub(crate) invitation: Option<(u64, u64)>,
}

impl Key {
    pub(crate) fn new(role: KeyRole, name: &str, inviter: &str, since_us: u64) -> Key {
        let name = name.to_owned();
        let inviter = inviter.to_owned();
        let node = NodeId(0);
        let is_revoked = false;
        let is_temporary = false;
        let invitation = None;
        Key { role, name, node, inviter, since_us, is_revoked, is_temporary, invitation }
    }
}

/// The settings of a person. A limit of 0 means unlimited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Person {
    pub(crate) is_admin: bool,
    pub(crate) weight: u32,
    pub(crate) system_user: String,
    pub(crate) job_limit: u64,
    pub(crate) byte_limit: u64,
    /// The bytes that the last garbage collection counted.
    pub(crate) byte_count: u64,
}

/// The sender of a request in a closed cluster.
#[derive(Clone, Debug)]
pub(crate) struct Actor {
    pub(crate) permit: Permit,
    /// The person, or [`MASTER`].
    pub(crate) name: String,
}

impl Actor {
    pub(crate) fn is_admin(&self) -> bool {
        matches!(self.permit.role, KeyRole::Admin | KeyRole::Master)
    }
}

/// How far a cluster keeps its people apart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Privacy {
    /// Every key reads everything.
    #[default]
    None,
    /// Tokens and personal workers read only their person's data. All people are admins.
    AmongAdmins,
    /// Some person is no admin, so shared workers must keep the tasks of people apart too.
    AmongMembers,
}

/// The keys with which a closed local cluster starts.
#[derive(Clone, Debug)]
pub struct LocalKeys {
    /// The key of the person who starts the cluster.
    pub admin: PublicKey,
    /// The name of that person.
    pub admin_name: String,
    /// An invitation for each tier.
    pub invitations: Vec<(KeyRole, PublicKey)>,
}

/// The access list and everything else that only a closed cluster has.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Access {
    /// The log index of the last change to a permit.
    pub(crate) index: LogIndex,
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) keys: OrdMap<PublicKey, Key>,
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) people: OrdMap<String, Person>,
    /// The person who set each name, by the name's key in the keyspace.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) name_owners: OrdMap<Vec<u8>, String>,
    /// The priorities across owners, of unfinished jobs.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) ranks: OrdMap<JobId, i32>,
    /// The log index of the last change to a weight or a rank.
    pub(crate) shares_index: LogIndex,
    /// Derived from the data format, the settings and the people.
    #[serde(skip)]
    pub(crate) privacy: Privacy,
}

/// The end of each token in microseconds since 1970. An expired one stays, in case the date is wrong.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tokens(
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate)  OrdMap<PublicKey, u64>,
);

pub(crate) fn not_allowed(text: impl Into<String>) -> Output {
    Output::refused(ErrorCode::NotAllowed, text)
}

/// Checks the name of a person.
pub(crate) fn checked_name(name: &str) -> Result<(), Output> {
    check_name(name)
        .map_err(|rule| Output::refused(ErrorCode::Invalid, format!("{name:?}: {rule}")))
}

impl Access {
    /// Creates the list of a new cluster: its first master, and an invitation for one admin that
    /// lasts a day.
    #[must_use]
    pub fn founded((master, node): (PublicKey, NodeId), invitation: PublicKey) -> Access {
        let mut access = Access { index: LogIndex(1), ..Access::default() };
        access.add_master((master, node));
        let invited = Key::new(KeyRole::Admin, "", MASTER, 0);
        access.keys.insert(invitation, Key { invitation: Some((1, 24 * HOUR_US)), ..invited });
        access
    }

    /// Creates the list of a new local cluster: its first master, its admin, and invitations that
    /// never end.
    #[must_use]
    pub fn founded_locally((master, node): (PublicKey, NodeId), keys: &LocalKeys) -> Access {
        let mut access = Access { index: LogIndex(1), ..Access::default() };
        access.add_master((master, node));
        access.add_person(&keys.admin_name, keys.admin, true);
        for (role, key) in &keys.invitations {
            let invitation = Some((u64::MAX, u64::MAX));
            access.keys.insert(*key, Key { invitation, ..Key::new(*role, "", MASTER, 0) });
        }
        access
    }

    /// Adds a master to the list of a new cluster.
    pub(crate) fn add_master(&mut self, (key, node): (PublicKey, NodeId)) {
        self.keys.insert(key, Key { node, ..Key::new(KeyRole::Master, "", "", 0) });
    }

    /// Adds a person to the list of a new cluster.
    pub(crate) fn add_person(&mut self, name: &str, key: PublicKey, is_admin: bool) {
        self.keys.insert(key, Key::new(KeyRole::Person, name, MASTER, 0));
        self.people.insert(name.to_owned(), Person { is_admin, weight: 1, ..Person::default() });
    }

    /// Returns true if some person must be kept from the data of others.
    pub(crate) fn has_members(&self) -> bool {
        // The pools get their key together with an invitation for workers, which read everything.
        let is_founding_key = |key: &Key| key.name == POOLS && key.since_us == 0 && !key.is_revoked;
        let are_pools = |name: &str| name == POOLS && self.keys.values().any(is_founding_key);
        self.people.iter().any(|(name, person)| !person.is_admin && !are_pools(name))
    }

    /// Returns the log index of the last change to a permit, or 0 if there never was a key.
    #[must_use]
    pub fn index(&self) -> LogIndex {
        self.index
    }

    /// Returns the rights of every key.
    #[must_use]
    pub fn permits(&self) -> Vec<Permit> {
        self.keys.iter().map(|(key, entry)| self.permit(*key, entry)).collect()
    }

    /// Returns the permits that may differ from those of `before`. A removed key is unknown.
    #[must_use]
    pub fn changes_since(&self, before: &Access) -> Vec<Permit> {
        let key_of = |item| match item {
            DiffItem::Add(key, _) | DiffItem::Remove(key, _) => key,
            DiffItem::Update { new: (key, _), .. } => key,
        };
        let mut keys: BTreeSet<&PublicKey> = before.keys.diff(&self.keys).map(key_of).collect();
        if before.people != self.people || before.privacy != self.privacy {
            // A person who becomes an admin keeps their keys.
            let are_of_people = self.keys.iter().filter(|it| it.1.role.is_of_person());
            keys.extend(are_of_people.map(|it| it.0));
        }
        let permit = |key: &PublicKey| match self.keys.get(key) {
            Some(entry) => self.permit(*key, entry),
            None => Permit::new(*key, KeyRole::Unknown),
        };
        keys.into_iter().map(permit).collect()
    }

    pub(crate) fn role_of(&self, entry: &Key) -> KeyRole {
        let is_admin = || self.people.get(&entry.name).is_some_and(|it| it.is_admin);
        let is_raised = entry.role == KeyRole::Person && entry.invitation.is_none() && is_admin();
        if is_raised { KeyRole::Admin } else { entry.role }
    }

    fn permit(&self, key: PublicKey, entry: &Key) -> Permit {
        let role = match entry {
            Key { is_revoked: true, .. } => KeyRole::Revoked,
            Key { invitation: Some(_), .. } => KeyRole::Invitation,
            _ => self.role_of(entry),
        };
        // The name of a personal worker also says whose tasks it runs.
        let is_confined =
            role == KeyRole::PersonalWorker || role.is_of_person() && self.privacy != Privacy::None;
        let owner = match entry.name.as_str() {
            _ if !is_confined => "",
            "" => GATEWAY,
            name => name,
        };
        Permit { key, role, node: entry.node, owner: OwnerId::of(owner) }
    }

    /// Returns the holder of a key. The key may have been revoked since its request arrived.
    pub(crate) fn actor(&self, key: PublicKey) -> Result<Actor, Output> {
        let entry = self.keys.get(&key).filter(|entry| !entry.is_revoked);
        let entry = entry.ok_or_else(|| not_allowed(format!("key {key:?} was revoked")))?;
        let name = if entry.role == KeyRole::Master { MASTER } else { &entry.name };
        Ok(Actor { permit: self.permit(key, entry), name: name.to_owned() })
    }

    /// Adds a key, and drops the entries that have ended.
    pub(crate) fn add(
        &mut self,
        (key, entry): (PublicKey, Key),
        roster: &Nodes,
        index: LogIndex,
    ) -> Result<(), Output> {
        let now_us = entry.since_us;
        let has_ended = |it: &Key| {
            let age_us = now_us.saturating_sub(it.since_us);
            let is_server =
                matches!(it.role, KeyRole::Master | KeyRole::Balancer | KeyRole::Storage);
            match it.invitation {
                Some((_, until_us)) => now_us > until_us.saturating_add(24 * HOUR_US),
                None if it.is_revoked => !is_server && age_us > REVOKED_US,
                None => it.is_temporary && age_us > HOUR_US && !roster.nodes.contains_key(&it.node),
            }
        };
        if self.keys.contains_key(&key) {
            return Err(not_allowed("this key is or was in use: delete its file and try again"));
        }
        let ended = self.keys.iter().filter(|(_, it)| has_ended(it)).map(|(key, _)| *key);
        for key in ended.collect::<Vec<_>>() {
            self.keys.remove(&key);
            self.index = index;
        }
        if self.keys.len() >= KEYS {
            return Err(not_allowed(format!("the cluster has {KEYS} keys, which is the limit")));
        }
        self.keys.insert(key, entry);
        self.index = index;
        Ok(())
    }

    /// Drops the key of a temporary worker that has left. Its only copy is gone with its folder.
    pub(crate) fn remove_temporary(&mut self, node: NodeId, index: LogIndex) {
        let is_its = |it: &Key| it.is_temporary && !it.is_revoked && it.node == node;
        if let Some(key) = self.keys.iter().find(|(_, it)| is_its(it)).map(|(key, _)| *key) {
            self.keys.remove(&key);
            self.index = index;
        }
    }

    /// Revokes the selected keys.
    pub(crate) fn revoke(
        &mut self,
        is_meant: impl Fn(PublicKey, &Key) -> bool,
        (index, now_us): (LogIndex, u64),
    ) {
        let meant = self.keys.iter().filter(|(key, it)| !it.is_revoked && is_meant(**key, it));
        for (key, entry) in meant.map(|(key, it)| (*key, it.clone())).collect::<Vec<_>>() {
            self.keys.insert(key, Key { is_revoked: true, since_us: now_us, ..entry });
            self.index = index;
        }
    }
}
