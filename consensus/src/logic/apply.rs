//! Applies committed entries.
//!
//! For each entry, the member checks the proposer's term, advances log time, updates the state
//! machine or the configuration, and then answers the local request, if any. Every state change
//! depends only on the entry, so that all members make the same change.

use proto::ids::LogIndex;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType};

use super::digests::StateDigest;
use super::effect::{Effect, Failure, HaltReason};
use super::entry::{Kind, Origin, Stamped, Verdict};
use super::ids::Ticket;
use super::image::Configuration;
use super::member::{EffectOf, Member};
use super::membership::{MemberChange, MemberInfo};
use super::message::Message;
use super::state_machine::{Applied, StateMachine};
use super::storage::size;

impl<S: StateMachine> Member<S> {
    /// Applies a batch of entries. Returns false if the member halts before the last one.
    pub(super) fn apply_all(&mut self, entries: &[Entry], effects: &mut Vec<EffectOf<S>>) -> bool {
        // A digest reads the whole state, and the log of a quiet cluster has thousands of checks.
        // The newest check with a verdict covers those before it.
        let judged = entries.iter().rev().find_map(|entry| {
            let is_normal = entry.get_entry_type() == EntryType::EntryNormal;
            if !is_normal {
                return None;
            }
            verdict_of(&fenced(&entry.data, entry.term)?)
        });
        self.digests.skip_before(judged.map_or(0, |verdict| verdict.index));
        for entry in entries {
            if self.halted {
                return false;
            }
            self.apply(entry, effects);
        }
        true
    }

    fn apply(&mut self, entry: &Entry, effects: &mut Vec<EffectOf<S>>) {
        assert_eq!(entry.index, self.applied + 1, "entries are applied one after the other");
        let new_term = entry.term > self.applied_term;
        self.applied = entry.index;
        self.applied_term = entry.term;
        self.snapshots.bytes_since += size(entry);
        if new_term {
            for ticket in self.pending.end_before(entry.term) {
                effects.push(Effect::Failed { ticket, failure: Failure::Dropped });
            }
            // A leader answers reads only after it has committed an entry in its term, so retry
            // them now.
            self.reads.ask_again();
        }
        match entry.get_entry_type() {
            EntryType::EntryNormal => {
                if let Some(stamped) = fenced(&entry.data, entry.term) {
                    self.apply_stamped(entry.index, &stamped, effects);
                }
            }
            EntryType::EntryConfChangeV2 => self.apply_change(entry, effects),
            // This crate never proposes such entries.
            EntryType::EntryConfChange => {}
        }
    }

    fn apply_stamped(&mut self, index: u64, stamped: &Stamped<'_>, effects: &mut Vec<EffectOf<S>>) {
        self.log_time = self.log_time.max(stamped.log_time);
        match stamped.kind {
            Kind::Command => {
                let origin = stamped.origin.member;
                let index = LogIndex(index);
                let log_time = self.log_time;
                let output = self.machine.apply(&Applied { index, log_time, origin }, stamped.body);
                self.digests.command_applied();
                if let Some(ticket) = self.take_local_ticket(stamped) {
                    effects.push(Effect::Completed { ticket, index, output });
                }
            }
            Kind::DigestCheck if self.digests.is_skipped(index) => {}
            Kind::DigestCheck => self.mark(index, effects),
            Kind::DigestVerdict => {
                if let Some(mark) = verdict_of(stamped).filter(|it| self.digests.contradicts(*it)) {
                    let index = LogIndex(mark.index);
                    self.halt(HaltReason::Differs { index }, effects);
                }
            }
            // This kind occurs only in the context of a configuration change, never in a normal
            // entry.
            Kind::Change => {}
        }
    }

    fn mark(&mut self, index: u64, effects: &mut Vec<EffectOf<S>>) {
        let mark = StateDigest { index, digest: self.machine.digest() };
        self.digests.marked(mark, self.now);
        if let Some(leader) = self.leader().filter(|&leader| leader != self.me) {
            let bytes = Message::Digest { index, digest: mark.digest }.encode();
            effects.push(Effect::Send { to: leader, bytes });
        }
    }

