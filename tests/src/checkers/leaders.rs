//! Checks that each term has at most one leader, and detects changes of leader.

use std::collections::BTreeMap;

use super::violation::{Violation, check};

/// Leaders by term.
#[derive(Debug, Default)]
pub(crate) struct Leaders {
    by_term: BTreeMap<u64, usize>,
}

/// The change of leadership that an observation revealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The member was already known to lead this term.
    None,
    /// The member is the first leader, or was re-elected.
    Elected,
    /// A different member led the previous term.
    FailOver,
}

impl Leaders {
    /// Records that a member claims to lead a term.
    pub(crate) fn leads(&mut self, member: usize, term: u64) -> Result<Change, Violation> {
        if let Some(&known) = self.by_term.get(&term) {
            check(known == member, "at most one member leads a term", || {
                format!("members {known} and {member} both lead term {term}")
            })?;
            return Ok(Change::None);
        }
        let before = self.by_term.last_key_value().map(|(_, &member)| member);
        self.by_term.insert(term, member);
        Ok(if before.is_some_and(|before| before != member) {
            Change::FailOver
        } else {
            Change::Elected
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_two_leaders_in_one_term() {
        let mut leaders = Leaders::default();
        assert_eq!(leaders.leads(0, 1), Ok(Change::Elected));
        assert_eq!(leaders.leads(0, 1), Ok(Change::None));
        assert_eq!(leaders.leads(1, 2), Ok(Change::FailOver));
        assert!(leaders.leads(2, 2).is_err());
    }
}
