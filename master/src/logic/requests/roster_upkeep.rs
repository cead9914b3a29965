//! Keeps the roster from growing: removes former masters, and workers that are long gone.

use consensus::MemberId;
use proto::access::key_of;
use proto::ids::Incarnation;
use proto::time::{Duration, Instant};

use crate::logic::effects::Effect;
use crate::logic::master::{Master, RosterWatch};
use crate::logic::memory::reply_target::ReplyTarget;
use crate::logic::replicated::applying::commands::Command;

/// How long a worker may be unresponsive. If it returns later, it registers again.
const SILENCE: Duration = Duration::from_secs(7 * 86_400);

/// The same for a worker whose data folder is temporary. It cannot be started again.
const TEMPORARY_SILENCE: Duration = Duration::from_secs(240);

/// The most unresponsive workers in the roster, which clients get in one reply. That is two whole
/// clusters of the largest size.
const SILENT_WORKERS: usize = 20_000;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Master {
    pub(crate) fn tidy_roster(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if now < self.roster_watch.due {
            return;
        }
        let roster = &self.member.state().nodes;
        let members = self.member.members();
        let since = |node| self.roster_watch.unresponsive.get(&node).copied().unwrap_or(now);
        let unresponsive =
            || roster.workers().filter(|it| it.is_unresponsive).map(|it| &it.registration);
        let watched = unresponsive().map(|it| (it.node, since(it.node))).collect();
        let is_temporary = |node| self.cluster().profiles.is_temporary(node);
        let limit = |node| if is_temporary(node) { TEMPORARY_SILENCE } else { SILENCE };
        let silent = unresponsive().map(|it| (now.since(since(it.node)), limit(it.node), it));
        let workers = overdue(silent.collect());
        // A master that lost only its log joins again as a new member, with its old key.
        let is_back = |address: &str| {
            key_of(address)
                .is_some_and(|key| members.values().any(|it| key_of(&it.address) == Some(key)))
        };
        let masters = roster.masters();
        let masters = masters
            .filter(|it| !members.contains_key(&MemberId(it.member)) && !is_back(&it.address));
        let listed = masters.chain(workers).map(|it| (it.node, it.incarnation));
        let left = self.cluster().profiles.temporary().filter(|it| !roster.nodes.contains_key(it));
        let left = left.map(|node| (node, Incarnation(0)));
        let nodes: Vec<_> = listed.chain(left).take(1_000).collect();
        self.roster_watch = RosterWatch { unresponsive: watched, due: now + CHECK_INTERVAL };
        if self.leads() && !nodes.is_empty() {
            tracing::info!(count = nodes.len(), "nodes that are gone leave the roster");
            self.invoke(now, Command::NodesGone { nodes }, None, ReplyTarget::Discard, effects);
        }
    }
}

/// Takes workers with their silence and its limit. Returns those that leave the roster.
fn overdue<T>(mut silent: Vec<(Duration, Duration, T)>) -> impl Iterator<Item = T> {
    let surplus = silent.len().saturating_sub(SILENT_WORKERS);
    if surplus > 0 {
        silent.select_nth_unstable_by_key(surplus, |it| std::cmp::Reverse(it.0));
    }
    silent.into_iter().enumerate().filter_map(move |(at, (silence, limit, worker))| {
        (at < surplus || silence >= limit).then_some(worker)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_silent_workers_leave_a_full_roster() {
        let gone = |count: u64| {
            let limit = |worker| if worker == 300 { TEMPORARY_SILENCE } else { SILENCE };
            let silent = (0..count).map(|it| (Duration::from_secs(it), limit(it), it));
            overdue(silent.collect()).collect::<std::collections::BTreeSet<_>>()
        };
        assert_eq!(gone(20_000), [300].into());
        assert_eq!(gone(20_002), [300, 20_000, 20_001].into());
    }
}
