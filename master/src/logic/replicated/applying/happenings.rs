//! Says which events a command causes. Part of `apply`.
//!
//! The texts are replicated state. Masters of two versions would disagree if a released one changed.

use proto::access::PublicKey;
use proto::ids::{JobId, LogIndex, NodeId};
use proto::messages::access::{AccessInvite, AccessJoin, AccessRevoke, AccessToken, ClusterSecure};
use proto::messages::job::JobSubmit;
use proto::messages::loss::LossGiveUp;
use proto::messages::node::NodeDrain;
use proto::messages::owner::{JobRank, OwnerSet};
use proto::messages::part::{ReuseSubmit, TaskCancel, TaskRange};
use proto::messages::recovery::MemberRemove;
use proto::messages::secret::SecretSet;
use proto::name::{self, Pointer};
use proto::record::{Message, Record};
use proto::secret::TASK_KEY;
use proto::status::{ErrorCode, EventKind, KeyRole, Role};
use proto::wire::items_of;

use super::commands::{ClientChange, Command, JobChange, RingChange, Write};
use super::history::Event;
use super::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::data::ring::Membership;
use crate::logic::replicated::people::access::Actor;
use crate::logic::replicated::people::access_changes::text;
use crate::logic::replicated::people::owners::SETTINGS;

/// The facts about a node whose changes are events.
pub(crate) struct Standing {
    /// An event that names the node.
    named: Event,
    incarnation: u64,
    is_silent: bool,
    is_primary: bool,
}

/// # Nodes
impl Cluster {
    /// Returns the nodes that a command may change, with their standings.
    pub(crate) fn standings_before(&self, command: &Command) -> Vec<(NodeId, Option<Standing>)> {
        let nodes: Vec<NodeId> = match command {
            _ if !self.history.has_begun() => Vec::new(),
            Command::Register(it) | Command::Introduce(it, _) => vec![it.node],
            Command::WorkersSilent { workers: nodes, .. } | Command::NodesGone { nodes } => {
                nodes.iter().map(|it| it.0).collect()
            }
            Command::RingRemoved { nodes } | Command::RingReturned { nodes } => {
                nodes.iter().map(|it| it.0).collect()
            }
            Command::LeaseExpired { group, .. }
            | Command::AuxiliaryRemoved { group, .. }
            | Command::GroupLost { group, .. } => {
                let group = self.nodes.groups.get(group).into_iter();
                group.flat_map(|it| [it.primary, it.auxiliary]).flatten().collect()
            }
            _ => Vec::new(),
        };
        nodes.into_iter().map(|node| (node, self.standing(node))).collect()
    }

    /// Adds the events of nodes whose standing has changed, and of the jobs that have ended.
    pub(crate) fn add_consequences(
        &mut self,
        before: Vec<(NodeId, Option<Standing>)>,
        now_us: u64,
    ) {
        for (node, before) in before {
            let (kind, it) = match (before, self.standing(node)) {
                (None, None) => continue,
                (Some(old), None) => (EventKind::NodeLeft, old),
                (Some(old), Some(new)) if old.incarnation == new.incarnation => {
                    match (old.is_silent, new.is_silent) {
                        (false, true) => (EventKind::NodeSilent, new),
                        (true, false) => (EventKind::NodeReturned, new),
                        _ if new.is_primary && !old.is_primary => (EventKind::Takeover, new),
                        _ => continue,
                    }
                }
                (_, Some(new)) => (EventKind::NodeJoined, new),
            };
            self.history.add(Event { kind, ..it.named }, now_us);
        }
        for id in std::mem::take(&mut self.just_ended) {
            if !self.history.has_begun() {
                continue;
            }
            let Some(job) = self.jobs.get(&id) else {
                continue;
            };
            let done = job.done.len();
            let failed = job.failed_count();
            let all = job.task_count;
            let totals = &mut self.history.totals;
            *totals.jobs.entry(job.state).or_default() += 1;
            totals.cancelled_tasks = totals.cancelled_tasks.saturating_add(all - done - failed);
            let event = self.of_job(
                EventKind::JobEnded,
                id,
                format!("{done} of {all} done, {failed} failed"),
            );
            self.history.add(Event { state: Some(job.state), ..event }, now_us);
        }
    }

    fn standing(&self, id: NodeId) -> Option<Standing> {
        let node = self.nodes.nodes.get(&id)?;
        let is_away =
            self.rings.standing(id).is_some_and(|it| it.membership == Membership::Unresponsive);
        Some(Standing {
            named: self.of_node(EventKind::NodeJoined, id, ""),
            incarnation: node.registration.incarnation.0,
            is_silent: node.is_unresponsive || node.has_lost_group() || is_away,
            is_primary: self.nodes.groups.get(&node.group).is_some_and(|it| it.primary == Some(id)),
        })
    }