    fn apply_change(&mut self, entry: &Entry, effects: &mut Vec<EffectOf<S>>) {
        let Ok(raft_change) = ConfChangeV2::parse_from_bytes(&entry.data) else { return };
        // Raft leaves a joint configuration by proposing an empty change itself.
        let leaves = raft_change.changes.is_empty();
        let stamped = fenced(&raft_change.context, entry.term);
        if stamped.is_none() && !leaves {
            return;
        }
        let configuration = match self.node.apply_conf_change(&raft_change) {
            Ok(configuration) => Configuration::from(&configuration),
            Err(error) => {
                // Every member gets the same error, so all keep the old configuration.
                tracing::warn!(%error, index = entry.index, "a change of members is impossible");
                if let Some(ticket) = stamped.and_then(|stamped| self.take_local_ticket(&stamped)) {
                    let failure = Failure::Refused;
                    effects.push(Effect::Failed { ticket, failure });
                }
                return;
            }
        };
        if self.is_leader() && self.node.raft.prs().get(self.me.0).is_none() {
            // This member became leader while it was being removed. Raft would panic on its next
            // entry.
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, raft::INVALID_ID);
        }
        if let Some(stamped) = &stamped {
            self.log_time = self.log_time.max(stamped.log_time);
            if let Some(MemberChange::AddLearner { member, address }) =
                MemberChange::decode(stamped.body)
            {
                self.members.insert(member, MemberInfo { address, voter: false });
            }
        }
        self.configure(configuration);
        effects.push(Effect::MembersChanged { members: self.members.clone() });
        // A change with a joint configuration completes only after the second step.
        let asked = stamped.map(|stamped| stamped.origin).filter(|origin| self.is_mine(*origin));
        let ticket = asked.map(|origin| origin.ticket).or_else(|| self.leaving.take());
        if self.configuration.is_joint() {
            self.leaving = ticket;
            ticket.into_iter().for_each(|ticket| self.pending.hold(ticket));
        }
        let done = ticket.filter(|&ticket| self.leaving.is_none() && self.pending.remove(ticket));
        let answers = self.changed.get_or_insert_default();
        answers.extend(done.map(|ticket| (ticket, LogIndex(entry.index))));
    }

    fn configure(&mut self, configuration: Configuration) {
        self.configuration = configuration;
        let known = &self.configuration;
        self.members.retain(|id, _| known.ids().any(|known| known == id.0));
        for (id, info) in &mut self.members {
            info.voter = known.voters.contains(&id.0);
        }
    }

    fn is_mine(&self, origin: Origin) -> bool {
        (origin.member, origin.incarnation) == (self.me, self.config.incarnation.0)
    }

    /// Removes and returns the entry's ticket if the request is pending at this member.
    fn take_local_ticket(&mut self, stamped: &Stamped<'_>) -> Option<Ticket> {
        let origin = stamped.origin;
        (self.is_mine(origin) && self.pending.remove(origin.ticket)).then_some(origin.ticket)
    }

    pub(super) fn fail_pending_as_unknown(&mut self, effects: &mut Vec<EffectOf<S>>) {
        for ticket in self.pending.end_all() {
            effects.push(Effect::Failed { ticket, failure: Failure::Unknown });
        }
    }
}

/// Decodes a stamped entry, unless it was proposed in a term other than `term`.
///
/// Raft lets a follower forward the proposal of a deposed leader. Every member ignores such an
/// entry.
pub(super) fn fenced(bytes: &[u8], term: u64) -> Option<Stamped<'_>> {
    Stamped::decode(bytes).filter(|stamped| stamped.proposer_term == term)
}

/// Returns the content of a verdict, or `None` for any other entry.
fn verdict_of(stamped: &Stamped<'_>) -> Option<StateDigest> {
    let body = matches!(stamped.kind, Kind::DigestVerdict).then_some(stamped.body)?;
    let Verdict { index, digest } = bytemuck::try_pod_read_unaligned(body).ok()?;
    Some(StateDigest { index, digest })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::ids::{LogTime, MemberId};

    #[test]
    fn a_proposal_of_a_deposed_leader_has_no_effect_in_another_term() {
        let origin = Origin { member: MemberId(1), incarnation: 1, ticket: Ticket(1) };
        let kind = Kind::Command;
        let log_time = LogTime(1);
        let body = &b"command"[..];
        let stamped = Stamped { kind, origin, proposer_term: 4, log_time, body };
        let bytes = stamped.encode();
        assert_eq!(fenced(&bytes, 4), Some(stamped));
        assert_eq!(fenced(&bytes, 5), None);
        assert_eq!(fenced(b"", 4), None);
    }
}
