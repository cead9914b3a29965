//! Handles the requests to a register replica: reads, writes, seals and copies.

use std::sync::Arc;

use node::logic::refusal::Refusal;
use proto::ids::RingVersion;
use proto::limits;
use proto::messages::register::{
    RegisterCopied, RegisterCopy, RegisterRead, RegisterSeal, RegisterSealed, RegisterValue,
    RegisterWrite, RegisterWritten,
};
use proto::record::{self, Message, Record, RecordError};
use proto::register::{Part, Tag};
use proto::status::ErrorCode;
use proto::time::{Duration, Instant};
use proto::wire::{WireUuid, bytes_of};

use super::{Origin, Purpose, RegisterEffect, Registers, frames};
use crate::logic::register_changes::{Change, ChangeError, Register};
use crate::logic::requester::Requester;

/// The maximum retry delay in a refusal. Each delay is random, so that clients do not all retry at
/// once.
const DELAY_MS: u64 = 50;

impl Registers {
    /// Returns true if the message type is a request to a replica.
    pub(in crate::logic) fn is_request(message_type: u8) -> bool {
        let requests =
            [RegisterRead::TYPE, RegisterWrite::TYPE, RegisterSeal::TYPE, RegisterCopy::TYPE];
        requests.contains(&message_type)
    }

    /// Handles a request to this replica.
    pub(in crate::logic) fn asked(
        &mut self,
        now: Instant,
        requester: Requester,
        record: &Record<'_>,
        acts: &mut Vec<RegisterEffect>,
    ) {
        let result = match record.message_type() {
            RegisterRead::TYPE => self.read(requester, record, acts),
            RegisterWrite::TYPE => self.write(requester, record, acts),
            RegisterSeal::TYPE => self.asked_to_seal(now, requester, record, acts),
            _ => self.asked_to_copy(now, requester, record, acts),
        };
        if let Err(refusal) = result {
            acts.push(RegisterEffect::Refuse(requester, refusal));
        }
    }

    fn read(
        &mut self,
        requester: Requester,
        record: &Record<'_>,
        acts: &mut Vec<RegisterEffect>,
    ) -> Result<(), Refusal> {
        let read: RegisterRead = record.read().map_err(|error| malformed(&error))?;
        let part = self.parts.of(read.register_address);
        if read.is_local == 0 {
            self.check_served(part, RingVersion(read.ring_version), acts)?;
        } else if self.is_damaged {
            return Err(damaged());
        }
        let there = self.copies.get(read.register_address);
        let tag = there.map(|register| register.tag).unwrap_or_default();
        let value: &[u8] = match there {
            Some(register) if read.wants_value != 0 => &register.value,
            _ => &[],
        };
        let answer = RegisterValue {
            register_address: read.register_address,
            ring_version: self.parts.active(part).unwrap_or_default().0,
            sequence: tag.sequence,
            writer_uuid: WireUuid::new(tag.writer),
            operation: tag.operation,
            ..RegisterValue::default()
        };
        answer_with(requester, record::encode(&answer, &[value]), acts);
        Ok(())
    }

    fn write(
        &mut self,
        requester: Requester,
        record: &Record<'_>,
        acts: &mut Vec<RegisterEffect>,
    ) -> Result<(), Refusal> {
        let (write, [value]) =
            record.open::<RegisterWrite, 1>().map_err(|error| malformed(&error))?;
        if value.len() > limits::REGISTER_VALUE_BYTES {
            let text = format!("a register holds {} bytes at most", limits::REGISTER_VALUE_BYTES);
            return Err(Refusal::new(ErrorCode::TooLarge, 0, text));
        }
        let address = write.register_address;
        let sequence = write.sequence;
        let operation = write.operation;
        let tag = Tag { sequence, writer: write.writer_uuid.value(), operation };
        if sequence == 0 {
            let text = "sequence 0 is that of a register that was never written";
            return Err(Refusal::new(ErrorCode::Invalid, 0, text));
        }
        self.check_served(self.parts.of(address), RingVersion(write.ring_version), acts)?;
        let register = Register { address, tag, value: Arc::from(value) };
        if !self.copies.wants(&register) {
            self.written(requester, address, acts);
            return Ok(());
        }
        self.admit(requester, value.len())?;
        let admitted = Some((requester.peer, value.len()));
        let purpose = Purpose::Write { requester, address };
        self.change(purpose, Change::Keep(vec![register]), admitted, acts);
        Ok(())
    }

