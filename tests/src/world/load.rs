//! Charges servers time for the frames that they handle, so that overload can appear.
//!
//! Frames wait in a server's inbox while it is busy. Its timers and its disk do not wait, because a
//! real loop reads only a few frames between them.

use std::collections::{BTreeMap, VecDeque};

use proto::time::Duration;

use super::World;
use crate::checkers::Violation;
use crate::delivery::Delivery;
use crate::inboxes::{Costs, Load};
use crate::network::{Arrival, Source};
use crate::process::{ProcessId, ProcessSpec};

impl World {
    /// Makes the servers take time.
    pub(crate) fn charge(&mut self, costs: Costs) {
        self.load = Some(Load { costs, inboxes: BTreeMap::new() });
    }

    /// Passes a frame from the network to its process, or to the inbox of a server.
    pub(super) fn receive(&mut self, arrival: Arrival) -> Result<(), Violation> {
        use ProcessSpec::{Balancer, Master, Storage};
        let to = arrival.to;
        let machine = &mut self.machines[arrival.to.0];
        let is_server = matches!(machine.spec, Master { .. } | Balancer { .. } | Storage { .. });
        let (Some(load), Some(process), true) = (&mut self.load, &mut machine.process, is_server)
        else {
            return self.arrive(arrival);
        };
        // A link has a socket of its own.
        let mut may_wait = false;
        if let Source::Inbound { routing_id } = &arrival.source {
            let is_master = matches!(machine.spec, Master { .. });
            process.with_edges(|edge| {
                may_wait = !is_master
                    || !load.costs.has_backlog
                    || edge.is_less_urgent(routing_id, &arrival.frame);
            });
        }
        let inbox = load.inboxes.entry(to).or_default();
        if inbox.frames.iter().all(VecDeque::is_empty) {
            self.agenda.at(inbox.busy_until.max(self.agenda.now()), Delivery::Serve(to));
        }
        inbox.frames[usize::from(may_wait)].push_back((machine.life, arrival));
        Ok(())
    }

    /// Lets a server handle the next frame of its inbox.
    pub(super) fn serve(&mut self, process: ProcessId) -> Result<(), Violation> {
        let Load { costs, inboxes } = self.load.as_mut().expect("only a load has inboxes");
        let inbox = inboxes.entry(process).or_default();
        let (life, arrival) =
            inbox.frames.iter_mut().find_map(VecDeque::pop_front).expect("a frame");
        let cost = costs.frame + Duration(costs.kib.0 * arrival.frame.len() as u64 / 1_024);
        inbox.busy_until = self.agenda.now() + cost;
        if inbox.frames.iter().any(|it| !it.is_empty()) {
            self.agenda.at(inbox.busy_until, Delivery::Serve(process));
        }
        if life == self.machines[process.0].life { self.arrive(arrival) } else { Ok(()) }
    }
}
