//! Remembers the replies to each client's recent requests, so that a repeated request takes effect
//! only once (invariant 11).

use imbl::OrdMap;
use proto::ids::{LogIndex, NodeId, RequestId};
use proto::limits::CLIENT_WINDOW;
use proto::status::ErrorCode;
use serde::{Deserialize, Serialize};

use super::commands::RequestKey;
use super::output::Output;

/// The idle time after which a client is dropped, in microseconds of log time.
const IDLE_US: u64 = 3_600_000_000;

/// The last window of one client's changing requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Session {
    /// The log time of the client's last request.
    last_us: u64,
    /// The replies by request number, at most one window of them.
    replies: Vec<(RequestId, Output)>,
    /// The highest request number whose reply was dropped.
    dropped: RequestId,
}

/// The decision on whether to apply a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The request is new.
    New,
    /// The request was applied before, with this reply.
    Known(Output),
    /// The request is too old to know whether it was applied. Contains the refusal.
    TooOld(Output),
}

/// The request windows of all clients. Part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sessions {
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    clients: OrdMap<NodeId, Session>,
    /// The clients ordered by the time of their last request, for dropping idle ones.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    by_age: OrdMap<(u64, NodeId), ()>,
    /// The log index at which a session was last dropped. An unknown client that connected before
    /// this index may have had a session.
    horizon: LogIndex,
}

impl Sessions {
    /// Checks whether a request was applied before.
    #[must_use]
    pub fn admit(&self, requester: &RequestKey) -> Admission {
        let too_old = || {
            Admission::TooOld(Output::refused(
                ErrorCode::TooOld,
                "the outcome of this request is unknown and no longer remembered: \
                 look before repeating it",
            ))
        };
        match self.clients.get(&requester.client) {
            Some(session) => {
                let known = session.replies.iter().find(|(number, _)| *number == requester.request);
                match known {
                    Some((_, reply)) => Admission::Known(reply.clone()),
                    None if requester.request <= session.dropped => too_old(),
                    None => Admission::New,
                }
            }
            None if requester.session_index < self.horizon => too_old(),
            None => Admission::New,
        }
    }

    /// Remembers a reply, and drops clients that have been idle for an hour.
    pub fn remember(
        &mut self,
        requester: &RequestKey,
        reply: Output,
        index: LogIndex,
        log_time_us: u64,
    ) {
        let session = self.clients.entry(requester.client).or_default();
        self.by_age.remove(&(session.last_us, requester.client));
        session.last_us = log_time_us;
        session.replies.push((requester.request, reply));
        if session.replies.len() > CLIENT_WINDOW as usize {
            let oldest = session.replies.iter().enumerate().min_by_key(|(_, (number, _))| *number);
            if let Some((at, &(number, _))) = oldest {
                session.replies.remove(at);
                session.dropped = session.dropped.max(number);
            }
        }
        self.by_age.insert((log_time_us, requester.client), ());
        while let Some(&((last_us, client), ())) = self.by_age.get_min() {
            if last_us.saturating_add(IDLE_US) > log_time_us {
                break;
            }
            self.by_age.remove(&(last_us, client));
            self.clients.remove(&client);
            self.horizon = index;
        }
    }

    /// Panics on a broken invariant.
    pub fn check_invariants(&self) {
        assert_eq!(self.clients.len(), self.by_age.len(), "every client has one age");
        for session in self.clients.values() {
            assert!(session.replies.len() <= CLIENT_WINDOW as usize, "a window is bounded");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requester(request: u64, session_index: u64) -> RequestKey {
        RequestKey {
            client: NodeId(7),
            request: RequestId(request),
            session_index: LogIndex(session_index),
        }
    }

    fn reply(index: u64) -> Output {
        Output::Registered { index: LogIndex(index) }
    }

    #[test]
    fn a_repeated_request_gets_the_first_reply() {
        let mut sessions = Sessions::default();
        assert_eq!(sessions.admit(&requester(1, 0)), Admission::New);
        sessions.remember(&requester(1, 0), reply(10), LogIndex(10), 5);
        assert_eq!(sessions.admit(&requester(1, 0)), Admission::Known(reply(10)));
        sessions.check_invariants();
    }

    #[test]
    fn a_request_older_than_the_window_is_refused_not_repeated() {
        let mut sessions = Sessions::default();
        for number in 1..=u64::from(CLIENT_WINDOW) + 1 {
            sessions.remember(&requester(number, 0), reply(number), LogIndex(number), number);
        }
        assert!(matches!(sessions.admit(&requester(1, 0)), Admission::TooOld(_)));
        assert_eq!(sessions.admit(&requester(2, 0)), Admission::Known(reply(2)));
        sessions.check_invariants();
    }

    #[test]
    fn a_client_from_before_the_horizon_is_refused() {
        let mut sessions = Sessions::default();
        sessions.remember(&requester(1, 3), reply(10), LogIndex(10), 0);
        let other = RequestKey { client: NodeId(8), ..requester(1, 11) };
        sessions.remember(&other, reply(20), LogIndex(20), IDLE_US);
        assert!(matches!(sessions.admit(&requester(1, 3)), Admission::TooOld(_)));
        assert_eq!(sessions.admit(&requester(2, 21)), Admission::New);
        sessions.check_invariants();
    }
}
