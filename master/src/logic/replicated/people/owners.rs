//! Enforces ownership and the limits of owners, and lists owners and keys.
//!
//! In a closed cluster, a job or a name belongs to the person whose key made it. Only that person
//! and admins change it.

use std::collections::BTreeMap;

use proto::access::{OwnerId, PublicKey, may_send};
use proto::ids::{JobId, LogIndex};
use proto::messages::access::{AccessEntry, AccessQuery};
use proto::messages::node::RingChange;
use proto::messages::owner::{OwnerEntry, OwnerShares, ShareItem};
use proto::name;
use proto::record::{Message, Record, encode};
use proto::status::Role;
use proto::wire::{WireUuid, bytes_of};

use super::access::{Actor, Key, Person, Privacy, not_allowed};
use super::privacy::whose;
use crate::logic::replicated::applying::commands::{ClientChange, Write};
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::rules::Rule;
use crate::logic::replicated::work::open_jobs::OpenJobs;

/// The prefix of the keys that only admins write.
pub(crate) const SETTINGS: &[u8] = b"setting/";

impl Cluster {
    pub(crate) fn count_open_jobs(&self) -> OpenJobs {
        let mut open = OpenJobs::default();
        let jobs = self.jobs_by_index.values().filter_map(|id| Some((*id, self.jobs.get(id)?)));
        jobs.filter(|(_, job)| !job.state.is_final()).for_each(|(id, job)| open.add(id, job));
        open
    }

    /// Refuses a change to something that is not the sender's.
    pub(crate) fn authorize(&self, actor: &Actor, change: &ClientChange) -> Result<(), Output> {
        // The sender may have been an admin when the request arrived, and be none now.
        let needs = |message_type| match may_send(actor.permit.role, Role::Client, message_type) {
            true => Ok(()),
            false => Err(not_allowed("only an admin may do this")),
        };
        match change {
            ClientChange::Transaction { writes, .. } => {
                writes.iter().try_for_each(|write| self.authorize_write(actor, write))
            }
            ClientChange::Merge { worker, .. } | ClientChange::LiveSet { worker, .. }
                if *worker != actor.permit.node =>
            {
                Err(not_allowed("a worker reports only in its own name"))
            }
            _ if actor.is_admin() => Ok(()),
            ClientChange::Cancel { job } | ClientChange::Change { job, .. } => {
                self.authorize_job(actor, *job)
            }
            ClientChange::ForgetNode { node, .. } if *node != actor.permit.node => {
                Err(not_allowed("only an admin may forget another node"))
            }
            ClientChange::Ring { .. } => needs(RingChange::TYPE),
            ClientChange::Message { record } => needs(Record::first(record)?.message_type()),
            ClientChange::Submit { .. }
            | ClientChange::Merge { .. }
            | ClientChange::LiveSet { .. }
            | ClientChange::ForgetNode { .. } => Ok(()),
        }
    }

    /// Refuses a change to the job of another owner, unless an admin makes it.
    pub(crate) fn authorize_job(&self, actor: &Actor, job: JobId) -> Result<(), Output> {
        let owner = self.jobs.get(&job).map(|job| &job.owner);
        owner.filter(|owner| **owner != actor.name && !actor.is_admin()).map_or(Ok(()), |owner| {
            Err(not_allowed(format!("job {job} belongs to {owner:?}: ask them or an admin")))
        })
    }

    pub(crate) fn authorize_write(&self, actor: &Actor, write: &Write) -> Result<(), Output> {
        let Some(name) = self.name_in(&write.key) else {
            let is_refused = write.key.starts_with(SETTINGS) && !actor.is_admin();
            return if is_refused {
                Err(not_allowed("only an admin may change settings"))
            } else {
                Ok(())
            };
        };
        let owner = whose(self.owner_of_name(name));
        if self.has_name(name) && owner != actor.name && !actor.is_admin() {
            let name = String::from_utf8_lossy(name);
            return Err(not_allowed(format!(
                "the name {name:?} belongs to {owner}: choose another"
            )));
        }
        if write.value.is_some() { self.refuse_too_many_bytes(&actor.name) } else { Ok(()) }
    }

