//! The handlers for invitations, joining, revoking and the settings of people. See `handlers.rs`.

use proto::access::{Permit, PublicKey};
use proto::ids::{JobId, NodeId};
use proto::messages::access::{
    AccessInvite, AccessJoin, AccessJoined, AccessRevoke, ClusterSecure, PermitItem,
};
use proto::messages::owner::{JobRank, OwnerBytes, OwnerSet};
use proto::record::{Message, Record, RecordError, encode};
use proto::status::{ErrorCode, KeyRole, Role};
use proto::wire::items_of;

use super::access::{Actor, Key, Person, checked_name, not_allowed};
use crate::logic::replicated::applying::entry::Entry;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::{Change, Cluster};
use crate::logic::replicated::rules::Rule;

/// The most jobs with a rank. Every balancer gets the whole table at each change.
const RANKS: usize = 1_000;

const OPEN: &str = "this cluster is open and has no keys: close it with `remuda cluster secure`";

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Wraps a change that needs an access list.
pub(crate) fn closed(
    change: impl FnOnce(&mut Cluster, &Entry) -> Result<(), Output> + 'static,
) -> Change {
    Box::new(move |cluster, entry| match cluster.access.keys.is_empty() {
        true => Output::refused(ErrorCode::Invalid, OPEN),
        false => change(cluster, &entry).err().unwrap_or_else(|| Output::done(entry.index)),
    })
}

/// Returns the sender if it is not an admin. Until its masters restart, a cluster that is being closed
/// treats everybody as an admin.
pub(crate) fn restricted(entry: &Entry) -> Option<&Actor> {
    entry.actor.as_ref().filter(|actor| !actor.is_admin())
}

fn no_person(name: &str) -> Output {
    Output::refused(
        ErrorCode::NotFound,
        format!("the cluster has no person {name:?}: see `remuda access`"),
    )
}

pub(crate) fn invite(record: &Record<'_>) -> Result<Change, RecordError> {
    let (invite, [name]) = record.open::<AccessInvite, 1>()?;
    let is_given = |role: &KeyRole| {
        role.is_valid()
            && !matches!(role, KeyRole::Invitation | KeyRole::PersonalWorker | KeyRole::Deputy)
    };
    let role = KeyRole::from_wire(invite.role).filter(is_given);
    let role =
        role.ok_or(RecordError::Value { message_type: AccessInvite::TYPE, field: "role" })?;
    let name = if role.tier() == Role::Client { text(name) } else { String::new() };
    Ok(closed(move |cluster, entry| {
        if restricted(entry).is_some_and(|it| (role, &name) != (KeyRole::Person, &it.name)) {
            return Err(not_allowed("only an admin may invite nodes and other people"));
        }
        if role == KeyRole::Person || !name.is_empty() {
            checked_name(&name)?;
        }
        let inviter = entry.actor.as_ref().map_or("", |it| &it.name);
        let until_us = entry.log_time_us.saturating_add(invite.lifetime_us);
        let invitation = Some((invite.use_count, until_us));
        let key = Key { invitation, ..Key::new(role, &name, inviter, entry.log_time_us) };
        cluster.access.add((PublicKey(invite.public_key), key), &cluster.nodes, entry.index)
    }))
}

pub(crate) fn join(record: &Record<'_>) -> Result<Change, RecordError> {
    let (join, [name]) = record.open::<AccessJoin, 1>()?;
    let tier = Role::from_wire(join.role);
    let tier = tier.ok_or(RecordError::Value { message_type: AccessJoin::TYPE, field: "role" })?;
    let name = text(name);
    Ok(Box::new(move |cluster, entry| match cluster.join(&join, tier, &name, &entry) {
        Ok(key) => {
            let role = cluster.access.role_of(&key).to_wire();
            let joined = AccessJoined { index: entry.index.0, role, ..AccessJoined::default() };
            Output::Reply { record: encode(&joined, &[key.name.as_bytes()]) }
        }
        Err(refusal) => refusal,
    }))
}

