//! Connects the registers to the rest of the storage node: passes events in and translates effects.

use proto::messages::node::RingReply;
use proto::record::{Message, Record};
use proto::time::Instant;

use super::{RegisterEffect, Registers};
use crate::logic::Effect;
use crate::logic::register_changes::Recovered;
use crate::logic::storage::Storage;

impl Storage {
    /// Loads the registers that recovery found. Call this before handling any event.
    pub fn recover_registers(&mut self, recovered: Recovered) {
        self.registers.recover(recovered);
    }

    /// Calls `act` with the registers, and translates the resulting effects.
    pub(in crate::logic) fn with_registers(
        &mut self,
        now: Instant,
        effects: &mut Vec<Effect>,
        act: impl FnOnce(&mut Registers, &mut Vec<RegisterEffect>),
    ) {
        let mut acts = Vec::new();
        act(&mut self.registers, &mut acts);
        for act in acts {
            match act {
                RegisterEffect::Change(job) => effects.push(Effect::Registers(job)),
                RegisterEffect::Answer(requester, record) => self.send(requester, record, effects),
                RegisterEffect::Refuse(requester, refusal) => {
                    self.refuse(requester, refusal, effects)
                }
                RegisterEffect::Ask(node, record) => {
                    let rings = self.membership.rings();
                    match rings.and_then(|rings| rings.address(node)) {
                        Some(address) => self.peers.send(now, address, record, effects),
                        None => self.membership.refresh_ring_soon(now),
                    }
                }
                RegisterEffect::AskLeader(record) => self.membership.tell(record, effects),
                RegisterEffect::AskRing => self.membership.ask_ring(now),
            }
        }
    }

    /// Passes a master's news to the registers: the stores that are given up, and the ring.
    pub(in crate::logic) fn registers_learn(
        &mut self,
        now: Instant,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let Registers { parts, mover, .. } = &mut self.registers;
        let has_more = self.membership.given_up.iter().any(|it| !parts.given_up.contains(it));
        parts.given_up.clone_from(&self.membership.given_up);
        if has_more {
            mover.restart(now, parts);
        }
        if record.message_type() != RingReply::TYPE {
            return;
        }
        let mut acts = Vec::new();
        if let Some(rings) = self.membership.rings() {
            let all: Vec<_> = rings.all().collect();
            self.registers.learn(now, &all, rings.registers(), &mut acts);
        }
        self.with_registers(now, effects, |_, out| *out = acts);
    }
}
