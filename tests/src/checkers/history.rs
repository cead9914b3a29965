//! Checks the committed log across all members: equal logs give equal states (invariant 10), and
//! committed entries never change.

use proto::time::Instant;

use super::violation::{Violation, check};
use crate::trace::digest;

/// A member's report after it applied an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Applied {
    /// The log index of the entry.
    pub(crate) index: u64,
    /// The log time of the entry.
    pub(crate) log_time: Instant,
    /// The command as stored in the log.
    pub(crate) command: Vec<u8>,
    /// The digest of the whole state after the entry.
    pub(crate) state: u64,
}

#[derive(Clone, Debug)]
struct Entry {
    log_time: Instant,
    command: u64,
    state: u64,
}

/// The entries that any member applied, by index. Raft's own entries are absent.
#[derive(Debug, Default)]
pub(crate) struct History {
    entries: std::collections::BTreeMap<u64, Entry>,
    /// The highest applied index, by member. Cleared when the member restarts.
    applied: std::collections::BTreeMap<usize, u64>,
}

/// Distinguishes the first application of an entry from later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    /// No member had applied the entry before.
    First,
    /// The entry had been applied before.
    Again,
}

impl History {
    /// Records that a member applied an entry, and compares it with the other members.
    pub(crate) fn applied(&mut self, member: usize, applied: &Applied) -> Result<Seen, Violation> {
        let Applied { index, log_time, .. } = *applied;
        let before = self.applied.insert(member, index).unwrap_or(0);
        check(before < index, "a member applies each entry once, in order", || {
            format!("member {member} applied {index} after {before}")
        })?;
        let entry = Entry { log_time, command: digest(&applied.command), state: applied.state };
        let Some(known) = self.entries.get(&index) else {
            let newest = self.entries.last_key_value();
            check(
                newest.is_none_or(|(&newest, _)| newest < index),
                "every member applies the same commands",
                || format!("member {member} applied a command at {index} where others had none"),
            )?;
            check(
                newest.is_none_or(|(_, entry)| entry.log_time <= log_time),
                "log time never decreases",
                || format!("entry {index} has log time {log_time}, one before it a later one"),
            )?;
            self.entries.insert(index, entry);
            return Ok(Seen::First);
        };
        check(known.command == entry.command, "what is committed never changes", || {
            format!("member {member} applied another command at {index} than others did")
        })?;
        check(known.log_time == log_time, "log time is the same for all", || {
            format!("entry {index} has log time {log_time} and {}", known.log_time)
        })?;
        check(
            known.state == entry.state,
            "invariant 10: equal applied index, equal state",
            || format!("the state of member {member} at {index} differs from that of others"),
        )?;
        Ok(Seen::Again)
    }

    /// Checks the state that a member restored from its own or another's snapshot at `index`.
    pub(crate) fn restored(
        &mut self,
        member: usize,
        index: u64,
        state: u64,
    ) -> Result<(), Violation> {
        self.applied.insert(member, index);
        let Some((at, entry)) = self.entries.range(..=index).next_back() else { return Ok(()) };
        check(entry.state == state, "a snapshot is the state of its index", || {
            format!("member {member} restored {index}, which differs from the state at {at}")
        })
    }

    /// Records that a member restarts from its disk and will apply entries again.
    pub(crate) fn started(&mut self, member: usize) {
        self.applied.remove(&member);
    }

    /// Returns the highest index that has a command.
    pub(crate) fn newest(&self) -> u64 {
        self.entries.last_key_value().map_or(0, |(&index, _)| index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, command: u8, state: u64) -> Applied {
        Applied { index, log_time: Instant(index), command: vec![command], state }
    }

    #[test]
    fn detects_members_that_diverge() {
        let mut history = History::default();
        assert_eq!(history.applied(0, &entry(1, 1, 7)), Ok(Seen::First));
        assert_eq!(history.applied(1, &entry(1, 1, 7)), Ok(Seen::Again));
        assert!(history.applied(2, &entry(1, 1, 8)).is_err());
        assert!(history.applied(1, &entry(1, 1, 7)).is_err());
        history.started(1);
        assert!(history.applied(1, &entry(1, 2, 7)).is_err());
    }

    #[test]
    fn detects_a_command_that_only_one_member_has() {
        let mut history = History::default();
        history.applied(0, &entry(3, 1, 7)).unwrap();
        assert!(history.applied(1, &entry(2, 1, 7)).is_err());
    }

    #[test]
    fn detects_a_wrong_snapshot() {
        let mut history = History::default();
        history.applied(0, &entry(3, 1, 7)).unwrap();
        history.restored(1, 5, 7).unwrap();
        assert!(history.restored(1, 5, 8).is_err());
    }
}