    /// Returns the name whose owner alone may write a key.
    pub(crate) fn name_in<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        if self.follows(Rule::KeepsPrivate) {
            name::subject_of(key)
        } else {
            key.strip_prefix(name::PREFIX)
        }
    }

    /// Records the owners of the names that a transaction wrote. A name keeps its first owner.
    pub(crate) fn own_names(
        &mut self,
        actor: Option<&Actor>,
        names: Vec<Vec<u8>>,
        index: LogIndex,
    ) {
        for name in names {
            let key = [name::PREFIX, &name].concat();
            if self.keyspace.get(&key).is_none() {
                self.access.name_owners.remove(&key);
                self.unshare(&name, index);
            } else if let Some(actor) = actor {
                self.access.name_owners.entry(key).or_insert_with(|| actor.name.clone());
            }
        }
    }

    fn refuse_too_many_bytes(&self, owner: &str) -> Result<(), Output> {
        match self.access.people.get(owner) {
            Some(&Person { byte_limit: limit @ 1.., byte_count, .. }) if byte_count >= limit => {
                Err(not_allowed(format!(
                    "{owner} keeps {byte_count} bytes, and the limit is {limit}: free some with \
                     `remuda rm` and `remuda forget`; they are counted again within an hour"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Refuses a new job of an owner who has reached a limit.
    pub(crate) fn refuse_over_limit(&self, owner: &str) -> Result<(), Output> {
        let limit = self.access.people.get(owner).map_or(0, |it| it.job_limit);
        if limit > 0 && self.open_jobs.count(owner) >= limit {
            return Err(not_allowed(format!(
                "{owner} has reached the limit of {limit} unfinished jobs: wait for one, or cancel \
                 one"
            )));
        }
        self.refuse_too_many_bytes(owner)
    }

    /// Returns true if a personal worker of this owner may not report on a job.
    pub(crate) fn is_foreign(&self, job: JobId, owner: OwnerId) -> bool {
        self.jobs.get(&job).is_some_and(|job| OwnerId::of(&job.owner) != owner)
    }

    /// Encodes the weights and ranks for the balancers.
    pub(crate) fn owner_shares(&self) -> Vec<u8> {
        let item = |subject, value| ShareItem { subject_uuid: WireUuid::new(subject), value };
        let people = self.access.people.iter().filter(|(_, it)| it.weight != 1);
        let weights: Vec<ShareItem> =
            people.map(|(name, it)| item(OwnerId::of(name).0, it.weight.cast_signed())).collect();
        let ranks: Vec<ShareItem> =
            self.access.ranks.iter().map(|(job, rank)| item(job.0, *rank)).collect();
        let separates_people = (self.access.privacy == Privacy::AmongMembers).into();
        encode(
            &OwnerShares { separates_people, ..OwnerShares::default() },
            &[bytes_of(&weights), bytes_of(&ranks)],
        )
    }

    /// Encodes an `owner_entry` for each person and each other owner of unfinished jobs.
    pub(crate) fn owner_entries(&self, running: &dyn Fn(JobId) -> u64) -> Vec<Vec<u8>> {
        let names = self.access.people.keys().chain(self.open_jobs.owners());
        let mut owners: BTreeMap<&String, u64> = names.map(|name| (name, 0)).collect();
        for id in self.open_jobs.by_index().values() {
            owners.entry(&self.jobs[id].owner).and_modify(|count| *count += running(*id));
        }
        let entry = |(name, running_count): (&String, u64)| {
            let known = self.access.people.get(name);
            let person = known.cloned().unwrap_or(Person { weight: 1, ..Person::default() });
            let entry = OwnerEntry {
                is_person: known.is_some().into(),
                is_admin: person.is_admin.into(),
                weight: person.weight,
                job_limit: person.job_limit,
                byte_limit: person.byte_limit,
                job_count: self.open_jobs.count(name),
                running_count,
                byte_count: person.byte_count,
                ..OwnerEntry::default()
            };
            encode(&entry, &[name.as_bytes(), person.system_user.as_bytes()])
        };
        owners.into_iter().map(entry).collect()
    }

    /// Encodes an `access_entry` for each key that is asked for.
    pub(crate) fn access_entries(&self, query: &AccessQuery, log_time_us: u64) -> Vec<Vec<u8>> {
        let only = PublicKey(query.public_key);
        let keys = &self.access.keys;
        let asked = if only == PublicKey::default() {
            keys.range::<_, PublicKey>(..)
        } else {
            keys.range(only..=only)
        };
        asked.map(|(key, it)| self.access_entry(*key, it, log_time_us)).collect()
    }

    pub(crate) fn access_entry(&self, key: PublicKey, it: &Key, log_time_us: u64) -> Vec<u8> {
        let (use_count, _) = it.invitation.unwrap_or_default();
        let left_us = match self.tokens.0.get(&key) {
            Some(end_us) => end_us.saturating_sub(self.history.unix_us(log_time_us)),
            None => self.invitation_left_us(it, log_time_us),
        };
        let entry = AccessEntry {
            public_key: key.0,
            role: self.access.role_of(it).to_wire(),
            is_invitation: it.invitation.is_some().into(),
            is_revoked: it.is_revoked.into(),
            entry_uuid: it.node.to_wire(),
            age_us: self.history.elapsed_us(it.since_us, log_time_us),
            left_us,
            use_count,
            is_private: self.is_private().into(),
            ..AccessEntry::default()
        };
        encode(&entry, &[it.name.as_bytes(), it.inviter.as_bytes()])
    }
}
