//! Handles outgoing links: repeats `hello` until it is answered, and validates the records
//! received.

use proto::access::key_of;
use proto::catalogue::PROTOCOL_VERSION;
use proto::ids::{Generation, Incarnation, LogIndex, NodeId};
use proto::messages::access::{AccessUpdate, AccessVouch};
use proto::messages::session::{Hello, HelloReply};
use proto::record::{Envelope, Message, Record, RecordError, Records, encode};
use proto::status::{ErrorCode, Role};
use proto::time::Instant;
use proto::wire::WireUuid;

use super::state::{Admission, LastReceived, LinkState, State};
use super::{
    ANSWERED_ERRORS_PER_FRAME, Deliver, HELLO_RETRY, Link, NetworkEvent, Outgoing, Peer, Sender,
    Sessions, SocketChange, is_error_reply, mismatch,
};
use crate::logic::outgoing::Packing;
use crate::logic::refusal::{Refusal, read_text};

impl Sessions {
    pub(super) fn open(&mut self, now: Instant, link: Link, address: String) -> SocketChange {
        self.forget_link(link);
        let generation = self.next_generation();
        let queue = self.limits.queued_bytes;
        let own = NodeId(self.identity.node.0 ^ u128::from(self.side_number(link)));
        let outgoing = Outgoing::new(own, generation, Packing::Packed, queue);
        let state = State::Greeting { again: now };
        self.links.insert(link, LinkState { outgoing, state, key: key_of(&address), peer: None });
        self.say_hello(now, link);
        SocketChange::Open { link, generation, address }
    }

    /// See [`Link::side_number`]. The tiers use all bits of their links for themselves.
    #[must_use]
    pub fn side_number(&self, link: Link) -> u32 {
        if self.identity.role == Role::Client { link.side_number() } else { 0 }
    }

    pub(super) fn close(&mut self, link: Link) -> Option<SocketChange> {
        let mut state = self.forget_link(link)?;
        let last_frames = std::iter::from_fn(|| state.outgoing.pop()).collect();
        Some(SocketChange::Close { link, last_frames })
    }

    fn forget_link(&mut self, link: Link) -> Option<LinkState> {
        let state = self.links.remove(&link)?;
        if let State::Greeting { again } = state.state {
            self.hello_due.remove(&(again, link));
        }
        let peer = Peer::Link(link);
        self.ready.retain(|it| *it != peer);
        self.overflowing.retain(|it| *it != peer);
        self.unopened.retain(|(it, ..)| *it != link);
        Some(state)
    }

    fn set_state(&mut self, link: Link, new: State) {
        let Some(state) = self.links.get_mut(&link) else { return };
        if let State::Greeting { again } = state.state {
            self.hello_due.remove(&(again, link));
        }
        if let State::Greeting { again } = new {
            self.hello_due.insert((again, link));
        }
        state.state = new;
    }

    fn say_hello(&mut self, now: Instant, link: Link) {
        let identity = &self.identity;
        let introduction = &self.introduction;
        let hello = Hello {
            // Any ID works, because the link accepts the reply to any of its hellos.
            envelope: Envelope { request_id: 1, ..Default::default() },
            protocol_version: PROTOCOL_VERSION,
            role: identity.role.to_wire(),
            cluster_uuid: identity.cluster.to_wire(),
            incarnation: identity.incarnation.0,
            start_uuid: WireUuid::new(introduction.start),
            copy_uuid: WireUuid::new(introduction.copy),
            place_uuid: WireUuid::new(introduction.place),
            is_temporary: introduction.is_temporary.into(),
            format: proto::FORMAT,
            ..Default::default()
        };
        let parts = [&identity.version, &identity.address, &introduction.name];
        let record = encode(&hello, &parts.map(|part| part.as_bytes()));
        self.send(Peer::Link(link), record);
        self.set_state(link, State::Greeting { again: now + HELLO_RETRY });
    }

    pub(super) fn repeat_hellos(&mut self, now: Instant) {
        while let Some(&(due, link)) = self.hello_due.first()
            && due <= now
        {
            // Do not repeat a hello that is still queued.
            if self.queued_bytes(Peer::Link(link)) == 0 {
                self.say_hello(now, link);
            } else {
                self.set_state(link, State::Greeting { again: now + HELLO_RETRY });
            }
        }
    }

    pub(super) fn receive_on_link(
        &mut self,
        now: Instant,
        link: Link,
        generation: Generation,
        frame: &[u8],
        deliver: &mut Deliver<'_>,
    ) {
        let mut errors = 0;
        for record in Records::of(frame) {
            // Check for each record: delivering a record cannot change the link, but handling it
            // can.
            let current = self.links.get(&link).map(|it| it.outgoing.generation());
            if current != Some(generation) {
                self.counters.old_generation += 1;
                return;
            }
            let handled = record.and_then(|it| self.record_on_link(now, link, &it, deliver));
            // Send no error reply, because this node is the client on a link.
            if let Err(error) = handled {
                self.counters.malformed.count(error);
                errors += 1;
                if errors == ANSWERED_ERRORS_PER_FRAME {
                    self.counters.abandoned_frames += 1;
                    return;
                }
            }
        }
    }

