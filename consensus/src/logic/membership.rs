//! Membership changes: their types, their encoding and their translation for Raft.
//!
//! Raft decides when a change takes effect. A member's address is part of the change that adds the
//! member.

use std::collections::BTreeMap;

use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2};

use crate::logic::ids::MemberId;

/// The maximum number of members in each list of a change. A generous limit on untrusted input.
const NAMED_MAX: usize = 64;

/// Longest address in bytes.
const ADDRESS_BYTES: usize = 1024;

const ADD_LEARNER: u8 = 1;
const PROMOTE: u8 = 2;
const REMOVE: u8 = 3;

/// The information about a member that the log records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    /// The address that was given when the member was added.
    pub address: String,
    pub voter: bool,
}

/// A membership change. Each change is one log entry, and has no effect on members that are already
/// in the requested state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Add a member that receives the log but does not vote.
    AddLearner {
        /// The new member's id, which must never have been used before.
        member: MemberId,
        /// The new member's address, at most 1,024 bytes.
        address: String,
    },
    /// Promote learners to voters and remove other members, in one atomic step.
    ///
    /// This lets the second and third members of a new cluster become voters together. It also
    /// replaces a member without passing through an even number of voters.
    Promote {
        /// The learners to promote.
        voters: Vec<MemberId>,
        /// The members to remove.
        removed: Vec<MemberId>,
    },
    /// Remove a member permanently.
    Remove {
        /// The member to remove.
        member: MemberId,
    },
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (piece, tail) = rest.split_at_checked(length)?;
    *rest = tail;
    Some(piece)
}

fn take_id(rest: &mut &[u8]) -> Option<MemberId> {
    let bytes = take(rest, 8)?.try_into().ok()?;
    Some(MemberId(u64::from_le_bytes(bytes))).filter(|id| id.0 != 0)
}

fn take_ids(rest: &mut &[u8]) -> Option<Vec<MemberId>> {
    let count = usize::from(*take(rest, 1)?.first()?);
    if count > NAMED_MAX {
        return None;
    }
    (0..count).map(|_| take_id(rest)).collect()
}

fn push_ids(ids: &[MemberId], bytes: &mut Vec<u8>) {
    bytes.push(u8::try_from(ids.len()).expect("a change was checked for its bounds"));
    bytes.extend(ids.iter().flat_map(|id| id.0.to_le_bytes()));
}

impl MemberChange {
    /// Returns true if the change is within the limits and does not contradict itself.
    pub(super) fn is_well_formed(&self) -> bool {
        match self {
            MemberChange::AddLearner { member, address } => {
                member.0 != 0 && address.len() <= ADDRESS_BYTES
            }
            MemberChange::Promote { voters, removed } => {
                voters.len() <= NAMED_MAX
                    && removed.len() <= NAMED_MAX
                    && voters.iter().chain(removed).all(|id| id.0 != 0)
                    && !voters.iter().any(|id| removed.contains(id))
            }
            MemberChange::Remove { member } => member.0 != 0,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        match self {
            MemberChange::AddLearner { member, address } => {
                bytes.push(ADD_LEARNER);
                bytes.extend(member.0.to_le_bytes());
                bytes.extend_from_slice(address.as_bytes());
            }
            MemberChange::Promote { voters, removed } => {
                bytes.push(PROMOTE);
                push_ids(voters, &mut bytes);
                push_ids(removed, &mut bytes);
            }
            MemberChange::Remove { member } => {
                bytes.push(REMOVE);
                bytes.extend(member.0.to_le_bytes());
            }
        }
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<MemberChange> {
        let (&kind, mut rest) = bytes.split_first()?;
        let rest = &mut rest;
        let change = match kind {
            ADD_LEARNER => {
                let member = take_id(rest)?;
                let address = std::str::from_utf8(rest).ok()?.to_owned();
                *rest = &[];
                MemberChange::AddLearner { member, address }
            }
            PROMOTE => MemberChange::Promote { voters: take_ids(rest)?, removed: take_ids(rest)? },
            REMOVE => MemberChange::Remove { member: take_id(rest)? },
            _ => return None,
        };
        (rest.is_empty() && change.is_well_formed()).then_some(change)
    }

    /// Translates the change for Raft, omitting the parts that already hold. Returns `None` if
    /// nothing is left.
    pub(super) fn to_raft(&self, members: &BTreeMap<MemberId, MemberInfo>) -> Option<ConfChangeV2> {
        let is_voter = |id: &MemberId| members.get(id).is_some_and(|info| info.voter);
        let mut change = ConfChangeV2::default();
        let mut push = |kind, id: MemberId| {
            let mut single = ConfChangeSingle::default();
            single.set_change_type(kind);
            single.node_id = id.0;
            change.mut_changes().push(single);
        };
        match self {
            MemberChange::AddLearner { member, .. } => {
                if !members.contains_key(member) {
                    push(ConfChangeType::AddLearnerNode, *member);
                }
            }
            MemberChange::Promote { voters, removed } => {
                for &id in voters.iter().filter(|id| !is_voter(id)) {
                    push(ConfChangeType::AddNode, id);
                }
                for &id in removed.iter().filter(|id| members.contains_key(id)) {
                    push(ConfChangeType::RemoveNode, id);
                }
            }
            MemberChange::Remove { member } => {
                if members.contains_key(member) {
                    push(ConfChangeType::RemoveNode, *member);
                }
            }
        }
        (!change.changes.is_empty()).then_some(change)
    }

    /// Returns true if the change removes `member`.
    pub(super) fn removes(&self, member: MemberId) -> bool {
        match self {
            MemberChange::AddLearner { .. } => false,
            MemberChange::Promote { removed, .. } => removed.contains(&member),
            MemberChange::Remove { member: removed } => *removed == member,
        }
    }

    /// Returns true if at least one voter remains after the change.
    pub(super) fn leaves_a_voter(&self, members: &BTreeMap<MemberId, MemberInfo>) -> bool {
        let (added, removed): (&[MemberId], &[MemberId]) = match self {
            MemberChange::AddLearner { .. } => return true,
            MemberChange::Promote { voters, removed } => (voters, removed),
            MemberChange::Remove { member } => (&[], std::slice::from_ref(member)),
        };
        let stays = members.iter().any(|(id, info)| info.voter && !removed.contains(id));
        stays || !added.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_change_that_already_hold_are_omitted() {
        let info = |voter| MemberInfo { address: String::new(), voter };
        let members = [(MemberId(1), info(true)), (MemberId(2), info(false))].into();
        let add = MemberChange::AddLearner { member: MemberId(2), address: String::new() };
        assert_eq!(add.to_raft(&members), None);
        let promote =
            MemberChange::Promote { voters: vec![MemberId(1)], removed: vec![MemberId(3)] };
        assert_eq!(promote.to_raft(&members), None);
        let promote =
            MemberChange::Promote { voters: vec![MemberId(2)], removed: vec![MemberId(1)] };
        assert_eq!(promote.to_raft(&members).unwrap().changes.len(), 2);
        assert!(promote.leaves_a_voter(&members));
        assert!(!MemberChange::Remove { member: MemberId(1) }.leaves_a_voter(&members));
        assert!(MemberChange::Remove { member: MemberId(2) }.leaves_a_voter(&members));
    }
}
