//! Handles incoming connections. A peer gets a session once it sends `hello`.

use proto::access::Permit;
use proto::catalogue::PROTOCOL_VERSION;
use proto::ids::{Generation, Incarnation, RequestId};
use proto::messages::access::AccessPull;
use proto::messages::session::{Hello, HelloReply};
use proto::record::{Envelope, Message, Record, RecordError, Records, encode};
use proto::status::{ErrorCode, Role};
use proto::time::{Duration, Instant};

use super::guard::{audience_fault, hello_fault};
use super::namesakes::{Claim, introduction_of};
use super::state::{Admission, InboundState, LastReceived, Origin, Session};
use super::{
    ANSWERED_ERRORS_PER_FRAME, Deliver, Inbound, NetworkEvent, Outgoing, Peer, RoutingId, Sender,
    Sessions, claimed_type, is_error_reply, mismatch,
};
use crate::logic::outgoing::Packing;
use crate::logic::refusal::{Refusal, read_text};

/// The queue limit for a peer without a session, enough for one reply of any size.
const PRE_HELLO_QUEUE_BYTES: usize = 1 << 20;

/// The queue limit for a client of a master or balancer.
///
/// Those tiers send listings, not files, so this holds the replies to one window of requests.
/// Clients are numerous, so one that never reads must not use much memory.
const CLIENT_BYTES: usize = 16 << 20;

/// The silence after which a node is evicted before any client. Living nodes send much more often.
const DEPARTED: Duration = Duration::from_secs(30);

impl Sessions {
    pub(super) fn receive_inbound(
        &mut self,
        now: Instant,
        origin: Origin<'_>,
        frame: &[u8],
        deliver: &mut Deliver<'_>,
    ) {
        self.frames_heard += 1;
        if let Some(&inbound) = self.routes.get(origin.0)
            && self.inbound.get(&inbound).is_some_and(|it| it.key != origin.1)
        {
            // Another key took the routing ID. It must not get the session or the queued replies.
            self.forget_inbound(inbound, deliver);
        }
        let permit = self.access().zip(origin.1).map(|(list, key)| list.permit(key));
        self.touch(origin);
        let mut errors = 0;
        for record in Records::of(frame) {
            let handled =
                record.and_then(|it| self.record_inbound(now, origin, permit, &it, deliver));
            let Err(error) = handled else { continue };
            self.counters.malformed.count(error);
            errors += 1;
            let refused_type = claimed_type(error);
            if !is_error_reply(refused_type) {
                let code = match error {
                    RecordError::UnknownType { .. } => ErrorCode::UnknownType,
                    RecordError::TooLong { .. } => ErrorCode::TooLarge,
                    _ => ErrorCode::Malformed,
                };
                let refusal = Refusal::new(code, refused_type, error.to_string());
                self.refuse(origin, RequestId(0), &refusal, deliver);
            }
            if errors == ANSWERED_ERRORS_PER_FRAME {
                self.counters.abandoned_frames += 1;
                return;
            }
        }
    }