impl Cluster {
    /// Adds the key of a newcomer and returns its entry. A repeated request changes nothing.
    fn join(
        &mut self,
        join: &AccessJoin,
        tier: Role,
        name: &str,
        at: &Entry,
    ) -> Result<Key, Output> {
        let actor = at.actor.as_ref().ok_or_else(|| Output::refused(ErrorCode::Invalid, OPEN))?;
        let used = self.access.keys[&actor.permit.key].clone();
        let (role, inviter) = match (used.invitation, tier) {
            (Some(_), _) if used.role.tier() == tier => (used.role, &used.inviter),
            (Some(_), _) => {
                let meant = if used.role == KeyRole::Viewer { "gateway" } else { used.role.name() };
                let text = format!("this invitation is for a {meant}, not for a {tier}");
                return Err(not_allowed(text));
            }
            (None, Role::Client) => (KeyRole::Person, &used.name),
            (None, Role::Worker) => (KeyRole::PersonalWorker, &used.name),
            (None, _) => return Err(not_allowed(format!("a {tier} needs `remuda invite {tier}`"))),
        };
        let is_person = tier == Role::Client;
        let name = if is_person && used.name.is_empty() { name } else { &used.name };
        let key = Key {
            role: if is_person { KeyRole::Person } else { role },
            node: if is_person { NodeId(0) } else { join.entry_uuid.into() },
            is_temporary: tier == Role::Worker && join.is_temporary == 1,
            ..Key::new(role, name, inviter, at.log_time_us)
        };
        let is_same = |it: &&Key| {
            (it.role, &it.name, it.node, it.is_revoked, it.invitation)
                == (key.role, &key.name, key.node, false, None)
        };
        if let Some(known) = self.access.keys.get(&PublicKey(join.public_key)).filter(is_same) {
            return Ok(known.clone());
        }
        match used.invitation {
            Some((0, _)) => return Err(not_allowed("this invitation was used: ask for a new one")),
            Some(_) if self.invitation_left_us(&used, at.log_time_us) == 0 => {
                return Err(not_allowed("this invitation has expired: ask for a new one"));
            }
            _ if is_person => checked_name(name)?,
            _ => self.refuse_taken_node(&key)?,
        }
        self.access.add((PublicKey(join.public_key), key.clone()), &self.nodes, at.index)?;
        if let Some((use_count, until_us)) = used.invitation {
            let invitation = Some((use_count - 1, until_us));
            self.access.keys.insert(actor.permit.key, Key { invitation, ..used.clone() });
        }
        if is_person {
            let new = Person { weight: 1, ..Person::default() };
            let person = self.access.people.entry(name.to_owned()).or_insert(new);
            person.is_admin |= role == KeyRole::Admin;
        }
        Ok(key)
    }

    /// Refuses a key that would speak for a node that has another key or another tier.
    fn refuse_taken_node(&self, key: &Key) -> Result<(), Output> {
        let node = key.node;
        let has_key = self.access.keys.values().any(|it| it.node == node && !it.is_revoked);
        let known = self.nodes.nodes.get(&node).map(|it| it.registration.role);
        if node.is_nil() || has_key || known.is_some_and(|tier| tier != key.role.tier()) {
            return Err(not_allowed(format!(
                "node {node} has a key: first `remuda revoke {node}`"
            )));
        }
        Ok(())
    }
}

pub(crate) fn revoke(record: &Record<'_>) -> Result<Change, RecordError> {
    let (revoke, [name]) = record.open::<AccessRevoke, 1>()?;
    let meant = PublicKey(revoke.public_key);
    let name = text(name);
    Ok(closed(move |cluster, entry| {
        let reinstates_tokens = cluster.follows(Rule::ReinstatesTokens);
        let access = &mut cluster.access;
        let at = (entry.index, entry.log_time_us);
        let is_meant = |key: PublicKey, it: &Key| match name.as_str() {
            "" => key == meant,
            name => it.name == name || (it.invitation.is_some() && it.inviter == name),
        };
        let mut found = access.keys.iter().filter(|(key, it)| is_meant(**key, it)).peekable();
        if found.peek().is_none() {
            return Err(Output::refused(ErrorCode::NotFound, "there is no such key or person"));
        }
        for (key, it) in found {
            if restricted(entry).is_some_and(|actor| actor.name != it.name) {
                return Err(not_allowed("only an admin may revoke the keys of others"));
            } else if entry.actor.as_ref().is_some_and(|actor| actor.permit.key == *key) {
                return Err(not_allowed("you would lock yourself out: use another admin's key"));
            } else if it.role == KeyRole::Master && cluster.nodes.nodes.contains_key(&it.node) {
                let text = format!("this master votes: run `remuda cluster remove {}`", it.node);
                return Err(not_allowed(text));
            }
        }
        if reinstates_tokens {
            // Without its end, a token cannot return after a wrong date.
            for (key, _) in access.keys.iter().filter(|(key, it)| is_meant(**key, it)) {
                cluster.tokens.0.remove(key);
            }
        }
        access.revoke(is_meant, at);
        if access.people.remove(&name).is_some() {
            cluster.secrets.0.remove(&name);
            access.shares_index = entry.index;
            cluster.feed_index = entry.index;
        }
        Ok(())
    }))
}