    fn asked_to_seal(
        &mut self,
        now: Instant,
        requester: Requester,
        record: &Record<'_>,
        acts: &mut Vec<RegisterEffect>,
    ) -> Result<(), Refusal> {
        let seal: RegisterSeal = record.read().map_err(|error| malformed(&error))?;
        let part = Part(seal.part);
        let version = RingVersion(seal.ring_version);
        self.seal(now, Origin::Asker(requester), part, version, seal.first_address, acts);
        Ok(())
    }

    fn asked_to_copy(
        &mut self,
        now: Instant,
        requester: Requester,
        record: &Record<'_>,
        acts: &mut Vec<RegisterEffect>,
    ) -> Result<(), Refusal> {
        let (copy, [entries, values]) =
            record.open::<RegisterCopy, 2>().map_err(|error| malformed(&error))?;
        let part = Part(copy.part);
        let version = RingVersion(copy.ring_version);
        self.check_part(part, acts)?;
        let read = frames::read_registers(part, self.parts.count(), entries, values);
        let Some(registers) = read else {
            let text = "the registers are not of this part, not in order, or their lengths differ";
            return Err(Refusal::new(ErrorCode::Invalid, 0, text));
        };
        self.copy(now, Origin::Asker(requester), part, version, registers, acts);
        Ok(())
    }

    /// Seals a shard and replies with one page of it.
    pub(super) fn seal(
        &mut self,
        now: Instant,
        origin: Origin,
        part: Part,
        version: RingVersion,
        first_address: u64,
        acts: &mut Vec<RegisterEffect>,
    ) {
        let purpose = Purpose::Seal { origin, part, version, first_address };
        if let Err(refusal) = self.check_sealable(part, version, acts) {
            return self.refuse(now, origin, refusal, acts);
        }
        // Refuse writes now, before the seal is durable. A write admitted later would be
        // acknowledged but missing from the page.
        self.leave(part, version);
        if self.copies.sealed(part).is_some_and(|sealed| sealed >= version) {
            return self.finish(now, purpose, Ok(()), acts);
        }
        match self.admit_of(origin, 0) {
            Ok(admitted) => self.change(purpose, Change::Seal { part, version }, admitted, acts),
            Err(refusal) => self.refuse(now, origin, refusal, acts),
        }
    }

    /// Stores copies of the registers of a shard that is moving to this node.
    pub(super) fn copy(
        &mut self,
        now: Instant,
        origin: Origin,
        part: Part,
        version: RingVersion,
        registers: Vec<Register>,
        acts: &mut Vec<RegisterEffect>,
    ) {
        let purpose = Purpose::Copy { origin, part, version };
        if let Err(refusal) = self.check_copied(part, version, acts) {
            return self.refuse(now, origin, refusal, acts);
        }
        let wanted = registers.into_iter().filter(|register| self.copies.wants(register));
        let wanted: Vec<Register> = wanted.collect();
        if wanted.is_empty() {
            return self.finish(now, purpose, Ok(()), acts);
        }
        let bytes = wanted.iter().map(|register| register.value.len()).sum();
        match self.admit_of(origin, bytes) {
            Ok(admitted) => self.change(purpose, Change::Keep(wanted), admitted, acts),
            Err(refusal) => self.refuse(now, origin, refusal, acts),
        }
    }