    /// Returns an event of a node. Its detail begins with the node's tier.
    pub(crate) fn of_node(&self, kind: EventKind, node: NodeId, more: &str) -> Event {
        let name = self.profiles.introduction(node).map_or("", |it| &it.name);
        let tier = self.nodes.nodes.get(&node).map_or("", |it| it.registration.role.name());
        let detail: Vec<&str> = [tier, more].into_iter().filter(|it| !it.is_empty()).collect();
        Event { subject: node.0, ..Event::new(kind, name, detail.join(", ")) }
    }

    fn of_job(&self, kind: EventKind, id: JobId, detail: impl Into<String>) -> Event {
        let (name, owner) = self.jobs.get(&id).map_or(("", ""), |it| (&it.name, &it.owner));
        Event { subject: id.0, owner: owner.to_owned(), ..Event::new(kind, name, detail) }
    }
}

/// # Requests of clients
impl Cluster {
    /// Returns the events that a change causes if it succeeds. A change without an effect has none.
    pub(crate) fn intended(&self, change: &ClientChange, actor: Option<&Actor>) -> Vec<Event> {
        let event = match change {
            _ if !self.history.has_begun() => None,
            ClientChange::Submit { job, .. } => (!self.jobs.contains_key(job))
                .then(|| self.of_job(EventKind::JobSubmitted, *job, "")),
            ClientChange::Cancel { job } => {
                let is_open = self.jobs.get(job).is_some_and(|it| !it.state.is_final());
                is_open.then(|| self.of_job(EventKind::JobCancelled, *job, ""))
            }
            ClientChange::Change { job, change } => self.of_job_change(*job, *change),
            ClientChange::Transaction { writes, .. } => {
                return writes.iter().filter_map(|it| self.of_write(it, actor)).collect();
            }
            ClientChange::ForgetNode { node, .. } => {
                let is_own = self.profiles.is_temporary(*node)
                    || actor.is_some_and(|it| it.permit.node == *node);
                Some(self.of_node(
                    if is_own { EventKind::NodeLeft } else { EventKind::NodeRemoved },
                    *node,
                    "",
                ))
            }
            ClientChange::Ring { change, is_forced } => {
                let (node, order) = match change {
                    RingChange::Add { node, .. } => (*node, "add"),
                    RingChange::Drain { node } => (*node, "drain"),
                    RingChange::Remove { node } => (*node, "remove"),
                    RingChange::Rebalance => (NodeId(0), "rebalance"),
                    RingChange::Scrub => (NodeId(0), "scrub"),
                    RingChange::Zones(_) => (NodeId(0), "spread"),
                    RingChange::Collection => (NodeId(0), "collect garbage"),
                };
                let order = format!("{order}{}", if *is_forced { " by force" } else { "" });
                Some(self.of_node(EventKind::RingChanged, node, &order))
            }
            ClientChange::Message { record } => {
                Record::first(record).ok().and_then(|it| self.of_message(&it, actor))
            }
            ClientChange::Merge { .. } | ClientChange::LiveSet { .. } => None,
        };
        event.into_iter().collect()
    }

    /// Adds the intended events of a change that has succeeded, or the event of its refusal.
    pub(crate) fn add_outcome(
        &mut self,
        mut events: Vec<Event>,
        reply: &Output,
        actor: Option<&Actor>,
        now_us: u64,
    ) {
        match (reply, events.first_mut()) {
            (
                Output::Refused { code: ErrorCode::NotAllowed | ErrorCode::Private, text },
                Some(first),
            ) => {
                let subject = if first.kind.is_of_job() { first.subject } else { 0 };
                let detail = format!("{}: {text}", first.kind);
                events = vec![Event { kind: EventKind::Refused, subject, detail, ..first.clone() }];
            }
            (Output::Refused { .. } | Output::Transaction { is_applied: false, .. }, _) => return,
            (Output::Accepted { job, .. }, Some(first)) => {
                let count = self.jobs[job].task_count;
                let retried = self.jobs[job].retry_of;
                let of = retried.filter(|it| !it.is_nil()).map(|it| format!(" of job {it}"));
                let detail = format!(
                    "{count} task{}{}",
                    if count == 1 { "" } else { "s" },
                    of.unwrap_or_default()
                );
                *first = self.of_job(first.kind, *job, detail);
            }
            _ => {}
        }
        let key = actor.map(|it| it.permit.key);
        let actor = actor.map_or("", |it| &it.name);
        for event in events {
            self.history.add(Event { key, actor: actor.to_owned(), ..event }, now_us);
        }
    }