    fn record_inbound(
        &mut self,
        now: Instant,
        origin: Origin<'_>,
        permit: Option<Permit>,
        record: &Record<'_>,
        deliver: &mut Deliver<'_>,
    ) -> Result<(), RecordError> {
        if let Some(permit) = &permit {
            let known = self.routes.get(origin.0).and_then(|it| self.inbound.get(it)?.session);
            // Without a session, the record is refused below unless it has a given form.
            let unknown = if record.is_given_form() { Role::Client } else { permit.role.tier() };
            let tier = known.map_or(unknown, |it| it.sender.role);
            let fault = Sessions::record_fault(permit, tier, record.message_type());
            if let Some(fault) = fault.or_else(|| audience_fault(permit, record.layout())) {
                self.refuse_key(now, origin, record, fault, deliver);
                return Ok(());
            }
        }
        if record.message_type() == Hello::TYPE {
            return self.hello(now, origin, permit, record, deliver);
        }
        let known = self.routes.get(origin.0).and_then(|it| self.inbound.get_mut(it));
        let Some(session) = known.and_then(|it| it.session.as_mut()) else {
            self.record_before_hello(origin, permit, record, deliver);
            return Ok(());
        };
        let sender = Sender { permit, ..session.sender };
        if record.node() != sender.node {
            self.counters.other_node += 1;
            if !is_error_reply(record.message_type()) {
                let text = format!(
                    "this connection is {}'s; a record of {} does not belong on it",
                    sender.node,
                    record.node()
                );
                let refused_type = record.message_type();
                let refusal = Refusal::new(ErrorCode::NotAllowed, refused_type, text);
                self.refuse(origin, record.request_id(), &refusal, deliver);
            }
            return Ok(());
        }
        // Records without appended fields have no sequence number, and error replies to unreadable
        // records carry zeros.
        let uncounted = record.envelope().generation == 0
            && (record.is_given_form() || is_error_reply(record.message_type()));
        if !uncounted {
            match session.heard.admit(record.envelope()) {
                Admission::Next { missing } => self.counters.note_missing(missing),
                Admission::Repeated => {
                    self.counters.repeated += 1;
                    return Ok(());
                }
                Admission::OldGeneration => {
                    self.counters.old_generation += 1;
                    return Ok(());
                }
                Admission::NewGeneration => {
                    self.refuse_without_hello(origin, record, deliver);
                    return Ok(());
                }
            }
        }
        if self.is_challenge_reply(&sender, record) {
            return Ok(());
        }
        if record.message_type() == AccessPull::TYPE {
            return self.on_pull(&sender, record);
        }
        self.deliver_record(sender, *record, deliver);
        Ok(())
    }

    fn refuse_key(
        &mut self,
        now: Instant,
        origin: Origin<'_>,
        record: &Record<'_>,
        fault: String,
        deliver: &mut Deliver<'_>,
    ) {
        self.log_refusal(now, &format_args!("{:?}", origin.1.unwrap_or_default()), &fault);
        if !is_error_reply(record.message_type()) {
            let refusal = Refusal::new(ErrorCode::NotAllowed, record.message_type(), fault);
            self.refuse(origin, record.request_id(), &refusal, deliver);
        }
    }

    fn record_before_hello(
        &mut self,
        origin: Origin<'_>,
        permit: Option<Permit>,
        record: &Record<'_>,
        deliver: &mut Deliver<'_>,
    ) {
        if self.is_of_earlier_connection(origin, record) {
            self.counters.old_generation += 1;
        } else if record.is_given_form() {
            let inbound = self.inbound_at(origin, deliver);
            let sender = Sender {
                peer: Peer::Inbound(inbound),
                node: record.node(),
                role: Role::Client,
                incarnation: Incarnation(0),
                permit,
            };
            self.deliver_record(sender, *record, deliver);
        } else {
            self.refuse_without_hello(origin, record, deliver);
        }
    }

    /// Returns true if the record's node has a newer session. After a reconnect, the socket may
    /// deliver the rest of the old connection under a generated routing ID.
    fn is_of_earlier_connection(&self, origin: Origin<'_>, record: &Record<'_>) -> bool {
        let newest = self.nodes.get(&(origin.1, record.node())).and_then(|it| self.inbound.get(it));
        let newest = newest.and_then(|it| it.session);
        let generation = Generation(record.envelope().generation);
        generation.0 != 0 && newest.is_some_and(|it| generation < it.heard.generation)
    }

    fn refuse_without_hello(
        &mut self,
        origin: Origin<'_>,
        record: &Record<'_>,
        deliver: &mut Deliver<'_>,
    ) {
        self.counters.without_hello += 1;
        if is_error_reply(record.message_type()) {
            return;
        }
        let text = format!("this {} does not know you: say hello first", self.identity.role);
        let refusal = Refusal::new(ErrorCode::HelloFirst, record.message_type(), text);
        self.refuse(origin, record.request_id(), &refusal, deliver);
    }

    fn refuse(
        &mut self,
        origin: Origin<'_>,
        request: RequestId,
        refusal: &Refusal,
        deliver: &mut Deliver<'_>,
    ) {
        let inbound = self.inbound_at(origin, deliver);
        self.send(Peer::Inbound(inbound), refusal.to_record(request));
    }