    /// Replies to a request whose change has become durable or has failed.
    pub(super) fn finish(
        &mut self,
        now: Instant,
        purpose: Purpose,
        result: Result<(), ChangeError>,
        acts: &mut Vec<RegisterEffect>,
    ) {
        let origin = match purpose {
            Purpose::Write { requester, .. } => Origin::Asker(requester),
            Purpose::Seal { origin, .. } | Purpose::Copy { origin, .. } => origin,
            Purpose::Forget => return,
        };
        if let Err(error) = result {
            let code = match error {
                ChangeError::Full | ChangeError::DiskFull => ErrorCode::DiskFull,
                ChangeError::Failed | ChangeError::Damaged => ErrorCode::Unavailable,
            };
            let refusal = Refusal::new(code, 0, error.to_string());
            return self.refuse(now, origin, refusal, acts);
        }
        match purpose {
            Purpose::Write { requester, address } => self.written(requester, address, acts),
            Purpose::Seal { origin, part, version, first_address } => {
                let page = self.copies.page(part, first_address);
                match origin {
                    Origin::Mover(request_id) => {
                        self.mover.sealed(now, request_id, page, &self.parts);
                    }
                    Origin::Asker(requester) => {
                        let answer = RegisterSealed {
                            part: part.0,
                            ring_version: version.0,
                            has_more: u8::from(page.has_more),
                            ..RegisterSealed::default()
                        };
                        let (entries, values) = frames::encode_registers(&page.registers);
                        let parts: [&[u8]; 2] = [bytes_of(&entries), &values];
                        answer_with(requester, record::encode(&answer, &parts), acts);
                    }
                }
            }
            Purpose::Copy { origin, part, version } => match origin {
                Origin::Mover(request_id) => self.mover.copied(now, request_id, &self.parts),
                Origin::Asker(requester) => {
                    let part = part.0;
                    let ring_version = version.0;
                    let answer = RegisterCopied { part, ring_version, ..RegisterCopied::default() };
                    answer_with(requester, record::encode(&answer, &[]), acts);
                }
            },
            Purpose::Forget => {}
        }
    }

    fn written(&self, requester: Requester, address: u64, acts: &mut Vec<RegisterEffect>) {
        let active = self.parts.active(self.parts.of(address)).unwrap_or_default();
        let answer = RegisterWritten {
            register_address: address,
            ring_version: active.0,
            ..RegisterWritten::default()
        };
        answer_with(requester, record::encode(&answer, &[]), acts);
    }

    fn refuse(
        &mut self,
        now: Instant,
        origin: Origin,
        refusal: Refusal,
        acts: &mut Vec<RegisterEffect>,
    ) {
        match origin {
            Origin::Asker(requester) => acts.push(RegisterEffect::Refuse(requester, refusal)),
            Origin::Mover(request_id) => {
                if self.mover.refused(now, request_id, &refusal) {
                    acts.push(RegisterEffect::AskRing);
                }
            }
        }
    }

    /// Stops serving a shard under `version` and all older versions.
    pub(super) fn leave(&mut self, part: Part, version: RingVersion) {
        let refused = self.refused.entry(part).or_insert(version);
        *refused = version.max(*refused);
    }

    fn admit_of(
        &mut self,
        origin: Origin,
        bytes: usize,
    ) -> Result<Option<(node::logic::network::Peer, usize)>, Refusal> {
        // The mover limits its own requests to this node.
        let Origin::Asker(requester) = origin else { return Ok(None) };
        self.admit(requester, bytes)?;
        Ok(Some((requester.peer, bytes)))
    }

    fn admit(&mut self, requester: Requester, bytes: usize) -> Result<(), Refusal> {
        if self.changes.admit(requester.peer, bytes) {
            return Ok(());
        }
        let text = "as many changes of registers as the disk is given at once are in flight";
        let mut refusal = self.later(text);
        refusal.code = ErrorCode::Busy;
        Err(refusal)
    }

    /// Checks that reads and writes of the shard are served under `version`.
    fn check_served(
        &mut self,
        part: Part,
        version: RingVersion,
        acts: &mut Vec<RegisterEffect>,
    ) -> Result<(), Refusal> {
        let active = self.check_part(part, acts)?;
        if version < active {
            return Err(self.stale(part, version));
        }
        if version > active {
            acts.push(RegisterEffect::AskRing);
            let text = format!("this node knows version {active} of the ring, not {version} yet");
            return Err(self.later(text));
        }
        if self.refused.get(&part).is_some_and(|&refused| refused >= version) {
            acts.push(RegisterEffect::AskRing);
            let text = "the registers of this part are being moved to a newer version of the ring";
            let mut refusal = self.later(text);
            refusal.code = ErrorCode::StaleRing;
            return Err(refusal);
        }
        self.check_replica(part, version)
    }

