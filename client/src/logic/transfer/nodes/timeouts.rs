//! Decides when a node's requests are late or lost, and when the node counts as dead.

use node::logic::pace::{WRITERS_PER_S, paced};
use proto::ids::{NodeId, RequestId};
use proto::time::{Duration, Instant};

use super::{Node, NodeRequest, Nodes, PUT_TIMEOUT};

/// The time without a reply after which a block is requested from another node too. Late replies
/// are still accepted. The goal is that reads resume within half a second after a node dies.
const GET_TIMEOUT: Duration = Duration::from_millis(300);

/// The extra timeout per mebibyte in flight to the node, so that 4 MiB/s counts as slow, not dead.
const PUT_TIMEOUT_PER_MIB: Duration = Duration::from_millis(250);

/// The time after which the oldest unacknowledged put to a responsive node counts as lost.
const PUT_LOST: Duration = Duration::from_secs(60);

/// The time in which a holder must accept the link.
const HOLDER_CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// If this process wakes late, its machine is overloaded, and a holder that seems slow may not be. It
/// then gets this many times the lag, for the dozens of wake-ups that a connection and a block need.
const LAG_FACTOR: u64 = 100;

const LONGEST_ALLOWANCE: Duration = Duration::from_secs(90);

impl Nodes {
    /// Learns the pace from a block that has arrived or is stored. Call it before
    /// [`Nodes::answered`].
    pub(in crate::logic::transfer) fn time_block(
        &mut self,
        now: Instant,
        node: NodeId,
        request: RequestId,
    ) {
        let Some(state) = self.nodes.get_mut(&node) else { return };
        // Blocks are read side by side, so one with a later number may have been sent before the first.
        let sent = state.puts.get(&request).map(|it| it.since);
        if sent
            .zip(state.first_put())
            .is_some_and(|(sent, (first, since))| first == request || sent < since)
        {
            state.last_put_done = now;
        }
        let all = [&state.puts, &state.gets, &state.late_gets];
        let Some(in_flight) = all.into_iter().find_map(|it| it.get(&request)) else { return };
        let wait = now.since(in_flight.since.max(state.last_heard));
        // A holder's time includes its own wait for the block.
        if in_flight.is_large_get() && state.holder_timeout.is_none() {
            self.get_pace.record(wait);
        } else if in_flight.is_large_put() {
            self.put_pace.record(wait);
        }
    }

    fn get_deadline(&self, node: &Node) -> Option<Instant> {
        let since = Node::first(&node.gets)?.max(node.last_heard);
        if !node.is_suspect
            && let Some(timeout) = node.holder_timeout
        {
            let timeout = if node.has_answered() { timeout } else { HOLDER_CONNECT_TIMEOUT };
            return Some(since + timeout + node.allowance);
        }
        let busy_count = || self.nodes.values().filter(|it| it.large_gets > 0).count();
        Some(since + GET_TIMEOUT.max(self.get_pace.timeout(node.large_gets, busy_count)))
    }

    fn put_deadline(&self, node: &Node) -> Option<Instant> {
        let (_, since) = node.first_put()?;
        let busy_count = || self.nodes.values().filter(|it| it.large_puts > 0).count();
        let timeout = paced(PUT_TIMEOUT, self.worker_count, WRITERS_PER_S)
            + PUT_TIMEOUT_PER_MIB.times(node.bytes >> 20);
        let timeout = timeout.max(self.put_pace.timeout(node.large_puts, busy_count));
        Some((since.max(node.last_heard) + timeout).min(since.max(node.last_put_done) + PUT_LOST))
    }

    /// Returns the requests that have timed out, by node, and marks unresponsive nodes as dead.
    pub(in crate::logic::transfer) fn take_overdue(
        &mut self,
        now: Instant,
    ) -> Vec<(NodeId, Vec<NodeRequest>)> {
        let lag = self.next_deadline().map_or(Duration::ZERO, |due| now.since(due));
        for holder in self.nodes.values_mut().filter(|it| it.holder_timeout.is_some()) {
            holder.allowance = holder.allowance.max(lag.times(LAG_FACTOR)).min(LONGEST_ALLOWANCE);
        }
        let mut overdue = Vec::new();
        let deadlines = self
            .nodes
            .iter()
            .map(|(node, it)| (*node, self.put_deadline(it), self.get_deadline(it)));
        for (node, put_deadline, get_deadline) in deadlines.collect::<Vec<_>>() {
            let Some(state) = self.nodes.get_mut(&node) else {
                continue;
            };
            if let Some((request, since)) = state.first_put()
                && put_deadline.is_some_and(|deadline| now >= deadline)
            {
                if state.last_heard > since {
                    // The node is responsive, so this request was lost.
                    let lost = self.forget(node, request);
                    overdue.push((node, lost.into_iter().collect()));
                } else {
                    overdue.push((node, self.declare_down(now, node)));
                }
                continue;
            }
            if let Some(since) = Node::first(&state.late_gets)
                && state.lost_deadline().is_some_and(|deadline| now >= deadline)
            {
                if state.last_heard > since {
                    let lost = state.late_gets.first_key_value().map(|(request, _)| *request);
                    lost.and_then(|request| self.forget(node, request));
                } else {
                    overdue.push((node, self.declare_down(now, node)));
                }
                continue;
            }
            if get_deadline.is_some_and(|deadline| now >= deadline) {
                (state.is_suspect, state.large_gets) = (true, 0);
                let late = state.gets.values().map(|request| request.asked.clone()).collect();
                state.late_gets.append(&mut state.gets);
                overdue.push((node, late));
            }
        }
        overdue
    }

    /// Returns the next timeout or end of a pause. An expired pause counts until [`Nodes::release`]
    /// is called, so that a loop that overslept wakes at once.
    pub(in crate::logic::transfer) fn next_deadline(&self) -> Option<Instant> {
        let of_node = |node: &Node| {
            let silent = [self.put_deadline(node), self.get_deadline(node), node.lost_deadline()];
            let idle = [node.idle_deadline(), node.sides.idle_deadline()];
            silent.into_iter().chain(idle).chain([node.held_until]).flatten().min()
        };
        self.nodes.values().filter_map(of_node).min()
    }
}