    fn hello(
        &mut self,
        now: Instant,
        origin: Origin<'_>,
        permit: Option<Permit>,
        record: &Record<'_>,
        deliver: &mut Deliver<'_>,
    ) -> Result<(), RecordError> {
        let (hello, [_, address, name]) = record.open::<Hello, 3>()?;
        let wrong = RecordError::Value { message_type: Hello::TYPE, field: "role" };
        let role = Role::from_wire(hello.role).ok_or(wrong)?;
        let node = record.node();
        let address = read_text(address);
        let introduction = introduction_of(&hello, name);
        let claim = Claim { node, incarnation: Incarnation(hello.incarnation), by: &introduction };
        let holder = self.other_holder(origin, &claim);
        if holder.is_none() && self.is_of_earlier_connection(origin, record) {
            self.counters.old_generation += 1;
            return Ok(());
        }
        if let Some(fault) = permit.and_then(|it| hello_fault(&it, role, node, &address)) {
            self.refuse_key(now, origin, record, fault, deliver);
            return Ok(());
        }
        let cluster = hello.cluster_uuid.into();
        let fault = mismatch(&self.identity, role, hello.protocol_version, cluster)
            .or_else(|| too_old(role, hello.format));
        if let Some((code, text)) = fault {
            self.counters.hellos_refused += 1;
            let refusal = Refusal::new(code, Hello::TYPE, text);
            self.refuse(origin, record.request_id(), &refusal, deliver);
            return Ok(());
        }
        if let Some(holder) = holder {
            let peer = self.inbound_at(origin, deliver);
            if !self.has_given_way(now, holder, introduction.start, peer) {
                return Ok(());
            }
        }
        let heard = LastReceived::from(record.envelope());
        let existing = self.routes.get(origin.0).copied();
        let session = existing.and_then(|it| self.inbound.get_mut(&it)?.session.as_mut());
        if let (Some(inbound), Some(session)) = (existing, session) {
            let same_connection = session.sender.node == node
                && heard.generation.0 != 0
                && session.heard.generation == heard.generation;
            if same_connection {
                match session.heard.admit(record.envelope()) {
                    Admission::Next { missing } => self.counters.note_missing(missing),
                    Admission::Repeated | Admission::OldGeneration | Admission::NewGeneration => {
                        self.counters.repeated += 1;
                        return Ok(());
                    }
                }
                self.answer_hello(inbound, record.request_id());
                return Ok(());
            }
            self.forget_inbound(inbound, deliver);
        }
        if heard.generation.0 != 0
            && let Some(older) = self.nodes.get(&(origin.1, node)).copied()
        {
            self.forget_inbound(older, deliver);
        }
        let inbound = self.inbound_at(origin, deliver);
        let incarnation = Incarnation(hello.incarnation);
        let sender = Sender { peer: Peer::Inbound(inbound), node, role, incarnation, permit };
        let start = introduction.start;
        let copy = introduction.copy;
        self.begin_session(inbound, Session { sender, heard, start, copy });
        self.answer_hello(inbound, record.request_id());
        deliver(NetworkEvent::Joined {
            sender,
            address,
            format: hello.format,
            introduction: Box::new(introduction),
        });
        Ok(())
    }

    fn begin_session(&mut self, inbound: Inbound, session: Session) {
        let generation = self.next_generation();
        let Some(state) = self.inbound.get_mut(&inbound) else { return };
        let counts = session.heard.generation.0 != 0;
        let packing = if counts { Packing::Packed } else { Packing::Single };
        let limit = match (self.identity.role, session.sender.role) {
            (Role::Master | Role::Balancer, Role::Client) => {
                self.limits.queued_bytes.min(CLIENT_BYTES)
            }
            _ => self.limits.queued_bytes,
        };
        state.outgoing.begin_session(generation, packing, limit);
        self.idle.remove(&state.idle_key(inbound));
        state.session = Some(session);
        self.idle.insert(state.idle_key(inbound));
        if counts {
            self.nodes.insert((state.key, session.sender.node), inbound);
        }
    }

