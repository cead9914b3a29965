//! Applies [`Reader::may_read`] to the jobs and names of the replicated state.
//!
//! Storage has no access lists, because the address of a file is its key. So the masters keep a person's data
//! private by telling nobody else its addresses. See `docs/internals/decisions/cluster/privacy.md`.

use proto::access::{MEMBERS_READ_ALL_KEY, PublicKey, Reader};
use proto::ids::{JobId, LogIndex};
use proto::name;
use proto::status::ErrorCode;

use super::access::{Access, Actor, Privacy};
use super::access_changes::text;
use crate::logic::replicated::applying::commands::Write;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::rules::Rule;
use crate::logic::replicated::work::submissions::Submission;

/// The sender of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asker {
    pub(crate) reader: Reader,
    /// The person whose jobs `last` and names mean. `None` in an open cluster.
    pub(crate) person: Option<String>,
}

impl Asker {
    /// Anybody in an open cluster.
    pub const ANYBODY: Asker = Asker { reader: Reader::All, person: None };

    pub(crate) fn is(&self, owner: &str) -> bool {
        self.person.as_deref() == Some(owner)
    }
}

/// Names an owner in a refusal.
pub(super) fn whose(owner: &str) -> &str {
    if owner.is_empty() { "the admins" } else { owner }
}

/// # Who reads
impl Cluster {
    pub(crate) fn is_private(&self) -> bool {
        self.access.privacy != Privacy::None
    }

    /// Returns what [`Access::privacy`] must be.
    pub(crate) fn privacy(&self) -> Privacy {
        if !self.follows(Rule::KeepsPrivate)
            || self.access.keys.is_empty()
            || self.setting(MEMBERS_READ_ALL_KEY, 0) > 0
        {
            Privacy::None
        } else if self.access.has_members() || self.has_jobs_of_former_people() {
            Privacy::AmongMembers
        } else {
            Privacy::AmongAdmins
        }
    }

    /// The tasks that a revoked person has left must not get more rights than before.
    fn has_jobs_of_former_people(&self) -> bool {
        let Access { people, keys, .. } = &self.access;
        let mut others = self.open_jobs.owners().filter(|owner| !people.contains_key(*owner));
        others.any(|owner| !owner.is_empty() && keys.values().any(|key| key.name == *owner))
    }

    /// Passes a change of privacy on: to all nodes with the access list, and to the balancers with their feed.
    pub(crate) fn review_privacy(&mut self, index: LogIndex) {
        let privacy = self.privacy();
        if std::mem::replace(&mut self.access.privacy, privacy) != privacy {
            self.access.index = index;
            self.access.shares_index = index;
            self.feed_index = index;
        }
    }

    /// Returns the reader that a sender is. There is none in an open cluster.
    pub(crate) fn reader(&self, actor: Option<&Actor>) -> Reader {
        if self.is_private() { Reader::of(actor.map(|actor| actor.permit)) } else { Reader::All }
    }

    /// Returns the holder of a key as the state has it now.
    pub(crate) fn asker(&self, key: Option<PublicKey>) -> Result<Asker, Output> {
        let actor = key.map(|key| self.access.actor(key)).transpose()?;
        Ok(Asker { reader: self.reader(actor.as_ref()), person: actor.map(|actor| actor.name) })
    }
}

/// # Jobs
impl Cluster {
    /// Returns true unless the job is listed, and private to somebody else.
    pub(crate) fn may_read_job(&self, reader: Reader, id: JobId) -> bool {
        let may_read = |id| self.jobs.get(&id).is_none_or(|job| reader.may_read(&*job.owner));
        // With `members_read_all`, a colleague may have added a retry to one's own job.
        may_read(id) || may_read(self.first_of(id))
    }

    pub(crate) fn refuse_private_job(&self, reader: Reader, id: JobId) -> Result<(), Output> {
        if self.may_read_job(reader, id) {
            return Ok(());
        }
        Err(Output::refused(
            ErrorCode::Private,
            format!(
                "job {id} is private to {}, who can share its results with `remuda put job:{id} NAME \
             --shared`",
                whose(&self.jobs[&id].owner)
            ),
        ))
    }

    /// Returns true if a job is not the sender's, who must therefore not take its results for their own.
    pub(crate) fn is_of_another(&self, person: Option<&str>, id: JobId) -> bool {
        let owner = self.jobs.get(&id).map(|job| job.owner.as_str());
        self.is_private() && person.zip(owner).is_some_and(|(person, owner)| person != owner)
    }

    /// Refuses a submission that reads or retries what is private to somebody else. Returns its owner.
    pub(crate) fn owner_of_submission(
        &self,
        actor: &Actor,
        submission: &Submission<'_>,
    ) -> Result<String, Output> {
        if !self.is_private() {
            return Ok(actor.name.clone());
        }
        let reader = self.reader(Some(actor));
        submission
            .names()
            .try_for_each(|name| self.refuse_private_name(reader, name.as_bytes()))?;
        let options = submission.options();
        for id in options.results.iter().map(|input| input.job).chain(options.made_from) {
            self.refuse_private_job(reader, id)?;
        }
        let Some(original) = submission.retried() else { return Ok(actor.name.clone()) };
        // The first job may be forgotten while one of its retries is listed.
        let mut parts = [original].into_iter().chain(self.retries_of(original));
        let part = parts.find(|id| self.jobs.contains_key(id));
        let part = part.ok_or_else(|| self.no_job(original))?;
        self.refuse_private_job(reader, part)?;
        Ok(self.jobs[&part].owner.clone())
    }
}

/// # Names
impl Cluster {
    pub(crate) fn owner_of_name(&self, name: &[u8]) -> &str {
        self.access.name_owners.get(&[name::PREFIX, name].concat()).map_or("", String::as_str)
    }

    pub(crate) fn is_shared(&self, name: &[u8]) -> bool {
        self.keyspace.get(&name::shared_key(name)).is_some()
    }

    pub(crate) fn may_read_name(&self, reader: Reader, name: &[u8]) -> bool {
        reader == Reader::All || reader.may_read(self.owner_of_name(name)) || self.is_shared(name)
    }

    pub(crate) fn refuse_private_name(&self, reader: Reader, name: &[u8]) -> Result<(), Output> {
        if self.may_read_name(reader, name) || !self.has_name(name) {
            return Ok(());
        }
        let owner = whose(self.owner_of_name(name));
        let name = text(name);
        let [address, word] =
            [format!("name:{name}"), name.clone()].map(|it| node::text::quoted(&it));
        Err(Output::refused(
            ErrorCode::Private,
            format!(
                "the name {name:?} is private to {owner}, who can share it with `remuda put {address} \
             {word} --shared`"
            ),
        ))
    }

    pub(crate) fn has_name(&self, name: &[u8]) -> bool {
        self.keyspace.get(&[name::PREFIX, name].concat()).is_some()
    }

    pub(crate) fn unshare(&mut self, name: &[u8], index: LogIndex) {
        if self.follows(Rule::KeepsPrivate) {
            let removal = Write { key: name::shared_key(name), value: None };
            self.keyspace.transact(&[], vec![removal], index);
        }
    }

    /// Removes the marks that anybody could write while they had no meaning.
    pub(crate) fn unshare_all(&mut self, index: LogIndex) {
        let marks = self.keyspace.range(name::SHARED_PREFIX, &[]);
        let removals = marks.map(|(key, _)| Write { key: key.to_vec(), value: None }).collect();
        self.keyspace.transact(&[], removals, index);
    }
}

#[cfg(test)]
mod tests;