    fn of_job_change(&self, id: JobId, change: JobChange) -> Option<Event> {
        let job = self.jobs.get(&id)?;
        let (kind, detail) = match change {
            JobChange::Hold if !job.is_held => (EventKind::JobHeld, String::new()),
            JobChange::Release if job.is_held || job.is_waiting => {
                (EventKind::JobReleased, String::new())
            }
            JobChange::Priority(new) if new != job.priority => {
                (EventKind::PriorityChanged, format!("from {} to {new}", job.priority))
            }
            JobChange::Forget => (EventKind::JobForgotten, String::new()),
            _ => return None,
        };
        Some(self.of_job(kind, id, detail))
    }

    /// A value of `remuda kv` causes no event, and the value of a setting is left out.
    fn of_write(&self, Write { key, value }: &Write, actor: Option<&Actor>) -> Option<Event> {
        let old = self.keyspace.get(key).map(|it| &it.bytes[..]);
        if let Some(setting) = key.strip_prefix(SETTINGS) {
            return (old != value.as_deref())
                .then(|| Event::new(EventKind::SettingChanged, text(setting), ""));
        }
        if old == value.as_deref() {
            return None;
        }
        let name = text(key.strip_prefix(name::PREFIX)?);
        let target = value.as_deref().or(old).and_then(|it| Pointer::decode(it).ok());
        let kind = if value.is_some() { EventKind::NameSet } else { EventKind::NameRemoved };
        // The event has an address, so it must say whose that is.
        let owner = self.owner_of_name(name.as_bytes());
        let is_foreign = self.is_private() && actor.is_some_and(|actor| actor.name != owner);
        let owner = if is_foreign { owner.to_owned() } else { String::new() };
        let detail = target.map(|it| format!("file:{}", it.file)).unwrap_or_default();
        Some(Event { owner, ..Event::new(kind, name, detail) })
    }

