//! The storage node around its registers: which events reach them and who performs what they want.

use proto::messages::node::RingReply;
use proto::record::{Message, Record};
use proto::time::Instant;

use super::super::{Effect, Storage};
use super::{Act, Registers};
use crate::registers::Recovered;

impl Storage {
    /// Takes in the registers that a start found; before anything else happens.
    pub fn recover_registers(&mut self, recovered: Recovered) {
        self.registers.recover(recovered);
    }

    /// Registers with what they need.
    pub(in crate::logic) fn with_registers(
        &mut self,
        now: Instant,
        effects: &mut Vec<Effect>,
        act: impl FnOnce(&mut Registers, &mut Vec<Act>),
    ) {
        let mut acts = Vec::new();
        act(&mut self.registers, &mut acts);
        for act in acts {
            match act {
                Act::Change(job) => effects.push(Effect::Registers(job)),
                Act::Answer(asker, record) => self.send(asker, record, effects),
                Act::Refuse(asker, refusal) => self.refuse(asker, refusal, effects),
                Act::Ask(node, record) => {
                    let rings = self.membership.rings();
                    match rings.and_then(|rings| rings.address(node)) {
                        Some(address) => self.peers.send(now, address, record, effects),
                        None => self.membership.doubts(now),
                    }
                }
                Act::AskLeader(record) => self.membership.tell(record, effects),
                Act::AskRing => self.membership.ask_ring(now),
            }
        }
    }

    /// A master answered; the ring may be another.
    pub(in crate::logic) fn registers_learn(
        &mut self,
        now: Instant,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) {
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
