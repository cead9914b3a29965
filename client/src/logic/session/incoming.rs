//! Handles the incoming events of a session: new connections, replies and failed calls.

use node::logic::calls::{CallError, FailedCall};
use node::logic::refusal::Refusal;
use proto::ids::{LogIndex, RequestId};
use proto::limits;
use proto::record::Record;
use proto::status::{ErrorCode, Role};
use proto::time::{Duration, Instant};

use super::exchange::CompleteReply;
use super::{CallFailure, CallId, Ended, Opened, Pending, REISSUES, Replied, Session};
use crate::logic::answers::BadAnswer;

impl Session {
    /// Handles an accepted connection. A master opens the session; a node of another tier supplies
    /// the addresses of the masters.
    pub(super) fn connected(
        &mut self,
        now: Instant,
        role: Role,
        applied_index: LogIndex,
        window: u32,
        masters: Vec<String>,
        failed: &mut Vec<FailedCall>,
    ) {
        if role != Role::Master {
            if masters.is_empty() {
                self.last_refusal = Some(format!("a {role} that does not know its masters yet"));
                return;
            }
            // Switch to the masters and resend the requests there, under the same numbers.
            let mut removed = Vec::new();
            self.calls.remove_endpoint(self.link, &mut self.effects, &mut removed);
            self.masters = masters;
            self.calls.set_endpoint(self.link, self.masters.clone());
            failed.extend(removed);
            return;
        }
        self.resets_before = self.calls.counters().reset;
        if !masters.is_empty() {
            self.masters = masters;
            self.calls.set_endpoint(self.link, self.masters.clone());
        }
        // The new connection repeats any partial replies from the old one.
        for pending in self.pending.values_mut() {
            pending.exchange.restart();
        }
        if self.opened.is_none() {
            // This node UUID has sent no requests yet, so any existing index is valid. But a
            // lagging master may report an index from before other clients were forgotten.
            let index = applied_index.max(self.seen);
            let window = window.clamp(2, limits::CLIENT_WINDOW) as usize;
            self.opened = Some(Opened { index, window, at: now });
            self.send_pending(now);
        }
    }

    /// Handles a record that replies to the request with this number.
    pub(super) fn take_reply(&mut self, now: Instant, number: RequestId, record: &Record<'_>) {
        self.resets_before = self.calls.counters().reset;
        if self.probe == Some(number) {
            self.probe = None;
            self.last_probe = now;
            self.calls.answered(number);
            if self.opened.is_none() {
                self.try_next_address();
            }
            return;
        }
        if self.hedge.probe == Some(number) {
            // The node is alive but knows no masters.
            self.cancel_hedge(&mut Vec::new());
        }
        let Some(&call) = self.numbers.get(&number) else {
            self.calls.answered(number);
            return;
        };
        let Some(pending) = self.pending.get_mut(&call) else {
            return;
        };
        match pending.exchange.take(record) {
            Ok(None) => {}
            Ok(Some((answer, index))) => {
                self.seen = self.seen.max(index);
                self.end(now, call, |_| Ok(answer));
            }
            Err(error) => {
                // Reissue a listing that lost records, under a new number.
                let again = error == BadAnswer::Incomplete && pending.reissues < REISSUES;
                if again {
                    pending.reissues += 1;
                    pending.number = None;
                    self.numbers.remove(&number);
                    self.calls.answered(number);
                } else {
                    self.end(now, call, |_| Err(CallFailure::BadAnswer(error)));
                }
            }
        }
    }

    /// Handles the refusal of an unknown message type, which a master of the previous release sends without a
    /// request ID. Ends all calls of that type. Returns false for any other record.
    pub(super) fn take_unknown(&mut self, now: Instant, record: &Record<'_>) -> bool {
        let Ok(Refusal { code: code @ ErrorCode::UnknownType, refused_type, .. }) =
            Refusal::from_record(record)
        else {
            return false;
        };
        let refused =
            self.pending.iter().filter(|(_, it)| it.exchange.message_type == refused_type);
        for call in refused.map(|(call, _)| *call).collect::<Vec<_>>() {
            let name = proto::catalogue::name(refused_type);
            let text = format!("this master does not know {name}: upgrade the masters");
            self.end(now, call, |_| Err(CallFailure::Refused { code, text }));
        }
        true
    }