    fn record_on_link(
        &mut self,
        now: Instant,
        link: Link,
        record: &Record<'_>,
        deliver: &mut Deliver<'_>,
    ) -> Result<(), RecordError> {
        if record.message_type() == HelloReply::TYPE {
            return self.hello_reply(now, link, record, deliver);
        }
        let Some(state) = self.links.get(&link).map(|it| it.state) else { return Ok(()) };
        if is_error_reply(record.message_type()) {
            let refusal = Refusal::from_record(record)?;
            if refusal.code == ErrorCode::HelloFirst {
                self.hello_first(now, link, state);
                return Ok(());
            }
            self.note_dismissal(link, &refusal);
            if refusal.refused_type == Hello::TYPE {
                self.refused(link, refusal.code, refusal.text, deliver);
                return Ok(());
            }
        }
        let known = self.links.get_mut(&link).and_then(|it| it.peer.as_mut());
        let (State::Connected, Some((sender, heard))) = (state, known) else {
            self.counters.without_hello += 1;
            return Ok(());
        };
        if record.node() != sender.node {
            self.counters.other_node += 1;
            return Ok(());
        }
        let sender = *sender;
        // Error replies to unreadable records have generation 0, and records without appended
        // fields have none.
        if record.envelope().generation != 0 || heard.generation.0 == 0 {
            match heard.admit(record.envelope()) {
                Admission::Next { missing } => self.counters.note_missing(missing),
                Admission::Repeated => {
                    self.counters.repeated += 1;
                    return Ok(());
                }
                Admission::OldGeneration => {
                    self.counters.old_generation += 1;
                    return Ok(());
                }
                // A restarted peer has no session with us, so it must reply to a hello first.
                Admission::NewGeneration => {
                    self.counters.without_hello += 1;
                    return Ok(());
                }
            }
        } else if !record.is_given_form() && !is_error_reply(record.message_type()) {
            self.counters.old_generation += 1;
            return Ok(());
        }
        if let Some(permit) = &sender.permit
            && let Some(fault) = Sessions::record_fault(permit, sender.role, record.message_type())
        {
            self.log_refusal(now, &sender.node, &fault);
        } else if record.message_type() == AccessUpdate::TYPE {
            self.on_update(now, record)?;
        } else if record.message_type() == AccessVouch::TYPE {
            self.on_vouch(record)?;
        } else {
            self.note_size(record);
            self.deliver_record(sender, *record, deliver);
        }
        Ok(())
    }

    fn hello_first(&mut self, now: Instant, link: Link, state: State) {
        self.counters.without_hello += 1;
        // A restarted peer refuses each record that was in flight, but one hello is enough for all.
        // If that hello is lost too, `repeat_hellos` resends it.
        if state == State::Connected {
            self.say_hello(now, link);
        }
    }

    pub(super) fn refused(
        &mut self,
        link: Link,
        code: ErrorCode,
        text: String,
        deliver: &mut Deliver<'_>,
    ) {
        self.set_state(link, State::Refused);
        deliver(NetworkEvent::Refused { link, code, text });
    }

    fn hello_reply(
        &mut self,
        now: Instant,
        link: Link,
        record: &Record<'_>,
        deliver: &mut Deliver<'_>,
    ) -> Result<(), RecordError> {
        let (reply, [version, masters]) = record.open::<HelloReply, 2>()?;
        let message_type = HelloReply::TYPE;
        let wrong = RecordError::Value { message_type, field: "role" };
        let role = Role::from_wire(reply.role).ok_or(wrong)?;
        let cluster = reply.cluster_uuid.into();
        let mismatch = mismatch(&self.identity, role, reply.protocol_version, cluster);
        let (permit, masters) =
            match self.check_server(link, role, record.node(), read_text(masters)) {
                Ok(checked) => checked,
                Err(text) => {
                    self.log_refusal(now, &record.node(), &text);
                    self.refused(link, ErrorCode::NotAllowed, text, deliver);
                    return Ok(());
                }
            };
        let Some(state) = self.links.get_mut(&link) else { return Ok(()) };
        let mut heard = LastReceived::from(record.envelope());
        let before = state.peer.filter(|(sender, _)| sender.node == record.node());
        if let Some((_, mut known)) = before {
            match known.admit(record.envelope()) {
                Admission::Next { missing } => {
                    self.counters.note_missing(missing);
                    heard = known;
                }
                Admission::NewGeneration => {}
                Admission::Repeated => {
                    self.counters.repeated += 1;
                    return Ok(());
                }
                Admission::OldGeneration => {
                    self.counters.old_generation += 1;
                    return Ok(());
                }
            }
        }
        if let Some((code, text)) = mismatch {
            self.refused(link, code, text, deliver);
            return Ok(());
        }
        let sender = Sender {
            peer: Peer::Link(link),
            node: record.node(),
            role,
            incarnation: Incarnation(reply.incarnation),
            permit,
        };
        // Another reply within the same session is not a new connection.
        let is_news = state.state != State::Connected
            || before.is_none_or(|(_, known)| known.generation != heard.generation);
        let again = state.peer.replace((sender, heard)).is_some();
        self.set_state(link, State::Connected);
        if is_news {
            if role == Role::Master {
                self.pull(now);
            }
            tracing::debug!(node = %sender.node, %role, version = %read_text(version), "connected");
            deliver(NetworkEvent::Connected {
                link,
                sender,
                cluster,
                applied_index: LogIndex(reply.applied_index),
                revived_index: LogIndex(reply.revived_index),
                window: reply.window,
                masters,
                again,
            });
        } else {
            deliver(NetworkEvent::Masters { link, masters });
        }
        Ok(())
    }
}