    /// Checks that the shard may be sealed under `version`. The newest version is never sealed.
    fn check_sealable(
        &mut self,
        part: Part,
        version: RingVersion,
        acts: &mut Vec<RegisterEffect>,
    ) -> Result<(), Refusal> {
        let active = self.check_part(part, acts)?;
        if version < active {
            return Err(self.stale(part, version));
        }
        let is_known = version < self.parts.newest() && self.parts.knows(version);
        self.check_moved(part, version, is_known, acts)
    }

    /// Checks that copies may be stored for `version`.
    fn check_copied(
        &mut self,
        part: Part,
        version: RingVersion,
        acts: &mut Vec<RegisterEffect>,
    ) -> Result<(), Refusal> {
        let active = self.check_part(part, acts)?;
        let is_left = self.refused.get(&part).is_some_and(|&refused| refused >= version);
        if version <= active || is_left {
            return Err(self.stale(part, version));
        }
        let is_known = self.parts.knows(version);
        self.check_moved(part, version, is_known, acts)
    }

    /// Checks that this node knows the versions of a move, and is a replica in `version`.
    fn check_moved(
        &mut self,
        part: Part,
        version: RingVersion,
        is_known: bool,
        acts: &mut Vec<RegisterEffect>,
    ) -> Result<(), Refusal> {
        if !is_known {
            acts.push(RegisterEffect::AskRing);
            return Err(self.later("this node does not know the version yet that is moved to"));
        }
        self.check_replica(part, version)
    }

    /// Returns the shard's active version, or a refusal.
    fn check_part(
        &mut self,
        part: Part,
        acts: &mut Vec<RegisterEffect>,
    ) -> Result<RingVersion, Refusal> {
        if self.is_damaged {
            return Err(damaged());
        }
        if let Some(active) = self.parts.active(part) {
            return Ok(active);
        }
        if self.parts.newest().0 != 0 {
            let text = format!("the registers have {} parts", self.parts.count());
            return Err(Refusal::new(ErrorCode::Invalid, 0, text));
        }
        acts.push(RegisterEffect::AskRing);
        Err(self.later("this node does not know the ring yet"))
    }

    fn check_replica(&mut self, part: Part, version: RingVersion) -> Result<(), Refusal> {
        if self.forgetting == Some(part) {
            return Err(self.later("this node forgets what it had of these registers before"));
        }
        if self.parts.rank(version, part).is_some() {
            return Ok(());
        }
        let text = format!("this node, as it is now, keeps no such registers by version {version}");
        Err(self.later(text))
    }

    fn stale(&self, part: Part, version: RingVersion) -> Refusal {
        let active = self.parts.active(part).unwrap_or_default();
        let text = format!("these registers go by version {active} of the ring, not by {version}");
        Refusal::new(ErrorCode::StaleRing, 0, text)
    }

    fn later(&mut self, text: impl Into<String>) -> Refusal {
        let mut refusal = Refusal::new(ErrorCode::Unavailable, 0, text);
        refusal.retry_after = Duration::from_millis(1 + self.rng.u64(0..DELAY_MS));
        refusal
    }
}

fn answer_with(requester: Requester, mut record: Vec<u8>, acts: &mut Vec<RegisterEffect>) {
    record::set_request_id(&mut record, requester.request_id);
    acts.push(RegisterEffect::Answer(requester, record));
}

fn damaged() -> Refusal {
    Refusal::new(ErrorCode::Unavailable, 0, ChangeError::Damaged.to_string())
}

fn malformed(error: &RecordError) -> Refusal {
    Refusal::new(ErrorCode::Malformed, 0, error.to_string())
}