    pub(super) fn answer_hello(&mut self, inbound: Inbound, request: RequestId) {
        let reply = HelloReply {
            envelope: Envelope { request_id: request.0, ..Default::default() },
            protocol_version: PROTOCOL_VERSION,
            role: self.identity.role.to_wire(),
            cluster_uuid: self.identity.cluster.to_wire(),
            incarnation: self.identity.incarnation.0,
            applied_index: self.greeting.applied_index.0,
            revived_index: self.greeting.revived_index.0,
            window: self.greeting.window,
            ..Default::default()
        };
        let parts = [self.identity.version.as_bytes(), self.greeting.masters.as_bytes()];
        let record = encode(&reply, &parts);
        self.send(Peer::Inbound(inbound), record);
    }

    /// Returns the peer with a routing ID. An unknown ID creates a peer without a session, which
    /// may evict another peer.
    fn inbound_at(&mut self, origin: Origin<'_>, deliver: &mut Deliver<'_>) -> Inbound {
        if let Some(inbound) = self.routes.get(origin.0) {
            return *inbound;
        }
        while self.inbound.len() >= self.limits.peers.max(1)
            && let Some(longest_unresponsive) = self.next_to_evict()
        {
            self.counters.forgotten += 1;
            self.forget_inbound(longest_unresponsive, deliver);
        }
        self.last_inbound += 1;
        let inbound = Inbound(self.last_inbound);
        let route = RoutingId::from_bytes(origin.0);
        let node = self.identity.node;
        let nothing = Generation(0);
        let state = InboundState {
            route: route.clone(),
            key: origin.1,
            outgoing: Outgoing::new(node, nothing, Packing::Single, PRE_HELLO_QUEUE_BYTES),
            session: None,
            heard_at: self.frames_heard,
            heard_time: self.now,
            challenge: None,
        };
        self.idle.insert(state.idle_key(inbound));
        self.routes.insert(route, inbound);
        self.inbound.insert(inbound, state);
        inbound
    }

    /// Returns a node that has departed, or else the longest-idle client, or else any idle node.
    fn next_to_evict(&self) -> Option<Inbound> {
        let has_departed = |inbound: &Inbound| {
            self.inbound.get(inbound).is_some_and(|it| self.now.since(it.heard_time) >= DEPARTED)
        };
        let node = self.idle.range((true, 0, Inbound(0))..).next().map(|it| it.2);
        node.filter(has_departed).or(self.idle.first().map(|it| it.2))
    }

    fn touch(&mut self, origin: Origin<'_>) {
        let Some(inbound) = self.routes.get(origin.0).copied() else { return };
        let Some(state) = self.inbound.get_mut(&inbound) else { return };
        self.idle.remove(&state.idle_key(inbound));
        (state.heard_at, state.heard_time) = (self.frames_heard, self.now);
        self.idle.insert(state.idle_key(inbound));
    }

    pub(super) fn forget_inbound(&mut self, inbound: Inbound, deliver: &mut Deliver<'_>) {
        let Some(mut state) = self.inbound.remove(&inbound) else { return };
        self.idle.remove(&state.idle_key(inbound));
        self.routes.remove(&state.route);
        let peer = Peer::Inbound(inbound);
        self.ready.retain(|it| *it != peer);
        self.overflowing.retain(|it| *it != peer);
        self.counters.unroutable += state.outgoing.clear() as u64;
        if let Some(Session { sender, .. }) = state.session {
            if self.nodes.get(&(state.key, sender.node)) == Some(&inbound) {
                self.nodes.remove(&(state.key, sender.node));
            }
            deliver(NetworkEvent::Gone { sender });
        }
    }
}

/// Returns the reason to refuse a node that is older than the previous release. Clients state no format.
fn too_old(role: Role, format: u32) -> Option<(ErrorCode, String)> {
    if matches!(role, Role::Client | Role::Gateway) || format >= proto::PREVIOUS_FORMAT {
        return None;
    }
    let text = format!(
        "the {role} is older than Remuda 0.5.0, and cannot run beside this release: make a backup, stop all \
         nodes, install the new release on each, and start them"
    );
    Some((ErrorCode::OtherVersion, text))
}