    pub(super) fn take_failed(&mut self, now: Instant, failed: Vec<FailedCall>) {
        for FailedCall { request: number, error } in failed {
            if self.hedge.probe == Some(number) {
                // The first connection may still succeed.
                self.cancel_hedge(&mut Vec::new());
                continue;
            }
            if self.probe == Some(number) && self.is_hedging() {
                // The second address decides.
                self.switch_to_hedge(&mut Vec::new());
                continue;
            }
            if self.probe == Some(number) {
                self.probe = None;
                if let CallError::Refused(refusal) = error {
                    // These nodes refuse this client permanently.
                    self.refuse_all(now, refusal.code, &refusal.text);
                }
                continue;
            }
            let Some(call) = self.numbers.get(&number).copied() else {
                continue;
            };
            match error {
                CallError::Removed | CallError::TooMany | CallError::NoAddress => {
                    self.numbers.remove(&number);
                    self.ask_elsewhere(now, number, call);
                }
                CallError::GaveUp { last: Some(last), .. }
                    if last.code == ErrorCode::DiskFull && self.is_repeatable(call) =>
                {
                    // The masters do reply, but their disk stayed full. Requests that are not
                    // repeatable are excluded, because an earlier master may have applied them.
                    let code = last.code;
                    let text = last.text;
                    self.end(now, call, |_| Err(CallFailure::Refused { code, text }));
                }
                CallError::GaveUp { last, .. } => {
                    let last = last.map(|it| it.text).or_else(|| self.last_refusal.clone());
                    self.end(now, call, |waited| Err(CallFailure::Unreachable { waited, last }));
                }
                CallError::Refused(refusal) if refusal.code == ErrorCode::TooOld => {
                    self.forgotten(now, number, call);
                }
                CallError::Refused(refusal) => {
                    let code = refusal.code;
                    let text = refusal.text;
                    self.end(now, call, |_| Err(CallFailure::Refused { code, text }));
                }
            }
        }
    }

    /// Resends a request under the same number, on the current connection to the masters.
    fn ask_elsewhere(&mut self, now: Instant, number: RequestId, call: CallId) {
        let (Some(pending), Some(opened)) = (self.pending.get_mut(&call), self.opened) else {
            return;
        };
        let policy = pending.policy(now);
        pending.number = None;
        pending.exchange.restart();
        let record = pending.exchange.stamped(opened.index, self.seen);
        let called = self.calls.call(now, number, self.link, record, policy, &mut self.effects);
        if called.is_ok() {
            pending.number = Some(number);
            self.numbers.insert(number, call);
        }
    }

    fn is_repeatable(&self, call: CallId) -> bool {
        self.pending.get(&call).is_some_and(|pending| pending.exchange.is_repeatable())
    }

    /// Handles a refusal because the masters have forgotten this client. A repeatable request is
    /// reissued under a new node UUID.
    fn forgotten(&mut self, now: Instant, number: RequestId, call: CallId) {
        let Some(pending) = self.pending.get_mut(&call) else {
            return;
        };
        // A request that was sent once and refused had no effect. With several copies, another copy
        // may have taken effect.
        let was_sent_once = self.calls.counters().repeated == pending.repeats_before;
        let is_repeatable = pending.exchange.is_repeatable() || was_sent_once;
        if !is_repeatable || pending.reissues >= REISSUES {
            self.end(now, call, |_| Err(CallFailure::OutcomeUnknown));
            return;
        }
        pending.reissues += 1;
        pending.number = None;
        pending.was_sent = false;
        self.numbers.remove(&number);
        self.wants_new_node = true;
    }

    pub(super) fn refuse_all(&mut self, now: Instant, code: ErrorCode, text: &str) {
        let calls: Vec<CallId> = self.pending.keys().copied().collect();
        for call in calls {
            let text = text.to_owned();
            self.end(now, call, |_| Err(CallFailure::Refused { code, text }));
        }
    }

    pub(super) fn end(
        &mut self,
        now: Instant,
        call: CallId,
        result: impl FnOnce(Duration) -> Result<CompleteReply, CallFailure>,
    ) {
        let Some(pending) = self.pending.remove(&call) else {
            return;
        };
        if let Some(number) = pending.number {
            self.numbers.remove(&number);
            self.calls.answered(number);
        }
        if pending.ordinal.is_some() {
            self.last_change = Some(now);
        }
        let result = result(now.since(pending.began));
        self.deliver(call, &pending, result);
    }

    pub(super) fn deliver(
        &mut self,
        call: CallId,
        pending: &Pending,
        result: Result<CompleteReply, CallFailure>,
    ) {
        match result {
            Ok(CompleteReply::Answer(answer)) => {
                self.ended.push_back(Ended { call, result: Ok(answer) })
            }
            Ok(CompleteReply::Records(bytes)) => {
                self.replied.push_back(Replied { call, result: Ok(bytes) })
            }
            Err(failure) if pending.exchange.face.is_some() => {
                self.ended.push_back(Ended { call, result: Err(failure) })
            }
            Err(failure) => self.replied.push_back(Replied { call, result: Err(failure) }),
        }
    }
}