    fn of_message(&self, record: &Record<'_>, actor: Option<&Actor>) -> Option<Event> {
        let keyed = |role: u8, key: [u8; 32]| {
            format!(
                "{}, key {:.12}",
                KeyRole::from_wire(role).unwrap_or(KeyRole::Unknown),
                PublicKey(key)
            )
        };
        Some(match record.message_type() {
            ReuseSubmit::TYPE => {
                let (_, [inner, _]) = record.open::<ReuseSubmit, 2>().ok()?;
                let id = Record::first(inner).ok()?.open::<JobSubmit, 3>().ok()?.0.job_uuid.into();
                (!self.jobs.contains_key(&id))
                    .then(|| self.of_job(EventKind::JobSubmitted, id, ""))?
            }
            TaskCancel::TYPE => {
                let (cancel, [ranges]) = record.open::<TaskCancel, 1>().ok()?;
                let id = JobId::from(cancel.job_uuid);
                let job = self.jobs.get(&id)?;
                let ranges = items_of::<TaskRange>(ranges)?;
                let count: u64 = ranges.iter().map(|it| job.unfinished_count(it.tasks())).sum();
                let detail = format!("{count} of its {} tasks", job.task_count);
                (count > 0).then(|| self.of_job(EventKind::JobCancelled, id, detail))?
            }
            AccessInvite::TYPE => {
                let (invite, [name]) = record.open::<AccessInvite, 1>().ok()?;
                Event::new(EventKind::Invited, text(name), keyed(invite.role, invite.public_key))
            }
            AccessToken::TYPE => {
                let (token, [name]) = record.open::<AccessToken, 1>().ok()?;
                let name = if name.is_empty() { actor?.name.clone() } else { text(name) };
                self.is_new_key(token.public_key)?;
                Event::new(EventKind::KeyAdded, name, keyed(token.role, token.public_key))
            }
            AccessJoin::TYPE => {
                let (join, [name]) = record.open::<AccessJoin, 1>().ok()?;
                // Thousands of workers of a batch system would push the audit trail out.
                let tier = Role::from_wire(join.role)
                    .filter(|it| *it != Role::Worker || join.is_temporary != 1)?;
                let name =
                    Some(actor?.name.clone()).filter(|it| !it.is_empty()).unwrap_or(text(name));
                self.is_new_key(join.public_key)?;
                let event = Event::new(
                    EventKind::KeyAdded,
                    name,
                    keyed(KeyRole::of(tier).to_wire(), join.public_key),
                );
                Event { subject: join.entry_uuid.value(), ..event }
            }
            AccessRevoke::TYPE => match record.open::<AccessRevoke, 1>().ok()? {
                (revoke, [b""]) => {
                    let key = self
                        .access
                        .keys
                        .get(&PublicKey(revoke.public_key))
                        .filter(|it| !it.is_revoked)?;
                    let detail = keyed(key.role.to_wire(), revoke.public_key);
                    Event {
                        subject: key.node.0,
                        ..Event::new(EventKind::KeyRevoked, &key.name, detail)
                    }
                }
                (_, [name]) => Event::new(EventKind::KeyRevoked, text(name), "all keys"),
            },
            SecretSet::TYPE => match record.open::<SecretSet, 2>().ok()? {
                (set, _) if set.public_key != [0; 32] => {
                    let name = &actor?.name;
                    self.secret(name, TASK_KEY).is_none().then_some(())?;
                    let key = keyed(KeyRole::Deputy.to_wire(), set.public_key);
                    Event::new(EventKind::KeyAdded, name, format!("{key}, for tasks"))
                }
                (_, [name, b""]) => Event::new(EventKind::SecretChanged, text(name), "removed"),
                (_, [name, _]) => Event::new(EventKind::SecretChanged, text(name), "set"),
            },
            ClusterSecure::TYPE => {
                Event::new(EventKind::KeyAdded, "", "the keys of the nodes of an open cluster")
            }
            OwnerSet::TYPE => {
                let (set, [name, user]) = record.open::<OwnerSet, 2>().ok()?;
                Event::new(
                    EventKind::PersonChanged,
                    text(name),
                    changed_settings(&set, &text(user)),
                )
            }
            JobRank::TYPE => {
                let JobRank { job_uuid, rank, .. } = record.read().ok()?;
                self.of_job(
                    EventKind::PriorityChanged,
                    job_uuid.into(),
                    format!("to {rank} across owners"),
                )
            }
            NodeDrain::TYPE => {
                let (drain, [reason]) = record.open::<NodeDrain, 1>().ok()?;
                let node = drain.entry_uuid.into();
                let new = (drain.is_drained == 1).then(|| text(reason));
                let kind =
                    if new.is_some() { EventKind::NodeDrained } else { EventKind::NodeResumed };
                (self.profiles.drain(node) != new.as_deref())
                    .then(|| self.of_node(kind, node, &text(reason)))?
            }
            LossGiveUp::TYPE => {
                let (_, [examples, _]) = record.open::<LossGiveUp, 2>().ok()?;
                Event::new(EventKind::LossGivenUp, "", text(examples))
            }
            MemberRemove::TYPE => {
                let member = record.read::<MemberRemove>().ok()?.member;
                let node = self.nodes.masters().find(|it| it.member == member).map(|it| it.node);
                self.of_node(EventKind::NodeRemoved, node.unwrap_or_default(), "requested")
            }
            _ => return None,
        })
    }

    fn is_new_key(&self, key: [u8; 32]) -> Option<()> {
        (!self.access.keys.contains_key(&PublicKey(key))).then_some(())
    }

    /// Applies [`Command::Clock`].
    pub(crate) fn set_clock(
        &mut self,
        unix_us: u64,
        (leader, term): (NodeId, u64),
        at: (LogIndex, u64),
    ) {
        // A former leader may have forwarded the command, with a time of long ago.
        if term < self.history.term {
            return;
        }
        self.history.set_clock(at.1, unix_us);
        if std::mem::replace(&mut self.history.term, term) < term {
            let event = self.of_node(EventKind::Takeover, leader, "");
            self.history.add(Event { detail: format!("master, term {term}"), ..event }, at.1);
        }
        self.reinstate_tokens(at);
        self.revoke_expired_tokens(at);
    }
}

fn changed_settings(set: &OwnerSet, user: &str) -> String {
    let OwnerSet { is_admin, weight, job_limit, byte_limit, has_system_user, .. } = *set;
    let changed = [
        (is_admin != u8::MAX).then(|| format!("admin {}", is_admin == 1)),
        (weight != u32::MAX).then(|| format!("weight {weight}")),
        (job_limit != u64::MAX).then(|| format!("max jobs {job_limit}")),
        (byte_limit != u64::MAX).then(|| format!("max bytes {byte_limit}")),
        (has_system_user == 1).then(|| format!("system user \"{user}\"")),
    ];
    changed.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
