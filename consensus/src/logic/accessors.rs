//! Shows the state of a member to its driver and to tests.

use std::collections::BTreeMap;

use proto::ids::LogIndex;
use proto::time::Instant;
use raft::StateRole;

use super::effect::Role;
use super::identity::Identity;
use super::ids::{LogTime, MemberId, Term};
use super::job::LogSpace;
use super::member::Member;
use super::membership::MemberInfo;
use super::state_machine::StateMachine;

impl<S: StateMachine> Member<S> {
    /// Returns the member's current role.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.node.raft.state {
            StateRole::Leader => Role::Leader,
            StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
            StateRole::Follower if self.node.raft.promotable() => Role::Follower,
            StateRole::Follower => Role::Learner,
        }
    }

    /// Returns the leader, if this member knows it.
    #[must_use]
    pub fn leader(&self) -> Option<MemberId> {
        Some(MemberId(self.node.raft.leader_id)).filter(|leader| leader.0 != 0)
    }

    /// Returns the current term.
    #[must_use]
    pub fn term(&self) -> Term {
        Term(self.node.raft.term)
    }

    /// Returns the identity stored in the member's folder.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns the index of the last applied entry.
    #[must_use]
    pub fn applied_index(&self) -> LogIndex {
        LogIndex(self.applied)
    }

    /// Returns the index of the last entry that is known to be committed.
    #[must_use]
    pub fn committed_index(&self) -> LogIndex {
        LogIndex(self.node.raft.raft_log.committed)
    }

    /// Returns the index of the last entry in the local log, committed or not.
    #[must_use]
    pub fn last_index(&self) -> LogIndex {
        LogIndex(self.node.raft.raft_log.last_index())
    }

    /// Returns the log time of the last applied entry.
    #[must_use]
    pub fn log_time(&self) -> LogTime {
        self.log_time
    }

    /// Returns the log time that an entry proposed now would get, or `None` if this member is not
    /// the leader.
    #[must_use]
    pub fn leader_time(&self, now: Instant) -> Option<LogTime> {
        let (term, clock) = self.clock?;
        self.leads_in(term).then(|| clock.read(now))
    }

    /// Returns the index of the last entry in the newest durable snapshot, or 0 if there is none.
    #[must_use]
    pub fn snapshot_index(&self) -> LogIndex {
        self.snapshots.latest.map_or(LogIndex(0), |place| place.index)
    }

    /// Returns the state machine.
    #[must_use]
    pub fn state(&self) -> &S {
        &self.machine
    }

    /// Computes the digest of the state.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn state_digest(&self) -> [u8; 32] {
        self.machine.digest()
    }

    /// Returns all members of the cluster as of the last applied entry.
    #[must_use]
    pub fn members(&self) -> &BTreeMap<MemberId, MemberInfo> {
        &self.members
    }

    /// Returns true while a majority of the former voters is needed too.
    #[must_use]
    pub fn is_changing_voters(&self) -> bool {
        self.configuration.is_joint()
    }

    /// Returns the last replicated log index of each member. The map is empty unless this member is
    /// the leader.
    #[must_use]
    pub fn progress(&self) -> BTreeMap<MemberId, LogIndex> {
        if !self.is_leader() {
            return BTreeMap::new();
        }
        let progress = self.node.raft.prs().iter();
        progress.map(|(&id, one)| (MemberId(id), LogIndex(one.matched))).collect()
    }

    /// Returns the disk space available for the log.
    #[must_use]
    pub fn space(&self) -> LogSpace {
        self.space.log
    }

    /// Returns the number of pending commands and membership changes.
    #[must_use]
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Returns a one-line, human-readable summary of the member's status.
    #[must_use]
    pub fn explain(&self) -> String {
        let leader = self.leader().map_or("nobody".to_owned(), |leader| leader.to_string());
        format!(
            "member {}: {:?} in term {} under {leader}; applied {}, committed {}, last {}; {} \
             batches wait for the disk (room: {:?}); {} requests pending; {} snapshots going \
             out, {} coming in; halted: {}",
            self.me,
            self.role(),
            self.term(),
            self.applied,
            self.committed_index(),
            self.last_index(),
            self.outstanding.len(),
            self.space.log,
            self.pending.len(),
            self.snapshots.outgoing.len(),
            usize::from(self.snapshots.receiving.is_some()),
            self.halted
        )
    }

    /// Checks the member's internal invariants, and panics if one is violated.
    pub fn check_invariants(&self) {
        self.pending.check_invariants();
        self.reads.check_invariants();
        let log = &self.node.raft.raft_log;
        log.store().check_invariants();
        assert!(self.applied <= log.committed, "only what is committed is applied");
        assert!(log.applied <= self.applied);
        assert!(self.snapshots.latest.is_none_or(|place| place.index.0 <= self.applied));
        assert!(self.outstanding.iter().is_sorted_by_key(|one| one.number));
        let known: Vec<u64> = self.members.keys().map(|id| id.0).collect();
        let mut configured: Vec<u64> = self.configuration.ids().collect();
        configured.sort_unstable();
        configured.dedup();
        assert_eq!(known, configured, "every member's address is known, and nobody else's");
        for (id, info) in &self.members {
            assert_eq!(info.voter, self.configuration.voters.contains(&id.0));
        }
    }

    /// Lets tests corrupt the state without going through the log.
    #[cfg(test)]
    pub(crate) fn state_mut(&mut self) -> &mut S {
        &mut self.machine
    }
}