pub(crate) fn secure(record: &Record<'_>) -> Result<Change, RecordError> {
    let (secure, [items]) = record.open::<ClusterSecure, 1>()?;
    let items = items_of::<PermitItem>(items).unwrap_or_default();
    let permits: Vec<Permit> = items.iter().map(Permit::from).collect();
    if permits
        .iter()
        .any(|it| matches!(it.role.tier(), Role::Client | Role::Gateway) || it.node.is_nil())
    {
        return Err(RecordError::Part { message_type: ClusterSecure::TYPE, part: "permits" });
    }
    Ok(Box::new(move |cluster, entry| {
        if entry.actor.is_some() {
            return not_allowed("this cluster is closed already");
        }
        let access = &mut cluster.access;
        if secure.is_first == 1 {
            access.keys.clear();
            access.people.clear();
        }
        for Permit { key, role, node, .. } in permits {
            access.keys.insert(key, Key { node, ..Key::new(role, "", "", entry.log_time_us) });
        }
        access.index = entry.index;
        Output::done(entry.index)
    }))
}

pub(crate) fn owner_set(record: &Record<'_>) -> Result<Change, RecordError> {
    let (set, [name, system_user]) = record.open::<OwnerSet, 2>()?;
    if set.weight != u32::MAX && !(1..=OwnerSet::WEIGHT_MAX).contains(&{ set.weight }) {
        return Err(RecordError::Value { message_type: OwnerSet::TYPE, field: "weight" });
    }
    let name = text(name);
    let system_user = text(system_user);
    Ok(closed(move |cluster, entry| {
        let access = &mut cluster.access;
        let old = access.people.get(&name).ok_or_else(|| no_person(&name))?.clone();
        if !system_user.is_empty() {
            checked_name(&system_user)?;
        }
        let chosen = |new: u64, old: u64| if new == u64::MAX { old } else { new };
        let person = Person {
            is_admin: if set.is_admin == u8::MAX { old.is_admin } else { set.is_admin == 1 },
            weight: if set.weight == u32::MAX { old.weight } else { set.weight },
            system_user: if set.has_system_user == 1 { system_user } else { old.system_user },
            job_limit: chosen(set.job_limit, old.job_limit),
            byte_limit: chosen(set.byte_limit, old.byte_limit),
            byte_count: old.byte_count,
        };
        if old.is_admin && !person.is_admin {
            let is_theirs = |_, it: &Key| it.invitation.is_some() && it.inviter == name;
            access.revoke(is_theirs, (entry.index, entry.log_time_us));
        }
        access.people.insert(name, person);
        (access.index, access.shares_index) = (entry.index, entry.index);
        cluster.feed_index = entry.index;
        Ok(())
    }))
}

pub(crate) fn owner_bytes(record: &Record<'_>) -> Result<Change, RecordError> {
    let (bytes, [name]) = record.open::<OwnerBytes, 1>()?;
    let name = text(name);
    Ok(closed(move |cluster, _| {
        let person = cluster.access.people.get_mut(&name);
        person.into_iter().for_each(|person| person.byte_count = bytes.byte_count);
        Ok(())
    }))
}

pub(crate) fn job_rank(record: &Record<'_>) -> Result<Change, RecordError> {
    let asked = record.read::<JobRank>()?;
    let job = JobId::from(asked.job_uuid);
    Ok(closed(move |cluster, entry| {
        let state = cluster.jobs.get(&job).ok_or_else(|| cluster.no_job(job))?.state;
        let ranks = &mut cluster.access.ranks;
        if state.is_final() {
            return Err(Output::refused(ErrorCode::Invalid, format!("job {job} is {state}")));
        } else if asked.rank == 0 {
            ranks.remove(&job);
        } else if ranks.len() < RANKS || ranks.contains_key(&job) {
            ranks.insert(job, asked.rank);
        } else {
            let text = format!("at most {RANKS} jobs have a priority across owners");
            return Err(Output::refused(ErrorCode::TooLarge, text));
        }
        (cluster.access.shares_index, cluster.feed_index) = (entry.index, entry.index);
        Ok(())
    }))
}
